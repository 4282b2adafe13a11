//! The result of repairing a log's corrupt batches with copies from other replicas (docs/adr/0027).

/// Result of copying damaged batches from other replicas, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Copied {
    /// All known damage is repaired.
    All,
    /// Other replicas have the offsets, but other bytes. Compaction causes this.
    OtherBytes,
    /// No available replica has a healthy copy of some batches.
    NoCopy,
}
