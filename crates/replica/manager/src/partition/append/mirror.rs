//! The changes that a mirror makes to the leader's log of a mirrored partition (docs/adr/0079).
//!
//! A mirror copies a topic from another cluster, the source, and preserves its offsets and leader epochs.
//! Clients cannot write to the local topic meanwhile. `ottla-mirror-manager` runs on the leader of each local
//! partition and calls these methods, and the local followers replicate the result as usual.
//!
//! While the topic is mirrored, the mirror reads the state of the log ([`Replica::mirrored_log`]), compares
//! it with the source's, and then appends batches. It holds no lock in between, so it passes the [`LogEnd`]
//! that it saw, and the change is refused if the log or its leader has changed.
//!
//! The cutover ends the mirroring and makes the topic writable. It needs no step of the mirror, because each
//! new leader aborts the transactions that the source has left open ([`Replica::write_cutover_markers`]).

use std::sync::Arc;

use ottla_records::{Batch, StampedBatch};
use ottla_replica_core::{Effects, MirroredLog};
use ottla_storage::Log;
use ottla_storage_core::{BatchInfo, ProducerState, TransactionEnd};
use ottla_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, is_old_producer_id};

use super::transactions::abort_markers;
use crate::{DiskState, FrameRef, PendingAck, Replica, partition::Locked};

/// The end of a leader's log as the mirror last saw it. A change fails if the log no longer ends there.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    /// Epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Offset of the next record.
    pub offset: Offset,
}

/// Reason why a mirror could not change a log. Some of the batches may be in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorWriteError {
    /// The leader, the log end or the topic's state has changed.
    #[error("the partition has just changed in this cluster")]
    OutOfDate,
    /// A follower has not fetched from this leader yet.
    #[error(
        "the source has deleted records that were not copied, and the copy continues when all replicas run"
    )]
    Follower,
    /// The disk is full, hangs or has failed.
    #[error("the disk of this cluster's leader is full or failing. See that broker's log")]
    Disk,
    /// The producers and open transactions of the source have filled the memory pool for client state.
    #[error("this cluster's leader has no memory for more producers of the source. Raise ottla.memory.bytes")]
    Memory,
}

impl Replica {
    /// Returns the state of the log. `None` while the disk hangs.
    #[must_use]
    pub fn mirrored_log(&self) -> Option<MirroredLog> {
        self.peek_unless(DiskState::Hung, |state| state.partition.mirrored_log())
    }

    /// True if records before `offset` are not committed yet, or if the disk is stalled.
    #[must_use]
    pub fn awaits_followers(&self, offset: Offset) -> bool {
        self.peek_unless(DiskState::Stalled, |state| {
            state.partition.high_watermark() < offset.min(state.partition.log_end())
        })
        .unwrap_or(true)
    }

    /// Appends validated batches from the source unchanged. If `start` is set, first replaces the log by an
    /// empty one at that offset. Blocks on the disk.
    ///
    /// # Errors
    /// [`MirrorWriteError`].
    pub fn append_mirrored(
        self: &Arc<Self>,
        expected_end: LogEnd,
        start: Option<Offset>,
        batches: &[Batch],
        frame: &FrameRef,
    ) -> Result<(), MirrorWriteError> {
        if !self.location().dir.space().accepts_producer_appends() {
            return Err(MirrorWriteError::Disk);
        }
        self.change_mirrored_log(&mut |state, effects| {
            if !state.partition.accepts_mirrored(expected_end.leader_epoch, expected_end.offset) {
                return Err(MirrorWriteError::OutOfDate);
            }
            // The number of new producers in these batches is not known, so ask for 0 bytes. That fails only
            // if the memory pool is already over its limit and this replica over its guaranteed share.
            if !state.producer_memory.has_room_for(0) {
                return Err(MirrorWriteError::Memory);
            }
            if let Some(start) = start {
                self.reset_mirrored(state, start, effects)?;
            }
            self.write_mirrored(state, batches, frame, effects)
        })
    }

