//! Runs coordinators on internal topics: group coordinators on `__consumer_offsets`, transaction
//! coordinators on `__transaction_state`, and share coordinators on `__share_group_state`.
//!
//! This broker has one [`Shard`](ottla_state_machine::Shard) for each partition of these topics that it
//! leads. The shard is loaded when the broker becomes the partition's leader, and dropped when another broker
//! does. The thread that handles a request locks the shard, lets the coordinator decide, and appends the
//! resulting records. The client gets its response once the records are durable. A request that writes no
//! records still waits for all earlier records, so that clients never see state that may be lost.
//!
//! One task per topic runs the timers of all its shards. Long computations of groups run on other threads,
//! without the shard's lock.
//!
//! The leaders of partitions take part in transactions at two points:
//!
//! - Before the first batch of a transaction, a leader calls `add_or_verify_partitions` of [`Coordinators`].
//! - [`MarkerSender`] sends WriteTxnMarkers to the leaders at the end, until every partition has its marker.
//!   Each leader writes its markers with a [`MarkerWriter`].
//!
//! Group coordinators and the leaders of partitions reach the share coordinators through a
//! [`ShareStateClient`].
//!
//! The coordinators' logic (`groups`, `transactions`, `share-state`), the ordering of decisions and responses
//! (`state-machine`), the API versions (`router`) and the logs (`replica-manager`) are in other crates.

mod all;
mod brokers;
mod coordinators;
mod driver;
mod group;
mod hosted;
mod internal_topic;
mod load;
mod log;
mod marker_writer;
mod markers;
mod replicas;
mod share_state;
mod share_state_client;
mod timer;
mod transaction;

pub use all::AllCoordinators;
pub use brokers::{Brokers, ClusterBrokers};
pub use coordinators::Coordinators;
pub use driver::{Outcome, PendingResponse};
pub use group::{FirstCommits, GroupDependencies, GroupListing, GroupMetrics, WaitingCommits};
pub use hosted::HostedCoordinator;
pub use internal_topic::InternalTopic;
pub use log::{BatchIterator, Durable, TopicLog};
pub use marker_writer::MarkerWriter;
pub use markers::MarkerSender;
pub use ottla_groups as groups;
pub use ottla_state_machine::{CoreRequest, ShardState};
pub use ottla_transactions as transactions;
pub use replicas::ReplicasLog;
pub use share_state::{ShareStateDependencies, ShareStateMetrics};
pub use share_state_client::ShareStateClient;
pub use transaction::TransactionDependencies;

#[cfg(test)]
mod tests;
