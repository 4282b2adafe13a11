//! Interface to the Kafka-format log that receives the batches of raft's entries.

use ottla_records::{Batch, StampedBatch};
use ottla_types::{LeaderEpoch, Offset};

use crate::RaftError;

/// A log of record batches with offsets. A crash may remove batches that were appended after the last
/// [`sync`](Self::sync). They are then restored from raft's log, which keeps all entries since that sync.
pub trait MetadataLog: Send + 'static {
    /// Returns the first offset.
    fn start(&self) -> Offset;
    /// Returns the offset of the next record.
    fn end(&self) -> Offset;
    /// Appends batches. Their offsets must continue the log without a gap.
    fn append(&mut self, batches: &[StampedBatch]) -> Result<(), RaftError>;
    /// Makes all appended batches durable.
    fn sync(&mut self) -> Result<(), RaftError>;
    /// Calls `each` with every batch in order, beginning at offset `from`. Stops when `each` fails.
    fn read(
        &self,
        from: Offset,
        each: &mut dyn FnMut(Batch) -> Result<(), RaftError>,
    ) -> Result<(), RaftError>;
    /// Returns the epoch of the record at `offset`, which must be in the log.
    fn epoch_at(&self, offset: Offset) -> Result<Option<LeaderEpoch>, RaftError>;
    /// Removes all batches that have records from `end` on.
    fn truncate(&mut self, end: Offset) -> Result<(), RaftError>;
    /// Removes all batches; the next record gets offset `start`. Used before a leader's snapshot is
    /// installed.
    fn reset(&mut self, start: Offset) -> Result<(), RaftError>;
    /// Moves the start of the log to `start`. Records before it may stay on disk for a while.
    fn advance_start(&mut self, start: Offset) -> Result<(), RaftError>;
    /// Returns the size of the log in bytes.
    fn size(&self) -> u64;
}
