//! Changes that a mirror makes to the log of a leader (docs/adr/0079).

use std::{path::PathBuf, sync::Arc};

use ottla_records::{Batch, BatchBuilder, Stamped};
use ottla_replica_core::{CopiedLog, Effects};
use ottla_storage::Log;
use ottla_storage_core::{BatchInfo, Marker, TransactionEnd, marker};
use ottla_types::{LeaderEpoch, Offset, ProducerId};

use crate::{DiskState, FrameRef, Replica, Ticket, partition::Locked};

/// Uncommitted bytes from which a mirror waits for the followers. Otherwise they could fall out of sync.
const MAX_UNCOMMITTED_BYTES: usize = 64 << 20;
/// Most markers in one append. Further ones follow in the next.
const MAX_MARKERS: usize = 1000;

/// The end of a leader's log, as a mirror has seen it. A change fails if the log ends elsewhere by now.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    /// Epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Offset of the next record.
    pub offset: Offset,
}

/// Reason why a mirror could not change a log. A part of the batches may be in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    /// The leader, the log end or the topic's state has changed.
    #[error("the partition has just changed in this cluster")]
    OutOfDate,
    /// The disk is full, hangs or has failed.
    #[error("the disk of this cluster's leader is full or fails. See that broker's log")]
    Disk,
    /// The copied producers and open transactions have filled the memory for the state of clients.
    #[error("this cluster's leader has no memory for more producers of the source. Give it more")]
    Memory,
}

impl Replica {
    /// Returns the state of the log. `None` while the disk hangs.
    #[must_use]
    pub fn copied_log(&self) -> Option<CopiedLog> {
        self.peek_unless(DiskState::Hangs, |owned| owned.partition.copied_log())
    }

    /// True if the followers must catch up before more batches are copied.
    #[must_use]
    pub fn awaits_followers(&self) -> bool {
        let bytes = self.peek_unless(DiskState::Stalls, |owned| owned.uncommitted_bytes);
        bytes.is_none_or(|bytes| bytes > MAX_UNCOMMITTED_BYTES)
    }

    /// Appends checked batches of the source unchanged. With `start`, it first replaces the log by an empty
    /// one at that offset. Waits for the disk.
    ///
    /// # Errors
    /// [`CopyError`].
    pub fn append_copied(
        self: &Arc<Self>,
        seen: LogEnd,
        start: Option<Offset>,
        batches: &[Batch],
        frame: &FrameRef,
    ) -> Result<(), CopyError> {
        if !self.place().dir.space().accepts(false) {
            return Err(CopyError::Disk);
        }
        self.change_copy(&mut |owned, effects| {
            if !owned.partition.accepts_copy(seen.leader_epoch, seen.offset) {
                return Err(CopyError::OutOfDate);
            }
            if !owned.producer_memory.has_room_for(0) {
                return Err(CopyError::Memory);
            }
            if let Some(start) = start {
                effects.start_over_at = Some(start);
                self.perform(owned, effects);
                if owned.partition.log_end() != start {
                    return Err(CopyError::Disk);
                }
            }
            self.write_copied(owned, batches, frame, effects)
        })
    }

    /// Deletes the records before the source's log start, as far as they are committed here.
    pub fn follow_source_start(&self, start: Offset) {
        // The caller repeats this periodically, so a failure needs no report.
        let _ = self.change_copy(&mut |owned, effects| {
            if owned.partition.leads_copy() {
                effects.advance_log_start = Some(start.min(owned.partition.high_watermark()));
                self.perform(owned, effects);
            }
            Ok(())
        });
    }

    /// Removes the records from `offset` on, which must not be [settled](Self::is_settled). Returns the
    /// directory that keeps their segments.
    ///
    /// # Errors
    /// [`CopyError`].
    pub fn truncate_copy(&self, seen: LogEnd, offset: Offset) -> Result<PathBuf, CopyError> {
        let mut path = PathBuf::new();
        self.change_copy(&mut |owned, effects| {
            if !owned.partition.accepts_copy(seen.leader_epoch, seen.offset) {
                return Err(CopyError::OutOfDate);
            }
            let log = owned.log.as_ref().ok_or(CopyError::OutOfDate)?;
            let kept = self.place().dir.activity.run_long(|| log.keep_segments(offset..Offset::MAX));
            path = kept.inspect_err(|fault| self.fail(fault)).map_err(|_| CopyError::Disk)?;
            // A write from before the topic became a copy may still wait for the sync of these records.
            let place = self.place();
            place.dir.syncer.fail_waiting(&place.reader);
            effects.truncate_to = Some(offset);
            self.perform(owned, effects);
            if owned.partition.log_end() == offset { Ok(()) } else { Err(CopyError::Disk) }
        })?;
        Ok(path)
    }

