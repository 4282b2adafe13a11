//! Files, all of whose I/O goes through the page cache.

use std::{
    fs::{File, OpenOptions},
    io,
    num::NonZeroU64,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::Path,
};

use rustix::{fs::FlockOperation, io::Errno};

/// POSIX cannot probe or bypass the page cache.
pub const HAS_CACHE_CONTROL: bool = false;

/// The errors with which file systems report corrupt data.
pub const CORRUPTION_ERRORS: &[Errno] = &[Errno::IO, Errno::BADMSG];

/// Always fails, as on a file system that cannot tell whether bytes are cached.
pub fn read_cached(_: &File, _: &mut [u8], _: u64) -> Result<usize, Errno> {
    Err(Errno::OPNOTSUPP)
}

/// Always fails, as on a kernel that caches all reads.
pub fn read_uncached(_: &File, _: &mut [u8], _: u64) -> Result<usize, Errno> {
    Err(Errno::OPNOTSUPP)
}

/// Leaves it to the kernel to read ahead.
pub fn prefetch(_: &File, _: u64, _: Option<NonZeroU64>) {}

/// Leaves it to the kernel to evict pages.
pub fn evict(_: &File, _: u64, _: NonZeroU64) {}

/// Invalidates the cached pages of a synced file through a mapping. macOS then reads them from the disk
/// again, while Linux ignores the request.
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
pub fn drop_cached_pages(file: &File) -> io::Result<()> {
    let len = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    if len == 0 {
        return Ok(());
    }
    // SAFETY: the kernel chooses an unused address, and the mapping is removed without being accessed.
    unsafe {
        let at =
            libc::mmap(std::ptr::null_mut(), len, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0);
        if at == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let error = (libc::msync(at, len, libc::MS_INVALIDATE) < 0).then(io::Error::last_os_error);
        libc::munmap(at, len);
        error.map_or(Ok(()), Err)
    }
}

/// Finds nothing, so every read error counts as a failure of the disk.
pub fn first_lost_block(_: &File) -> Option<u64> {
    None
}

/// Leaves the write-back to the kernel and to the next sync.
pub fn start_write_back(_: &File, _: i64) -> io::Result<()> {
    Ok(())
}

/// Reserves nothing, because POSIX can reserve space only by extending the file.
pub fn reserve_space(_: &File, _: u64) -> Result<(), Errno> {
    Ok(())
}

/// Fails to turn direct I/O on, as on a file system without it.
pub fn set_direct(_: &File, direct: bool) -> io::Result<()> {
    if direct { Err(Errno::INVAL.into()) } else { Ok(()) }
}

/// Always fails, as on a file system without direct I/O.
pub fn open_direct(_: &Path) -> io::Result<File> {
    Err(Errno::INVAL.into())
}

/// Opens a file in the usual way.
pub fn open_without_access_time(options: &OpenOptions, path: &Path) -> io::Result<File> {
    options.open(path)
}

/// Opens an existing file for [`write_durably`].
pub fn open_for_durable_writes(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}

/// Writes and syncs. On macOS, `O_DSYNC` and `fsync` leave the bytes in the drive's volatile cache, but the
/// standard library syncs with `F_FULLFSYNC`, which flushes that cache.
pub fn write_durably(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
    file.write_all_at(bytes, position)?;
    file.sync_data()
}

/// Locks a file with `flock` alone. On macOS, that conflicts with POSIX locks, so it also excludes Kafka, and
/// an additional POSIX lock would conflict with our own `flock`.
pub fn try_lock(file: &File) -> Result<(), Errno> {
    rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive)
}
