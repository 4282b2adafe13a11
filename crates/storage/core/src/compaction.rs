//! The rules of log compaction (`cleanup.policy=compact`): which segments to clean, and which records to
//! retain.
//!
//! A cleaning has two passes. The first reads the dirty segments, which were written after the last cleaning,
//! and records the last offset of each key in an [`OffsetMap`]. The second reads the log from its start, and
//! removes each record whose key has a later record. Offsets never change.
//!
//! The rules are those of Kafka's `Cleaner` and `LogCleanerManager` (KIP-58, KIP-354, KIP-534).

mod offset_map;
mod plan;
mod rewrite;
mod transactions;

pub use offset_map::{KeyHash, KeyHasher, OffsetMap};
pub use plan::{CleaningLimits, DirtyRange, LogSummary, SegmentSummary, assess, groups};
pub use rewrite::{BatchOutcome, Cleaning, CleaningParams, CleaningStats, LastRecord};
