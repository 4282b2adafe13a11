//! The replicas of this broker, with lock-free lookup by topic id or name.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwap, Guard};
use ottla_config::BrokerConfig;
use ottla_metadata::Image;
use ottla_metrics::Traffic;
use ottla_types::{Clock, MAX_TOPIC_NAME, NodeId, TopicId, TopicPartition, TopicPartitionId};
use tokio::sync::Notify;
use uuid::Uuid;

use crate::{Replica, log_dirs::Dir, partition::remote::RemoteHandle};

/// A topic of which this broker holds replicas.
#[derive(Debug)]
pub struct HostedTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic's id.
    pub id: TopicId,
    /// Counters of the topic on this broker.
    pub traffic: Arc<Traffic>,
    /// Replicas by partition number; `None` for partitions without a replica here.
    pub(crate) partitions: Vec<Option<Arc<Replica>>>,
}

impl HostedTopic {
    /// Returns this broker's replica of a partition.
    #[must_use]
    pub fn partition(&self, partition: i32) -> Option<&Arc<Replica>> {
        usize::try_from(partition).ok().and_then(|at| self.partitions.get(at)).and_then(Option::as_ref)
    }

    /// Returns this broker's replicas of the topic.
    pub fn replicas(&self) -> impl Iterator<Item = &Arc<Replica>> {
        self.partitions.iter().flatten()
    }
}

#[derive(Clone, Default)]
struct Topics {
    by_id: HashMap<TopicId, Arc<HostedTopic>>,
    by_name: HashMap<Arc<str>, Arc<HostedTopic>>,
    /// Traffic of removed topics, so that the totals over all topics never decrease.
    removed_traffic: Arc<Traffic>,
}

impl Topics {
    fn replace(&mut self, topic: HostedTopic) {
        if let Some(before) = self.by_id.remove(&topic.id)
            // The name may belong to a newer topic by now.
            && self.by_name.get(&before.name).is_some_and(|named| named.id == topic.id)
        {
            self.by_name.remove(&before.name);
        }
        if topic.replicas().next().is_some() {
            let topic = Arc::new(topic);
            self.by_name.insert(Arc::clone(&topic.name), Arc::clone(&topic));
            self.by_id.insert(topic.id, topic);
        } else {
            self.removed_traffic = Arc::new(self.removed_traffic.plus(&topic.traffic));
        }
    }
}

/// This broker's replicas, and the metadata image that they follow.
pub(crate) struct ReplicaRegistry {
    pub(crate) node: NodeId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) remote: RemoteHandle,
    image: ArcSwap<Image>,
    /// The configuration that came with the image.
    config: ArcSwap<BrokerConfig>,
    /// Notified when `cordoned.log.dirs` changes.
    pub(crate) cordon_changed: Notify,
    /// Replaced as a whole, so that readers need no lock.
    topics: ArcSwap<Topics>,
    /// Counts the changes that the views of the replicas do not show, such as a failed log directory.
    generation: AtomicU64,
    /// Epoch of this broker's registration; -1 before the first one.
    broker_epoch: AtomicI64,
}

impl ReplicaRegistry {
    pub(crate) fn new(config: Arc<BrokerConfig>, clock: Arc<dyn Clock>) -> Self {
        Self {
            node: config.node_id,
            clock,
            remote: RemoteHandle::default(),
            image: ArcSwap::from_pointee(Image::new()),
            config: ArcSwap::new(config),
            cordon_changed: Notify::new(),
            topics: ArcSwap::default(),
            generation: AtomicU64::new(0),
            broker_epoch: AtomicI64::new(-1),
        }
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Replaces the image, and returns the previous one. The caller holds the lock of `Hosting`.
    pub(crate) fn replace_image(&self, image: &Arc<Image>) -> Arc<Image> {
        self.image.swap(Arc::clone(image))
    }

    pub(crate) fn config(&self) -> Guard<Arc<BrokerConfig>> {
        self.config.load()
    }

    /// Replaces the configuration. Returns true if it is a different `Arc` than before.
    pub(crate) fn replace_config(&self, config: &Arc<BrokerConfig>) -> bool {
        let before = self.config.swap(Arc::clone(config));
        if before.dirs.cordoned != config.dirs.cordoned {
            self.cordon_changed.notify_one();
        }
        !Arc::ptr_eq(&before, config)
    }

    pub(crate) fn topic(&self, name: &str) -> Option<Arc<HostedTopic>> {
        // Callers may look up the name once per partition of a request, so avoid hashing a huge one.
        if name.len() > MAX_TOPIC_NAME { None } else { self.topics.load().by_name.get(name).cloned() }
    }

    pub(crate) fn topic_by_id(&self, id: TopicId) -> Option<Arc<HostedTopic>> {
        self.topics.load().by_id.get(&id).cloned()
    }

    pub(crate) fn by_name(&self, name: &TopicPartition) -> Option<Arc<Replica>> {
        self.topics.load().by_name.get(&name.topic)?.partition(name.partition).cloned()
    }

    pub(crate) fn by_id(&self, id: TopicPartitionId) -> Option<Arc<Replica>> {
        self.topics.load().by_id.get(&id.topic)?.partition(id.partition).cloned()
    }

    /// Returns all topics with replicas here.
    pub(crate) fn topics(&self) -> Vec<Arc<HostedTopic>> {
        self.topics.load().by_id.values().cloned().collect()
    }

    /// Returns all topics with replicas on this broker, and the total traffic of all topics since startup.
    pub(crate) fn traffic(&self) -> (Vec<Arc<HostedTopic>>, Traffic) {
        let topics = self.topics.load();
        let all = topics.by_id.values().fold(Traffic::default(), |all, topic| all.plus(&topic.traffic));
        (topics.by_id.values().cloned().collect(), all.plus(&topics.removed_traffic))
    }

    /// Calls `f` with every replica.
    pub(crate) fn each(&self, f: impl FnMut(&Arc<Replica>)) {
        self.topics.load_full().by_id.values().flat_map(|topic| topic.replicas()).for_each(f);
    }

    /// Calls `f` with every replica whose log is in `dir`.
    pub(crate) fn each_in(&self, dir: &Dir, mut f: impl FnMut(&Arc<Replica>)) {
        self.each(|replica| {
            if replica.location().dir.number == dir.number {
                f(replica);
            }
        });
    }

    /// Replaces topics. A topic without replicas is removed. The caller holds the lock of `Hosting`.
    pub(crate) fn replace(&self, topics: impl IntoIterator<Item = HostedTopic>) {
        let mut after = Topics::clone(&self.topics.load());
        topics.into_iter().for_each(|topic| after.replace(topic));
        self.topics.store(Arc::new(after));
    }

    /// Removes all topics, and returns their replicas.
    pub(crate) fn clear(&self) -> Vec<Arc<Replica>> {
        let topics = self.topics.swap(Arc::default());
        topics.by_id.values().flat_map(|topic| topic.replicas()).cloned().collect()
    }

    /// Returns the log directory that the metadata assigns to this broker's replica of a partition.
    pub(crate) fn assigned_dir(&self, id: TopicPartitionId) -> Option<Uuid> {
        self.image.load().partition_by_id(id.topic, id.partition)?.directory_of(self.node)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn next_generation(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the epoch of this broker's registration; `None` before the first one.
    pub(crate) fn broker_epoch(&self) -> Option<i64> {
        Some(self.broker_epoch.load(Ordering::Acquire)).filter(|epoch| *epoch >= 0)
    }

    pub(crate) fn set_broker_epoch(&self, epoch: i64) {
        self.broker_epoch.store(epoch, Ordering::Release);
    }
}
