//! Verifies stored batches before they are read, and remembers corruption until it is repaired
//! (docs/adr/0027).
//!
//! A read returns ranges of segment files, which are sent without being parsed, so their blocks (the batches
//! between two index entries; see [`Block`]) are checked against the index first. Bytes that were written or
//! verified recently are skipped. Corrupt ranges are kept in the log's state: a read ends before such a
//! range, and fails if it begins in one.

use std::{cell::RefCell, ops::Range, time::Duration};

use ottla_records::BatchHeader;
use ottla_types::Offset;
use parking_lot::{MappedMutexGuard, MutexGuard};

use crate::{
    error::{Operation, StorageError},
    log::{
        reader::{LogReader, view::SegmentView},
        state::CorruptRange,
    },
    segment::{
        checksums::Block,
        file_cache::SegmentHandle,
        recently_verified::RecentRanges,
        scan::{CHECKSUM_WINDOW, HEADER_WINDOW, Scanner, read_full},
        write::PAGE,
    },
};

/// Maximum size in bytes of the buffer that a thread keeps for verifications.
const KEPT_BUFFER: usize = 2 << 20;

/// Offsets with which [`LogReader::walk`] skips all corrupt ranges, or none.
pub(crate) const SKIP_ALL: Offset = Offset::MAX;
pub(crate) const SKIP_NONE: Offset = Offset::MIN;

impl LogReader {
    /// Returns the known corrupt ranges after the log start, in order. Adjacent ranges of a segment are
    /// merged.
    #[must_use]
    pub fn corruption(&self) -> Vec<CorruptRange> {
        let state = self.state.read();
        let mut joined: Vec<CorruptRange> = Vec::new();
        for next in state.corruption.iter().filter(|corruption| corruption.offsets.end > state.log_start) {
            match joined.last_mut() {
                Some(last) if last.segment == next.segment && last.bytes.end == next.bytes.start => {
                    last.bytes.end = next.bytes.end;
                    last.offsets.end = next.offsets.end;
                }
                _ => joined.push(next.clone()),
            }
        }
        joined
    }

    /// Verifies the blocks that overlap `bytes`, which must begin with a batch. Returns a view of the segment
    /// that ends after these blocks, or at the first corrupt batch. The inner error is returned if the range
    /// begins with a corrupt batch.
    pub(crate) fn verify_range(
        &self,
        view: &SegmentView,
        bytes: Range<u64>,
    ) -> Result<Result<SegmentView, CorruptRange>, StorageError> {
        let base = view.handle.base;
        // The start of the first overlapping block, the last such block, and the segment's size.
        let (span, size) = self.with_index(view, |index| {
            let mut blocks = index.blocks(base, bytes.clone());
            (
                blocks.next().map(|first| (first.bytes.start, blocks.next_back().unwrap_or(first))),
                index.end().position,
            )
        })?;
        let (start, last) = span.ok_or_else(|| self.corrupt_batch_error(base, bytes.start))?;
        self.verify_unless_recent(view, start..last.bytes.end, size)?;
        let state = self.state.read();
        let corruption = state
            .corruption
            .iter()
            .find(|corruption| corruption.segment == base && corruption.bytes.end > bytes.start);
        let (size, end) = match corruption {
            Some(corruption) if corruption.bytes.start <= bytes.start => return Ok(Err(corruption.clone())),
            Some(corruption) if corruption.bytes.start < last.bytes.end => {
                (corruption.bytes.start, corruption.offsets.start)
            }
            _ => (last.bytes.end, last.offsets.end),
        };
        Ok(Ok(if size < view.size { SegmentView { size, end, ..view.clone() } } else { view.clone() }))
    }

