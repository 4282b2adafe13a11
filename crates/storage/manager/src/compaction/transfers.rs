//! Lets the caller throttle or cancel the disk I/O of log compaction.

use crate::error::StorageError;

/// Decides the size of each read and write of a compaction, and the time between them.
pub trait IoThrottle {
    /// The reason why the compaction ended early.
    type Error: From<StorageError>;

    /// Returns the maximum size of the next transfer in bytes. Values below 4096 count as 4096 for writes.
    fn next_bytes(&self) -> usize;

    /// Reports a completed read or write. May sleep to throttle the next one.
    ///
    /// # Errors
    /// The compaction must stop.
    fn on_transferred(&self, bytes: usize) -> Result<(), Self::Error>;
}
