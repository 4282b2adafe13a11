//! Files and the page cache.

use std::{
    fs::{File, OpenOptions},
    io::{self, IoSliceMut},
    num::NonZeroU64,
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::Path,
};

use fiemap::{Fiemap, FiemapExtentFlags};
use rustix::{
    fs::{Advice, FallocateFlags, FlockOperation, OFlags, fadvise, fcntl_getfl, fcntl_setfl},
    io::{Errno, ReadWriteFlags, preadv2},
};

/// True if reads and writes can probe or bypass the page cache, provided that the file system allows it.
pub const HAS_CACHE_CONTROL: bool = true;

/// The errors with which file systems report corrupt data.
pub const CORRUPTION_ERRORS: &[Errno] = &[Errno::IO, Errno::BADMSG, Errno::UCLEAN];

/// `RWF_DONTCACHE`, since Linux 6.14.
const DONTCACHE: ReadWriteFlags = ReadWriteFlags::from_bits_retain(0x80);

/// Reads only from the page cache. Fails with `EAGAIN` if the bytes must come from the disk, and with
/// another error if the file system cannot tell.
#[inline]
pub fn read_cached(file: &File, out: &mut [u8], position: u64) -> Result<usize, Errno> {
    preadv2(file, &mut [IoSliceMut::new(out)], position, ReadWriteFlags::NOWAIT)
}

/// Reads without adding pages to the page cache or evicting any. Fails with `EOPNOTSUPP`, `EINVAL` or
/// `ENOSYS` if the kernel, an emulator or the file system cannot do that.
pub fn read_uncached(file: &File, out: &mut [u8], position: u64) -> Result<usize, Errno> {
    preadv2(file, &mut [IoSliceMut::new(out)], position, DONTCACHE)
}

/// Asks the kernel to load `len` bytes into the page cache, or all from `position` on. This is only a hint.
pub fn prefetch(file: &File, position: u64, len: Option<NonZeroU64>) {
    let _ = fadvise(file, position, len, Advice::WillNeed);
}

/// Asks the kernel to drop `len` bytes from the page cache. This is only a hint, and loses no writes.
pub fn evict(file: &File, position: u64, len: NonZeroU64) {
    let _ = fadvise(file, position, Some(len), Advice::DontNeed);
}

/// Drops the pages of a synced file from the page cache, so that later reads show what is on the disk.
pub fn drop_cached_pages(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Returns the position from which a file is unreadable because a failed sync has left it without allocated
/// blocks. Some versions of ext4 return EIO there instead of zeros.
pub fn first_lost_block(file: &File) -> Option<u64> {
    let extents = Fiemap::new(file).map_while(Result::ok);
    let without_blocks = extents.filter(|extent| extent.fe_flags.contains(FiemapExtentFlags::DELALLOC));
    without_blocks.map(|extent| extent.fe_logical).find(|at| file.read_at(&mut [0], *at).is_err())
}

/// Starts to write the dirty pages in the first `len` bytes of a file, or in all of it if `len` is 0. Unlike
/// a sync, this does not commit the file system's journal, and does not consume a write error that the next
/// sync must report.
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
pub fn start_write_back(file: &File, len: i64) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and `file` is open.
    let done = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, len, libc::SYNC_FILE_RANGE_WRITE) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Reserves disk space for the first `len` bytes of a file, without changing its size.
pub fn reserve_space(file: &File, len: u64) -> Result<(), Errno> {
    rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, len)
}

/// Turns direct I/O (`O_DIRECT`) on or off. Turning it on fails if the file system does not support it.
pub fn set_direct(file: &File, direct: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, direct);
    Ok(fcntl_setfl(file, flags)?)
}

/// Opens a file for reads with direct I/O. Fails with `EINVAL` if the file system does not support it.
pub fn open_direct(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECT).open(path)
}

/// Opens a file whose reads do not update its access time, if this process is allowed to ask for that.
pub fn open_without_access_time(options: &OpenOptions, path: &Path) -> io::Result<File> {
    match options.clone().custom_flags(libc::O_NOATIME).open(path) {
        // Only the file's owner may use the flag.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => options.open(path),
        opened => opened,
    }
}

/// Opens an existing file for [`write_durably`].
pub fn open_for_durable_writes(path: &Path) -> io::Result<File> {
    // `OFlags::DSYNC` of rustix means `O_SYNC`, with which each write would also commit the file's time.
    File::options().write(true).custom_flags(libc::O_DSYNC).open(path)
}

/// Writes to a file of [`open_for_durable_writes`]. The bytes survive a power failure once this returns.
pub fn write_durably(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
    file.write_all_at(bytes, position)
}

/// Locks a file until it is closed: `flock` excludes other Ottla processes, and a POSIX lock excludes Kafka.
/// Fails with `EAGAIN` or `EACCES` if the file is locked already.
pub fn try_lock(file: &File) -> Result<(), Errno> {
    rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive)?;
    rustix::fs::fcntl_lock(file, FlockOperation::NonBlockingLockExclusive)
}
