//! The replicas of this broker: appends, reads, replication and log dirs.
//!
//! [`ReplicaManager`] is the interface. A [`Replica`] applies the pure rules of `ottla-replica-core` to a log
//! of `ottla-storage`. An append locks the partition, validates the batches, writes once and publishes a
//! [`View`]. A read uses the view and needs no lock that writers hold while they write. Requests with
//! acks=all and long polls wait on shared objects, so no partition needs a task, a timer or a thread of its
//! own.
//!
//! The modules form layers, and each one uses only those in later rows of this table:
//!
//! | Module | Topic | In Kafka |
//! |---|---|---|
//! | `manager` | the public interface | `ReplicaManager` |
//! | `maintenance` | retention, compaction, flushes, checkpoints | `LogManager`'s tasks, `LogCleaner` |
//! | `disk_failures` | reactions to failed, hung and full disks | `LogDirFailureHandler` |
//! | `corruption` | finding and repairing corrupt batches | |
//! | `hosting` | applying metadata changes to replicas | `ReplicaManager.applyDelta` |
//! | `parts` | the shared components, created in one place | |
//! | `placement` | the log dir of each replica | `AssignmentsManager`, `ReplicaAlterLogDirsThread` |
//! | `replication` | fetchers, ISR changes, quotas | `ReplicaFetcherManager`, `AlterPartitionManager` |
//! | `broker_session` | whether the broker is isolated from its cluster | |
//! | `registry` | looking up replicas and the metadata image | `ReplicaManager.allPartitions` |
//! | `partition` | one replica, with its appends and reads | `Partition` |
//! | `log_dirs` | the state and threads of each log dir, startup | `LogManager` |
//! | `producer_state` | snapshots and memory of producers | `ProducerStateManager` |
//! | `purgatory` | waiting for acknowledgements and records | `DelayedProduce`, `DelayedFetch` |
//! | `options`, `settings`, `controller_link` | configuration, and requests to the controller | |
//!
//! The router checks permissions, keeps fetch sessions and encodes responses.

mod broker_session;
mod controller_link;
mod corruption;
mod disk_failures;
mod hosting;
mod log_dirs;
mod maintenance;
mod manager;
mod options;
mod partition;
mod parts;
mod placement;
mod producer_state;
mod purgatory;
mod registry;
mod replication;
mod settings;

pub use partition::append::{AppendOptions, Appended, FrameRef, ProduceRefusal};

pub use broker_session::SharedStanding;
pub use controller_link::ControllerLink;
pub use corruption::repair::REPAIR_TAG;
pub use log_dirs::hang_detection::DiskState;
pub use log_dirs::slow_calls::DiskCall;
pub use maintenance::cleaner::CleanerStatus;
pub use manager::ReplicaManager;
pub use options::ReplicaOptions;
pub use ottla_replica_core::{
    FetchPosition, FollowerFetch, IsrAnswer, IsrProposal, RemoteReplica, View,
    election::{REPORTS_TAG, encode_reports},
    standing::{ReachReport, STANDING_TAG, is_left_out},
};
pub use partition::Replica;
pub use partition::append::mirror::{CopyError, LogEnd};
pub use partition::append::transactions::Verification;
pub use partition::fetch_sessions::{Changes, Mark};
pub use partition::offset_query::{FoundOffset, Isolation, OffsetQuery};
pub use partition::read::batches::LogBatch;
pub use partition::read::next_record::Waiting;
pub use partition::read::{Fetched, ReadAs, ReadRequest};
pub use partition::remote::{
    LeaderLog, RemoteLogs, RemoteRead, RemoteRecords, SegmentCopy,
    held::{Held, filler},
};
pub use placement::describe::{DescribedDir, DescribedLog, DirStatus};
pub use purgatory::long_poll::LongPoll;
pub use purgatory::ticket::Ticket;
pub use registry::HostedTopic;
pub use replication::fetcher::{LeaderLink, LeaderLinks, LinkError, ReplicationParts};
pub use replication::leaderless::WaitingReplica;
