//! Compares the logs of mirrored partitions with those in the source cluster, before the fetcher copies
//! batches.
//!
//! The local log must stay a prefix of the source's, which may have been truncated or replaced after any
//! error. A partition is therefore fetched only while it has a [`Cursor`], a fetch position for which this
//! has been checked. To *align* a partition is to create its cursor:
//!
//! 1. OffsetForLeaderEpoch requests find the end of the last leader epoch that both logs have (KIP-279).
//! 2. ListOffsets requests return the source's log start offset and high watermark.
//! 3. [`Cursor::align`] checks them against the local log, and the fetcher begins to fetch the partition.
//!
//! After a problem here or in a later fetch, [`Fetcher::fail_partition`] drops the cursor and schedules
//! another comparison. It also starts the remedy, if there is one: it requests a change from the controller,
//! or has the source's metadata refreshed.

use std::collections::BTreeMap;

use ottla_client::{Destination, Error, OffsetSpec, topic_name};
use ottla_codec::messages::{
    OffsetForLeaderEpochRequest,
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};
use ottla_mirror_core::{Cursor, MirrorProblem, SourceLog, next_epoch_to_ask};
use ottla_mirror_state::MirrorChange;
use ottla_replica_core::MirroredLog;
use ottla_replica_manager::MirrorWriteError;
use ottla_service::block_in_place;
use ottla_storage_core::EpochEnd;
use ottla_types::{ErrorCode, LeaderEpoch, NodeId, TopicPartition, TopicPartitionId};
use tracing::warn;

use super::{Fetcher, PartitionToMirror, position};
use crate::source::Source;

/// Milliseconds by which a comparison may run early, so that it can share requests with other partitions.
const EARLY_MS: i64 = 40;

type EpochEnds = BTreeMap<TopicPartition, Result<EpochEnd, ErrorCode>>;
/// A partition with its local log, and the epoch whose end offset is requested from the source.
type EpochQuery<'a> = (&'a PartitionToMirror, &'a MirroredLog, LeaderEpoch);

impl Fetcher {
    /// Compares the logs of the partitions whose backoff has expired. Returns true if there were any.
    pub(super) async fn align_due(&mut self) -> bool {
        let now = self.now().plus(EARLY_MS);
        let mut keys: Vec<_> = self.unaligned.extract_if(|_, at| *at <= now).map(|(key, _)| key).collect();
        keys.sort_unstable();
        let mut due = Vec::new();
        for key in keys {
            let Some(entry) = self.entries.get(&key) else { continue };
            match entry.job.led.replica.mirrored_log() {
                Some(local) => due.push((entry.job.clone(), local)),
                None => self.fail_partition(key, MirrorProblem::Waiting(MirrorWriteError::Disk.to_string())),
            }
        }
        if due.is_empty() {
            return false;
        }
        let logs = self.source_logs(&due).await;
        block_in_place(|| {
            for ((job, local), source) in due.iter().zip(logs) {
                if let Err(problem) = source.and_then(|source| self.align(job, local, &source)) {
                    self.fail_partition(job.led.replica.id(), problem);
                }
            }
        });
        true
    }

    /// Creates the cursor of a partition if the source's log continues the local one, and starts to fetch it.
    fn align(
        &mut self,
        job: &PartitionToMirror,
        local: &MirroredLog,
        source: &SourceLog,
    ) -> Result<(), MirrorProblem> {
        let replica = &job.led.replica;
        job.led.progress.lock().record_source_end(source.end, self.link.context.clock.wall());
        // Reads the header of the local batch at an offset. `None` if the local log has none on disk.
        let batch_at = |offset| {
            if offset < replica.view().local_start {
                Ok(None)
            } else {
                let batch = replica.batches(offset).next().transpose();
                let unreadable =
                    |error| MirrorProblem::Waiting(format!("cannot read a batch of the local log: {error}"));
                Ok(batch.map_err(unreadable)?.map(|batch| batch.header))
            }
        };
        let entry = self.entries.get_mut(&replica.id()).ok_or(MirrorProblem::Unchecked)?;
        // A clone, so that status reports do not wait for the disk.
        let progress = job.led.progress.lock().clone();
        let cursor = entry.cursor.insert(Cursor::align(job.params, local, source, &progress, &batch_at)?);
        self.core.assign(replica.id(), job.source_epoch, position(cursor));
        Ok(())
    }

    /// Returns the source's log for each of these partitions, which are sorted by topic.
    async fn source_logs(
        &self,
        due: &[(PartitionToMirror, MirroredLog)],
    ) -> Vec<Result<SourceLog, MirrorProblem>> {
        let epoch_ends = match self.epoch_ends(due).await {
            Ok(ends) => ends,
            Err(error) => return vec![Err(MirrorProblem::Waiting(error.to_string())); due.len()],
        };
        let leaders: Vec<_> =
            due.iter().map(|(job, _)| (job.led.replica.name().clone(), self.leader)).collect();
        let starts = self.source.client.offsets_at(leaders.clone(), OffsetSpec::EARLIEST).await;
        let ends = self.source.client.offsets_at(leaders.clone(), OffsetSpec::LATEST).await;
        let source_log_of = |partition: &TopicPartition| {
            let epoch_end = epoch_ends.get(partition).copied().unwrap_or(Ok(EpochEnd::UNKNOWN))?;
            Ok(SourceLog { start: starts[partition]?, end: ends[partition]?, epoch_end })
        };
        leaders
            .iter()
            .map(|(partition, _)| source_log_of(partition).map_err(MirrorProblem::of_code))
            .collect()
    }

