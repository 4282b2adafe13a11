//! The changes that a mirror makes to the leader's log of a mirrored partition (docs/adr/0079).
//!
//! A mirror copies a topic from another cluster, the source, and preserves its offsets and leader epochs.
//! Clients cannot write to the local topic meanwhile. `ottla-mirror-manager` runs on the leader of each local
//! partition and calls these methods, and the local followers replicate the result as usual.
//!
//! While the topic is mirrored, the mirror reads the state of the log ([`Replica::mirrored_log`]), compares
//! it with the source's, and then appends batches or truncates a diverging end. It holds no lock in between,
//! so it passes the [`LogEnd`] that it saw, and the change is refused if the log or its leader has changed.
//!
//! The cutover ends the mirroring and makes the topic writable. Before clients may write:
//!
//! 1. [`Replica::write_cutover_markers`] appends abort markers. They end the transactions that the source has
//!    left open, and reset the producers whose ids this cluster may have issued too.
//! 2. [`Replica::make_mirrored_log_durable`] lets the mirror wait until the log is replicated and synced.
//!
//! An election that loses records can also lose these markers, in which case the new leader writes them again
//! ([`Replica::restore_cutover_markers`]).

use std::{path::PathBuf, sync::Arc};

use ottla_records::{Batch, BatchBuilder, StampedBatch};
use ottla_replica_core::{Effects, MirroredLog};
use ottla_storage::Log;
use ottla_storage_core::{BatchInfo, TransactionEnd, TransactionOutcome, marker};
use ottla_types::{LeaderEpoch, Offset, ProducerId};

use crate::{DiskState, FrameRef, PendingAck, Replica, partition::Locked};

