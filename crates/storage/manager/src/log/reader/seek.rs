//! Finds batches by offset, and ends reads at batch boundaries.
//!
//! A read first tries the [tail cache](crate::cache::tail), which holds the newest batches. Otherwise it
//! finds its position through the segment's index, verifies the bytes (see [`backlog`](super::backlog)), and
//! returns them as a range of the file.

use std::{fs::File, sync::Arc};

use bytes::BytesMut;
use ottla_records::BatchHeader;
use ottla_types::Offset;
use smallvec::SmallVec;

use crate::{
    cache::tail::TailBatch,
    error::{ReadError, StorageError},
    log::{
        reader::{
            LogReader,
            backlog::VerifiedRange,
            slice::{LogSlice, SliceChunk},
            view::SegmentView,
        },
        state::{LogState, NO_TIMESTAMP},
    },
    segment::scan::{HEADER_WINDOW, Scanner},
};

/// Maximum number of cached batches that a read returns without copying any. Each batch is a separate slice
/// in the socket's vectored writes, so thousands of them would take too many system calls.
const UNJOINED_BATCHES: usize = 256;
/// Maximum size in bytes of a cached batch that a read of more batches copies into one buffer with its
/// neighbors.
const JOINED_MAX: usize = 1 << 10;

/// Location of a batch in a segment.
struct BatchLocation {
    view: SegmentView,
    position: u64,
    offset: Offset,
}

