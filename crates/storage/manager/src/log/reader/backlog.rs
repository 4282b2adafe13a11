//! Loads the bytes of a read that are not recent, within the limits of memory and disk (docs/adr/0050).

use std::{num::NonZeroU64, ops::Range, sync::Arc, time::Duration};

use ottla_types::Offset;
use rustix::fs::{Advice, fadvise};

use crate::{
    cache::read_ahead::{Lease, MIN_READ},
    error::Fault,
    log::reader::{LogReader, view::View},
};

/// Maximum bytes per request to load pages. Cloud disks count up to this size as one operation.
const LOAD_MAX: u64 = 256 << 10;
/// Distance in bytes between two such requests. With its default `read_ahead_kb`, the kernel can cut a
/// request at this size. Otherwise the next request finds its pages loaded.
const LOAD_STEP: u64 = 128 << 10;

/// The duties of a reader that got batches from a backlog.
#[derive(Clone, Debug)]
pub struct Backlog {
    /// Keep this value until the batches are sent.
    pub lease: Arc<Lease>,
    /// Duration of the transfer, for [`Background::rest_after`](crate::Background::rest_after). `None` if
    /// the page cache had all bytes.
    pub busy: Option<Duration>,
}

/// Bytes that a read may send.
pub(crate) struct Loaded {
    /// The segment, as if it ended after these bytes.
    pub(crate) view: View,
    /// `None` if the bytes are recent.
    pub(crate) backlog: Option<Backlog>,
}

/// Returns the bytes that disks have read for this thread, with the kernel's read-ahead. `None` if the kernel
/// does not tell. A test of the pages would not do, because it starts to read the missing ones.
fn bytes_from_disk() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("read_bytes: "))?.parse().ok()
}

impl LogReader {
    /// Verifies `wanted`, or its first blocks. The range begins with a batch, and the read ends at the offset
    /// `bound`. Returns `None` if other reads use up the limits, unless this one `must_advance`.
    pub(crate) fn load(
        &self,
        view: &View,
        wanted: Range<u64>,
        bound: Offset,
        must_advance: bool,
    ) -> Result<Option<Loaded>, Fault> {
        let verify = |bytes| {
            self.verified(view, bytes)?.map_err(|damage| self.unreadable(damage.segment, damage.bytes.start))
        };
        let start = wanted.start;
        let wanted = self.whole_blocks(view, wanted, bound)?;
        let shared = &self.shared;
        let now = shared.clock.monotonic();
        if self.recent(&view.handle, view.size, now).contains(&wanted) {
            return Ok(Some(Loaded { view: verify(wanted)?, backlog: None }));
        }
        // A long response would keep the disk busy without a rest.
        let most = if shared.background.is_delaying() { MIN_READ } else { usize::MAX };
        let len = usize::try_from(wanted.end - start).unwrap_or(usize::MAX);
        let Some(lease) = shared.read_ahead.lease(len, most, must_advance, now) else { return Ok(None) };
        let granted = self.whole_blocks(view, start..start + lease.bytes() as u64, bound)?;
        let read_before = bytes_from_disk();
        let transfer = shared.background.begin();
        if shared.read_ahead.is_scarce(now) {
            self.load_exactly(view, &granted);
        }
        let view = verify(granted)?;
        let busy = transfer.end();
        let used_disk = read_before.is_none() || read_before != bytes_from_disk();
        if used_disk {
            shared.background.read_from_disk();
        }
        Ok(Some(Loaded {
            view,
            backlog: Some(Backlog { lease: Arc::new(lease), busy: used_disk.then_some(busy) }),
        }))
    }

    /// Cuts off a last block that the range has only in part, because the read would not send it. The first
    /// block stays, and so does the one in which the read ends at `bound`.
    fn whole_blocks(&self, view: &View, bytes: Range<u64>, bound: Offset) -> Result<Range<u64>, Fault> {
        let last =
            self.with_index(view, |index| index.blocks(view.handle.base, bytes.clone()).next_back())?;
        let Some(last) = last else { return Ok(bytes) };
        let is_surplus =
            last.bytes.start > bytes.start && last.bytes.end > bytes.end && last.offsets.end <= bound;
        Ok(bytes.start..if is_surplus { last.bytes.start } else { last.bytes.end.min(bytes.end) })
    }

    /// Starts to load the range. A read finds the pages then, so the kernel does not read beyond them.
    fn load_exactly(&self, view: &View, bytes: &Range<u64>) {
        // The verification reports a file that cannot be opened.
        let Ok(file) = self.open_segment(&view.handle) else { return };
        for step in bytes.start / LOAD_STEP..bytes.end.div_ceil(LOAD_STEP) {
            let from = bytes.start.max(step * LOAD_STEP);
            let to = bytes.end.min((from + 1).next_multiple_of(LOAD_MAX));
            // If the kernel ignores this advice, it only reads more.
            let _ = fadvise(&file, from, NonZeroU64::new(to - from), Advice::WillNeed);
        }
    }
}
