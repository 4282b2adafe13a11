//! Rules for the contents of a log: leader epochs, producers, the journal, recovery, compaction and
//! retention.
//!
//! This crate has no files, no clock and no tasks, and it does not know whether a log belongs to a leader or
//! to a follower. `ottla-storage` applies these rules when it opens or repairs a log, and the replica manager
//! applies them while it appends, compacts and deletes records.

pub mod checkpoint_files;
pub mod compaction;
mod epochs;
pub mod journal;
mod producers;
pub mod recovery;
mod repair;
pub mod retention;
mod tiers;

pub use epochs::{EpochEnd, LeaderEpochs};
pub use producers::{
    AbortedBatches, AbortedTransaction, AppendDecision, BatchInfo, Origin, PRODUCER_BYTES, ProducerRefusal,
    ProducerState, ProducerTable, SnapshotError, TransactionEnd, TransactionOutcome, marker, next_sequence,
};
pub use repair::RepairResult;
pub use tiers::{Lineage, RemotePrefix, SegmentEndState};
