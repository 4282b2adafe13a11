//! *Salvages* a log: discards lost or corrupt records with an operator's consent, so that the rest of the log
//! can be used (docs/adr/0081). This is the last resort when no other replica has the records. Consent is
//! given by running `ottla storage salvage`, or by an unclean election.
//!
//! Empty placeholder batches replace the records, so that all other records keep their offsets, and synthetic
//! markers end the transactions whose own markers may be lost. The log is marked with [`LogLoss::Salvaged`],
//! because it may now differ from the logs of other replicas. There are three operations:
//!
//! - [`Log::salvage`] handles missing files. If startup finds that the files contradict the log's checkpoint
//!   (their description in RocksDB), it leaves them unchanged and uses an empty, *closed* log in their place.
//!   The salvage examines the files again, writes a segment for each missing range, and opens the log.
//! - [`Log::discard_corrupt_ranges`] handles corrupt batches in an open log, by copying their segment without
//!   them.
//! - [`Log::rewrite_leader_epoch`] follows when a salvaged log becomes the leader of other replicas. It makes
//!   them notice the difference, and truncate their logs at the first discarded offset.

use std::{fmt, ops::Range, sync::Arc};

use ottla_records::StampedBatch;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{LeaderEpoch, Offset, ProducerId};

use crate::{
    compaction::{rewrite::SegmentRewrite, transfers::IoThrottle},
    error::{ReadError, StorageError},
    integrity::lost_markers::GapBatches,
    log::{
        Log,
        checkpoint::{self, CheckpointOptions},
        reader::LogReader,
        state::CorruptRange,
    },
    recovery::{
        examine::{ExaminedLog, LogLocation, examine, format_ranges},
        load,
        loader::PartitionLoader,
        producers::valid_snapshots,
    },
};

/// What a salvage would discard and abort.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SalvagePlan {
    /// The offsets whose records are discarded.
    pub lost: Vec<Range<Offset>>,
    /// The transactions that are aborted because their outcome is unknown, each as the producer id and the
    /// offset of the synthetic marker.
    pub aborted: Vec<(ProducerId, Offset)>,
}

/// Decides whether a salvage goes ahead. It is called before any file is changed.
pub type ConfirmSalvage<'a> = dyn FnMut(&SalvagePlan) -> bool + 'a;

impl fmt::Display for SalvagePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lost.is_empty() {
            true => write!(f, "keeps all records that the log has, and gives up any that it has lost")?,
            false => write!(f, "discards the offsets {}", format_ranges(&self.lost))?,
        }
        self.aborted.iter().try_for_each(|(producer, offset)| {
            write!(f, ", aborts the transaction of producer {producer} that is open before offset {offset}")
        })
    }
}

impl Log {
    /// Salvages the files of this [closed](Self::is_closed) log and passes the resulting open log, which
    /// replaces this one, to `loader`. Returns false and changes nothing if `consent` declines.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails or is full, or if a gap has too few offsets for the markers of its
    /// transactions or too many for one segment. The log then stays closed.
    pub fn salvage(
        &self,
        loader: Box<dyn PartitionLoader>,
        consent: &mut ConfirmSalvage<'_>,
    ) -> Result<bool, StorageError> {
        let shared = &self.reader.shared;
        let config = loader.config();
        let (mut state, examined) =
            examine(shared, &LogLocation::current(self.partition()), self.topic_id(), &config)?;
        // The new log stays closed for now, which prevents checkpoints, because one that was written before
        // the gaps are filled would describe them as normal.
        state.closed.clone_from(&self.reader.state.read().closed);
        let log = Self::new(shared, self.partition(), examined.topic_id, state, None, config);
        let result = log.fill_gaps(examined, loader, consent);
        if !matches!(result, Ok(true)) {
            // Creating the new log has replaced this one in the directory's list of logs, so undo that.
            shared.register(&self.reader);
        }
        result
    }

