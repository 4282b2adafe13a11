//! Applies one partition of a leader's Fetch response to a follower's log.
//!
//! The replica fetcher calls [`Replica::append_as_follower`] for records, and
//! [`Replica::reconcile_with_leader`] if the log must be truncated or cleared instead. Both return the log's
//! new position, from which the fetcher continues. The decisions are made by the core (`state.partition`),
//! which does no I/O: it receives events and returns `Effects`, which `perform` applies to the log and
//! `publish` makes visible to readers.
//!
//! An append has these steps:
//!
//! 1. Parse the batches and verify their checksums, without a lock.
//! 2. Discard the response if the leader or the log end has changed since the request.
//! 3. Tell the core that the leader has responded. It may now decide to resync, that is, to clear the log and
//!    replicate it again, if the log has lost records or cannot be compared with the leader's.
//! 4. Write the batches unchanged, and report those that reached the log to the core.
//! 5. Adopt the leader's high watermark and log start offset.
//! 6. Sync (fsync) the log if the records must be durable before the next Fetch, because the leader takes the
//!    offset of that Fetch as an acknowledgement of all earlier records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metrics::TopicCounter;
use ottla_records::{BatchError, StampedBatch, batches_lenient};
use ottla_replica_core::{Effects, Event, fetcher::LogPosition};
use ottla_storage::{Log, StorageError};
use ottla_storage_core::{BatchInfo, TransactionEnd};
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset};
use smallvec::SmallVec;

use crate::{
    FrameRef, Replica,
    partition::{Locked, ReplicaState},
};

/// A replica that a reassignment adds starts a background sync once it has this many unsynced bytes. This
/// shortens its final sync, which blocks the other partitions of the fetcher.
const NEWCOMER_SYNC_BYTES: u64 = 16 << 20;

/// A leader in one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderRef {
    pub(crate) node: NodeId,
    pub(crate) epoch: LeaderEpoch,
}

/// Records from a leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderRecords<'a> {
    pub(crate) leader: LeaderRef,
    /// The offset that was fetched: the end of the follower's log at that time.
    pub(crate) offset: Offset,
    /// The batches, as a slice of the frame. The last one may be incomplete.
    pub(crate) records: &'a Bytes,
    /// High watermark of the leader.
    pub(crate) high_watermark: Offset,
    /// Log start offset of the leader.
    pub(crate) log_start: Offset,
    /// The frame that contains the records.
    pub(crate) frame: &'a FrameRef,
}

/// Reason why a response was not applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    /// The replica follows another leader now, or its log end has changed since the request.
    #[error("the response is out of date")]
    OutOfDate,
    /// The records are invalid.
    #[error("{0}")]
    Refused(#[from] InvalidLeaderBatch),
    /// The log directory has failed.
    #[error("the log dir is offline")]
    Offline,
    /// The log directory accepts no records for now.
    #[error("the disk is full")]
    DiskFull,
    /// The records are in the log, but the sync that `flush.messages` requires has failed.
    #[error("the records are not synced")]
    Unsynced,
    /// The write failed, but may succeed later. Some of the records may be in the log.
    #[error("{0}")]
    StorageError(#[from] StorageError),
}

/// An error in the records of a leader.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidLeaderBatch {
    /// A batch is corrupt.
    #[error("a batch at byte {at} of the response is corrupt: {error}")]
    Batch {
        /// Position of the batch.
        at: usize,
        /// What is wrong with the batch.
        error: BatchError,
    },
    /// The offsets do not increase.
    #[error(
        "a batch with the offsets {base} to {last} starts before offset {expected}, the next one expected"
    )]
    Offsets {
        /// First offset of the batch.
        base: Offset,
        /// Last offset of the batch.
        last: Offset,
        /// Lowest valid first offset.
        expected: Offset,
    },
}

/// Parsed batches, each with the transaction's outcome if it is a marker.
type Batches = SmallVec<(StampedBatch, BatchInfo, Option<TransactionEnd>), 4>;

