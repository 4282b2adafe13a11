//! The result of repairing a log's corrupt batches with copies from other replicas (docs/adr/0027).

/// Result of replacing corrupt batches with copies from other replicas, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairResult {
    /// All known corruption is repaired.
    All,
    /// Other replicas have these offsets, but with different bytes, as a result of compaction.
    ContentDiffers,
    /// For some batches, no available replica has an intact copy.
    NoCopy,
}
