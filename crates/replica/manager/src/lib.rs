//! The replicas of this broker: appends, reads, replication and log dirs.
//!
//! [`ReplicaManager`] is the interface. A [`Replica`] applies the pure rules of `ottla-replica-core` to a log
//! of `ottla-storage`. An append locks the partition, validates the batches, writes once and publishes a
//! [`PartitionView`]. A read uses the view and needs no lock that writers hold while they write. Requests
//! with acks=all and long polls wait on shared objects, so no partition needs a task, a timer or a thread of
//! its own.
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
//! | `components` | the shared components, created in one place | |
//! | `placement` | the log dir of each replica | `AssignmentsManager`, `ReplicaAlterLogDirsThread` |
//! | `replication` | fetchers, ISR changes, quotas | `ReplicaFetcherManager`, `AlterPartitionManager` |
//! | `broker_session` | whether the broker is isolated from its cluster | |
//! | `registry` | looking up replicas and the metadata image | `ReplicaManager.allPartitions` |
//! | `partition` | one replica, with its appends and reads | `Partition` |
//! | `log_dirs` | the state and threads of each log dir, startup | `LogManager` |
//! | `producer_state` | snapshots and memory of producers | `ProducerStateManager` |
//! | `purgatory` | waiting for acknowledgements and records | `DelayedProduce`, `DelayedFetch` |
//! | `options`, `settings`, `controller_client` | configuration, and requests to the controller | |
//!
//! The router checks permissions, keeps fetch sessions and encodes responses.

mod broker_session;
mod components;
mod controller_client;
mod corruption;
mod disk_failures;
mod hosting;
mod log_dirs;
mod maintenance;
mod manager;
mod options;
mod partition;
mod placement;
mod producer_state;
mod purgatory;
mod registry;
mod replication;
mod settings;

pub use partition::append::messages::{AppendOptions, AppendResult, FrameRef, ProduceRefusal};

pub use broker_session::SharedConnectivity;
pub use controller_client::ControllerClient;
pub use corruption::repair::REPAIR_TAG;
pub use log_dirs::hang_detection::DiskState;
pub use log_dirs::slow_calls::DiskCall;
pub use maintenance::cleaner::CleanerStatus;
pub use manager::ReplicaManager;
pub use options::ReplicaOptions;
pub use ottla_replica_core::{
    FetchPosition, FollowerFetch, IsrProposal, IsrResponse, PartitionView, RemoteReplica,
    connectivity::{CONNECTIVITY_TAG, ReachabilityReport, is_only_others_unfenced},
    election::{REPORTS_TAG, encode_reports},
};
pub use partition::append::mirror::{LogEnd, MirrorWriteError};
pub use partition::append::transactions::Verification;
pub use partition::fetch_sessions::{ChangeCursor, SessionChanges};
pub use partition::offset_query::{Isolation, OffsetQuery, TimestampAndOffset};
pub use partition::read::batches::LogBatch;
pub use partition::read::next_record::UnreadRecord;
pub use partition::read::{FetchIsolation, ReadRequest, ReadResult};
pub use partition::remote::{
    LeaderLog, RemoteLogs, RemoteRead, RemoteRecords, SegmentUpload,
    pending_leader::{PendingLeader, placeholder_batches},
};
pub use partition::{Replica, TombstoneGuard};
pub use placement::describe::{DescribedDir, DescribedLog, DirStatus};
pub use purgatory::long_poll::LongPoll;
pub use purgatory::pending_ack::PendingAck;
pub use registry::HostedTopic;
pub use replication::fetcher::{LeaderConnection, LeaderConnector, ReplicationContext};
pub use replication::leaderless::WaitingReplica;
