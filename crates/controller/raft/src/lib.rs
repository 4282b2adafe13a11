//! Replicates a deterministic state machine with raft-rs. A single voter runs the same code as a larger
//! quorum.
//!
//! The leader turns each decision of the machine into one raft entry. The entry's data is one Kafka record
//! batch (format 2), so a decision is committed as a whole, and then applied to the machine's state.
//!
//! Raft's own log is a column family in the log directory's RocksDB store. Each batch also gets its base
//! offset, and the raft term as leader epoch, and is appended to a Kafka-format log, `__cluster_metadata`
//! ([`MetadataLog`]). Both logs are synced before this member acknowledges the entry, so that Kafka can take
//! over the directory at any time.
//!
//! [`Core`] is one member without a thread, clock or disk; tests and the simulator run it directly. [`start`]
//! runs a `Core` on its own thread. This crate does not know which machine it runs: a [`Codec`] translates
//! the machine's records.
//!
//! A *raft id* is raft-rs's number for a member. It is derived from Kafka's node id and the id of the
//! metadata directory ([`raft_id`]).

mod audit;
mod bootstrap;
pub mod checkpoint;
mod claims;
mod codec;
mod control;
mod core;
mod disk;
mod driver;
mod entry;
mod error;
mod handle;
mod ids;
mod log;
mod logger;
mod membership;
pub mod observer;
mod options;
mod peer_connections;
mod quorum_state;
mod recover;
mod reports;
mod segment_log;
mod status;
mod store;
mod stranded;
#[cfg(feature = "testing")]
mod testing;
mod wire;

pub use audit::AUDIT_LOGGER;
pub use bootstrap::{quarantine_corrupt_bootstrap, write_bootstrap};
pub use checkpoint::SnapshotId;
pub use codec::{Codec, Decoded};
pub use core::{Core, Output, PeerInfo, QuorumView, ReplicaView, Sink, VoterChange};
pub use disk::{Disk, Files, KeyChange, KeyValueStore, Pair, Visitor};
pub use driver::{DriverContext, Publish, RunningDriver, Transport, start};
pub use error::RaftError;
pub use handle::{Handle, RejectedSender};
pub use ids::{node_of, raft_id};
pub use log::MetadataLog;
pub use membership::{InitialVoters, Membership, Voter, VoterEndpoint};
pub use options::Options;
pub use peer_connections::PeerConnections;
pub use raft::eraftpb::{Message, MessageType};
pub use segment_log::SegmentLog;
pub use status::{MAX_BATCH_BYTES, Status, SubmitError};
#[cfg(feature = "testing")]
pub use testing::{MemoryDisk, MemoryLog, run_kafka};
pub use wire::{decode_message, encode_message};
