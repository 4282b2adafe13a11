//! Measures the free space of a volume, and sizes the reserve that a log directory keeps for its index store.

use std::{io, path::Path};

use crate::error::StorageError;

/// Maximum size of the reserve in bytes. The index store's write-ahead log has up to 8 MiB.
const MAX_SIZE: u64 = 16 << 20;

/// On a small volume, the reserve is the volume's size divided by this number.
const FRACTION: u64 = 16;

/// Returns the size of a path's volume and its free space, both in bytes.
pub(crate) fn space(path: &Path) -> Result<(u64, u64), StorageError> {
    let stats = rustix::fs::statvfs(path).map_err(StorageError::os("read the free space of", path))?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Ok((bytes(stats.f_blocks), bytes(stats.f_bavail)))
}

/// Checks that the disk of the existing `path` has space for `bytes` more bytes, in addition to the reserve.
///
/// # Errors
/// A disk-full [`StorageError`] if there is too little space, or another one if the disk fails.
pub fn check_free_space(path: &Path, bytes: u64) -> Result<(), StorageError> {
    let (total, free) = space(path)?;
    if free >= bytes.saturating_add(reserve_of(total)) {
        return Ok(());
    }
    let text = format!("the disk has only {free} bytes left");
    Err(StorageError::io("write", path)(io::Error::new(io::ErrorKind::StorageFull, text)))
}

/// Returns the size of the reserve on a volume of `total` bytes.
pub(crate) fn reserve_of(total: u64) -> u64 {
    (total / FRACTION).min(MAX_SIZE)
}

/// True if the disk has less free space than the broker needs to resume accepting records.
pub(crate) fn is_low_on_space(path: &Path) -> bool {
    space(path).is_ok_and(|(total, free)| free < 3 * reserve_of(total))
}