impl LogReader {
    /// Reads whole batches, beginning with the one that contains `from`. If compaction removed that batch,
    /// the read begins with the next one.
    ///
    /// The result has at most `max_bytes` and only batches that end before `upper_bound`. With
    /// `at_least_one_batch`, the first batch is returned whatever its size. A read ends with its segment, so
    /// it may return less than is available. The result is empty only if there is no batch, or none that
    /// fits. Reads of backlogs share a read-ahead budget. When it is used up, they are shorter, or empty
    /// unless `at_least_one_batch` is set.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] if `from` is below the log start or beyond the log end;
    /// [`ReadError::StorageError`] if the disk fails or the first batch is corrupt. If a later batch is
    /// corrupt, the read ends before it.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        let args = ReadArgs { from, max_bytes, upper_bound, at_least_one_batch };
        loop {
            let generation = {
                let state = self.state.read();
                if from < state.log_start || from > state.log_end {
                    let log_start = state.log_start;
                    let log_end = state.log_end;
                    return Err(ReadError::OutOfRange { offset: from, log_start, log_end });
                }
                if from >= upper_bound.min(state.log_end) {
                    return Ok(LogSlice::default());
                }
                if let Some(slice) = self.read_tail(&state, &args) {
                    return Ok(slice);
                }
                state.file_generation
            };
            let result = self.read_files(&args);
            // Retry if the log's files changed during the read, because a truncation may have removed the
            // file.
            if self.state.read().file_generation == generation {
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
    ) -> Option<LogSlice> {
        let state = self.state.read();
        let args = ReadArgs { from, max_bytes, upper_bound, at_least_one_batch };
        (state.log_start..state.log_end).contains(&from).then(|| self.read_tail(&state, &args))?
    }

    /// Returns the header of the first batch that ends after `offset`. Unlike a read, this causes no
    /// read-ahead and does not count toward the demand for the tail cache.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails or the batch is corrupt.
    pub fn header_at(&self, offset: Offset) -> Result<Option<BatchHeader>, StorageError> {
        let find = || {
            let Some(location) = self.locate(offset)? else { return Ok(None) };
            self.walk(&location.view, (location.position, offset), |_, _, header| Ok(Some(header)))
        };
        self.retry_if_files_change(find)
    }

    /// Reads from the tail cache. Returns `None` if the cache does not reach back to `from`, or if unsent
    /// responses hold too much of it.
    fn read_tail(&self, state: &LogState, args: &ReadArgs) -> Option<LogSlice> {
        if state.tail.front()?.base > args.from {
            return None;
        }
        let first = state.tail.partition_point(|batch| batch.next <= args.from);
        if let Some(batch) = state.tail.get(first) {
            self.shared.tail_cache.sizer.record_hit(batch.append_position);
        }
        let mut slice = LogSlice::default();
        let mut count = 0;
        for batch in state.tail.range(first..) {
            let fits =
                slice.bytes + batch.len() <= args.max_bytes || (slice.is_empty() && args.at_least_one_batch);
            if !fits || batch.next > args.upper_bound {
                break;
            }
            if slice.is_empty() {
                slice.first_batch_offset = batch.base;
            }
            slice.bytes += batch.len();
            slice.end = batch.next;
            count += 1;
        }
        slice.parts = chunks_of_cached_batches(state.tail.range(first..first + count));
        let Some(SliceChunk::Memory(last)) = slice.parts.last_mut() else { return Some(slice) };
        // Keep the buffers counted until the response is dropped, including the one into which small batches
        // were joined.
        let accounting = &self.shared.tail_cache.accounting;
        let joined = (count > UNJOINED_BATCHES).then(|| accounting.count(slice.bytes));
        let buffers = state.tail.range(first..first + count).flat_map(|batch| &batch.buffers);
        accounting.attach_guards(last, buffers.flatten().chain(&joined)).then_some(slice)
    }

    /// Reads from the file of one segment. The caller must retry if the log's files change meanwhile.
    fn read_files(&self, args: &ReadArgs) -> Result<LogSlice, StorageError> {
        let Some(location) = self.locate(args.from)? else { return Ok(LogSlice::default()) };
        if location.offset >= args.upper_bound {
            return Ok(LogSlice::default());
        }
        self.record_cache_miss(&location);
        if args.max_bytes == 0 && !args.at_least_one_batch {
            return Ok(LogSlice::default());
        }
        let wanted = location.position..location.position.saturating_add(args.max_bytes.max(1) as u64);
        let loaded = self.load(&location.view, wanted, args.upper_bound, args.at_least_one_batch)?;
        let Some(VerifiedRange { view, backlog }) = loaded else { return Ok(LogSlice::default()) };
        let location = BatchLocation { view, ..location };
        let file = self.open_segment(&location.view.handle)?;
        // Limit the read by `upper_bound` first, and then by `max_bytes`.
        let end = if args.upper_bound >= location.view.end {
            location.view.size
        } else {
            self.end_before(&location.view, &file, location.position, args.upper_bound)?
        };
        let available = end - location.position;
        let (len, end_offset) = if available <= args.max_bytes as u64 {
            (available, args.upper_bound.min(location.view.end))
        } else {
            self.limit_to_max_bytes(&location, &file, args, end)?
        };
        let mut slice = LogSlice::default();
        if let Some(len) = usize::try_from(len).ok().filter(|&len| len > 0) {
            slice.bytes = len;
            slice.first_batch_offset = location.offset;
            slice.end = end_offset;
            slice.parts.push(SliceChunk::File { file, offset: location.position, len });
            slice.backlog = backlog;
        }
        Ok(slice)
    }

    /// Counts a read from the active segment's file as a cache miss, because a larger tail cache could have
    /// served it.
    fn record_cache_miss(&self, location: &BatchLocation) {
        let state = self.state.read();
        if Arc::ptr_eq(&state.active().handle, &location.view.handle) {
            self.shared.tail_cache.sizer.record_miss(state.active().size.saturating_sub(location.position));
        }
    }

    /// Returns the size of the whole batches from `location` on that fit into `max_bytes`, and the offset
    /// after them. Ends at an index entry if there is one, so that the next read begins without a search.
    fn limit_to_max_bytes(
        &self,
        location: &BatchLocation,
        file: &File,
        args: &ReadArgs,
        end: u64,
    ) -> Result<(u64, Offset), StorageError> {
        let last = (location.position + args.max_bytes as u64).min(end);
        if let Some(entry) =
            self.with_index(&location.view, |index| index.last_entry_between(location.position, last))?
        {
            let next_batch = location.view.handle.base + i64::from(entry.relative);
            return Ok((u64::from(entry.position) - location.position, next_batch));
        }
        let mut window = Vec::new();
        let mut scanner = Scanner::new(file, end, HEADER_WINDOW, &mut window);
        let mut position_in_file = location.position;
        let mut end_offset = location.offset;
        while let Some(header) = self.header(&mut scanner, &location.view, position_in_file)? {
            let next = position_in_file + header.size_in_bytes() as u64;
            if next > last {
                // The first batch alone exceeds `max_bytes`.
                if position_in_file == location.position && args.at_least_one_batch {
                    position_in_file = next;
                    end_offset = header.next_offset();
                }
                break;
            }
            position_in_file = next;
            end_offset = header.next_offset();
        }
        Ok((position_in_file - location.position, end_offset))
    }

    /// Returns the end position of the last batch that ends at or before `bound`. The search begins at
    /// position `from`.
    fn end_before(
        &self,
        view: &SegmentView,
        file: &File,
        from: u64,
        bound: Offset,
    ) -> Result<u64, StorageError> {
        let start = self.indexed_batch_for(view, bound)?.map_or(0, |(position, _)| position).max(from);
        let mut window = Vec::new();
        let mut scanner = Scanner::new(file, view.size, HEADER_WINDOW, &mut window);
        let mut position_in_file = start;
        while let Some(header) = self.header(&mut scanner, view, position_in_file)? {
            if header.next_offset() > bound {
                break;
            }
            position_in_file += header.size_in_bytes() as u64;
        }
        Ok(position_in_file)
    }

    /// Returns the first batch that ends after `offset`.
    fn locate(&self, offset: Offset) -> Result<Option<BatchLocation>, StorageError> {
        let mut segment_index = self.state.read().segment_of(offset);
        loop {
            let Some(view) = self.state.read().view(segment_index) else { return Ok(None) };
            if view.size > 0
                && let Some(location) = self.locate_in(&view, offset)?
            {
                return Ok(Some(location));
            }
            segment_index += 1;
        }
    }

    fn locate_in(&self, view: &SegmentView, offset: Offset) -> Result<Option<BatchLocation>, StorageError> {
        // Without an index entry, scan from position 0. `NO_TIMESTAMP` only serves as a value that matches no
        // offset.
        let (start, first) = self.indexed_batch_for(view, offset)?.unwrap_or((0, NO_TIMESTAMP));
        if first == offset {
            return Ok(Some(BatchLocation { view: view.clone(), position: start, offset }));
        }
        self.walk(view, (start, offset), |_, position, header| {
            let location = || BatchLocation { view: view.clone(), position, offset: header.base_offset };
            Ok((header.next_offset() > offset).then(location))
        })
    }

    /// Returns position and offset of the last indexed batch at or before `offset`.
    pub(crate) fn indexed_batch_for(
        &self,
        view: &SegmentView,
        offset: Offset,
    ) -> Result<Option<(u64, Offset)>, StorageError> {
        let base = view.handle.base;
        let relative =
            u32::try_from(offset.saturating_sub(base).clamp(0, i64::from(u32::MAX))).unwrap_or(u32::MAX);
        let entry = self.with_index(view, |index| index.floor(relative))?;
        Ok(entry.map(|entry| (u64::from(entry.position), base + i64::from(entry.relative))))
    }
}

/// Returns the bytes of cached batches. Among many batches, each run of small ones becomes one part.
fn chunks_of_cached_batches<'a>(
    batches: impl ExactSizeIterator<Item = &'a TailBatch> + Clone,
) -> SmallVec<SliceChunk, 2> {
    let are_many = batches.len() > UNJOINED_BATCHES;
    let is_joined = |batch: &&TailBatch| are_many && batch.len() <= JOINED_MAX;
    let mut run = BytesMut::with_capacity(batches.clone().filter(is_joined).map(TailBatch::len).sum());
    let mut parts = SmallVec::new();
    for batch in batches {
        if is_joined(&batch) {
            run.extend_from_slice(&batch.head);
            run.extend_from_slice(&batch.rest);
            continue;
        }
        if !run.is_empty() {
            parts.push(SliceChunk::Memory(run.split().freeze()));
        }
        parts.push(SliceChunk::Memory(batch.head.clone()));
        if !batch.rest.is_empty() {
            parts.push(SliceChunk::Memory(batch.rest.clone()));
        }
    }
    if !run.is_empty() {
        parts.push(SliceChunk::Memory(run.freeze()));
    }
    parts
}

/// Arguments of a read.
struct ReadArgs {
    from: Offset,
    max_bytes: usize,
    upper_bound: Offset,
    at_least_one_batch: bool,
}
