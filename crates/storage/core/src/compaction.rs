//! Rules of log compaction (`cleanup.policy=compact`): which segments to clean, and which records stay.
//!
//! A cleaning has two passes. The first pass reads the dirty segments, which were written after the last
//! cleaning. It notes the last offset of each key in an [`OffsetMap`]. The second pass reads the log from its
//! start, and removes records whose key has a later record. Offsets never change.
//!
//! The rules are those of Kafka's `Cleaner` and `LogCleanerManager` (KIP-58, KIP-354, KIP-534).

mod offset_map;
mod plan;
mod rewrite;
mod transactions;

pub use offset_map::{KeyHash, KeyHasher, OffsetMap};
pub use plan::{CleaningLimits, Dirtiness, LogFacts, SegmentFacts, assess, groups};
pub use rewrite::{BatchOutcome, Cleaning, CleaningFacts, CleaningStats, LastRecord};
