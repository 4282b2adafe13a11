//! Assigns each mirrored partition that this broker leads to a fetcher that is connected to the partition's
//! leader in the source cluster.
//!
//! A [`Route`] is one connection to a source broker, and has one fetcher task. If a mirror has several
//! connections per broker, the hash of a partition's name selects one. Whenever the metadata of either
//! cluster changes, the assignment is computed anew, and each fetcher receives its list of partitions
//! ([`Jobs`]). A partition that cannot be assigned, for example because the source has deleted its topic,
//! gets a [`MirrorProblem`] in its status instead.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use ottla_client::Address;
use ottla_mirror_core::{CursorParams, MirrorProblem};
use ottla_mirror_state::stored::MirroredTopic;
use ottla_service::Task;
use ottla_types::{MirrorState, NodeId};
use tokio::{sync::watch, time::sleep};

use crate::{
    fetcher::{Fetcher, Jobs, PartitionToMirror},
    link::{LedPartition, MirrorLink},
    source::SourceMetadata,
};

/// Time between two checks for new local leaders. Polling is needed, because a pending leader (elected, but
/// still comparing its log with remote storage) begins to serve without any change of the metadata.
const TICK: Duration = Duration::from_secs(1);

/// One of the connections to a broker of the source.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Route {
    leader: NodeId,
    address: Address,
    /// Index among the connections to this broker.
    number: u64,
}

impl MirrorLink {
    /// Starts, updates and stops the fetchers whenever the source's metadata, the local leaders or the
    /// configs change.
    pub(crate) async fn manage_fetchers(self: Arc<Self>) {
        let mut fetchers: HashMap<Route, (watch::Sender<Jobs>, Task)> = HashMap::new();
        let mut images = self.context.image.watch();
        let mut metadata_updates = self.source_metadata.subscribe();
        let mut seen_version = self.local_version();
        loop {
            let source_metadata = metadata_updates.borrow_and_update().clone();
            // True if the local leaders and configs are the same as in the previous iteration.
            let is_fresh = std::mem::replace(&mut seen_version, self.local_version()) == seen_version;
            let planned = source_metadata.map(|it| self.plan_routes(&it, is_fresh)).unwrap_or_default();
            fetchers.retain(|route, _| planned.contains_key(route));
            let leaders: Vec<NodeId> = planned.keys().map(|route| route.leader).collect();
            for (route, partitions) in planned {
                let (sender, _) = fetchers.entry(route.clone()).or_insert_with(|| {
                    let (sender, jobs) = watch::channel(Jobs::default());
                    let source = self.source.get().expect("routes come from the source's metadata").clone();
                    let fetcher = Fetcher::new(self.clone(), source, route.leader, &route.address);
                    (sender, Task::start("mirror-fetcher", fetcher.run(jobs).boxed()))
                });
                let fetchers_of_leader = leaders.iter().filter(|leader| **leader == route.leader).count();
                let jobs = Jobs { partitions, fetchers: leaders.len(), fetchers_of_leader };
                // Store the new list, and wake the fetcher only if it differs from the previous one.
                sender.send_if_modified(|old| std::mem::replace(old, jobs) != *old);
            }
            // Wait until the local leaders, the local configs or the source's metadata change.
            while self.local_version() == seen_version {
                tokio::select! {
                    _ = metadata_updates.changed() => break,
                    _ = images.changed() => {}
                    () = sleep(TICK) => {}
                }
            }
        }
    }

    /// Returns a value that changes with the leaders and the configs of this cluster.
    fn local_version(&self) -> (u64, i64, usize) {
        let image = self.context.image.get();
        (self.context.replicas.generation(), image.configs_offset, image.topics.partition_count())
    }

    /// Returns the partitions to copy by route, and reports the problem of each partition that has no route.
    ///
    /// `is_fresh` is false if the local metadata has just changed. `source_metadata` may then be older than a
    /// new local topic, which would wrongly seem to be missing at the source, so problems that ask an
    /// operator to act are not reported yet.
    fn plan_routes(
        &self,
        source_metadata: &Result<Arc<SourceMetadata>, String>,
        is_fresh: bool,
    ) -> HashMap<Route, Vec<PartitionToMirror>> {
        self.led_partitions.lock().retain(|_, led| led.replica.view().is_leader);
        let mut planned = HashMap::<_, Vec<_>>::new();
        for topic in self.topics().iter().filter(|topic| topic.state == MirrorState::Mirroring) {
            for led in self.led_partitions_of(topic) {
                let known = source_metadata.as_ref().map_err(|text| MirrorProblem::Waiting(text.clone()));
                match known.and_then(|known| route_partition(known, topic, &led)) {
                    Ok((route, job)) => {
                        led.progress.lock().route_problem = None;
                        planned.entry(route).or_default().push(job);
                    }
                    Err(problem) => {
                        self.refresh_requested.notify_one();
                        if is_fresh || !problem.is_failure() {
                            led.report_problem(problem.clone());
                            led.progress.lock().route_problem = Some(problem);
                        }
                    }
                }
            }
        }
        planned
    }
}

/// Returns the connection and the fetch parameters for a partition, or the reason why it cannot be fetched.
fn route_partition(
    source_metadata: &SourceMetadata,
    topic: &MirroredTopic,
    led: &Arc<LedPartition>,
) -> Result<(Route, PartitionToMirror), MirrorProblem> {
    let index = led.replica.name().partition;
    let source_topic = source_metadata.topics.get(&*topic.topic.name).ok_or(MirrorProblem::Missing)?;
    if topic.is_different_source_topic(source_topic.id) {
        return Err(MirrorProblem::Recreated);
    }
    let &(leader, source_epoch) = source_topic.leaders.get(&index).ok_or(MirrorProblem::Missing)?;
    let broker = source_metadata.brokers.iter().find(|broker| broker.id == leader);
    let broker = broker
        .ok_or_else(|| MirrorProblem::Waiting("the partition has no leader at the source".to_owned()))?;
    // Until its first update, a topic that was set aside has outdated configs, which could compact records.
    topic.source_id.ok_or(MirrorProblem::Unchecked)?;
    let configs = led.replica.settings();
    let view = led.replica.view();
    let params = CursorParams {
        leader_epoch: view.leader_epoch,
        start_epoch: topic.start_epoch,
        tombstone_ms: (configs.cleanup_compact && !topic.is_in_doubt).then_some(configs.delete_retention_ms),
        complete_at: topic.complete_at(index, view.log_end),
        holds_positions: topic.holds_positions(&source_metadata.source.settings),
    };
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(led.replica.name());
    let number = hash % source_metadata.source.settings.fetchers;
    let job = PartitionToMirror { led: led.clone(), params, source_id: source_topic.id, source_epoch };
    Ok((Route { leader, address: broker.address.clone(), number }, job))
}
