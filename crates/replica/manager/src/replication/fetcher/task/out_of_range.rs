//! Handles followers whose fetch offset is outside the leader's local log.
//!
//! The leader has answered a Fetch with `OFFSET_OUT_OF_RANGE` or `OFFSET_MOVED_TO_TIERED_STORAGE`. The
//! fetcher's task then takes these steps for all affected partitions together, and reports the results to its
//! core, the state machine that plans its requests:
//!
//! 1. Ask the leader for its log start and end offsets with ListOffsets. If the partition may be tiered, also
//!    ask where the leader's local log starts, and for the leader epoch of the record before that offset.
//! 2. Truncate or clear the follower's log, so that it ends within the leader's range.
//! 3. If the next records are only in remote storage, skip them: load the leader epochs and the producer
//!    state at their end from remote storage (a [`RemotePrefix`]), and start an empty local log there.
//!
//! If the leader or remote storage cannot answer yet, the partition is paused, and the steps are repeated.

use std::{sync::Arc, task::Poll};

use ottla_codec::messages::ListOffsetsResponse;
use ottla_net::peer::PeerError;
use ottla_replica_core::{Event, fetcher::LogPosition};
use ottla_storage_core::RemotePrefix;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartition, TopicPartitionId};

use super::FetcherDriver;
use crate::{
    Replica,
    partition::append::follower::{FollowError, LeaderRef},
    replication::fetcher::{
        connection::LeaderConnection,
        message,
        takeover::{Replaced, TaskDiskUse},
        truncation::{self, Correction},
    },
};

/// A partition whose fetch offset is out of range.
struct OutOfRangePartition {
    name: TopicPartition,
    leader_epoch: LeaderEpoch,
    /// True if the leader may have remote records, which remain even after tiering is disabled for the topic.
    may_be_remote: bool,
    /// True if the follower skips all uploaded records, even those that are still on the leader's disk
    /// (KIP-1023).
    skips_uploaded: bool,
}

/// The range of a leader's log.
struct LeaderOffsets {
    start: Offset,
    end: Offset,
    /// An offset up to which remote storage has the records, and the epoch of the last one.
    remote_end: Option<(Offset, LeaderEpoch)>,
}

impl FetcherDriver {
    /// Requests the range of the leader's logs, and brings the replicas' logs into it.
    pub(super) async fn handle_out_of_range(
        &self,
        disk_use: &TaskDiskUse,
        connection: &dyn LeaderConnection,
        keys: &[(TopicPartitionId, LeaderEpoch)],
    ) -> Result<(), Replaced> {
        let Some((node, partitions)) = self.out_of_range_partitions(keys) else { return Ok(()) };
        let ranges = request_ranges(connection, node, &partitions).await;
        let Some(registry) = self.registry.upgrade() else { return Ok(()) };
        let now = self.clock.ticks();
        let ranges = match ranges {
            Ok(ranges) => ranges,
            Err(error) => {
                tracing::debug!("Offsets from leader {}: {error}", self.leader);
                self.core.lock().request_failed(now);
                return Ok(());
            }
        };
        let mut leader_ranges = Vec::new();
        for (OutOfRangePartition { name, leader_epoch: epoch, .. }, range) in
            partitions.into_iter().zip(ranges)
        {
            let Some(replica) = registry.by_name(&name) else { continue };
            match range {
                Some(range) => leader_ranges.push((replica, LeaderRef { node: self.leader, epoch }, range)),
                // The leader has answered with an error. `true` repeats the lookup after the backoff.
                None => self.core.lock().pause(&replica.id(), true, now),
            }
        }
        self.move_logs_into_range(disk_use, &leader_ranges, now)
    }

    /// Brings the logs into their leader's ranges, and reports the results to the core.
    fn move_logs_into_range(
        &self,
        disk_use: &TaskDiskUse,
        leader_ranges: &[(Arc<Replica>, LeaderRef, LeaderOffsets)],
        now: Millis,
    ) -> Result<(), Replaced> {
        let corrections = leader_ranges.iter().map(|(replica, leader, range)| Correction {
            replica,
            leader: *leader,
            event: Event::OutOfRange { leader_start: range.start, leader_end: range.end },
        });
        let results = truncation::apply(disk_use, corrections.collect())?;
        for ((replica, leader, range), result) in leader_ranges.iter().zip(results) {
            let key = replica.id();
            match disk_use.with(replica, || skip_remote(replica, disk_use, *leader, range, result?))? {
                Ok(Some(position)) => self.core.lock().range_adjusted(&key, leader.epoch, position, now),
                // Remote storage is not ready. `true` keeps the partition out of range, so that this step is
                // repeated.
                Ok(None) => self.core.lock().pause(&key, true, now),
                Err(FollowError::Offline) => self.core.lock().mark_failed(&key),
                // `false` resumes with an ordinary Fetch after the backoff.
                Err(_) => self.core.lock().pause(&key, false, now),
            }
        }
        Ok(())
    }

