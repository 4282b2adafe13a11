//! Serves the metadata log and its snapshots to observers.
//!
//! Simulates the handlers of Fetch and FetchSnapshot on a controller's listener.

use std::cmp::Ordering;

use ottla_codec::messages::{
    BrokerId, FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse,
    fetch_response::{self, EpochEndOffset, FetchableTopicResponse, PartitionData},
    fetch_snapshot_response::{self, PartitionSnapshot, TopicSnapshot},
};
use ottla_raft::{Files, SnapshotId};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, TopicId};

use super::{Controller, QuorumDisk};
use crate::{
    env::{Addr, Env},
    message::Message,
};

/// A fetch of the log that waits for new records.
pub(super) struct PendingFetch {
    to: Addr,
    id: u64,
    request: Box<FetchRequest>,
    pub(super) deadline: Millis,
}

impl Controller {
    pub(super) fn fetch_log(&mut self, env: &Env<'_>, (to, id): (Addr, u64), request: Box<FetchRequest>) {
        let deadline = env.now.plus(request.max_wait_ms.into());
        self.core.record_observer_request(to);
        self.waiting.retain(|waiting| waiting.to != to);
        self.waiting.push(PendingFetch { to, id, request, deadline });
    }

    /// Responds to the waiting fetches that have new records or an error, or whose maximum wait has passed.
    pub(super) fn serve_observers(&mut self, env: &mut Env<'_>, disk: &QuorumDisk) {
        for waiting in std::mem::take(&mut self.waiting) {
            let asked = &waiting.request.topics[0].partitions[0];
            let error = self.check_leader(asked.current_leader_epoch);
            let is_at_end = asked.fetch_offset == self.core.status().high_watermark;
            if error.is_ok() && is_at_end && waiting.deadline > env.now {
                self.waiting.push(waiting);
                continue;
            }
            let found =
                if error.is_ok() { self.read(disk, &waiting.request) } else { PartitionData::default() };
            let (id, epoch) = self.known_leader();
            let leader =
                fetch_response::LeaderIdAndEpoch::default().with_leader_id(id).with_leader_epoch(epoch);
            let partition = found.with_error_code(error.0).with_current_leader(leader);
            let topic = FetchableTopicResponse::default()
                .with_topic_id(TopicId::METADATA.0)
                .with_partitions(vec![partition]);
            let response = Box::new(FetchResponse::default().with_responses(vec![topic]));
            env.send(waiting.to, Message::LogFetched { id: waiting.id, response });
        }
    }

    fn read(&self, disk: &QuorumDisk, request: &FetchRequest) -> PartitionData {
        let log = self.core.log();
        let from = request.topics[0].partitions[0].fetch_offset;
        let end = self.core.status().high_watermark;
        let found = PartitionData::default().with_high_watermark(end);
        if from > end {
            let end = EpochEndOffset::default().with_epoch(self.known_leader().1).with_end_offset(end);
            return found.with_diverging_epoch(end);
        }
        if (from == 0 || from < log.start())
            && let Some(newest) = disk.disk.snapshots().expect("reads from memory cannot fail").last()
        {
            let id = fetch_response::SnapshotId::default();
            return found.with_snapshot_id(id.with_end_offset(newest.end_offset).with_epoch(newest.epoch));
        }
        let mut records = Vec::new();
        let most = usize::try_from(request.max_bytes).expect("positive");
        let read = log.read(from, &mut |batch| {
            if records.len() < most && batch.header.base_offset < end {
                records.extend_from_slice(&batch.bytes);
            }
            Ok(())
        });
        read.expect("reads from memory cannot fail");
        found.with_records(Some(records.into()))
    }

    pub(super) fn fetch_snapshot(
        &self,
        disk: &QuorumDisk,
        request: &FetchSnapshotRequest,
    ) -> FetchSnapshotResponse {
        let asked = &request.topics[0].partitions[0];
        let end_offset = asked.snapshot_id.end_offset;
        let epoch = asked.snapshot_id.epoch;
        let piece = PartitionSnapshot::default();
        let file = Files::read(&disk.disk, SnapshotId { end_offset, epoch });
        let piece = match (self.check_leader(asked.current_leader_epoch), file) {
            (ErrorCode::NONE, Ok(file)) => {
                let within = |at: i64| usize::try_from(at).expect("positive").min(file.len());
                let range = within(asked.position)..within(asked.position + i64::from(request.max_bytes));
                let id = fetch_snapshot_response::SnapshotId::default();
                piece
                    .with_snapshot_id(id.with_end_offset(end_offset).with_epoch(epoch))
                    .with_size(i64::try_from(file.len()).expect("small"))
                    .with_position(asked.position)
                    .with_unaligned_records(file.slice(range))
            }
            (ErrorCode::NONE, Err(_)) => piece.with_error_code(ErrorCode::SNAPSHOT_NOT_FOUND.0),
            (error, _) => piece.with_error_code(error.0),
        };
        let (id, epoch) = self.known_leader();
        let leader =
            fetch_snapshot_response::LeaderIdAndEpoch::default().with_leader_id(id).with_leader_epoch(epoch);
        let topic = TopicSnapshot::default().with_partitions(vec![piece.with_current_leader(leader)]);
        FetchSnapshotResponse::default().with_topics(vec![topic])
    }

    fn known_leader(&self) -> (BrokerId, LeaderEpoch) {
        let status = self.core.status();
        (BrokerId(status.leader.unwrap_or(-1)), status.epoch)
    }

    /// Returns the error for an observer that knows this leader epoch.
    fn check_leader(&self, epoch: LeaderEpoch) -> ErrorCode {
        let status = self.core.status();
        match epoch.cmp(&status.epoch) {
            Ordering::Less => ErrorCode::FENCED_LEADER_EPOCH,
            Ordering::Greater => ErrorCode::UNKNOWN_LEADER_EPOCH,
            Ordering::Equal if status.is_active => ErrorCode::NONE,
            Ordering::Equal => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        }
    }
}
