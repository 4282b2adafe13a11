//! Finds batches by offset, and ends reads at batch boundaries.

use std::{fs::File, sync::Arc};

use ottla_records::{Batch, BatchHeader};
use ottla_types::Offset;
use rustix::io::Errno;
use smallvec::SmallVec;

use crate::{
    fault::{Fault, ReadError},
    files::{Handle, SealedIndex},
    index::{self, Index},
    names,
    read::{Part, Slice},
    reader::LogReader,
    scan::{At, HEADERS, NOT_FOLLOWED, Scanner, WHOLE},
    state::{NONE, Segment, State},
    store::Family,
    truncate::Cut,
    verify::SKIP_NONE,
};

/// Maximum number of cached batches per read. Longer reads use the segment file or end there. The limit keeps
/// the socket's vectored writes short: each batch can need two slices.
const TAIL_BATCHES: usize = 256;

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

/// Location of a batch in a segment.
struct Located {
    view: View,
    position: u64,
    offset: Offset,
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
    /// Reads whole batches, beginning with the one that contains `from`. If compaction removed that batch,
    /// the read begins with the next one.
    ///
    /// The result has at most `max_bytes` and only batches that end before `upper_bound`. With
    /// `at_least_one_batch`, the first batch is returned whatever its size. A read ends with its segment, so
    /// it may return less than is available. The result is empty only if there is no batch, or none that
    /// fits.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] if `from` is below the log start or beyond the log end; [`ReadError::Fault`]
    /// if the disk fails, or if the first batch is damaged. A read ends before later damage.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<Slice, ReadError> {
        let args = ReadArgs { from, max_bytes, upper_bound, at_least_one_batch };
        loop {
            let truncations = {
                let state = self.state.read();
                if from < state.log_start || from > state.log_end {
                    let log_start = state.log_start;
                    let log_end = state.log_end;
                    return Err(ReadError::OutOfRange { offset: from, log_start, log_end });
                }
                if from >= upper_bound.min(state.log_end) {
                    return Ok(Slice::default());
                }
                if let Some(slice) = self.read_tail(&state, &args) {
                    return Ok(slice);
                }
                state.truncations
            };
            let result = self.read_files(&args);
            // A truncation may have removed the file during the read. Only then read again.
            if self.state.read().truncations == truncations {
                return Ok(result?);
            }
        }
    }

    /// Same as [`read`](Self::read), but only from memory. `None` if the disk is needed, or `from` is out of
    /// range.
    #[must_use]
    pub fn read_cached(
        &self,
        from: Offset,
        max_bytes: usize,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Option<Slice> {
        let state = self.state.read();
        let args = ReadArgs { from, max_bytes, upper_bound, at_least_one_batch };
        (state.log_start..state.log_end).contains(&from).then(|| self.read_tail(&state, &args))?
    }

    /// Reads from the tail cache. Returns `None` if the cache does not reach back to `from`.
    fn read_tail(&self, state: &State, args: &ReadArgs) -> Option<Slice> {
        if state.tail.front()?.base > args.from {
            return None;
        }
        let first = state.tail.partition_point(|batch| batch.next <= args.from);
        if let Some(batch) = state.tail.get(first) {
            self.shared.tail.demand.read_at(batch.place);
        }
        let mut slice = Slice::default();
        for (batches, batch) in state.tail.range(first..).enumerate() {
            let fits =
                slice.bytes + batch.len() <= args.max_bytes || (slice.is_empty() && args.at_least_one_batch);
            if !fits || batch.next > args.upper_bound {
                break;
            }
            if batches == TAIL_BATCHES {
                // One file range is cheaper to send than many small batches. This is true only if the range
                // is in the page cache.
                if !self.shared.dont_cache.load(std::sync::atomic::Ordering::Relaxed) {
                    return None;
                }
                break;
            }
            if slice.is_empty() {
                slice.first_batch_offset = batch.base;
            }
            slice.bytes += batch.len();
            slice.end = batch.next;
            slice.parts.push(Part::Memory(batch.head.clone()));
            if !batch.rest.is_empty() {
                slice.parts.push(Part::Memory(batch.rest.clone()));
            }
        }
        Some(slice)
    }

    fn read_files(&self, args: &ReadArgs) -> Result<Slice, Fault> {
        let Some(found) = self.locate(args.from)? else { return Ok(Slice::default()) };
        if found.offset >= args.upper_bound {
            return Ok(Slice::default());
        }
        self.note_miss(&found);
        if args.max_bytes == 0 && !args.at_least_one_batch {
            return Ok(Slice::default());
        }
        let wanted = found.position..found.position.saturating_add(args.max_bytes.max(1) as u64);
        let whole = self.verified(&found.view, wanted)?;
        let view = whole.map_err(|damage| self.unreadable(damage.segment, damage.bytes.start))?;
        let found = Located { view, ..found };
        let file = self.open_segment(&found.view.handle)?;
        let end = if args.upper_bound >= found.view.end {
            found.view.size
        } else {
            self.end_before(&found.view, &file, found.position, args.upper_bound)?
        };
        let available = end - found.position;
        let (len, end_offset) = if available <= args.max_bytes as u64 {
            (available, args.upper_bound.min(found.view.end))
        } else {
            self.cut_to(&found, &file, args, end)?
        };
        let mut slice = Slice::default();
        if let Some(len) = usize::try_from(len).ok().filter(|&len| len > 0) {
            slice.bytes = len;
            slice.first_batch_offset = found.offset;
            slice.end = end_offset;
            slice.parts.push(Part::File { file, offset: found.position, len });
        }
        Ok(slice)
    }

    /// Reports a read of the active segment. A larger tail cache could have served it.
    fn note_miss(&self, found: &Located) {
        let state = self.state.read();
        if Arc::ptr_eq(&state.active().handle, &found.view.handle) {
            self.shared.tail.demand.missed(state.active().size.saturating_sub(found.position));
        }
    }

    /// Returns the size of the whole batches from `found` on that fit into `max_bytes`, and the offset after
    /// them. Ends at an index entry if there is one, so that the next read begins without a search.
    fn cut_to(
        &self,
        found: &Located,
        file: &File,
        args: &ReadArgs,
        end: u64,
    ) -> Result<(u64, Offset), Fault> {
        let last = (found.position + args.max_bytes as u64).min(end);
        if let Some(entry) = self.with_index(&found.view, |index| index.cut(found.position, last))? {
            let next_batch = found.view.handle.base + i64::from(entry.relative);
            return Ok((u64::from(entry.position) - found.position, next_batch));
        }
        let mut window = Vec::new();
        let mut scanner = Scanner::new(file, end, HEADERS, &mut window);
        let mut at = found.position;
        let mut end_offset = found.offset;
        while let Some(header) = self.header(&mut scanner, &found.view, at)? {
            let next = at + header.size_in_bytes() as u64;
            if next > last {
                if at == found.position && args.at_least_one_batch {
                    (at, end_offset) = (next, header.next_offset());
                }
                break;
            }
            (at, end_offset) = (next, header.next_offset());
        }
        Ok((at - found.position, end_offset))
    }

    /// Returns the end position of the last batch that ends at or before `bound`. The search begins at
    /// position `from`.
    fn end_before(&self, view: &View, file: &File, from: u64, bound: Offset) -> Result<u64, Fault> {
        let start = self.start_for(view, bound)?.map_or(0, |(position, _)| position).max(from);
        let mut window = Vec::new();
        let mut scanner = Scanner::new(file, view.size, HEADERS, &mut window);
        let mut at = start;
        while let Some(header) = self.header(&mut scanner, view, at)? {
            if header.next_offset() > bound {
                break;
            }
            at += header.size_in_bytes() as u64;
        }
        Ok(at)
    }

    /// Returns the first batch that ends after `offset`.
    fn locate(&self, offset: Offset) -> Result<Option<Located>, Fault> {
        let mut place = self.state.read().segment_of(offset);
        loop {
            let Some(view) = self.state.read().view(place) else { return Ok(None) };
            if view.size > 0
                && let Some(found) = self.locate_in(&view, offset)?
            {
                return Ok(Some(found));
            }
            place += 1;
        }
    }

    fn locate_in(&self, view: &View, offset: Offset) -> Result<Option<Located>, Fault> {
        let (start, first) = self.start_for(view, offset)?.unwrap_or((0, NONE));
        if first == offset {
            return Ok(Some(Located { view: view.clone(), position: start, offset }));
        }
        self.walk(view, (start, offset), |_, position, header| {
            let found = || Located { view: view.clone(), position, offset: header.base_offset };
            Ok((header.next_offset() > offset).then(found))
        })
    }

    /// Returns position and offset of the last indexed batch at or before `offset`.
    pub(crate) fn start_for(&self, view: &View, offset: Offset) -> Result<Option<(u64, Offset)>, Fault> {
        let base = view.handle.base;
        let relative =
            u32::try_from(offset.saturating_sub(base).clamp(0, i64::from(u32::MAX))).unwrap_or(u32::MAX);
        let entry = self.with_index(view, |index| index.floor(relative))?;
        Ok(entry.map(|entry| (u64::from(entry.position), base + i64::from(entry.relative))))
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

    /// Reads the whole batch at `at`, whose header is known. Checks the length of a large batch first,
    /// because a damaged one could fill the memory with the rest of the segment.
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
        // After a removal, the file may belong to a new log with the same name.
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
        let stored = self.shared.store.get(Family::Index, &key)?;
        match stored.and_then(|bytes| Index::from_bytes(&bytes)) {
            Some(index) => {
                let index = Arc::new(index);
                *slot = SealedIndex::Stored(Arc::downgrade(&index));
                self.shared.keep_index(&index);
                Ok(index)
            }
            None => {
                // Checkpoints need the lock, and must not wait for the scan.
                drop(slot);
                let index = Arc::new(self.rebuild_index(view)?);
                let mut slot = view.handle.index.lock();
                if matches!(&*slot, SealedIndex::Stored(other) if other.strong_count() == 0) {
                    // Held in memory, so that the next checkpoint writes it to the store again.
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

    /// Finds the cut that removes every batch at or after `offset`. `offset` must be greater than the first
    /// segment's base offset. `interval` is `index.interval.bytes`.
    pub(crate) fn cut_at(&self, offset: Offset, interval: u32) -> Result<Cut, Fault> {
        let place = self.state.read().segment_of(offset);
        let view = self.state.read().view(place).expect("a log has a segment");
        let base = view.handle.base;
        let mut index = self.with_index(&view, Index::clone)?;
        let mut kept = Segment::new(base, 0);
        let floor = index.floor(index::relative(base, offset).unwrap_or(u32::MAX));
        let entry = floor.unwrap_or(index::Entry { relative: 0, position: 0, max_before: NONE, digest: 0 });
        index.rewind(entry);
        (kept.size, kept.max_timestamp) = (entry.position.into(), entry.max_before);
        if floor.is_some() && base + i64::from(entry.relative) < offset {
            self.walk(&view, (kept.size, SKIP_NONE), |_, _, header| {
                let goes_on = header.next_offset() <= offset && kept.note(&mut index, &header, interval);
                Ok((!goes_on || header.next_offset() == offset).then_some(()))
            })?;
        }
        Ok(Cut { segment: place, position: kept.size, index, max_timestamp: kept.max_timestamp })
    }

    /// Returns all segments, oldest first.
    pub(crate) fn views(&self) -> SmallVec<[View; 4]> {
        let state = self.state.read();
        (0..state.segments.len()).filter_map(|place| state.view(place)).collect()
    }
}

/// Arguments of a read.
struct ReadArgs {
    from: Offset,
    max_bytes: usize,
    upper_bound: Offset,
    at_least_one_batch: bool,
}