    /// Asks for consent, records the loss, writes a segment of placeholder batches for each range of missing
    /// offsets, and then finishes loading the log. The producer state is rebuilt from the changed log.
    fn fill_gaps(
        mut self,
        mut examined: ExaminedLog,
        loader: Box<dyn PartitionLoader>,
        consent: &mut ConfirmSalvage<'_>,
    ) -> Result<bool, StorageError> {
        // A snapshot that covers only synced batches is usable even if the end of the log is lost.
        let old_checkpoint = examined.checkpoint.as_ref();
        let snapshots =
            old_checkpoint.map(|it| valid_snapshots(&self.reader, it, it.recovery_point)).transpose()?;
        let stored_end = old_checkpoint.map_or(0, |it| it.aborted_end.min(it.recovery_point));
        let GapBatches { batches, presumed_aborts } =
            self.gap_batches(&examined.plan.gaps, snapshots.and_then(|it| it.latest), stored_end)?;
        if !consent(&SalvagePlan {
            lost: examined.plan.missing().cloned().collect(),
            aborted: presumed_aborts,
        }) {
            return Ok(false);
        }
        // Store the loss before any file changes, so that a crash cannot leave a salvaged log that looks
        // complete. The log may differ from other replicas from its first gap on, or from the first segment
        // whose batches do not match the checkpoint.
        let earlier = self.reader.shared.stored_loss(self.partition(), self.topic_id());
        let loss = examined.plan.salvaged(earlier, self.log_end());
        self.set_loss(Some(LogLoss::salvaged(
            Some(loss),
            None,
            examined.mismatched_segment.unwrap_or(Offset::MAX),
        )))?;
        examined.cleanup.apply(&self)?;
        batches.iter().try_for_each(|batches| self.insert_segment(batches))?;
        // The stored producer state includes the discarded batches and lacks the synthetic markers. Drop it,
        // so that loading replays the whole log.
        examined.checkpoint.iter_mut().for_each(checkpoint::Checkpoint::forget_producers);
        examined.producer_scan.replay_end = self.log_end();
        self.reader.state.write().aborted_end = 0;
        load::finish(self, &examined, loader).map(|()| true)
    }

    /// Discards the records in `ranges`, which must be all known corrupt ranges of one segment, in order.
    /// Returns false and changes nothing if `consent` declines.
    ///
    /// # Errors
    /// [`ReadError`] if the disk fails or has no space for a copy of the segment, or if a range has too few
    /// offsets for the markers of its transactions or too many for one segment.
    pub fn discard_corrupt_ranges(
        &mut self,
        ranges: &[CorruptRange],
        consent: &mut ConfirmSalvage<'_>,
    ) -> Result<bool, ReadError> {
        let Some(first) = ranges.first() else { return Ok(true) };
        let lost: Vec<_> = ranges.iter().map(|corruption| corruption.offsets.clone()).collect();
        let gap_batches = self.gap_batches(&lost, self.producer_snapshot(), self.reader.aborted_end())?;
        if !consent(&SalvagePlan { lost, aborted: gap_batches.presumed_aborts }) {
            return Ok(false);
        }
        self.set_loss(Some(LogLoss::salvaged(self.loss(), None, first.offsets.start)))?;
        // The corruption may be a deleted segment file, which must exist for the rewrite.
        self.restore_files()?;
        let base = first.segment;
        self.rewrite_segment(base, |reader, mut offsets, replacement| {
            for (corruption, batches) in ranges.iter().zip(&gap_batches.batches) {
                copy_batches(reader, offsets.start..corruption.offsets.start, None, replacement)?;
                batches.iter().try_for_each(|batch| add_batch(batch, replacement))?;
                offsets.start = corruption.offsets.end;
            }
            copy_batches(reader, offsets, None, replacement)
        })?;
        // Drop the producer snapshots that cover this segment, so that the next startup rebuilds the producer
        // state from the changed log. They are kept while other segments are corrupt, because the calls for
        // those need them to look up the outcomes of transactions.
        if self.reader.corruption().is_empty() {
            let mut state = self.reader.state.write();
            state.snapshots.truncate(base);
            state.aborted_end = state.aborted_end.min(base);
        }
        Ok(true)
    }