    /// Returns this broker's id, and the partitions that it still has.
    fn out_of_range_partitions(
        &self,
        keys: &[(TopicPartitionId, LeaderEpoch)],
    ) -> Option<(NodeId, Vec<OutOfRangePartition>)> {
        let registry = self.registry.upgrade()?;
        let mut partitions = Vec::new();
        for &(key, leader_epoch) in keys {
            let Some(replica) = registry.by_id(key) else {
                self.core.lock().mark_failed(&key);
                continue;
            };
            let view = replica.view();
            let is_tiered = replica.tiering().is_some();
            let is_empty = view.log_start == view.log_end;
            let skips_uploaded = is_tiered && is_empty && registry.config().remote.follows_last_tiered;
            let may_be_remote = is_tiered || replica.remote().is_some();
            let name = replica.name.clone();
            partitions.push(OutOfRangePartition { name, leader_epoch, may_be_remote, skips_uploaded });
        }
        Some((registry.node, partitions))
    }
}

/// Asks the leader for the range of each partition. A range is `None` if the leader has answered with an
/// error.
async fn request_ranges(
    connection: &dyn LeaderConnection,
    node: NodeId,
    partitions: &[OutOfRangePartition],
) -> Result<Vec<Option<LeaderOffsets>>, PeerError> {
    // Sends one ListOffsets request, for the partitions for which `timestamp` returns a value.
    let list_offsets = async |timestamp: &(dyn Fn(&OutOfRangePartition) -> Option<i64> + Sync)| {
        let queries: Vec<_> = partitions
            .iter()
            .filter_map(|partition| Some((&partition.name, partition.leader_epoch, timestamp(partition)?)))
            .collect();
        match queries.is_empty() {
            true => Ok(ListOffsetsResponse::default()),
            false => connection.list_offsets(message::list_offsets(node, &queries)).await,
        }
    };
    let ends = list_offsets(&|_| Some(message::LATEST)).await?;
    let local_starts =
        list_offsets(&|partition| partition.may_be_remote.then_some(message::EARLIEST_LOCAL)).await?;
    // The local start was requested before the log start. In the opposite order, retention between the two
    // responses could put the local start above the log start, as if there were remote records.
    let starts = list_offsets(&|_| Some(message::EARLIEST)).await?;
    let pending_upload =
        list_offsets(&|partition| partition.skips_uploaded.then_some(message::EARLIEST_PENDING_UPLOAD))
            .await?;
    let mut ranges = Vec::new();
    for partition in partitions {
        let [start, end, local, pending_upload] = [&starts, &ends, &local_starts, &pending_upload]
            .map(|response| message::offset_of(response, &partition.name));
        let mut range =
            start.zip(end).map(|((start, _), (end, _))| LeaderOffsets { start, end, remote_end: None });
        if let Some(offsets) = &mut range
            && partition.may_be_remote
        {
            // The follower skips the records between the leader's log start and this offset, which are in
            // remote storage. If a lookup has failed, the range is unknown.
            match local.max(pending_upload) {
                Some((offset, _)) if offset <= offsets.start => {}
                Some((offset, epoch)) => {
                    match epoch_before(connection, node, partition, offset, epoch).await? {
                        Some(epoch) => offsets.remote_end = Some((offset, epoch)),
                        None => range = None,
                    }
                }
                None => range = None,
            }
        }
        ranges.push(range);
    }
    Ok(ranges)
}

/// Asks the leader for the epoch of the record before `offset`, where `epoch` is the one at `offset`. That
/// record has an earlier epoch only if the earlier epoch ends at `offset`.
async fn epoch_before(
    connection: &dyn LeaderConnection,
    node: NodeId,
    partition: &OutOfRangePartition,
    offset: Offset,
    epoch: LeaderEpoch,
) -> Result<Option<LeaderEpoch>, PeerError> {
    if epoch <= 0 {
        return Ok((epoch == 0).then_some(0));
    }
    let request = message::end_of_epoch(node, &partition.name, partition.leader_epoch, epoch - 1);
    let previous = message::epoch_end(&connection.end_of_epoch(request).await?);
    Ok(previous.map(|previous| if previous.end_offset >= offset { previous.epoch } else { epoch }))
}

/// If the log ends at a `position` within the leader's remote records, makes it continue after them. Returns
/// `None` while waiting for remote storage.
fn skip_remote(
    replica: &Replica,
    disk_use: &TaskDiskUse,
    leader: LeaderRef,
    range: &LeaderOffsets,
    position: LogPosition,
) -> Result<Option<LogPosition>, FollowError> {
    let Some((end, epoch)) = range.remote_end.filter(|(end, _)| *end > position.log_end) else {
        return Ok(Some(position));
    };
    let Some(Poll::Ready(Ok(prefix))) =
        replica.remote().map(|remote| remote.remote_prefix(replica, end, epoch))
    else {
        return Ok(None);
    };
    let prefix = RemotePrefix { log_start: range.start, local_start: end, ..prefix };
    replica
        .reconcile_with_leader(leader, Event::MovedToRemote(Box::new(prefix)), &|| disk_use.is_replaced())
        .map(Some)
}
