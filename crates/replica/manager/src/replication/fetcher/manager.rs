//! Assigns partitions to fetchers, and starts and stops the fetchers' tasks.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_config::MemoryPool;
use ottla_metadata::Image;
use ottla_metrics::Metrics;
use ottla_types::{Millis, NO_LEADER, NodeId, TopicPartition, TopicPartitionId, java_string_hash};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::{
    connection::{LeaderConnection, LeaderConnector},
    memory::FetcherMemory,
    task::FetcherDriver,
};
use crate::{ControllerClient, Replica, registry::ReplicaRegistry, replication::throttle::Throttles};

/// Connections that replication needs.
pub struct ReplicationContext {
    /// Connections to leaders.
    pub connector: Arc<dyn LeaderConnector>,
    /// Requests to the controller.
    pub controller: Arc<dyn ControllerClient>,
    /// Runs the tasks.
    pub runtime: Handle,
}

/// Address and epoch of a broker. If either changes, the connections to that broker are replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Endpoint {
    host: Arc<str>,
    port: u16,
    epoch: i64,
}

/// Leader and number of a fetcher.
type FetcherId = (NodeId, u32);

/// Longest wait for the fetchers' lock by a caller that can do without it.
const LOCK_WAIT: Duration = Duration::from_millis(5);

#[derive(Default)]
struct Fetchers {
    drivers: HashMap<FetcherId, Arc<FetcherDriver>>,
    /// The fetcher of each partition.
    assigned: HashMap<TopicPartitionId, FetcherId>,
    endpoints: HashMap<NodeId, Endpoint>,
    stopped: bool,
    /// Fetchers per leader (`num.replica.fetchers`).
    per_leader: u32,
}

/// The fetchers of this broker. Does nothing before [`start`](Self::start).
pub(crate) struct FetcherManager {
    registry: Arc<ReplicaRegistry>,
    throttles: Arc<Throttles>,
    memory: Arc<FetcherMemory>,
    context: OnceLock<ReplicationContext>,
    fetchers: Mutex<Fetchers>,
}

/// Chooses a fetcher as Kafka does, so that partitions spread in the same way.
fn fetcher_number(name: &TopicPartition, per_leader: u32) -> u32 {
    let hash = java_string_hash(&name.topic).wrapping_mul(31).wrapping_add(name.partition);
    (hash & i32::MAX).unsigned_abs() % per_leader.max(1)
}

impl FetcherManager {
    pub(crate) fn new(registry: Arc<ReplicaRegistry>, throttles: Arc<Throttles>, metrics: &Metrics) -> Self {
        let memory = Arc::new(FetcherMemory::default());
        metrics.memory.add(MemoryPool::Followers.name(), &memory, FetcherMemory::used);
        Self { registry, throttles, memory, context: OnceLock::new(), fetchers: Mutex::default() }
    }

    /// Starts to follow leaders. No image may be applied meanwhile. Later calls change nothing.
    pub(crate) fn start(&self, context: ReplicationContext) {
        if self.context.set(context).is_err() {
            return;
        }
        self.fetchers.lock().per_leader = self.registry.config().replica_fetch.fetchers;
        let mut all = Vec::new();
        self.registry.each(|replica| all.push(replica.id()));
        self.follow_leaders(all);
    }

    /// Reconnects to brokers that changed in the image.
    pub(crate) fn update_brokers(&self, image: &Image) {
        let config = self.registry.config();
        let listener = config.listeners.to_brokers.as_str();
        let endpoints = image.brokers.values().filter_map(|broker| {
            let endpoint = broker.listener(listener)?;
            let host = Arc::clone(&endpoint.host);
            Some((broker.id, Endpoint { host, port: endpoint.port, epoch: broker.epoch }))
        });
        let endpoints: HashMap<_, _> = endpoints.collect();
        let mut fetchers = self.fetchers.lock();
        for ((leader, _), fetcher) in &fetchers.drivers {
            if fetchers.endpoints.get(leader) != endpoints.get(leader) {
                self.connect(fetcher, endpoints.get(leader));
            }
        }
        fetchers.endpoints = endpoints;
    }

    fn connect(&self, fetcher: &FetcherDriver, endpoint: Option<&Endpoint>) {
        let open = |(context, at): (&ReplicationContext, &Endpoint)| {
            context.connector.new_connection(fetcher.leader, &at.host, at.port)
        };
        fetcher.set_connection(self.context.get().zip(endpoint).map(open));
    }

