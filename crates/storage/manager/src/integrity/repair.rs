//! Overwrites corrupt batches in place with copies from other replicas. The replica manager calls
//! [`LogReader::repair`] after a read or the scrub (the periodic checksum verification) has found corruption,
//! and supplies the function that fetches the copies.
//!
//! Segments are verified and repaired in [`Block`]s. A block consists of the batches between two entries of
//! the segment's index, and the index has a digest of their headers and checksums. Each block is repaired as
//! follows:
//!
//! 1. Read it, and find the corrupt byte ranges (*spans*) in it.
//! 2. Replace each span, in memory, with the batches that another replica has at those offsets.
//! 3. Write the block back if its headers now match the digest. This check is needed because another replica
//!    may have different bytes at the same offsets, for example after compaction.

use std::{
    fs::File,
    io::{self, Seek},
    os::unix::fs::FileExt,
};

use bytes::Bytes;
use ottla_storage_core::RepairResult;
use ottla_types::Offset;

use crate::{
    error::{Operation, StorageError},
    log::{
        Log,
        reader::{LogReader, view::SegmentView},
        state::CorruptRange,
    },
    segment::checksums::{Block, Span, batches, has_valid_crc},
};

/// Fetches batches from another replica, beginning with the one that contains the given offset. The second
/// argument is the number of bytes needed. Returns `None` if no replica has an intact copy. An empty result
/// means that compaction has removed the batches on that replica, which counts as
/// [`RepairResult::ContentDiffers`].
pub type RepairSource<'a> = dyn FnMut(Offset, usize) -> Option<Bytes> + 'a;

impl LogReader {
    /// Overwrites corrupt batches with copies from `source`, provided that the index confirms that the copies
    /// match the original bytes.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn repair(
        &self,
        corruption: &CorruptRange,
        source: &mut RepairSource<'_>,
    ) -> Result<RepairResult, StorageError> {
        let view = self.views().into_iter().find(|view| view.handle.base == corruption.segment);
        let Some(view) = view else { return Ok(RepairResult::All) };
        let blocks: Vec<Block> = self.with_index(&view, |index| {
            index.blocks(corruption.segment, corruption.bytes.clone()).collect()
        })?;
        blocks.iter().try_fold(RepairResult::All, |worst, block| {
            Ok(worst.max(self.repair_block(&view, block, source)?))
        })
    }

    /// Repairs one block. A partial repair is written too, provided that the block's batch headers are then
    /// intact.
    fn repair_block(
        &self,
        view: &SegmentView,
        block: &Block,
        source: &mut RepairSource<'_>,
    ) -> Result<RepairResult, StorageError> {
        let mut local = vec![0; block.len()];
        self.read_stored(view, block.bytes.start, &mut local)?;
        let spans = block.corruption(&local, &self.epochs());
        let mut bytes = local.clone();
        let copy_result = spans
            .into_iter()
            .map(|span| fill_span(&mut bytes, span, source))
            .fold(RepairResult::All, RepairResult::max);
        let is_intact = block.is_intact(&bytes);
        // The block is also written if it was intact as read, because that read may have come from the page
        // cache, while the scrub, which bypasses the cache, saw corrupt bytes on the disk.
        if is_intact || (bytes != local && block.has_intact_headers(&bytes)) {
            self.overwrite(view, block, &bytes)?;
        }
        // If the block is still corrupt although every span was copied, the other replica has different
        // bytes.
        Ok(match copy_result {
            _ if is_intact => RepairResult::All,
            RepairResult::All => RepairResult::ContentDiffers,
            copy_result => copy_result,
        })
    }

    /// Writes and syncs a block. Does nothing if the log's files have changed since `view` was taken.
    fn overwrite(&self, view: &SegmentView, block: &Block, bytes: &[u8]) -> Result<(), StorageError> {
        // Truncations, retention and compaction take this lock.
        let _files = self.syncing.lock();
        if self.state.read().file_generation != view.file_generation {
            return Ok(());
        }
        let file = self.open_segment(&view.handle)?;
        let path = self.segment_path(view.handle.base);
        file.write_all_at(bytes, block.bytes.start).map_err(StorageError::io("repair", &path))?;
        self.correct_file_time(view.handle.base);
        // `run_flagged_sync` flags the sync in the lock file, so that the next startup distrusts the page
        // cache if it fails.
        let synced = self
            .shared
            .sync_failure
            .run_flagged_sync(|| file.sync_data().map_err(StorageError::io(Operation::Sync, &path)));
        // After a failed sync, unsynced appends to this file may be lost.
        synced.inspect_err(|_| self.state.write().write_failed = true)?;
        self.record_corruption(view, block, bytes)
    }
}

/// Replaces a corrupt span of a block with batches from `source`. If no other replica has a batch, the local
/// one is kept as long as its checksum is valid.
fn fill_span(block: &mut [u8], (span, offsets): Span, source: &mut RepairSource<'_>) -> RepairResult {
    let mut position = span.start;
    let mut next_offset = offsets.start;
    let mut copy_result = RepairResult::All;
    while position < span.end && next_offset < offsets.end {
        let fetched = source(next_offset, span.end - position).unwrap_or_else(|| {
            copy_result = RepairResult::NoCopy;
            batches(&block[position..])
                .next()
                .map_or_else(Bytes::new, |(_, local)| Bytes::copy_from_slice(local))
        });
        // Copy the valid batches that fit into the span. The outer loop ends if there are none.
        let before = position;
        for (header, batch) in batches(&fetched).take_while(has_valid_crc) {
            if position + batch.len() > span.end {
                break;
            }
            block[position..position + batch.len()].copy_from_slice(batch);
            position += batch.len();
            next_offset = header.base_offset.saturating_add(i64::from(header.last_offset_delta) + 1);
        }
        if position == before {
            break;
        }
    }
    copy_result
}

impl Log {
    /// Recreates the files of corrupt segments that were deleted from the directory. If such a file is still
    /// open, its content is copied to the new file.
    ///
    /// # Errors
    /// [`StorageError`] if the disk is full or fails.
    pub fn restore_files(&mut self) -> Result<(), StorageError> {
        let reader = &self.reader;
        let corruption = self.reader.corruption();
        let _files = reader.syncing.lock();
        for view in reader
            .views()
            .iter()
            .filter(|view| corruption.iter().any(|range| range.segment == view.handle.base))
        {
            let path = reader.segment_path(view.handle.base);
            if path.exists() {
                continue;
            }
            let old = reader.open_segment(&view.handle);
            // If the deleted file can no longer be read, the new file stays empty.
            let created = File::create(&path).and_then(|mut new| {
                old.map_or(Ok(0), |old| (&*old).rewind().and_then(|()| io::copy(&mut &*old, &mut new)))?;
                new.sync_data()
            });
            created
                .map_err(StorageError::io("restore", &path))
                .inspect_err(|_| drop(std::fs::remove_file(&path)))?;
            view.handle.close();
            reader.state.write().dir_unsynced = true;
        }
        reader.sync_dir()
    }
}