    /// True if the record at `offset` may be in the bucket, or may have replaced an earlier one of its key.
    #[must_use]
    pub fn is_settled(&self, offset: Offset) -> bool {
        let is_sealed = offset < self.place().reader.sealed_end();
        if self.tiering().is_some() {
            return is_sealed || self.copied_end(&self.view()).is_none_or(|end| offset < end);
        }
        // Other replicas have other segments, and a backup also takes the active one.
        let has_copies = self.remote().is_some() || self.peek(|owned| !owned.partition.remotes().is_empty());
        self.settings.load().cleanup_compact && (is_sealed || has_copies)
    }

    /// Writes all [`stop_markers`](ottla_replica_core::Partition::stop_markers). Passes the first offset and
    /// the producer of each aborted transaction to `aborted`.
    ///
    /// # Errors
    /// [`CopyError`].
    pub fn end_copy(
        self: &Arc<Self>,
        old_ids: ProducerId,
        aborted: &mut dyn FnMut(Offset, ProducerId),
    ) -> Result<(), CopyError> {
        const ABORT: TransactionEnd = TransactionEnd { marker: Marker::Abort, coordinator_epoch: 0 };
        self.change_copy(&mut |owned, effects| {
            let mut open: Vec<_> = owned.partition.producers().open_before(Offset::MAX).collect();
            loop {
                let partition = &mut owned.partition;
                let producers = partition.stop_markers(old_ids, MAX_MARKERS).ok_or(CopyError::OutOfDate)?;
                if producers.is_empty() {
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
                self.write_copied(owned, &batches, &frame, effects)?;
            }
        })
    }

    /// Writes the markers of a finished switch again, if an election has lost them. If the result is false,
    /// the caller must plan a [`retry`](crate::disk_failures::store_retry::retry).
    pub(crate) fn restore_stop_markers(self: &Arc<Self>) -> bool {
        let Some(switch) = self.peek(|owned| owned.partition.unmarked_switch()) else { return true };
        let mut aborted = |first, producer| {
            tracing::warn!(
                "{} has lost markers of its mirror's switch. So its leader has aborted the copied transaction \
                 of producer {producer}, from offset {first} on",
                self.name
            );
        };
        self.end_copy(switch.old_ids, &mut aborted).is_ok()
    }

    /// Returns tickets that are ready when this leader has synced its log, and all in-sync replicas have it.
    /// `None` if it does not lead in `epoch`, or if a follower has not confirmed the high watermark yet.
    #[must_use]
    pub fn secure_copy(&self, epoch: LeaderEpoch) -> Option<[Ticket; 2]> {
        let is_confirmed = self.peek_unless(DiskState::Hangs, |owned| {
            !owned.partition.is_unconfirmed(owned.partition.log_end())
        })?;
        let replicated = self.durable_to_end(epoch).ok()?;
        is_confirmed.then(|| [replicated, self.sync_ticket()])
    }

    /// Runs `change` under the locks, and publishes its effects, also after an error.
    fn change_copy(&self, change: &mut Change<'_>) -> Result<(), CopyError> {
        if self.is_offline() {
            return Err(CopyError::Disk);
        }
        let changed = self.in_turn_unless(DiskState::Hangs, |owned| {
            let mut effects = Effects::default();
            let result = change(owned, &mut effects);
            (result, self.publish(owned, &effects))
        });
        let (result, wakeup) = changed.ok_or(CopyError::Disk)?;
        self.wake(wakeup);
        result
    }

    fn write_copied(
        self: &Arc<Self>,
        owned: &mut Locked<'_>,
        batches: &[Batch],
        frame: &FrameRef,
        effects: &mut Effects,
    ) -> Result<(), CopyError> {
        if batches.is_empty() {
            return Ok(());
        }
        let stamped: Vec<Stamped> = batches.iter().map(Batch::stamped).collect();
        let dir = &self.place().dir;
        let write = |log: &mut Log| {
            let written = dir.activity.run(|| log.append_pinned(&stamped, &frame.pin(dir)));
            (written, log.log_end())
        };
        let (written, end) = Self::beside_readers(owned, write).ok_or(CopyError::OutOfDate)?;
        let now = self.clock.ticks();
        let wall = self.clock.wall();
        let records = end - owned.partition.log_end();
        let mut bytes = 0;
        // After an error, the log may still have the first batches.
        for batch in batches.iter().take_while(|batch| batch.header.last_offset() < end) {
            let header = &batch.header;
            let outcome = if header.is_control() { TransactionEnd::of(batch) } else { None };
            let epoch = header.partition_leader_epoch;
            let facts = BatchInfo::from(header);
            owned.partition.copied((now, facts.first_appended(wall)), &facts, epoch, outcome, effects);
            bytes += batch.bytes.len();
        }
        owned.count_appended(bytes);
        dir.agenda.appended(bytes);
        written.inspect_err(|fault| dir.fail(fault)).map_err(|_| CopyError::Disk)?;
        owned.owes_sync |= self.syncs_at_once();
        self.sync_if_due(owned, &self.settings.load(), records, now).ok_or(CopyError::Disk)
    }
}

type Change<'a> = dyn FnMut(&mut Locked<'_>, &mut Effects) -> Result<(), CopyError> + 'a;