    /// Moves partitions to the fetchers of their current leaders. Call it once the registry shows the new
    /// roles of their replicas, and no longer has the removed ones.
    pub(crate) fn follow_leaders(&self, changes: Vec<TopicPartitionId>) {
        let Some(context) = self.context.get() else { return };
        if changes.is_empty() {
            return;
        }
        let mut fetchers = self.fetchers.lock();
        let fetchers = &mut *fetchers;
        if fetchers.stopped {
            return;
        }
        let mut touched: HashMap<FetcherId, Arc<FetcherDriver>> = HashMap::new();
        for key in changes {
            // Remove the partition from its previous fetcher.
            if let Some(id) = fetchers.assigned.remove(&key)
                && let Some(fetcher) = fetchers.drivers.get(&id)
            {
                fetcher.core.lock().remove(&key);
                touched.insert(id, Arc::clone(fetcher));
            }
            let Some(replica) = self.registry.by_id(key) else { continue };
            let view = replica.view();
            if [NO_LEADER, self.registry.node].contains(&view.leader) || replica.is_offline() {
                continue;
            }
            // Assign it to a fetcher of the new leader, and start that fetcher if it does not exist yet.
            let id = (view.leader, fetcher_number(&replica.name, fetchers.per_leader));
            let count = fetchers.drivers.len();
            let fetcher = fetchers.drivers.entry(id).or_insert_with(|| {
                self.memory.set_fetchers(count + 1);
                let throttles = Arc::clone(&self.throttles);
                let fetcher =
                    Arc::new(FetcherDriver::new(id.0, &self.registry, throttles, Arc::clone(&self.memory)));
                self.connect(&fetcher, fetchers.endpoints.get(&id.0));
                fetcher.start(&context.runtime);
                fetcher
            });
            fetcher.core.lock().assign(key, view.leader_epoch, replica.position());
            touched.insert(id, Arc::clone(fetcher));
            fetchers.assigned.insert(key, id);
        }
        // Stop the fetchers that have no partitions left, and let the others see their changes.
        for (id, fetcher) in touched {
            if fetcher.core.lock().is_empty() {
                fetcher.stop();
                fetchers.drivers.remove(&id);
            } else {
                fetcher.wake();
            }
        }
        self.memory.set_fetchers(fetchers.drivers.len());
    }

    /// Tells a replica's fetcher that something else has changed the log, so that it continues from the new
    /// position.
    pub(crate) fn reset_position(&self, replica: &Replica) {
        let position = replica.position();
        let epoch = replica.view().leader_epoch;
        let now = self.registry.clock.ticks();
        let fetchers = self.fetchers.lock();
        if let Some(fetcher) = fetchers.assigned.get(&replica.id()).and_then(|id| fetchers.drivers.get(id)) {
            // This sets the new position, and fetches from there after a backoff.
            fetcher.core.lock().pause_without_full_progress(&replica.id(), epoch, position, now);
            fetcher.wake();
        }
    }

    /// Replaces the tasks that are blocked on the disk of this directory, so that their partitions in other
    /// directories continue.
    pub(crate) fn replace_fetchers_in(&self, dir: usize) {
        // The holder of the lock may be blocked on the same disk. In that case, the next call does the work.
        if let Some((context, fetchers)) = self.context.get().zip(self.fetchers.try_lock()) {
            fetchers.drivers.values().for_each(|fetcher| fetcher.replace_if_in(dir, &context.runtime));
        }
    }

    /// Returns a new connection to a broker, and the runtime for its requests.
    pub(crate) fn connection_to_broker(&self, node: NodeId) -> Option<(Arc<dyn LeaderConnection>, Handle)> {
        let context = self.context.get()?;
        let endpoint = self.fetchers.lock().endpoints.get(&node)?.clone();
        Some((context.connector.new_connection(node, &endpoint.host, endpoint.port), context.runtime.clone()))
    }

    /// Changes the number of fetchers per leader. Partitions move to their new fetchers.
    pub(crate) fn set_fetchers(&self, per_leader: u32) {
        let mut fetchers = self.fetchers.lock();
        if std::mem::replace(&mut fetchers.per_leader, per_leader) == per_leader
            || self.context.get().is_none()
        {
            return;
        }
        let number = |key| self.registry.by_id(key).map(|replica| fetcher_number(&replica.name, per_leader));
        let moved = fetchers.assigned.iter().filter(|(key, (_, before))| number(**key) != Some(*before));
        let moved: Vec<_> = moved.map(|(key, _)| *key).collect();
        drop(fetchers);
        tracing::info!(
            "num.replica.fetchers is now {per_leader}; {} partitions move to other fetchers",
            moved.len()
        );
        self.follow_leaders(moved);
    }

    /// Returns the largest lag of a replica behind its leader's high watermark, in records.
    pub(crate) fn max_lag(&self) -> i64 {
        self.fetchers.lock().drivers.values().map(|fetcher| fetcher.core.lock().max_lag()).fold(0, i64::max)
    }

    /// Returns each followed leader, with the time of its last response to any fetcher. Empty if the fetchers
    /// are locked, because the holder of the lock may be blocked on a disk, and the caller must not wait for
    /// that.
    pub(crate) fn leader_responses(&self) -> HashMap<NodeId, Millis> {
        let mut responses: HashMap<NodeId, Millis> = HashMap::new();
        let Some(fetchers) = self.fetchers.try_lock_for(LOCK_WAIT) else { return responses };
        for fetcher in fetchers.drivers.values() {
            if let Some(at) = fetcher.core.lock().last_response() {
                responses.entry(fetcher.leader).and_modify(|last| *last = at.max(*last)).or_insert(at);
            }
        }
        responses
    }

    /// Wakes the tasks, because the broker has registered.
    pub(crate) fn wake(&self) {
        self.fetchers.lock().drivers.values().for_each(|fetcher| fetcher.wake());
    }

    /// Ends all tasks.
    pub(crate) fn stop(&self) {
        let mut fetchers = self.fetchers.lock();
        fetchers.stopped = true;
        fetchers.assigned.clear();
        for (_, fetcher) in fetchers.drivers.drain() {
            fetcher.stop();
        }
    }
}
