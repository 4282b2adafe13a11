//! The parts of the replica manager, connected in one place.

use std::sync::Arc;

use ottla_types::Clock;

use crate::{
    ReplicaOptions, SharedStanding,
    log_dirs::{Dir, Dirs},
    placement::{assignments::Assignments, moves::Moves},
    registry::Registry,
    replication::{fetcher::Replication, isr::InSync, leaderless::Leaderless, throttle::Throttles},
};

/// The parts of the replica manager. Each has its own state. A part uses only the parts above it in this
/// list.
#[derive(Clone)]
pub(crate) struct Parts {
    /// Replicas by topic, and the metadata image.
    pub(crate) registry: Arc<Registry>,
    pub(crate) dirs: Arc<Dirs>,
    pub(crate) throttles: Arc<Throttles>,
    pub(crate) standing: Arc<SharedStanding>,
    /// Proposals of in-sync sets.
    pub(crate) in_sync: Arc<InSync>,
    /// Reports of logs without a leader.
    pub(crate) leaderless: Arc<Leaderless>,
    /// Reports of log dirs to the controller.
    pub(crate) assignments: Arc<Assignments>,
    /// Moves of replicas between log dirs.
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
