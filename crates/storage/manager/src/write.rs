//! Writes appends with one vectored write. By default, the pages stay in the page cache (docs/adr/0050).
//!
//! On many virtual machines, the kernel's first use of a memory page costs more than writing data to it.
//! [`WriteMode::DontCache`] lets the kernel reuse the pages of written batches at once. Large writes then
//! carry `RWF_DONTCACHE`. Small writes stay cached until they fill a window, because the next append writes
//! to the same page again.
//!
//! [`WriteMode::DontCache`]: crate::WriteMode::DontCache

use std::{
    fs::File,
    io::{self, IoSlice, IoSliceMut},
    num::NonZeroU64,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicBool, Ordering},
};

use ottla_records::Stamped;
use rustix::{
    fs::{Advice, fadvise},
    io::{Errno, ReadWriteFlags, preadv2, pwritev, pwritev2},
};
use smallvec::SmallVec;

use crate::scan;

/// `RWF_DONTCACHE`, since Linux 6.14.
const DONTCACHE: ReadWriteFlags = ReadWriteFlags::from_bits_retain(0x80);
/// Minimum size in bytes of appends that use `RWF_DONTCACHE`. Smaller appends stay in the page cache, because
/// the next append often writes to the same page. That costs three times as much if the kernel has already
/// written the page to the disk. Each small append would also be a disk request of its own, which is slow on
/// virtual machines.
const DONTCACHE_FROM: usize = 256 << 10;
/// Maximum number of slices that the kernel accepts per call.
const IOV_MAX: usize = 1024;
/// Page size of the kernel, in bytes.
pub(crate) const PAGE: u64 = 4096;
/// Bytes of small appends that may stay in the page cache, per log. Beyond it, the kernel is asked to free
/// them.
const WINDOW: u64 = 512 << 10;

