//! Creates the components of the replica manager and wires them together.

use std::sync::Arc;

use ottla_metrics::Counter;
use ottla_types::Clock;

use crate::{
    ReplicaOptions, SharedConnectivity,
    log_dirs::{Dir, Dirs},
    partition::remote::pending_leader::NewPendingLeaders,
    placement::{assignments::Assignments, moves::ReplicaMover},
    registry::ReplicaRegistry,
    replication::{
        fetcher::FetcherManager, isr::AlterPartitionManager, leaderless::LeaderlessPartitions,
        throttle::Throttles,
    },
};

/// The components of the replica manager. Each has its own state, and uses only the components above it in
/// this list.
#[derive(Clone)]
pub(crate) struct Components {
    /// Replicas by topic, and the metadata image.
    pub(crate) registry: Arc<ReplicaRegistry>,
    pub(crate) dirs: Arc<Dirs>,
    pub(crate) throttles: Arc<Throttles>,
    pub(crate) connectivity: Arc<SharedConnectivity>,
    /// Proposes ISR changes to the controller.
    pub(crate) alter_partition: Arc<AlterPartitionManager>,
    /// Reports the logs of partitions without a leader.
    pub(crate) leaderless: Arc<LeaderlessPartitions>,
    /// Reports the log directory of each replica to the controller.
    pub(crate) assignments: Arc<Assignments>,
    /// Moves replicas between log directories.
    pub(crate) moves: Arc<ReplicaMover>,

    /// Fetchers, which follow leaders.
    pub(crate) fetchers: Arc<FetcherManager>,
    /// Number of replicas that were found with lost records.
    pub(crate) losses: Arc<Counter>,
    pub(crate) new_pending_leaders: Arc<NewPendingLeaders>,
}

impl Components {
    pub(crate) fn new(options: &ReplicaOptions, dirs: Vec<Arc<Dir>>, clock: Arc<dyn Clock>) -> Self {
        let registry = Arc::new(ReplicaRegistry::new(Arc::clone(&options.config), clock));
        let throttles = Arc::new(Throttles::new(&options.config.replication_throttle));
        let assignments = Arc::new(Assignments::new(Arc::clone(&registry)));
        let metrics = &options.metrics;
        Self {
            dirs: Arc::new(Dirs::new(dirs, options.offline_dirs.clone())),
            connectivity: Arc::new(SharedConnectivity::new(Arc::clone(&registry))),
            alter_partition: Arc::new(AlterPartitionManager::new(Arc::clone(&registry), Arc::clone(metrics))),
            leaderless: Arc::new(LeaderlessPartitions::new(Arc::clone(&registry))),
            moves: Arc::new(ReplicaMover::new(Arc::clone(&registry), Arc::clone(&assignments))),
            fetchers: Arc::new(FetcherManager::new(Arc::clone(&registry), Arc::clone(&throttles), metrics)),
            losses: Arc::default(),
            new_pending_leaders: Arc::default(),
            registry,
            throttles,
            assignments,
        }
    }
}
