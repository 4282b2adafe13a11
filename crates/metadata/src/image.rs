//! The metadata of the cluster at one position of the metadata log.

use std::{collections::BTreeMap, sync::Arc};

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicId, TopicPartitionId, partition_for_key};

use crate::{
    BrokerRegistration, ConfigValues, Configs, ControllerRegistration, Features, Partition, RemovedTopics,
    Security, Topic, Topics,
};

/// Position in the metadata log that an image corresponds to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Offset of the last applied record; -1 if there is none.
    pub offset: Offset,
    /// Leader epoch of that record; -1 if there is none.
    pub epoch: LeaderEpoch,
    /// Append time of that record; -1 if there is none.
    pub timestamp: Millis,
}

impl Default for Position {
    fn default() -> Self {
        Self { offset: -1, epoch: -1, timestamp: Millis(-1) }
    }
}

/// The cluster's metadata. A clone is cheap, because it shares all data with the original.
#[derive(Clone, Debug, Default)]
pub struct Image {
    /// Position of the last applied record.
    pub position: Position,
    /// Finalized features.
    pub features: Arc<Features>,
    /// Registered brokers by node id, including fenced ones.
    pub brokers: Arc<BTreeMap<NodeId, Arc<BrokerRegistration>>>,
    /// Registered controllers by node id.
    pub controllers: Arc<BTreeMap<NodeId, Arc<ControllerRegistration>>>,
    /// Topics and their partitions.
    pub topics: Topics,
    /// Recently deleted topics.
    pub removed_topics: RemovedTopics,
    /// Dynamic configuration.
    pub configs: Arc<Configs>,
    /// An offset after which no record has changed the configs: that of the last change, or the end of the
    /// snapshot if no change followed it.
    pub configs_offset: Offset,
    /// First producer id that is not allocated yet.
    pub next_producer_id: i64,
    /// Id and epoch of the broker that got the last block of producer ids.
    pub last_producer_id_block: Option<(NodeId, i64)>,
    /// ACLs, SCRAM credentials, quotas, delegation tokens.
    pub security: Arc<Security>,
    /// Open metadata transaction (KIP-868): its name, and the records that take effect when it ends.
    pub open_transaction: Option<(Arc<str>, Arc<Vec<MetadataRecord>>)>,
}

impl Image {
    /// Returns an empty image.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the position after a snapshot has been applied, because snapshot records have no log offsets. The
    /// log continues at `next`.
    pub fn end_snapshot(&mut self, next: Offset, epoch: LeaderEpoch) {
        self.position.offset = next - 1;
        self.position.epoch = epoch;
        self.configs_offset = next - 1;
    }

    /// Finds a topic by name.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.by_name(name)
    }

    /// Finds a topic by id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.by_id(id)
    }

    /// Finds a partition by topic name and index.
    pub fn partition(&self, topic: &str, index: i32) -> Option<&Arc<Partition>> {
        self.topic(topic)?.partition(index)
    }

    /// Finds a partition by topic id and index.
    pub fn partition_by_id(&self, topic: TopicId, index: i32) -> Option<&Arc<Partition>> {
        self.topic_by_id(topic)?.partition(index)
    }

    /// Returns the partition of an internal topic that `key` hashes to, and its leader. `None` if there is no
    /// leader.
    pub fn coordinator_of(&self, topic: &str, key: &str) -> Option<(TopicPartitionId, NodeId)> {
        let topic = self.topic(topic)?;
        let partition = partition_for_key(key, topic.partition_count());
        let leader = topic.partition(partition).filter(|it| it.has_leader())?.leader;
        Some((TopicPartitionId { topic: topic.id, partition }, leader))
    }

    /// Returns the partitions of a topic that `node` leads, with their leader epochs.
    pub fn led_by(&self, topic: &str, node: NodeId) -> BTreeMap<TopicPartitionId, LeaderEpoch> {
        let Some(topic) = self.topic(topic) else { return BTreeMap::new() };
        let id = |partition| TopicPartitionId { topic: topic.id, partition };
        let led = topic.iter().filter(|(_, it)| it.leader == node);
        led.map(|(index, it)| (id(index), it.leader_epoch)).collect()
    }

    /// Returns a registered broker, which may be fenced.
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id)
    }

    /// Returns all unfenced brokers. Clients see only these.
    pub fn alive_brokers(&self) -> impl Iterator<Item = &Arc<BrokerRegistration>> {
        self.brokers.values().filter(|broker| !broker.fenced)
    }

    /// Returns the dynamic configuration of a topic, without defaults.
    pub fn topic_config(&self, name: &str) -> &Arc<ConfigValues> {
        self.configs.topic(name)
    }

    /// Returns the finalized level of a feature; 0 if it is disabled.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.level(name)
    }
}
