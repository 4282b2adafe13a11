//! Creates the components of the replica manager and wires them together.

use std::sync::Arc;

use ottla_types::Clock;

use crate::{
    ReplicaOptions, SharedStanding,
    log_dirs::{Dir, Dirs},
    placement::{assignments::Assignments, moves::Moves},
    registry::Registry,
    replication::{fetcher::Replication, isr::InSync, leaderless::Leaderless, throttle::Throttles},
};

/// The components of the replica manager. Each has its own state, and uses only the components above it in
/// this list.
#[derive(Clone)]
pub(crate) struct Parts {
    /// Replicas by topic, and the metadata image.
    pub(crate) registry: Arc<Registry>,
    pub(crate) dirs: Arc<Dirs>,
    pub(crate) throttles: Arc<Throttles>,
    pub(crate) standing: Arc<SharedStanding>,
    /// Proposes ISR changes to the controller.
    pub(crate) in_sync: Arc<InSync>,
    /// Reports the logs of partitions without a leader.
    pub(crate) leaderless: Arc<Leaderless>,
    /// Reports the log directory of each replica to the controller.
    pub(crate) assignments: Arc<Assignments>,
    /// Moves replicas between log directories.
    pub(crate) moves: Arc<Moves>,

    /// Fetchers, which follow leaders.
    pub(crate) replication: Arc<Replication>,
}

impl Parts {
    pub(crate) fn new(options: &ReplicaOptions, dirs: Vec<Arc<Dir>>, clock: Arc<dyn Clock>) -> Self {
        let registry = Arc::new(Registry::new(Arc::clone(&options.config), clock));
        let throttles = Arc::new(Throttles::new(&options.config.replication_throttle));
        let assignments = Arc::new(Assignments::new(Arc::clone(&registry)));
        Self {
            dirs: Arc::new(Dirs::new(dirs, options.offline_dirs.clone())),

            standing: Arc::new(SharedStanding::new(Arc::clone(&registry))),
            in_sync: Arc::new(InSync::new(Arc::clone(&registry), Arc::clone(&options.metrics))),
            leaderless: Arc::new(Leaderless::new(Arc::clone(&registry))),
            moves: Arc::new(Moves::new(Arc::clone(&registry), Arc::clone(&assignments))),

            replication: Arc::new(Replication::new(
                Arc::clone(&registry),
                Arc::clone(&throttles),
                &options.metrics,
            )),
            registry,
            throttles,
            assignments,
        }
    }
}
