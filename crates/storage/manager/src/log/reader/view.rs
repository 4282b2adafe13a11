//! Opens a segment's file and index for a reader, which does not hold the log's lock.

use std::{fs::File, sync::Arc};

use ottla_records::{Batch, BatchHeader};
use ottla_types::Offset;
use rustix::io::Errno;
use smallvec::SmallVec;

use crate::{
    error::{Operation, StorageError},
    log::{
        reader::LogReader,
        state::{LogState, Segment},
    },
    names,
    segment::{
        file_cache::{SealedIndex, SegmentHandle},
        index::Index,
        scan::{CHECKSUM_WINDOW, HEADER_WINDOW, NOT_FOLLOWED, ScanResult, Scanner},
    },
    store::Family,
};

/// A copy of a segment's state, with which readers use the file without the log's lock.
#[derive(Clone)]
pub(crate) struct SegmentView {
    pub(crate) handle: Arc<SegmentHandle>,
    pub(crate) size: u64,
    /// Base offset of the following segment, or the log end.
    pub(crate) end: Offset,
    pub(crate) max_timestamp: i64,
    /// Value of `LogState::file_generation` when the copy was made.
    pub(crate) file_generation: u32,
}

impl LogState {
    pub(crate) fn view(&self, segment_index: usize) -> Option<SegmentView> {
        let segment = self.segments.get(segment_index)?;
        Some(SegmentView {
            handle: Arc::clone(&segment.handle),
            size: segment.size,
            end: self.segments.get(segment_index + 1).map_or(self.log_end, |next| next.base),
            max_timestamp: segment.max_timestamp,
            file_generation: self.file_generation,
        })
    }
}

impl LogReader {
    /// Returns all segments, oldest first.
    pub(crate) fn views(&self) -> SmallVec<SegmentView, 4> {
        let state = self.state.read();
        (0..state.segments.len()).filter_map(|segment_index| state.view(segment_index)).collect()
    }

    /// Reads the batch header at `at`. Returns `None` at the segment's end; any other content is an error.
    pub(crate) fn header(
        &self,
        scanner: &mut Scanner<'_>,
        view: &SegmentView,
        at: u64,
    ) -> Result<Option<BatchHeader>, StorageError> {
        let path = || self.segment_path(view.handle.base);
        let corruption = |what| Err(StorageError::Segment { path: path(), position: at, what });
        match scanner.at(at).map_err(|e| StorageError::io(Operation::Read, path())(e))? {
            ScanResult::Batch(header) => Ok(Some(header)),
            ScanResult::End => Ok(None),
            ScanResult::Torn(what) => corruption(what),
            ScanResult::OldFormat => {
                corruption("a message in a format older than 2: convert the topic with Kafka first")
            }
        }
    }

    /// Reads the whole batch at `at`, whose header is known. The length of a large batch is checked first,
    /// because a corrupt length could load the rest of the segment into memory.
    pub(crate) fn batch(
        &self,
        scanner: &mut Scanner<'_>,
        view: &SegmentView,
        at: u64,
        header: BatchHeader,
    ) -> Result<Batch, StorageError> {
        let path = || self.segment_path(view.handle.base);
        let is_large = header.size_in_bytes() > CHECKSUM_WINDOW;
        if is_large
            && !scanner.is_followed(at, &header).map_err(|e| StorageError::io(Operation::Read, path())(e))?
        {
            return Err(StorageError::Segment { path: path(), position: at, what: NOT_FOLLOWED });
        }
        let bytes =
            scanner.read_batch(at, &header).map_err(|e| StorageError::io(Operation::Read, path())(e))?;
        Ok(Batch { header, bytes })
    }

    /// Returns the file of a segment from the file cache. Does not create a missing file.
    pub(crate) fn open_segment(&self, handle: &Arc<SegmentHandle>) -> Result<Arc<File>, StorageError> {
        let path = || self.segment_path(handle.base);
        let file = self.shared.files.get(handle, false, path)?;
        // If the log was removed, the file may belong to a new log with the same name.
        if self.is_removed() {
            Err(StorageError::os(Operation::Open, path())(Errno::NOENT))
        } else {
            Ok(file)
        }
    }

    /// Queries the index of a segment, wherever it is stored.
    pub(crate) fn with_index<R>(
        &self,
        view: &SegmentView,
        query: impl Fn(&Index) -> R,
    ) -> Result<R, StorageError> {
        {
            let state = self.state.read();
            if Arc::ptr_eq(&state.active().handle, &view.handle) {
                return Ok(query(&state.index));
            }
        }
        Ok(query(&*self.sealed_index(view)?))
    }

    /// Returns the index of a sealed (no longer active) segment from memory or from the RocksDB store, or
    /// rebuilds it from batch headers.
    pub(crate) fn sealed_index(&self, view: &SegmentView) -> Result<Arc<Index>, StorageError> {
        let mut slot = view.handle.index.lock();
        match &*slot {
            SealedIndex::Unstored(index) => return Ok(Arc::clone(index)),
            SealedIndex::Stored(index) => {
                if let Some(index) = index.upgrade() {
                    return Ok(index);
                }
            }
        }
        let key = names::sealed_key(self.partition(), view.handle.base);
        let stored = ottla_service::block_in_place(|| self.shared.store.get(Family::Index, &key))?;
        match stored.and_then(|bytes| Index::from_bytes(&bytes)) {
            Some(index) => {
                let index = Arc::new(index);
                *slot = SealedIndex::Stored(Arc::downgrade(&index));
                self.shared.keep_index(&index);
                Ok(index)
            }
            None => {
                // Release the lock, because checkpoints need it and must not wait for the scan.
                drop(slot);
                let index = Arc::new(self.rebuild_index(view)?);
                let mut slot = view.handle.index.lock();
                if matches!(&*slot, SealedIndex::Stored(other) if other.strong_count() == 0) {
                    // Keep the index in memory, so that the next checkpoint writes it to the store again.
                    *slot = SealedIndex::Unstored(Arc::clone(&index));
                }
                drop(slot);
                self.shared.mark_dirty(self.partition());
                Ok(index)
            }
        }
    }

    /// Builds a segment's index from its batch headers, with an entry about every 4096 bytes. Fails if the
    /// offsets are out of order or outside the segment.
    fn rebuild_index(&self, view: &SegmentView) -> Result<Index, StorageError> {
        let file = self.open_segment(&view.handle)?;
        let mut window = Vec::new();
        let mut scanner = Scanner::new(&file, view.size, HEADER_WINDOW, &mut window);
        let mut index = Index::default();
        let mut segment = Segment::new(view.handle.base, 0);
        while let Some(header) = self.header(&mut scanner, view, segment.size)? {
            let is_ordered = header.base_offset >= segment.base + i64::from(index.end().relative);
            if !is_ordered || header.next_offset() > view.end || !segment.add_batch(&mut index, &header, 4096)
            {
                return Err(self.corrupt_batch_error(segment.base, segment.size));
            }
        }
        Ok(index)
    }

    /// Returns the error for a read of corrupt batches.
    pub(crate) fn corrupt_batch_error(&self, base: Offset, position: u64) -> StorageError {
        StorageError::Segment {
            path: self.segment_path(base),
            position,
            what: "a batch is corrupt: check the disk for errors",
        }
    }
}
