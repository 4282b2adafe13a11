//! Rules for one replica of a partition: leadership, appends, watermarks and in-sync replicas.
//!
//! This crate has no files, no clock and no tasks. The driver (`ottla-replica-manager`) owns the log. It
//! reports events and performs the resulting [`Effects`]. The rules are the same for every replication
//! factor. The rules for the contents of a log, such as its producers and leader epochs, are in
//! `ottla-storage-core`.

mod acks;
pub mod connectivity;
pub mod election;
pub mod fetcher;
pub mod hosting;
mod machine;
mod on_demand;
mod perform;
pub mod refused;
pub mod repair;
mod replication;
pub mod requests;
mod verifications;
mod view;

pub use acks::WaitingAcks;
pub use machine::{
    Admitted, AppendRefusal, Effects, Event, MirroredLog, Partition, PartitionSettings, PendingLeaderLog,
    RemoteCheckReason, Role,
};
pub use perform::ReplicaLog;
pub use replication::{
    BrokerRegistration, Brokers, FollowerFetch, IsrOutcome, IsrProposal, IsrResponse, LeaderTerm,
    NO_BROKER_EPOCH, RemoteReplica,
};
pub use verifications::Verifications;
pub use view::{FetchPosition, PartitionView};
