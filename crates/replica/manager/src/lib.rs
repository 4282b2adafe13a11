//! The replicas of this broker: appends, reads, replication and log dirs.
//!
//! [`ReplicaManager`] is the interface. A [`Replica`] applies the pure rules of `ottla-replica-core` to a log
//! of `ottla-storage`. An append locks the partition, decides, writes once and publishes a [`View`]. A read
//! uses the view and needs no lock that writers hold while they write. Requests with acks=all and long polls
//! wait on shared objects. So no partition needs a task, a timer or a thread of its own.
//!
//! Each part has its own state, and `parts` connects them:
//!
//! | Part | Task |
//! |---|---|
//! | `registry` | finds replicas, and has the metadata image |
//! | `hosting` | creates, changes and removes replicas when an image arrives |
//! | `dirs`, `moves`, `assignments` | choose log dirs, move logs between them, report them to the controller
//! |
//! | `in_sync` | proposes in-sync sets to the controller |
//! | `fetcher` | follows leaders |
//! | `mirrored` | appends the batches that a mirror has copied from another cluster |
//! | `leaderless` | reports logs without a leader to the controller |
//! | `flusher` | syncs logs in the background |
//! | `cleaner` | compacts logs |
//! | `retention`, `deletion` | delete old segments, and records on request |
//! | `remote` | reads records of tiered storage, and offers segments to copy |
//! | `scrub`, `repair` | find damaged batches, and copy them from other replicas |
//! | `hang`, `slow_calls`, `watchdog` | notice disks that are slow, or do not answer |
//! | `upkeep` | runs the periodic jobs of each log dir |
//!
//! The router checks permissions, keeps fetch sessions and encodes responses.

mod agenda;
mod append;

mod assignments;
mod batches;
mod changes;
mod cleaner;
mod controller;
mod deletion;
mod describe;
mod dirs;
mod disk_space;
mod empty_batch;
mod failover;
mod fetcher;
mod flusher;
mod follow;
mod followed;
mod free_space;
mod future;
mod hang;
mod hosting;
mod in_sync;
mod leaderless;
mod load;
mod manager;
mod mirrored;
mod moves;
mod offset_query;
mod offsets;
mod options;
mod parts;
mod poll;
mod producer_state;
mod producers;
mod read;
mod refill_requests;
mod refills;
mod registry;
mod remote;
mod repair;
mod replica;
mod retention;
mod scrub;
mod settings;
mod slow_calls;
mod standing;
mod sync;
mod throttle;
mod ticket;
mod traffic;
mod transactions;
mod unstored;
mod upkeep;
mod waiting;
mod watchdog;

pub use append::{AppendOptions, Appended, FrameRef, ProduceRefusal};

pub use batches::LogBatch;
pub use changes::{Changes, Mark};
pub use cleaner::CleanerStatus;
pub use controller::ControllerLink;
pub use describe::{DescribedDir, DescribedLog, DirStatus};
pub use fetcher::{LeaderLink, LeaderLinks, LinkError, ReplicationParts};
pub use hang::DiskState;
pub use leaderless::WaitingReplica;
pub use manager::ReplicaManager;
pub use mirrored::{CopyError, LogEnd};
pub use offset_query::{FoundOffset, Isolation, OffsetQuery};
pub use options::ReplicaOptions;
pub use ottla_replica_core::{
    FetchPosition, FollowerFetch, IsrAnswer, IsrProposal, RemoteReplica, View,
    election::{REPORTS_TAG, encode_reports},
    standing::{ReachReport, STANDING_TAG, is_left_out},
};
pub use poll::LongPoll;
pub use read::{Fetched, ReadAs, ReadRequest};
pub use registry::HostedTopic;
pub use remote::{
    LeaderLog, RemoteLogs, RemoteRead, RemoteRecords, SegmentCopy,
    held::{Held, filler},
};
pub use repair::REPAIR_TAG;
pub use replica::Replica;
pub use slow_calls::DiskCall;
pub use standing::SharedStanding;
pub use ticket::Ticket;
pub use transactions::Verification;
pub use waiting::Waiting;