    /// Sets the leader epoch of all batches from the offset `from` on to `epoch`, which rewrites their
    /// segments.
    ///
    /// Replicas, mirrors and consumers compare logs only by their leader epochs (KIP-101), so they notice the
    /// gap in a salvaged log only if a new epoch begins there.
    ///
    /// # Errors
    /// [`ReadError`] if a batch is corrupt, or if the disk fails or has no space for a copy of one segment.
    pub fn rewrite_leader_epoch(&mut self, from: Offset, epoch: LeaderEpoch) -> Result<(), ReadError> {
        // The batches of the new epoch must not count as committed yet, even after a restart.
        self.lower_high_watermark(from)?;
        let first = self.reader.state.read().segment_of(from);
        let segments =
            if from < self.log_end() { self.reader.segments().split_off(first) } else { Vec::new() };
        // A rewrite that is bound to fail would fill the disk for the other logs at each attempt.
        if let Some(largest @ 1..) = segments.iter().map(|segment| segment.size).max() {
            crate::check_free_space(&self.reader.shared.path, largest)?;
        }
        // Newest first, so that the epochs in the log still ascend if a crash interrupts the loop.
        for segment in segments.iter().rev().filter(|segment| segment.size > 0) {
            self.rewrite_segment(segment.base_offset, |reader, Range { start, end }, replacement| {
                copy_batches(reader, start..from, None, replacement)?;
                copy_batches(reader, replacement.next_offset().max(start)..end, Some(epoch), replacement)
            })?;
        }
        let _one_at_a_time = self.reader.shared.checkpointing.lock();
        let mut state = self.reader.state.write();
        state.epochs.truncate_to(from);
        state.epochs.overwrite(epoch, from);
        state.epochs_changed = true;
        drop(state);
        let options = CheckpointOptions { include_log_start: false, sync: true };
        Ok(checkpoint::write_with_epoch_file(&self.reader, options)?)
    }

    /// Replaces the segment at `base` by a new one, to which `write` adds the batches for the given offsets.
    fn rewrite_segment(
        &mut self,
        base: Offset,
        write: impl FnOnce(&Arc<LogReader>, Range<Offset>, &mut SegmentRewrite) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if base == self.reader.sealed_end() {
            self.roll()?;
        }
        self.flush()?;
        // A list with only the segment at `base`.
        let old = self.reader.sealed_segments(base + 1).split_off(self.reader.state.read().segment_of(base));
        let end = old.first().map_or(base, |old| old.end());
        let mut replacement = SegmentRewrite::begin(&old, self.config.index_interval_bytes)?;
        write(&self.reader, base.max(self.log_start())..end, &mut replacement)?;
        let is_replaced = replacement.replace(&Unthrottled)?;
        if is_replaced {
            Ok(())
        } else {
            Err(StorageError::EarlierWriteFailed { path: self.reader.path() }.into())
        }
    }
}

fn add_batch(batch: &StampedBatch, replacement: &mut SegmentRewrite) -> Result<(), StorageError> {
    replacement.add(&Unthrottled, |out| {
        out.extend_from_slice(&batch.to_bytes());
        Ok(Some(batch.header))
    })
}

/// Copies the batches that begin within `offsets`, with their own leader epochs or with `epoch`.
fn copy_batches(
    reader: &Arc<LogReader>,
    offsets: Range<Offset>,
    epoch: Option<LeaderEpoch>,
    replacement: &mut SegmentRewrite,
) -> Result<(), ReadError> {
    let mut batches = reader.batches_from(offsets.start);
    let mut next = offsets.start;
    while next < offsets.end {
        let batch = match batches.next() {
            Some(Ok(batch)) if batch.header.base_offset < offsets.end => batch,
            // If compaction has removed the last offsets of this range, the read runs into the next corrupt
            // range, which is not an error here.
            Some(Err(ReadError::StorageError(StorageError::Segment { .. })))
                if reader
                    .corruption()
                    .iter()
                    .all(|corruption| !(offsets.start..offsets.end).contains(&corruption.offsets.start)) =>
            {
                break;
            }
            Some(Err(error)) => return Err(error),
            Some(Ok(_)) | None => break,
        };
        next = batch.header.next_offset();
        add_batch(
            &batch.stamp(batch.header.base_offset, epoch.unwrap_or(batch.header.partition_leader_epoch)),
            replacement,
        )?;
    }
    Ok(())
}

/// Disables throttling for a segment rewrite.
struct Unthrottled;

impl IoThrottle for Unthrottled {
    type Error = StorageError;

    fn next_bytes(&self) -> usize {
        usize::MAX
    }

    fn on_transferred(&self, _: usize) -> Result<(), StorageError> {
        Ok(())
    }
}