/// Above this many uncommitted bytes, a mirror waits for the followers, which could otherwise fall out of the
/// ISR.
const MAX_UNCOMMITTED_BYTES: usize = 64 << 20;
/// Maximum number of markers in one append.
const MAX_MARKERS: usize = 1000;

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

    /// True if the followers must catch up before more batches are copied.
    #[must_use]
    pub fn awaits_followers(&self) -> bool {
        let bytes = self.peek_unless(DiskState::Stalled, |state| state.uncommitted_bytes);
        bytes.is_none_or(|bytes| bytes > MAX_UNCOMMITTED_BYTES)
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
        // `false`: a mirror has the same disk space limit as producers.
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
                effects.truncate_fully_at = Some(start);
                self.perform(state, effects);
                if state.partition.log_end() != start {
                    return Err(MirrorWriteError::Disk);
                }
            }
            self.write_mirrored(state, batches, frame, effects)
        })
    }

    /// Deletes the records before the source's log start offset, but not beyond the local high watermark.
    pub fn follow_source_start(&self, start: Offset) {
        // The caller repeats this periodically, so a failure needs no report.
        let _ = self.change_mirrored_log(&mut |state, effects| {
            if state.partition.leads_mirror() {
                effects.advance_log_start = Some(start.min(state.partition.high_watermark()));
                self.perform(state, effects);
            }
            Ok(())
        });
    }

    /// Truncates the log at `offset`, which must not be [unsafe to truncate](Self::is_unsafe_to_truncate).
    /// Returns the directory in which the removed segments are preserved.
    ///
    /// # Errors
    /// [`MirrorWriteError`].
    pub fn truncate_mirrored(
        &self,
        expected_end: LogEnd,
        offset: Offset,
    ) -> Result<PathBuf, MirrorWriteError> {
        let mut path = PathBuf::new();
        self.change_mirrored_log(&mut |state, effects| {
            if !state.partition.accepts_mirrored(expected_end.leader_epoch, expected_end.offset) {
                return Err(MirrorWriteError::OutOfDate);
            }
            let log = state.log.as_ref().ok_or(MirrorWriteError::OutOfDate)?;
            let kept = self.location().dir.activity.run_long(|| log.keep_segments(offset..Offset::MAX));
            path = kept
                .inspect_err(|error| self.handle_storage_error(error))
                .map_err(|_| MirrorWriteError::Disk)?;
            // A producer's write from before the topic became a mirror topic may still be waiting for a sync.
            // It must fail, because its records may be among those that are truncated now.
            let location = self.location();
            location.dir.syncer.fail_waiting(&location.reader);
            effects.truncate_to = Some(offset);
            self.perform(state, effects);
            if state.partition.log_end() == offset { Ok(()) } else { Err(MirrorWriteError::Disk) }
        })?;
        Ok(path)
    }

    /// True if the record at `offset` can no longer be truncated safely, because it may be in remote storage,
    /// or compaction may have removed an older record of its key.
    #[must_use]
    pub fn is_unsafe_to_truncate(&self, offset: Offset) -> bool {
        let is_sealed = offset < self.location().reader.sealed_end();
        if self.tiering().is_some() {
            return is_sealed || self.uploaded_end(&self.view()).is_none_or(|end| offset < end);
        }
        // A record in the active segment may have been compacted elsewhere, because other replicas roll their
        // segments at different offsets, and the backup in object storage includes the active segment.
        let has_copies =
            self.remote().is_some() || self.peek(|state| !state.partition.followers().is_empty());
        self.settings.load().cleanup_compact && (is_sealed || has_copies)
    }

    /// Appends the abort markers of a cutover. Producer ids below `old_id_limit` may have been issued by both
    /// clusters, so those producers are reset as well. Passes the first offset and the producer of each
    /// aborted transaction to `aborted`.
    ///
    /// # Errors
    /// [`MirrorWriteError`].
    pub fn write_cutover_markers(
        self: &Arc<Self>,
        old_id_limit: ProducerId,
        aborted: &mut dyn FnMut(Offset, ProducerId),
    ) -> Result<(), MirrorWriteError> {
        const ABORT: TransactionEnd =
            TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 0 };
        self.change_mirrored_log(&mut |state, effects| {
            let mut open: Vec<_> = state.partition.producers().open_before(Offset::MAX).collect();
            loop {
                let partition = &mut state.partition;
                let producers = partition
                    .next_cutover_markers(old_id_limit, MAX_MARKERS)
                    .ok_or(MirrorWriteError::OutOfDate)?;
                if producers.is_empty() {
                    // All markers are written. Report the transactions that were open before and no longer
                    // are.
                    let start_of = |id| partition.producers().get(id)?.transaction_start();
                    open.retain(|(_, producer)| start_of(*producer).is_none());
                    open.into_iter().for_each(|(first, producer)| aborted(first, producer));
                    return Ok(());
                }
                let batches = producers.into_iter().zip(partition.log_end()..).map(|(producer, offset)| {
                    let batch = BatchBuilder::new(offset).leader_epoch(partition.leader_epoch());
                    let bytes = marker(batch, producer, ABORT, self.clock.wall().0);
                    Batch::parse(&bytes, 0).expect("the builder makes a whole batch")
                });
                let batches: Vec<Batch> = batches.collect();
                let frame = FrameRef::new(batches.iter().map(|batch| batch.bytes.len()).sum());
                self.write_mirrored(state, &batches, &frame, effects)?;
            }
        })
    }

    /// Rewrites the markers of a completed cutover if they were lost in an election. If the result is false,
    /// the caller must schedule a [`retry`](crate::disk_failures::store_retry::retry).
    pub(crate) fn restore_cutover_markers(self: &Arc<Self>) -> bool {
        let Some(cutover) = self.peek(|state| state.partition.unmarked_cutover()) else { return true };
        let mut aborted = |first, producer| {
            tracing::warn!(
                "{} has lost markers of its mirror's cutover, so its leader aborted the mirrored transaction \
                 of producer {producer}, from offset {first} on",
                self.name
            );
        };
        self.write_cutover_markers(cutover.old_producer_id_limit, &mut aborted).is_ok()
    }

    /// Returns two [`PendingAck`]s, which are ready when all in-sync replicas have the whole log and when
    /// this leader has synced it. `None` if this broker does not lead in `epoch`, or if the log is committed
    /// but an in-sync follower has not yet fetched up to its end from this leader.
    #[must_use]
    pub fn make_mirrored_log_durable(&self, epoch: LeaderEpoch) -> Option<[PendingAck; 2]> {
        let is_confirmed = self.peek_unless(DiskState::Hung, |state| {
            !state.partition.is_unconfirmed(state.partition.log_end())
        })?;
        let replicated = self.durable_to_end(epoch).ok()?;
        is_confirmed.then(|| [replicated, self.request_sync()])
    }

    /// Runs `change` under both locks, and publishes its effects even if it fails.
    fn change_mirrored_log(&self, change: &mut Change<'_>) -> Result<(), MirrorWriteError> {
        if self.is_offline() {
            return Err(MirrorWriteError::Disk);
        }
        let changed = self.with_guard_unless(DiskState::Hung, |state| {
            let mut effects = Effects::default();
            let result = change(state, &mut effects);
            (result, self.publish(state, &effects))
        });
        let (result, wakeup) = changed.ok_or(MirrorWriteError::Disk)?;
        self.wake(wakeup);
        result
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
            state.partition.on_mirrored_append(
                (now, batch_info.assumed_append_time(wall)),
                &batch_info,
                epoch,
                outcome,
                effects,
            );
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