    /// Returns the end of the last common epoch of each partition.
    async fn epoch_ends<'a>(&self, due: &'a [(PartitionToMirror, MirroredLog)]) -> Result<EpochEnds, Error> {
        // If the topic was writable here before it was mirrored, the local log can end with epochs that the
        // source never had, so the first request names at most the source's current epoch.
        let highest_source_epoch =
            |job: &PartitionToMirror| if job.source_epoch < 0 { i32::MAX } else { job.source_epoch };
        let mut unresolved: Vec<_> = due
            .iter()
            .map(|(job, local)| (job, local, local.last_epoch().min(highest_source_epoch(job))))
            .collect();
        let mut ends = EpochEnds::new();
        while !unresolved.is_empty() {
            let queries = unresolved
                .iter()
                .map(|(job, _, epoch)| (job.led.replica.name().clone(), job.source_epoch, *epoch));
            let responses = ask_for_epochs(&self.source, self.leader, &queries.collect::<Vec<_>>()).await?;
            // Returns the partition's next query, or `None` if it has failed or needs no further query.
            let next_query = |(job, local, requested_epoch): EpochQuery<'a>| {
                let epoch_end = responses.get(job.led.replica.name())?.ok()?;
                Some((job, local, next_epoch_to_ask(local, requested_epoch, epoch_end)?))
            };
            unresolved = unresolved.into_iter().filter_map(next_query).collect();
            ends.extend(responses);
        }
        Ok(ends)
    }

    /// Drops the cursor of a partition, and schedules the next comparison of its logs.
    pub(super) fn fail_partition(&mut self, key: TopicPartitionId, problem: MirrorProblem) {
        let now = self.now();
        let Some(entry) = self.entries.get_mut(&key) else { return };
        entry.cursor = None;
        self.core.remove(&key);
        self.unaligned.insert(key, now.plus(entry.backoff.next_wait().as_millis() as i64));
        let topic = || entry.job.led.replica.name().topic.to_string();
        match problem {
            MirrorProblem::NeedsEpoch(used) => {
                self.changes.push(MirrorChange::RaiseEpochs(vec![(topic(), key.partition, used)]))
            }
            MirrorProblem::NeedsDoubt => self.changes.push(MirrorChange::Doubt(vec![topic()])),
            MirrorProblem::Waiting(_) => self.link.refresh_requested.notify_one(),
            _ => {}
        }
        entry.job.led.report_problem(problem);
    }

    /// Asks the controller for the changes that partitions wait for. If a request fails, the next comparison
    /// triggers a retry.
    pub(super) async fn request_changes(&mut self) {
        self.changes.dedup();
        for change in std::mem::take(&mut self.changes) {
            if let Err(error) = self.link.alter(change).await {
                warn!("The mirror {} waits for the controller: {error}", self.link.name);
                break;
            }
        }
    }
}

/// Sends OffsetForLeaderEpoch. Each query has a partition, its current epoch, and the epoch whose end is
/// wanted. The result is empty if the source lacks these versions, so that all ends count as unknown.
pub(super) async fn ask_for_epochs(
    source: &Source,
    leader: NodeId,
    queries: &[(TopicPartition, LeaderEpoch, LeaderEpoch)],
) -> Result<EpochEnds, Error> {
    let topics = queries.chunk_by(|a, b| a.0.topic == b.0.topic).map(|topic_queries| {
        let partitions = topic_queries.iter().map(|(at, current, wanted)| {
            OffsetForLeaderPartition::default()
                .with_partition(at.partition)
                .with_current_leader_epoch(*current)
                .with_leader_epoch(*wanted)
        });
        let name = topic_name(&topic_queries[0].0.topic);
        OffsetForLeaderTopic::default().with_topic(name).with_partitions(partitions.collect())
    });
    let request =
        OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(topics.collect());
    let mut ends = EpochEnds::new();
    let (_, response) =
        match source.client.once_in_versions(2..=4, Destination::Node(leader), |_| request).await {
            Err(Error::Unsupported { .. }) => return Ok(ends),
            other => other?,
        };
    for topic in response.topics {
        for partition in topic.partitions {
            let end = match ErrorCode(partition.error_code) {
                ErrorCode::NONE => {
                    Ok(EpochEnd { epoch: partition.leader_epoch, end_offset: partition.end_offset })
                }
                // Before Kafka 2.3, only brokers are authorized to send this request.
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Ok(EpochEnd::UNKNOWN),
                code => Err(code),
            };
            ends.insert(TopicPartition::new(topic.topic.as_str(), partition.partition), end);
        }
    }
    Ok(ends)
}
