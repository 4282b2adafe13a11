//! Rules for one replica of a partition: producers, leader epochs, watermarks and in-sync replicas.
//!
//! This crate has no files, no clock and no tasks. The driver (`ottla-replica-manager`) owns the log. It
//! reports events and performs the resulting [`Effects`]. The rules are the same for every replication
//! factor.

mod acks;
pub mod compaction;
mod epochs;
pub mod fetcher;
pub mod hosting;
mod machine;
mod on_demand;
mod perform;
mod producers;
pub mod recovery;
pub mod refused;
pub mod repair;
mod replication;
pub mod requests;
pub mod retention;
pub mod standing;
mod tiers;
mod verifications;
mod view;

pub use acks::WaitingAcks;
pub use epochs::{EpochEnd, LeaderEpochs};
pub use machine::{
    Admitted, AppendRefusal, CopiedLog, Doubt, Effects, Event, HeldLog, Partition, Role, Rules,
};
pub use perform::ReplicaLog;
pub use producers::{
    AbortedBatches, AbortedTransaction, BatchInfo, Marker, Origin, PRODUCER_BYTES, ProducerRefusal,
    ProducerState, ProducerTable, SnapshotError, TransactionEnd, Verdict, marker, next_sequence,
};
pub use replication::{
    BrokerRegistration, Brokers, FollowerFetch, IsrAnswer, IsrOutcome, IsrProposal, LeaderTerm,
    NO_BROKER_EPOCH, RemoteReplica,
};
pub use tiers::{Lineage, RemoteHead, SegmentEnd};
pub use verifications::Verifications;
pub use view::{FetchPosition, View};
