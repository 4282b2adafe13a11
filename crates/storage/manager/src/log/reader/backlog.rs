//! Loads and verifies the part of a segment that a read is about to return, within limits on memory and disk
//! use (docs/adr/0050). [`LogReader::load`] runs for every read that the in-memory cache of the newest
//! batches cannot serve.
//!
//! A response is sent directly from the file, so its checksums are verified beforehand, in *blocks* (the
//! batches between two index entries). Bytes that were written or verified recently need no further care. All
//! others are a *backlog*, which lagging readers request and which may have to come from the disk. That
//! causes two problems:
//!
//! - The verified pages wait in the page cache until the response is sent, and too many of them would evict
//!   each other. Each read therefore reserves its bytes with a [`Lease`] from a budget that all logs share,
//!   which may shorten the read. While that budget is scarce, the kernel's own read-ahead is avoided too.
//! - The read competes for the disk with appends and syncs. It therefore reports how long it kept the disk
//!   busy, so that the caller can throttle the reader.

use std::{num::NonZeroU64, ops::Range, sync::Arc, time::Duration};

use ottla_types::Offset;

use crate::{
    cache::read_ahead::{Lease, MIN_READ},
    error::StorageError,
    log::reader::{LogReader, view::SegmentView},
};

/// Maximum number of bytes per `fadvise` request. Cloud disks count up to this size as one I/O operation.
const LOAD_MAX: u64 = 256 << 10;
/// Distance in bytes between two `fadvise` requests. The requests overlap because, with its default
/// `read_ahead_kb`, the kernel may shorten a request to this size. If it does not, the next request finds its
/// pages already loaded.
const LOAD_STEP: u64 = 128 << 10;

/// The read-ahead lease and the disk time of a backlog read, which the caller must hold and report.
#[derive(Clone, Debug)]
pub struct BacklogRead {
    /// Keep this value until the batches are sent.
    pub lease: Arc<Lease>,
    /// Duration of the transfer, for
    /// [`BackgroundThrottle::pause_after`](crate::BackgroundThrottle::pause_after). `None` if the page cache
    /// had all bytes.
    pub busy: Option<Duration>,
}

/// Bytes that a read may send.
pub(crate) struct VerifiedRange {
    /// The segment, as if it ended after these bytes.
    pub(crate) view: SegmentView,
    /// `None` if the bytes were written or verified recently.
    pub(crate) backlog: Option<BacklogRead>,
}

impl LogReader {
    /// Loads and verifies the byte range `wanted`, or only its first blocks. The range must begin with a
    /// batch, and the read ends at the offset `bound`. Returns `None` if other reads have used up the
    /// read-ahead budget, unless `must_advance` is set.
    pub(crate) fn load(
        &self,
        view: &SegmentView,
        wanted: Range<u64>,
        bound: Offset,
        must_advance: bool,
    ) -> Result<Option<VerifiedRange>, StorageError> {
        let verify = |bytes| {
            self.verify_range(view, bytes)?
                .map_err(|corruption| self.corrupt_batch_error(corruption.segment, corruption.bytes.start))
        };
        let start = wanted.start;
        let wanted = self.whole_blocks(view, wanted, bound)?;
        let shared = &self.shared;
        let now = shared.clock.monotonic();
        if self.recent_ranges(&view.handle, view.size, now).contains(&wanted) {
            return Ok(Some(VerifiedRange { view: verify(wanted)?, backlog: None }));
        }
        // While backlog reads are delaying current traffic, keep them short, because a long one would occupy
        // the disk without a pause.
        let max_limit = if shared.background.is_delaying() { MIN_READ } else { usize::MAX };
        let len = usize::try_from(wanted.end - start).unwrap_or(usize::MAX);
        let Some(lease) = shared.read_ahead.lease(len, max_limit, must_advance, now) else { return Ok(None) };
        let granted = self.whole_blocks(view, start..start + lease.bytes() as u64, bound)?;
        // Probing the page cache instead would not work, because a probe starts reading the missing pages.
        let read_before = ottla_os::thread_disk_read_bytes();
        let transfer = shared.background.begin();
        if shared.read_ahead.is_scarce(now) {
            self.load_exactly(view, &granted);
        }
        let view = verify(granted)?;
        let busy = transfer.end();
        let used_disk = read_before.is_none() || read_before != ottla_os::thread_disk_read_bytes();
        if used_disk {
            shared.background.record_disk_read();
            if shared.read_ahead.is_crowded(now) {
                self.evict_before(&view, start);
            }
        }
        Ok(Some(VerifiedRange {
            view,
            backlog: Some(BacklogRead { lease: Arc::new(lease), busy: used_disk.then_some(busy) }),
        }))
    }

    /// Drops the last block from the range if the range covers it only partly, because the read would not
    /// send it. The first block is always kept, and so is the block in which the read ends at `bound`.
    fn whole_blocks(
        &self,
        view: &SegmentView,
        bytes: Range<u64>,
        bound: Offset,
    ) -> Result<Range<u64>, StorageError> {
        let last =
            self.with_index(view, |index| index.blocks(view.handle.base, bytes.clone()).next_back())?;
        let Some(last) = last else { return Ok(bytes) };
        // The three conditions: it is not the first block, the range ends inside it, and `bound` does not.
        let is_surplus =
            last.bytes.start > bytes.start && last.bytes.end > bytes.end && last.offsets.end <= bound;
        Ok(bytes.start..if is_surplus { last.bytes.start } else { last.bytes.end.min(bytes.end) })
    }

    /// Drops the bytes that the consumer has got with its previous read from the page cache.
    ///
    /// Verifying and sending a page uses it twice, and Linux keeps such pages longest. In a small container,
    /// they would displace the pages that have just been loaded for other consumers.
    fn evict_before(&self, view: &SegmentView, start: u64) {
        let from = start.saturating_sub(MIN_READ as u64);
        if let (Ok(file), Some(len)) = (self.open_segment(&view.handle), NonZeroU64::new(start - from)) {
            ottla_os::evict(&file, from, len);
        }
    }

    /// Prefetches exactly this range. The following read then finds its pages cached, which keeps the kernel
    /// from reading ahead beyond them.
    fn load_exactly(&self, view: &SegmentView, bytes: &Range<u64>) {
        // The verification reports a file that cannot be opened.
        let Ok(file) = self.open_segment(&view.handle) else { return };
        for step in bytes.start / LOAD_STEP..bytes.end.div_ceil(LOAD_STEP) {
            let from = bytes.start.max(step * LOAD_STEP);
            let to = bytes.end.min((from + 1).next_multiple_of(LOAD_MAX));
            // If the kernel ignores this advice, it only reads more.
            ottla_os::prefetch(&file, from, NonZeroU64::new(to - from));
        }
    }
}