    /// Passes the verified batches from the position `at` on to `visit`, until it returns a value. Skips
    /// corrupt ranges that end at or before the offset `from`, and fails at any other.
    pub(crate) fn walk<T>(
        &self,
        view: &SegmentView,
        (mut at, from): (u64, Offset),
        mut visit: impl FnMut(&mut Scanner<'_>, u64, BatchHeader) -> Result<Option<T>, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        let mut window = Vec::new();
        while at < view.size {
            let verified_view = match self.verify_range(view, at..at + 1)? {
                Ok(verified_view) => verified_view,
                Err(corruption) if corruption.offsets.end <= from => {
                    at = corruption.bytes.end;
                    continue;
                }
                Err(_) => return Err(self.corrupt_batch_error(view.handle.base, at)),
            };
            let file = self.open_segment(&view.handle)?;
            let mut scanner = Scanner::new(&file, verified_view.size, HEADER_WINDOW, &mut window);
            while let Some(header) = self.header(&mut scanner, view, at)? {
                if let Some(found) = visit(&mut scanner, at, header)? {
                    return Ok(Some(found));
                }
                at += header.size_in_bytes() as u64;
            }
        }
        Ok(None)
    }

    /// Returns the recently written or verified byte ranges of a segment that has `size` bytes at the time
    /// `now`.
    pub(crate) fn recent_ranges<'a>(
        &self,
        handle: &'a SegmentHandle,
        size: u64,
        now: Duration,
    ) -> MappedMutexGuard<'a, RecentRanges> {
        MutexGuard::map(handle.recent.lock(), |slot| {
            let recent = &mut **slot.get_or_insert_with(|| RecentRanges::new(now, size));
            recent.update(now, size, self.shared.verify_interval);
            recent
        })
    }

    /// Verifies the blocks in `span`, except recent ones. `size` is the segment's size.
    fn verify_unless_recent(
        &self,
        view: &SegmentView,
        span: Range<u64>,
        size: u64,
    ) -> Result<(), StorageError> {
        let handle = &view.handle;
        if self.recent_ranges(handle, size, self.shared.clock.monotonic()).contains(&span) {
            return Ok(());
        }
        let mut blocks: Vec<Block> =
            self.with_index(view, |index| index.blocks(handle.base, span.clone()).collect())?;
        if let Some(recent) = &*handle.recent.lock() {
            blocks.retain(|block| !recent.contains(&block.bytes));
        }
        // Adjacent blocks share one read, as long as they fit into the CPU cache.
        let share_read = |a: &Block, b: &Block| {
            a.bytes.end == b.bytes.start
                && a.bytes.start / CHECKSUM_WINDOW as u64 == b.bytes.start / CHECKSUM_WINDOW as u64
        };
        for run in blocks.chunk_by(share_read) {
            self.verify_run(view, run)?;
        }
        if let Some(recent) = &mut *handle.recent.lock() {
            recent.add(span);
        }
        Ok(())
    }

    /// Reads and verifies a run of adjacent blocks, and records any corruption.
    fn verify_run(&self, view: &SegmentView, run: &[Block]) -> Result<(), StorageError> {
        thread_local! {
            static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
        }
        BUFFER.with_borrow_mut(|buffer| {
            let len: usize = run.iter().map(Block::len).sum();
            // Verify a large batch in pieces, because many readers can reach it at once. It only has to be
            // loaded completely to locate corruption.
            if len > KEPT_BUFFER
                && let Ok(file) = self.open_segment(&view.handle)
            {
                let mut scanner =
                    Scanner::new(&file, run[0].bytes.start + len as u64, CHECKSUM_WINDOW, buffer);
                if run.iter().all(|block| block.is_intact_in_file(&mut scanner).unwrap_or(false)) {
                    return Ok(());
                }
            }
            buffer.resize(len.max(buffer.len()), 0);
            let read = self.read_stored(view, run[0].bytes.start, &mut buffer[..len]);
            let examined = read.and_then(|()| self.verify_blocks(view, run, &buffer[..len]));
            if buffer.len() > KEPT_BUFFER {
                *buffer = Vec::new();
            }
            examined
        })
    }

    /// Fills `out` from a segment file. Bytes that are missing or unreadable are returned as zeros.
    pub(crate) fn read_stored(
        &self,
        view: &SegmentView,
        position: u64,
        out: &mut [u8],
    ) -> Result<(), StorageError> {
        self.read_or_zeros(position, out, |at, out| {
            let file = self.open_segment(&view.handle)?;
            read_full(&file, out, at)
                .map_err(|e| StorageError::io(Operation::Read, self.segment_path(view.handle.base))(e))
        })
    }

    /// Fills `out` by calls of `read`. A missing file and pages with bad sectors count as zeros.
    pub(crate) fn read_or_zeros(
        &self,
        position: u64,
        out: &mut [u8],
        read: impl Fn(u64, &mut [u8]) -> Result<usize, StorageError> + Copy,
    ) -> Result<(), StorageError> {
        // Only corruption and a missing file are turned into zeros, and not if the log was removed.
        let bytes_read = match read(position, out) {
            Err(error) if self.is_removed() || !(error.is_corruption() || error.is_not_found()) => {
                return Err(error);
            }
            Err(error) if error.is_corruption() => {
                // Bisect the range at page boundaries until the unreadable pages are isolated.
                let middle = (position + out.len() as u64 / 2) / PAGE * PAGE;
                let first = (middle.max(position / PAGE * PAGE + PAGE) - position) as usize;
                if let Some((low, high)) =
                    out.split_at_mut_checked(first).filter(|(_, high)| !high.is_empty())
                {
                    self.read_or_zeros(position, low, read)?;
                    return self.read_or_zeros(position + first as u64, high, read);
                }
                0
            }
            bytes_read => bytes_read.unwrap_or(0),
        };
        out[bytes_read..].fill(0);
        Ok(())
    }

    /// Verifies adjacent blocks, whose content is `bytes`, and records any corruption.
    pub(crate) fn verify_blocks(
        &self,
        view: &SegmentView,
        run: &[Block],
        mut bytes: &[u8],
    ) -> Result<(), StorageError> {
        for block in run {
            let (block_bytes, rest) = bytes.split_at(block.len());
            if !block.is_intact(block_bytes) {
                self.record_corruption(view, block, block_bytes)?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Replaces the known corrupt ranges of a block with those found in `bytes`. Fails if the log's files
    /// have changed since `view` was taken, because the bytes may then belong to another segment.
    pub(crate) fn record_corruption(
        &self,
        view: &SegmentView,
        block: &Block,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let segment = view.handle.base;
        let start = block.bytes.start;
        let corrupt_ranges = block.corruption(bytes, &self.epochs()).into_iter().map(|(span, offsets)| {
            CorruptRange { segment, bytes: start + span.start as u64..start + span.end as u64, offsets }
        });
        let mut state = self.state.write();
        if state.file_generation != view.file_generation || self.is_removed() {
            return Err(self.corrupt_batch_error(segment, start));
        }
        let index_at =
            |at| state.corruption.partition_point(|old| (old.segment, old.bytes.start) < (segment, at));
        let old = index_at(start)..index_at(block.bytes.end);
        state.corruption.splice(old, corrupt_ranges);
        Ok(())
    }
}