    /// Deletes the records before the source's log start offset, but not beyond the local high watermark.
    pub fn follow_source_start(&self, start: Offset) {
        // The caller repeats this periodically, so a failure needs no report.
        let _ = self.change_mirrored_log(&mut |state, effects| {
            if state.partition.leads_mirror() {
                let to = start.min(state.partition.high_watermark());
                self.advance_log_start(state, effects, to);
            }
            Ok(())
        });
    }

    /// Aborts all open transactions before the mirror continues at `gap_end`, because the source has deleted
    /// the offsets before it, which may have held their markers. Returns the new end of the log.
    ///
    /// The markers take the first offsets of the gap, and the epoch of the last batch. A follower that has
    /// not fetched from this leader may have other batches there, which no comparison of epochs would find,
    /// so the mirror waits for it. If that follower is out of sync, or if the markers do not fit, the log is
    /// replaced by an empty one at `gap_end` instead. A log with its own retention outlives the source's and
    /// is never replaced, so the transactions whose markers do not fit stay open there.
    ///
    /// # Errors
    /// [`MirrorWriteError`].
    pub fn abort_in_gap(
        self: &Arc<Self>,
        expected_end: LogEnd,
        gap_end: Offset,
    ) -> Result<LogEnd, MirrorWriteError> {
        let mut end = expected_end;
        self.change_mirrored_log(&mut |state, effects| {
            if !state.partition.accepts_mirrored(end.leader_epoch, end.offset) {
                return Err(MirrorWriteError::OutOfDate);
            }
            let is_kept = self.settings.load().has_retention();
            let silent = || state.partition.followers().iter().filter(|it| it.log_end < 0);
            if silent().any(|it| is_kept || state.partition.isr().contains(&it.broker)) {
                return Err(MirrorWriteError::Follower);
            }
            let room = usize::try_from(gap_end - end.offset).unwrap_or(0);
            let mut open: Vec<_> = state.partition.producers().open_transaction_producers().collect();
            if !is_kept && (silent().next().is_some() || open.len() > room) {
                self.reset_mirrored(state, gap_end, effects)?;
            } else if let Some((epoch, _)) = state.partition.epochs().latest() {
                open.truncate(room);
                self.write_aborts(state, open, epoch, effects)?;
            }
            end.offset = state.partition.log_end();
            Ok(())
        })?;
        Ok(end)
    }

