//! Combines the responses of several nodes into the balancer's snapshot of the cluster. Each response
//! reflects a different point in time.

use std::{collections::BTreeMap, sync::Arc};

use ottla_balancer_core::{
    Broker, Cluster, Dir, Partition, Replica, ThrottleRates, ThrottledReplicas, Topic,
};
use ottla_metadata::{self as metadata, ConfigValues, Image};
use ottla_types::{NodeId, TopicPartitionId};

use crate::{
    broker::{CORDONED_DIRS, rules},
    disk::Disk,
    env::Env,
};

/// The size that each record is assumed to have. It makes logs differ enough in size for the balancer to move
/// replicas in order to even out disk usage.
const RECORD_BYTES: u64 = 1 << 20;

/// A broker's responses to DescribeLogDirs and DescribeConfigs.
#[derive(Clone, Debug)]
pub(crate) struct BrokerDescription {
    dirs: Vec<Dir>,
    /// The log directory and the size in bytes of each log.
    logs: BTreeMap<TopicPartitionId, (usize, u64)>,
    settings: Arc<ConfigValues>,
}

impl BrokerDescription {
    pub(crate) fn new(env: &Env<'_>, disk: &Disk, settings: &Arc<ConfigValues>) -> Self {
        let cordoned = settings.contains_key(CORDONED_DIRS);
        let dir = |at: usize| Dir {
            path: at.to_string(),
            cordoned,
            offline: disk.failed_dir == Some(at),
            ..Dir::default()
        };
        let online = disk.logs.iter().filter(|(tp, _)| !disk.is_offline(**tp));
        let logs = online
            .map(|(tp, log)| (*tp, (disk.dirs[tp], log.end().abs_diff(log.local_start()) * RECORD_BYTES)));
        Self {
            dirs: (0..env.variant.dirs()).map(dir).collect(),
            logs: logs.collect(),
            settings: Arc::clone(settings),
        }
    }
}

pub(super) struct BalancerSnapshot {
    /// The metadata of the broker that hosts the balancer.
    pub(super) image: Arc<Image>,
    /// The controller's metadata from before and after `image` was read. Only the ongoing reassignments are
    /// used.
    pub(super) listed: Vec<Arc<Image>>,
    pub(super) described: BTreeMap<NodeId, BrokerDescription>,
    /// The host's metadata after the wait for an unresponsive broker has timed out. Only the ISRs are used.
    pub(super) renewed: Option<Arc<Image>>,
}

impl BalancerSnapshot {
    pub(super) fn new(image: &Arc<Image>, listed: Arc<Image>) -> Self {
        Self { image: Arc::clone(image), listed: vec![listed], described: BTreeMap::new(), renewed: None }
    }

    pub(super) fn cluster(&self) -> Cluster {
        let mut topics: Vec<Topic> = self.image.topics.iter().map(|topic| self.topic(topic)).collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        let mut ids: Vec<NodeId> = self.image.brokers.keys().copied().collect();
        ids.extend(topics.iter().flat_map(|topic| &topic.partitions).flat_map(Partition::brokers));
        ids.sort_unstable();
        ids.dedup();
        Cluster { brokers: ids.into_iter().map(|id| self.broker(id)).collect(), topics }
    }

    fn broker(&self, id: NodeId) -> Broker {
        let rack = self.image.broker(id).and_then(|it| it.rack.as_deref()).map(str::to_owned);
        let Some(BrokerDescription { dirs, settings, .. }) = self.described.get(&id) else {
            return Broker { id, rack, ..Broker::default() };
        };
        let rates = ThrottleRates(ThrottleRates::KEYS.map(|key| settings.get(key)?.parse().ok()));
        Broker { id, rack, running: true, dirs: dirs.clone(), rates, delete_delay_ms: 0 }
    }

    fn topic(&self, topic: &metadata::Topic) -> Topic {
        let list = |key| self.image.configs.topic_value(&topic.name, key).map(ToString::to_string);
        let partitions = topic.iter().map(|(index, known)| {
            let mut listed = self.listed.iter().filter_map(|image| image.partition(&topic.name, index));
            let listed =
                listed.rfind(|it| !it.adding_replicas.is_empty() || !it.removing_replicas.is_empty());
            self.partition(TopicPartitionId { topic: topic.id, partition: index }, known, listed)
        });
        Topic {
            name: Arc::clone(&topic.name),
            id: topic.id,
            min_in_sync: rules(&self.image, &topic.name).min_insync_replicas,
            throttled: ThrottledReplicas(ThrottledReplicas::KEYS.map(|key| list(key).unwrap_or_default())),
            partitions: partitions.collect(),
        }
    }

    fn partition(
        &self,
        tp: TopicPartitionId,
        known: &metadata::Partition,
        listed: Option<&Arc<metadata::Partition>>,
    ) -> Partition {
        let log = |broker| self.described.get(&broker)?.logs.get(&tp).copied();
        let bytes = |broker| log(broker).map(|(_, bytes)| bytes);
        let renewed = self.renewed.as_ref().and_then(|image| image.partition_by_id(tp.topic, tp.partition));
        let replicas = listed.map_or(&known.replicas, |it| &it.replicas).iter().map(|&broker| Replica {
            broker,
            in_sync: renewed.map_or(known.is_in_sync(broker), |newer| newer.is_in_sync(broker)),
            dir: log(broker).map(|(dir, _)| dir),
            bytes: bytes(broker).unwrap_or(0),
            future: None,
        });
        Partition {
            index: tp.partition,
            leader: known.leader,
            replicas: replicas.collect(),
            adding: listed.map(|it| it.adding_replicas.clone()).unwrap_or_default(),
            removing: listed.map(|it| it.removing_replicas.clone()).unwrap_or_default(),
            bytes: bytes(known.leader).unwrap_or(0),
            traffic: 0,
        }
    }
}