/// Reads the batches from a leader of `epoch`. Stops at a batch of a later epoch, because this broker does
/// not know the leader of that epoch yet.
fn parse_batches(records: &Bytes, epoch: LeaderEpoch) -> Result<Batches, InvalidLeaderBatch> {
    let mut parsed = Batches::new();
    let mut expected = 0;
    let mut at = 0;
    for batch in batches_lenient(records.clone()) {
        let batch = batch.map_err(|error| InvalidLeaderBatch::Batch { at, error })?;
        batch.verify_crc().map_err(|error| InvalidLeaderBatch::Batch { at, error })?;
        batch.compression().map_err(|error| InvalidLeaderBatch::Batch { at, error })?;
        at += batch.bytes.len();
        let header = &batch.header;
        let base = header.base_offset;
        let last = header.last_offset();
        if base < expected || header.last_offset_delta < 0 || last == Offset::MAX {
            return Err(InvalidLeaderBatch::Offsets { base, last, expected });
        }
        if header.partition_leader_epoch > epoch {
            break;
        }
        expected = last + 1;
        let end = if header.is_control() { TransactionEnd::of(&batch) } else { None };
        parsed.push((batch.stamped(), BatchInfo::from(header), end));
    }
    Ok(parsed)
}

/// Returns the time from which the producer of a batch counts as idle, for the expiry of its producer id.
///
/// This is normally derived from the batch's timestamp. An uncommitted batch, however, has just come from its
/// client, however old its timestamp is. The client may retry it here after an election, so its producer must
/// not expire early.
fn append_time(batch: &BatchInfo, fetched: &LeaderRecords<'_>, is_mirrored: bool, wall: Millis) -> Millis {
    if is_mirrored || batch.last_offset < fetched.high_watermark {
        batch.assumed_append_time(wall)
    } else {
        wall
    }
}

fn follows_leader(state: &ReplicaState, leader: LeaderRef) -> bool {
    state.log.is_some() && state.partition.follows() == Some((leader.node, leader.epoch))
}

impl Replica {
    /// Returns the start and end of the log.
    pub(crate) fn position(&self) -> LogPosition {
        self.with(|state| state.partition.position())
    }

    /// Appends a leader's batches unchanged, in one write, and adopts the leader's high watermark and log
    /// start offset. Returns the new position.
    ///
    /// Accepts batches that are larger than `segment.bytes`, because the setting may have been larger when
    /// the leader appended them. Kafka's follower would stop replicating the partition.
    pub(crate) fn append_as_follower(
        self: &Arc<Self>,
        fetched: &LeaderRecords<'_>,
    ) -> Result<LogPosition, FollowError> {
        let parsed = parse_batches(fetched.records, fetched.leader.epoch)?;
        if self.is_offline() {
            return Err(FollowError::Offline);
        }
        let now = self.clock.ticks();
        let wall = self.clock.wall();
        let is_mirrored = self.settings.load().mirror.as_ref().is_some_and(|it| it.state.follows_source());
        let mut bytes = 0;
        let (result, wakeup) = self.with_guard(|state| {
            if !follows_leader(state, fetched.leader) || state.partition.position().log_end != fetched.offset
            {
                // After a failed sync, the records are in the log, but the fetcher repeats its old offset so
                // as not to acknowledge them. `OutOfDate` makes it continue from the log end, so the sync
                // must succeed first.
                self.sync_if_due(state, &self.settings.load(), 0, now).ok_or(FollowError::Unsynced)?;
                return Err(FollowError::OutOfDate);
            }
            let mut effects = Effects::default();
            state.partition.on(now, Event::LeaderAnswered { log_start: fetched.log_start }, &mut effects);
            // The core has decided to clear the log. The response still applies only if that succeeds, and
            // the empty log ends at the fetched offset.
            if effects.truncate_fully_at.is_some() {
                self.perform(state, &mut effects);
                if state.partition.log_end() != fetched.offset || !state.partition.matches_leader() {
                    let error =
                        if state.lacks_resync_space { FollowError::DiskFull } else { FollowError::OutOfDate };
                    return Ok((Err(error), self.publish(state, &effects)));
                }
            }
            let written = self.write_batches(state, &parsed, fetched, &mut effects);
            // After an error, the log may still have the first batches.
            let end = state.log.as_ref().map_or(0, Log::log_end);
            let before = state.partition.log_end();
            for (stamped, batch_info, transaction_end) in &parsed {
                if batch_info.base_offset >= before && batch_info.last_offset < end {
                    bytes += stamped.size_in_bytes();
                    let epoch = stamped.header.partition_leader_epoch;
                    let time = append_time(batch_info, fetched, is_mirrored, wall);
                    state.partition.on_replicated(time, batch_info, epoch, *transaction_end, &mut effects);
                }
            }
            state.count_appended(bytes);
            if written.is_ok() {
                let LeaderRecords { high_watermark, log_start, .. } = *fetched;
                state.partition.on(now, Event::LeaderProgress { high_watermark, log_start }, &mut effects);
                // This may advance the log start offset, or mark lost records as recovered.
                self.perform(state, &mut effects);
            }
            let wakeup = self.publish(state, &effects);
            let records = state.partition.log_end() - before;
            if bytes > 0 && self.sync_fetched(state, fetched, records, now).is_none() {
                return Ok((Err(FollowError::Unsynced), wakeup));
            }
            Ok((written.map(|()| state.partition.position()), wakeup))
        })?;
        self.wake(wakeup);
        self.location().dir.upkeep_schedule.record_append(bytes);
        self.traffic.add(TopicCounter::ReplicationBytesIn, bytes);
        match result? {
            // The leader has deleted all records of this log, but the new log start offset could not be
            // stored. The error makes the fetcher retry, without which the replica would never get in sync.
            it if it.log_start < fetched.log_start && fetched.log_start == it.log_end => {
                Err(FollowError::DiskFull)
            }
            position => Ok(position),
        }
    }