    /// Aborts the transactions that the source has left open, if this replica has just been elected after a
    /// cutover. If the result is false, the caller must schedule a
    /// [`retry`](crate::disk_failures::store_retry::retry).
    pub(crate) fn write_cutover_markers(self: &Arc<Self>) -> bool {
        let write = &mut |state: &mut Locked<'_>, effects: &mut Effects| {
            while state.partition.lacks_cutover_markers() {
                let producers = state.partition.next_cutover_markers();
                let epoch = state.partition.leader_epoch();
                self.write_aborts(state, producers, epoch, effects)?;
            }
            for (first, producer) in state.partition.aborted_by_cutover() {
                tracing::warn!(
                    "The cutover has aborted the transaction of producer {producer} in {}, from offset {first} \
                     on",
                    self.name
                );
            }
            Ok(())
        };
        !self.peek(|state| state.partition.lacks_cutover_markers()) || self.change_mirrored_log(write).is_ok()
    }

    /// Returns a [`PendingAck`] that is ready when this leader has synced all committed records. `None` if
    /// this broker does not lead in `epoch`, or if too few replicas have confirmed the high watermark to it.
    #[must_use]
    pub fn sync_committed(&self, epoch: LeaderEpoch) -> Option<PendingAck> {
        let is_confirmed =
            self.peek_unless(DiskState::Hung, |state| state.partition.has_confirmed_high_watermark(epoch))?;
        is_confirmed.then(|| self.request_sync())
    }

    /// Returns two [`PendingAck`]s, which are ready when all in-sync replicas have the whole log and when
    /// this leader has synced it. `None` in the same cases as [`sync_committed`](Self::sync_committed).
    #[must_use]
    pub fn make_mirrored_log_durable(&self, epoch: LeaderEpoch) -> Option<[PendingAck; 2]> {
        let synced = self.sync_committed(epoch)?;
        Some([self.durable_to_end(epoch).ok()?, synced])
    }

    /// Returns the local producer with an [old id](is_old_producer_id) that expires last: one with an open
    /// transaction, or else the last to append. `None` unless clients can write to this replica.
    #[must_use]
    pub fn last_old_producer(&self) -> Option<(ProducerId, ProducerState)> {
        self.peek_unless(DiskState::Hung, |state| {
            state.partition.leads().and(state.partition.check_writable().ok())?;
            let old = state.partition.local_producers().filter(|(id, _)| is_old_producer_id(*id));
            old.max_by_key(|(_, producer)| (producer.transaction_start().is_some(), producer.last_append()))
        })?
    }

    /// Replaces the log by an empty one at `start`.
    fn reset_mirrored(
        &self,
        state: &mut Locked<'_>,
        start: Offset,
        effects: &mut Effects,
    ) -> Result<(), MirrorWriteError> {
        effects.truncate_fully_at = Some(start);
        self.perform(state, effects);
        if state.partition.log_end() == start { Ok(()) } else { Err(MirrorWriteError::Disk) }
    }

    /// Appends an abort marker with the leader epoch `epoch` for each of these producers.
    fn write_aborts(
        self: &Arc<Self>,
        state: &mut Locked<'_>,
        producers: Vec<(ProducerId, ProducerEpoch)>,
        epoch: LeaderEpoch,
        effects: &mut Effects,
    ) -> Result<(), MirrorWriteError> {
        let markers = abort_markers(producers, state.partition.log_end(), epoch, self.clock.wall());
        let frame = FrameRef::new(markers.iter().map(|batch| batch.bytes.len()).sum());
        self.write_mirrored(state, &markers, &frame, effects)
    }

    /// Runs `change` under both locks, and publishes its effects even if it fails.
    fn change_mirrored_log(&self, change: &mut Change<'_>) -> Result<(), MirrorWriteError> {
        if self.is_offline() {
            return Err(MirrorWriteError::Disk);
        }
        self.change_unless(DiskState::Hung, change).ok_or(MirrorWriteError::Disk)?
    }

    /// Writes the batches unchanged, and reports those that reached the log to the core.
    fn write_mirrored(
        self: &Arc<Self>,
        state: &mut Locked<'_>,
        batches: &[Batch],
        frame: &FrameRef,
        effects: &mut Effects,
    ) -> Result<(), MirrorWriteError> {
        if batches.is_empty() {
            return Ok(());
        }
        let stamped: Vec<StampedBatch> = batches.iter().map(Batch::stamped).collect();
        let dir = &self.location().dir;
        let write = |log: &mut Log| {
            let written = dir.activity.run_write(|| log.append_pinned(&stamped, &frame.pin(dir)));
            (written, log.log_end())
        };
        let (written, end) = Self::with_state_unlocked(state, write).ok_or(MirrorWriteError::OutOfDate)?;
        let now = self.clock.ticks();
        let wall = self.clock.wall();
        let records = end - state.partition.log_end();
        let mut bytes = 0;
        // After an error, the log may still have the first batches.
        for batch in batches.iter().take_while(|batch| batch.header.last_offset() < end) {
            let header = &batch.header;
            let outcome = if header.is_control() { TransactionEnd::of(batch) } else { None };
            let epoch = header.partition_leader_epoch;
            let batch_info = BatchInfo::from(header);
            let time = (now, batch_info.assumed_append_time(wall));
            state.partition.on_mirrored_append(time, &batch_info, epoch, outcome, effects);
            bytes += batch.bytes.len();
        }
        state.count_appended(bytes);
        dir.upkeep_schedule.record_append(bytes);
        written.inspect_err(|error| dir.fail(error)).map_err(|_| MirrorWriteError::Disk)?;
        state.needs_sync |= self.syncs_at_once();
        self.sync_if_due(state, &self.settings.load(), records, now).ok_or(MirrorWriteError::Disk)
    }
}

type Change<'a> = dyn FnMut(&mut Locked<'_>, &mut Effects) -> Result<(), MirrorWriteError> + 'a;
