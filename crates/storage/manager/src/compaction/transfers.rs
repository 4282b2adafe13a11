//! Control over the transfers between log compaction and the disk.

use crate::error::Fault;

/// Decides the size of each read and write of a compaction, and the time between them.
pub trait Transfers {
    /// Reason for an early end of the compaction.
    type End: From<Fault>;

    /// Returns the maximum size of the next transfer in bytes. Values below 4096 count as 4096 for writes.
    fn next_bytes(&self) -> usize;

    /// Counts a transfer, and may wait until the next one may begin.
    ///
    /// # Errors
    /// If the compaction must end.
    fn transferred(&self, bytes: usize) -> Result<(), Self::End>;
}
