//! Writes a new segment in place of lost segment files, before or between the remaining segments of a log
//! (docs/adr/0081).
//!
//! Startup would take a range of offsets without a file for a loss of records. When those records cannot be
//! recovered, the range is therefore filled with placeholders: an empty batch, and markers for the
//! transactions that were open. This happens in two cases:
//!
//! - In a *salvage*, an operator has accepted that segments in the middle of a log are lost. It calls
//!   `insert_segment` for each missing range.
//! - A tiered log has lost its oldest local segments, and the remote segments end before the remaining ones
//!   begin. The new leader closes that gap with [`Log::prepend`], and then serves the earlier offsets from
//!   remote storage.

use std::{fs, sync::Arc};

use ottla_records::StampedBatch;

use crate::{
    disk::text::sync_path,
    error::StorageError,
    log::{Log, state::Segment},
    segment::{file_cache::SealedIndex, index::Index},
};

impl Log {
    /// Moves the log start back to the first of `batches`, which must end where the first segment begins.
    /// Does nothing if the log already starts there. The caller must call
    /// [`attach_remote_prefix`](Self::attach_remote_prefix) next, which stores the new log start.
    ///
    /// # Errors
    /// [`StorageError::OutOfOrder`] if the offsets of the batches do not fit; another [`StorageError`] if the
    /// disk fails or is full.
    pub fn prepend(&mut self, batches: &[StampedBatch]) -> Result<(), StorageError> {
        let start = self.log_start();
        let base = batches.first().map_or(start, |first| first.header.base_offset);
        if base == start {
            return Ok(());
        }
        // A crash may have left the file of an earlier attempt, which then lies below the log start.
        self.delete_below_start()?;
        self.insert_segment(batches)?;
        let mut state = self.reader.state.write();
        state.log_start = base;
        state.epochs.advance_start(start);
        state.epochs_changed = true;
        Ok(())
    }

    /// Writes and syncs a segment with offsets that are missing from the log. The batches must end where the
    /// next segment begins. An empty segment with the same base offset is replaced.
    pub(crate) fn insert_segment(&mut self, batches: &[StampedBatch]) -> Result<(), StorageError> {
        let Some(base) = batches.first().map(|first| first.header.base_offset) else { return Ok(()) };
        let reader = &self.reader;
        let mut segment = Segment::new(base, reader.shared.clock.wall().0);
        let mut index = Index::default();
        let fits = batches
            .iter()
            .all(|batch| segment.add_batch(&mut index, &batch.header, self.config.index_interval_bytes));
        let _locks = (reader.shared.checkpointing.lock(), reader.syncing.lock());
        let end = batches.last().map(|last| last.header.next_offset());
        // The segment that will follow the new one. An empty segment at `base` does not count, because it is
        // replaced.
        let is_next = |other: &&Segment| other.base > base || (other.base == base && other.size > 0);
        let next = reader.state.read().segments.iter().find(is_next).map(|next| next.base);
        if !fits || end != next {
            return Err(StorageError::OutOfOrder {
                path: reader.path(),
                given: base,
                log_end: next.unwrap_or(base),
            });
        }
        *segment.handle.index.lock() = SealedIndex::Unstored(Arc::new(index));

        let path = reader.segment_path(base);
        // Files with this suffix are removed at startup, so a crash leaves no partial segment.
        let unfinished = path.with_extension("log.cleaned");
        let bytes: Vec<u8> = batches.iter().flat_map(StampedBatch::to_bytes).collect();
        fs::write(&unfinished, bytes).map_err(StorageError::io("write", &unfinished))?;
        sync_path(&unfinished)?;
        fs::rename(&unfinished, &path).map_err(StorageError::io("rename", &unfinished))?;
        sync_path(&reader.path())?;

        let mut state = reader.state.write();
        state.segments.retain(|other| other.base != base);
        let position = state.segments.partition_point(|other| other.base < base);
        state.segments.insert(position, segment);
        state.file_generation = state.file_generation.wrapping_add(1);
        Ok(())
    }
}
