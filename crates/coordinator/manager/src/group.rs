//! Runs the group coordinators on `__consumer_offsets`, with their background work and metrics.

mod first_commits;
mod share;

use std::sync::Arc;

use ottla_config::StateKind;
use ottla_groups::{
    Command, Computation, Groups, GroupsConfig, ListGroups, ListedGroup, MetadataChange, Record, Work,
    modern::ModernRecord,
};
use ottla_metadata::Image;
use ottla_metrics::Counter;
use ottla_net::blocking::block_in_place;
use ottla_service::spawn_job_on;
use ottla_types::{ErrorCode, OFFSETS_TOPIC};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, task::spawn_blocking};

pub use self::first_commits::{FirstCommits, WaitingCommits};
use crate::{Brokers, Coordinators, HostedCoordinator, ShareStateClient, driver::Driver};

/// Maximum number of [`Computation`]s that run at once, which equals Kafka's default. Further ones wait.
const COMPUTATIONS: usize = 2;

/// The dependencies that all group coordinators of this broker share.
pub struct GroupDependencies {
    /// The newest configuration. A shard starts with it.
    config: Mutex<Arc<GroupsConfig>>,
    /// One permit for each [`Computation`] that may run.
    pub(crate) computations: Semaphore,
    share_state_client: Arc<ShareStateClient>,
    /// Used to query share groups that other brokers coordinate.
    brokers: Arc<dyn Brokers>,
    first_commits: FirstCommits,
}

impl GroupDependencies {
    /// Returns the dependencies with the initial configuration, which [`Coordinators::reconfigure`] can
    /// replace.
    #[must_use]
    pub fn new(
        config: GroupsConfig,
        share_state_client: Arc<ShareStateClient>,
        brokers: Arc<dyn Brokers>,
    ) -> Self {
        let config = Mutex::new(Arc::new(config));
        let computations = Semaphore::new(COMPUTATIONS);
        Self { config, computations, share_state_client, brokers, first_commits: FirstCommits::default() }
    }
}

impl HostedCoordinator for Groups {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    const KIND: StateKind = StateKind::Groups;
    type Dependencies = GroupDependencies;
    type Metrics = GroupMetrics;

    fn count(metrics: &GroupMetrics, records: &[Record], is_client_request: bool) {
        for record in records {
            match record {
                Record::Offset { .. } | Record::TransactionalOffset { .. } => metrics.commits.add(1),
                Record::OffsetTombstone { .. } if is_client_request && !record.is_barrier() => {
                    metrics.deletions.add(1)
                }
                Record::Group { value, .. } if !value.members.is_empty() => metrics.rebalances.add(1),
                Record::Consumer(_, ModernRecord::Epoch(Some(_))) => metrics.consumer_rebalances.add(1),
                Record::Streams(_, ModernRecord::Epoch(Some(_))) => metrics.streams_rebalances.add(1),
                Record::Share(_, ModernRecord::Epoch(Some(_))) => metrics.share_rebalances.add(1),
                _ => {}
            }
        }
    }

    fn new(dependencies: &GroupDependencies, image: &Arc<Image>) -> Self {
        let config = dependencies.config.lock().clone();
        Self::new(config, image.clone())
    }

    fn on_change(before: &Image, image: &Arc<Image>) -> Option<Command> {
        MetadataChange::between(before, image).map(|change| Command::Metadata(Arc::new(change)))
    }

    fn start_work(_: &GroupDependencies, shard: &Arc<Driver<Self>>, work: Work) {
        let runtime = &shard.shared.runtime;
        match work {
            Work::Compute(work) => spawn_job_on(runtime, compute(shard.clone(), work)),
            Work::State(work) => spawn_job_on(runtime, share::change_state(shard.clone(), work)),
        }
    }
}

/// Runs a computation on a blocking thread without holding the shard's lock, and then passes the result to
/// the shard.
async fn compute(shard: Arc<Driver<Groups>>, work: Computation) {
    let permit = shard.shared.dependencies.computations.acquire().await;
    let result = spawn_blocking(move || work.run()).await;
    // Release the permit first, because the shard may be blocked by a hung disk, which must not delay the
    // computations of other shards.
    drop(permit);
    // The join fails if the runtime is shutting down.
    if let Ok(command) = result {
        // This can take long, because a large assignment has many records.
        block_in_place(|| shard.notify(command));
    }
}

/// Counters of the group coordinators.
#[derive(Debug, Default)]
pub struct GroupMetrics {
    /// Committed offsets.
    pub commits: Counter,
    /// Offsets that clients have deleted.
    pub deletions: Counter,
    /// Completed rebalances of classic groups.
    pub rebalances: Counter,
    /// New epochs of consumer groups.
    pub consumer_rebalances: Counter,
    /// New epochs of Streams groups.
    pub streams_rebalances: Counter,
    /// New epochs of share groups.
    pub share_rebalances: Counter,
}

/// The groups of this broker that pass a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// `NONE`, or `COORDINATOR_LOAD_IN_PROGRESS` if some partitions are still loading.
    pub error: ErrorCode,
    /// The groups of all loaded partitions.
    pub groups: Vec<ListedGroup>,
}

impl Coordinators<Groups> {
    /// Replaces the configuration of all shards, including those that load later. Does nothing if the
    /// configuration is unchanged.
    pub fn reconfigure(&self, config: GroupsConfig) {
        self.change_dependencies(|dependencies| {
            let mut current = dependencies.config.lock();
            if **current == config {
                return None;
            }
            *current = Arc::new(config);
            Some(Command::Reconfigure(current.clone()))
        });
    }

    /// Lists the groups of all shards, sorted by id. The shards are queried before this function returns, so
    /// the client's later requests cannot affect the list.
    pub fn list(&self, filter: ListGroups) -> impl Future<Output = GroupListing> + use<> {
        let shards = self.submit_to_all(&filter);
        async move {
            let mut listing = GroupListing { error: ErrorCode::NONE, groups: Vec::new() };
            for pending in shards {
                match pending.outcome().await {
                    Ok(groups) => listing.groups.extend(groups),
                    Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => {
                        listing.error = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
                    }
                    // Another broker leads the partition by now and lists its groups, or the partition cannot
                    // be read.
                    Err(_) => {}
                }
            }
            listing.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
            listing
        }
    }
}