    /// Syncs fetched records if they must be durable before the next Fetch acknowledges them. `None` if the
    /// sync fails.
    fn sync_fetched(
        self: &Arc<Self>,
        state: &mut Locked<'_>,
        fetched: &LeaderRecords<'_>,
        records: i64,
        now: Millis,
    ) -> Option<()> {
        // A replica that a reassignment is adding joins the ISR with its next Fetch once it has caught up.
        // That can complete the reassignment and delete the old replicas, and Kafka's controllers do not wait
        // for a sync first, so the records must be durable now.
        let may_join = state.is_adding_replica && state.partition.log_end() >= fetched.high_watermark;
        state.needs_sync |= may_join || self.syncs_at_once();
        if state.is_adding_replica && !may_join && self.location().reader.is_sync_due(NEWCOMER_SYNC_BYTES) {
            drop(self.request_sync());
        }
        self.sync_if_due(state, &self.settings.load(), records, now)
    }

    /// Truncates or clears the log, as the leader's response requires (`Diverged`, `OutOfRange`,
    /// `MovedToRemote`).
    ///
    /// `is_replaced` is called under the partition's lock, and tells whether another fetcher has taken over.
    /// A late truncation would remove records which that fetcher has already acknowledged.
    pub(crate) fn reconcile_with_leader(
        &self,
        leader: LeaderRef,
        event: Event,
        is_replaced: &dyn Fn() -> bool,
    ) -> Result<LogPosition, FollowError> {
        if self.is_offline() {
            return Err(FollowError::Offline);
        }
        let position = self.change(|state, effects| {
            if !follows_leader(state, leader) || is_replaced() {
                return Err(FollowError::OutOfDate);
            }
            state.partition.on(self.clock.ticks(), event, effects);
            self.perform(state, effects);
            if state.lacks_resync_space { Err(FollowError::DiskFull) } else { Ok(state.partition.position()) }
        });
        if self.is_offline() { Err(FollowError::Offline) } else { position }
    }

