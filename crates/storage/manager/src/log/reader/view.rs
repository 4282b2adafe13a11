//! Opens a segment's file and index for a reader, which does not hold the log's lock.

use std::{fs::File, sync::Arc};

use ottla_records::{Batch, BatchHeader};
use ottla_types::Offset;
use rustix::io::Errno;
use smallvec::SmallVec;

use crate::{
    error::Fault,
    log::{
        reader::LogReader,
        state::{Segment, State},
    },
    names,
    segment::{
        file_cache::{Handle, SealedIndex},
        index::Index,
        scan::{At, HEADERS, NOT_FOLLOWED, Scanner, WHOLE},
    },
    store::Family,
};

/// A copy of a segment's state, with which readers use the file without the log's lock.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) handle: Arc<Handle>,
    pub(crate) size: u64,
    /// Base offset of the following segment, or the log end.
    pub(crate) end: Offset,
    pub(crate) max_timestamp: i64,
    /// Value of `State::truncations` when the copy was made.
    pub(crate) truncations: u32,
}

impl State {
    pub(crate) fn view(&self, place: usize) -> Option<View> {
        let segment = self.segments.get(place)?;
        Some(View {
            handle: Arc::clone(&segment.handle),
            size: segment.size,
            end: self.segments.get(place + 1).map_or(self.log_end, |next| next.base),
            max_timestamp: segment.max_timestamp,
            truncations: self.truncations,
        })
    }
}

impl LogReader {
    /// Returns all segments, oldest first.
    pub(crate) fn views(&self) -> SmallVec<[View; 4]> {
        let state = self.state.read();
        (0..state.segments.len()).filter_map(|place| state.view(place)).collect()
    }

    /// Reads the batch header at `at`. Returns `None` at the segment's end; any other content is an error.
    pub(crate) fn header(
        &self,
        scanner: &mut Scanner<'_>,
        view: &View,
        at: u64,
    ) -> Result<Option<BatchHeader>, Fault> {
        let path = || self.segment_path(view.handle.base);
        let damage = |what| Err(Fault::Segment { path: path(), position: at, what });
        match scanner.at(at).map_err(|e| Fault::io("read", path())(e))? {
            At::Batch(header) => Ok(Some(header)),
            At::End => Ok(None),
            At::Torn(what) => damage(what),
            At::OldFormat => damage("a message in a format older than 2: convert the topic with Kafka first"),
        }
    }

    /// Reads the whole batch at `at`, whose header is known. The length of a large batch is checked first,
    /// because a corrupt length could load the rest of the segment into memory.
    pub(crate) fn batch(
        &self,
        scanner: &mut Scanner<'_>,
        view: &View,
        at: u64,
        header: BatchHeader,
    ) -> Result<Batch, Fault> {
        let path = || self.segment_path(view.handle.base);
        let is_large = header.size_in_bytes() > WHOLE;
        if is_large && !scanner.is_followed(at, &header).map_err(|e| Fault::io("read", path())(e))? {
            return Err(Fault::Segment { path: path(), position: at, what: NOT_FOLLOWED });
        }
        let bytes = scanner.whole(at, &header).map_err(|e| Fault::io("read", path())(e))?;
        Ok(Batch { header, bytes })
    }

    pub(crate) fn open_segment(&self, handle: &Arc<Handle>) -> Result<Arc<File>, Fault> {
        let path = || self.segment_path(handle.base);
        let file = self.shared.files.get(handle, false, path)?;
        // If the log was removed, the file may belong to a new log with the same name.
        if self.is_removed() { Err(Fault::os("open", path())(Errno::NOENT)) } else { Ok(file) }
    }

    /// Queries the index of a segment, wherever it is stored.
    pub(crate) fn with_index<R>(&self, view: &View, ask: impl Fn(&Index) -> R) -> Result<R, Fault> {
        {
            let state = self.state.read();
            if Arc::ptr_eq(&state.active().handle, &view.handle) {
                return Ok(ask(&state.index));
            }
        }
        Ok(ask(&*self.sealed_index(view)?))
    }

    /// Returns the index of a sealed segment from memory or from the store, or rebuilds it from batch
    /// headers.
    pub(crate) fn sealed_index(&self, view: &View) -> Result<Arc<Index>, Fault> {
        let mut slot = view.handle.index.lock();
        match &*slot {
            SealedIndex::Held(index) => return Ok(Arc::clone(index)),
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
                    *slot = SealedIndex::Held(Arc::clone(&index));
                }
                drop(slot);
                self.shared.mark_dirty(self.partition());
                Ok(index)
            }
        }
    }

    fn rebuild_index(&self, view: &View) -> Result<Index, Fault> {
        let file = self.open_segment(&view.handle)?;
        let mut window = Vec::new();
        let mut scanner = Scanner::new(&file, view.size, HEADERS, &mut window);
        let mut index = Index::default();
        let mut segment = Segment::new(view.handle.base, 0);
        while let Some(header) = self.header(&mut scanner, view, segment.size)? {
            let is_ordered = header.base_offset >= segment.base + i64::from(index.end().relative);
            if !is_ordered || header.next_offset() > view.end || !segment.note(&mut index, &header, 4096) {
                return Err(self.unreadable(segment.base, segment.size));
            }
        }
        Ok(index)
    }

    /// Returns the error for a read of corrupt batches.
    pub(crate) fn unreadable(&self, base: Offset, position: u64) -> Fault {
        Fault::Segment {
            path: self.segment_path(base),
            position,
            what: "a batch is corrupt: check the disk for errors",
        }
    }
}