/// Writes the batches one after the other, beginning at `position`. For `dont_cache` see [`write_slices`].
pub(crate) fn write_batches(
    file: &File,
    position: u64,
    batches: &[Stamped],
    dont_cache: &AtomicBool,
) -> io::Result<()> {
    let mut slices: SmallVec<[IoSlice<'_>; 16]> = SmallVec::new();
    for batch in batches {
        slices.push(IoSlice::new(&batch.head));
        slices.push(IoSlice::new(&batch.rest));
    }
    write_slices(file, position, &mut slices, dont_cache)
}

/// Writes the slices one after the other, beginning at `position`. `dont_cache` requests `RWF_DONTCACHE` for
/// large writes. It is set to false if the kernel or the file system does not support the flag.
pub(crate) fn write_slices(
    file: &File,
    mut position: u64,
    slices: &mut [IoSlice<'_>],
    dont_cache: &AtomicBool,
) -> io::Result<()> {
    let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
    // The next append writes to the last page again, so it stays cached.
    let uncached_end = if bytes >= DONTCACHE_FROM { (position + bytes as u64) / PAGE * PAGE } else { 0 };
    let mut left = slices;
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        let uncached = position < uncached_end && dont_cache.load(Ordering::Relaxed);
        let written = if uncached {
            pwritev2(file, &up_to(left, uncached_end - position), position, DONTCACHE)
        } else {
            pwritev(file, &left[..left.len().min(IOV_MAX)], position)
        };
        match written {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                position += written as u64;
                IoSlice::advance_slices(&mut left, written);
            }
            Err(Errno::INTR) => {}
            Err(errno) if uncached && is_refused(errno, dont_cache) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

/// Reads from `position` until `out` is full or the file ends. Returns the number of bytes. `dont_cache`
/// requests `RWF_DONTCACHE`, so that the read adds no pages to the page cache. Cached pages stay.
pub(crate) fn read_once(
    file: &File,
    out: &mut [u8],
    position: u64,
    dont_cache: &AtomicBool,
) -> io::Result<usize> {
    scan::fill(out, position, |out, at| {
        if dont_cache.load(Ordering::Relaxed) {
            match preadv2(file, &mut [IoSliceMut::new(out)], at, DONTCACHE) {
                Err(errno) if is_refused(errno, dont_cache) => {}
                read => return Ok(read?),
            }
        }
        file.read_at(out, at)
    })
}

/// Drops cached pages of a file before [`read_once`] reads it, if appends have used `dont_cache`. They leave
/// only single pages in the cache. The kernel would then read page by page, which takes three times the
/// processor time.
pub(crate) fn forget_cached(file: &File, dont_cache: &AtomicBool) {
    if dont_cache.load(Ordering::Relaxed) {
        // If the kernel ignores this advice, the read is only slower.
        let _ = fadvise(file, 0, None, Advice::DontNeed);
    }
}

/// True if a call failed because the kernel, an emulator or the file system does not support `RWF_DONTCACHE`.
/// The flag is not used again.
fn is_refused(errno: Errno, dont_cache: &AtomicBool) -> bool {
    let refused = matches!(errno, Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS);
    if refused {
        tracing::info!("RWF_DONTCACHE is not supported: segments stay in the page cache");
        dont_cache.store(false, Ordering::Relaxed);
    }
    refused
}

/// Returns the first `bytes` bytes of the slices.
fn up_to<'a>(slices: &'a [IoSlice<'_>], bytes: u64) -> SmallVec<[IoSlice<'a>; 16]> {
    let mut left = usize::try_from(bytes).unwrap_or(usize::MAX);
    let mut cut = SmallVec::new();
    for slice in slices.iter().take(IOV_MAX) {
        if left == 0 {
            break;
        }
        let len = left.min(slice.len());
        cut.push(IoSlice::new(&slice[..len]));
        left -= len;
    }
    cut
}

/// Pages of the active segment that small appends put into the page cache.
#[derive(Debug, Default)]
pub(crate) struct Cached {
    /// Start of the last full window. The last `fadvise` request began to write it to the disk. The next
    /// request frees its pages.
    previous: u64,
    from: u64,
    /// Bytes of small appends since the last request.
    bytes: u64,
}

impl Cached {
    /// Counts an append of `bytes` bytes that ends at position `end`. When small appends fill a window, asks
    /// the kernel to write this window to the disk and to free the previous one. Large appends have freed
    /// their pages themselves.
    pub(crate) fn appended(&mut self, file: &File, end: u64, bytes: usize) {
        if end < self.from {
            *self = Self { previous: end, from: end, bytes: 0 };
        }
        if bytes >= DONTCACHE_FROM {
            return;
        }
        self.bytes += bytes as u64;
        if self.bytes < WINDOW {
            return;
        }
        let until = end / PAGE * PAGE;
        if let Some(len) = NonZeroU64::new(until.saturating_sub(self.previous)) {
            // If the kernel ignores this advice, memory stays in use.
            let _ = fadvise(file, self.previous, Some(len), Advice::DontNeed);
        }
        *self = Self { previous: self.from, from: until, bytes: 0 };
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_records::{Batch, BatchBuilder};

    use super::*;

    fn batch(bytes: usize) -> Stamped {
        let mut builder = BatchBuilder::new(0);
        builder.append(0, None, Some(&vec![7; bytes]), &[]);
        let built: Bytes = builder.build();
        Batch::parse(&built, 0).expect("it was just built").stamp(0, 0)
    }

    #[test]
    fn writes_the_same_bytes_in_every_mode() {
        for (position, sizes) in
            [(0, vec![10]), (5, vec![300_000]), (4096, vec![70_000, 1, 200_000]), (4095, vec![131_072; 3])]
        {
            let batches: Vec<Stamped> = sizes.iter().map(|size| batch(*size)).collect();
            let expected: Vec<u8> =
                batches.iter().flat_map(|b| b.head.iter().chain(b.rest.iter())).copied().collect();
            for dont_cache in [false, true] {
                let file = tempfile::tempfile().expect("a file");
                write_batches(&file, position, &batches, &AtomicBool::new(dont_cache)).expect("written");
                let mut found = vec![0; expected.len()];
                file.read_exact_at(&mut found, position).expect("reads all bytes");
                assert!(found == expected, "{sizes:?} at {position}");
            }
        }
    }

    #[test]
    fn frees_windows_of_small_appends_only() {
        let file = tempfile::tempfile().expect("a file");
        let mut cached = Cached::default();
        let mut append = |end, bytes| {
            cached.appended(&file, end, bytes);
            (cached.previous, cached.from)
        };
        let small = DONTCACHE_FROM - 1;
        let fill = WINDOW / DONTCACHE_FROM as u64;
        for n in 1..=fill {
            assert_eq!(append(n * small as u64, small), (0, 0));
        }
        assert_eq!(append(WINDOW + 5000, small), (0, WINDOW + PAGE));
        // Large appends need no window.
        assert_eq!(append(9 * WINDOW, DONTCACHE_FROM), (0, WINDOW + PAGE));
        for n in 1..=fill {
            assert_eq!(append(9 * WINDOW + n * 10, small), (0, WINDOW + PAGE));
        }
        assert_eq!(append(10 * WINDOW, small), (WINDOW + PAGE, 10 * WINDOW));
        // After a truncation.
        assert_eq!(append(10, 10), (10, 10));
    }
}