    /// Writes the batches to the log. The first one may begin before the log end if DeleteRecords has moved
    /// the leader's log start offset into it, in which case the log is cleared first.
    fn write_batches(
        &self,
        state: &mut Locked<'_>,
        parsed: &Batches,
        fetched: &LeaderRecords<'_>,
        effects: &mut Effects,
    ) -> Result<(), FollowError> {
        let Some((first, ..)) = parsed.first() else { return Ok(()) };
        let base = first.header.base_offset;
        let last = first.header.last_offset();
        let end = state.partition.log_end();
        if base < end {
            if !state.partition.may_reset_log(last, fetched.log_start) {
                return Err(InvalidLeaderBatch::Offsets { base, last, expected: end }.into());
            }
            effects.truncate_fully_at = Some(base);
            self.perform(state, effects);
            if state.partition.log_end() != base {
                // The log could not be cleared, probably because file descriptors ran out. The fetcher
                // retries.
                return Err(FollowError::OutOfDate);
            }
        }
        if !self.location().dir.space().accepts_internal_appends() {
            return Err(FollowError::DiskFull);
        }
        let stamped: SmallVec<StampedBatch, 4> = parsed.iter().map(|(stamped, ..)| stamped.clone()).collect();
        let dir = &self.location().dir;
        let write =
            |log: &mut Log| dir.activity.run_write(|| log.append_pinned(&stamped, &fetched.frame.pin(dir)));
        Self::with_state_unlocked(state, write).ok_or(FollowError::OutOfDate)?.map(drop).map_err(|error| {
            dir.fail(&error);
            match error {
                _ if dir.is_offline() => FollowError::Offline,
                error if error.is_disk_full() => FollowError::DiskFull,
                error => FollowError::StorageError(error),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{Batch, BatchBuilder};

    use super::*;

    fn batch(base: Offset, epoch: LeaderEpoch, records: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(0);
        for _ in 0..records {
            builder.append(1, None, Some(b"value"), &[]);
        }
        let built: Bytes = builder.build();
        Batch::parse(&built, 0).expect("built").stamp(base, epoch).to_bytes().to_vec()
    }

    fn bases(records: Vec<u8>, epoch: LeaderEpoch) -> Result<Vec<Offset>, InvalidLeaderBatch> {
        parse_batches(&records.into(), epoch)
            .map(|parsed| parsed.iter().map(|(_, batch_info, _)| batch_info.base_offset).collect())
    }

    #[test]
    fn keeps_offsets_of_the_leaders_batches() {
        assert_eq!(bases(Vec::new(), 0), Ok(vec![]));
        assert_eq!(bases([batch(5, 1, 2), batch(9, 2, 1)].concat(), 2), Ok(vec![5, 9]), "gaps are kept");
        let torn = [batch(5, 1, 2), batch(7, 1, 1)[..70].to_vec()].concat();
        assert_eq!(bases(torn, 1), Ok(vec![5]), "a batch that is cut off is fetched again");
        assert_eq!(bases([batch(5, 1, 2), batch(7, 3, 1)].concat(), 2), Ok(vec![5]), "of a later leader");
    }

    #[test]
    fn refuses_invalid_batches() {
        let mut corrupt = batch(5, 1, 2);
        *corrupt.last_mut().expect("not empty") ^= 1;
        assert!(matches!(
            bases(corrupt, 1),
            Err(InvalidLeaderBatch::Batch { at: 0, error: BatchError::Crc { .. } })
        ));
        let back = [batch(5, 1, 2), batch(6, 1, 1)].concat();
        assert_eq!(bases(back, 1), Err(InvalidLeaderBatch::Offsets { base: 6, last: 6, expected: 7 }));
        assert!(matches!(bases(batch(-1, 1, 1), 1), Err(InvalidLeaderBatch::Offsets { .. })));
        assert!(matches!(bases(batch(i64::MAX - 1, 1, 3), 1), Err(InvalidLeaderBatch::Offsets { .. })));
        let mut old = batch(5, 1, 1);
        old[16] = 1;
        assert!(matches!(bases(old, 1), Err(InvalidLeaderBatch::Batch { error: BatchError::Magic(1), .. })));
        let mut shrunk = batch(5, 1, 1);
        shrunk[11] = 7;
        assert!(matches!(
            bases(shrunk, 1),
            Err(InvalidLeaderBatch::Batch { error: BatchError::Length(_), .. })
        ));
    }
}
