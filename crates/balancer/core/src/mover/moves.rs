//! Properties of a single move.

use std::collections::BTreeSet;

use ottla_types::{NodeId, TopicPartition};

use crate::{Cluster, Goals, Move, Partition, Reason, Topic};

impl Move {
    /// Returns the partition's ongoing reassignment as a move. If there is none, the move changes nothing.
    pub(crate) fn from_reassignment(topic: &Topic, partition: &Partition) -> Self {
        Self {
            topic: topic.name.clone(),
            topic_id: topic.id,
            index: partition.index,
            from: partition.brokers().filter(|broker| !partition.adding.contains(broker)).collect(),
            to: partition.target().collect(),
            dirs: Vec::new(),
            bytes: partition.bytes_left(),
            reason: Reason::Replicas,
        }
    }

    /// Returns the name of the partition.
    #[must_use]
    pub fn name(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.clone(), partition: self.index }
    }

    /// Returns the brokers that get a new replica.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }

    /// Returns the replicas that move to another log directory of the same broker, each with its new path.
    pub fn changing_dirs(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let stays = self.dirs.iter().filter(|(broker, _)| self.from.contains(broker));
        stays.map(|(broker, path)| (*broker, path.as_str()))
    }

    /// True if the move makes a copy of the log, even of an empty one.
    #[must_use]
    pub fn copies_data(&self) -> bool {
        self.adding().next().is_some() || !self.dirs.is_empty()
    }

    /// True if the move must not wait for other partitions, because it replaces a lost replica or lowers the
    /// replication factor. Lowering the factor is urgent because it is the remedy when too few brokers are
    /// left.
    #[must_use]
    pub fn is_urgent(&self, cluster: &Cluster, goals: &Goals) -> bool {
        let replaces_lost_replica =
            |partition| cluster.brokers_with_lost_replica(goals, partition).any(|id| !self.to.contains(&id));
        self.to.len() < self.from.len() || self.find_partition(cluster).is_some_and(replaces_lost_replica)
    }

    /// True if the move keeps a dead broker, and its partition is among the `refused` ones. The controller
    /// rejects each attempt if that broker is cordoned or unregistered, which a snapshot does not show.
    pub(super) fn is_refused(&self, cluster: &Cluster, refused: &BTreeSet<TopicPartition>) -> bool {
        self.to.iter().any(|id| !cluster.is_running(*id)) && refused.contains(&self.name())
    }

    /// Finds the partition, unless its topic was deleted.
    pub(super) fn find_partition<'a>(&self, cluster: &'a Cluster) -> Option<&'a Partition> {
        let (topic, partition) = cluster.partition(&self.topic, self.index)?;
        (topic.id == self.topic_id).then_some(partition)
    }
}

impl Partition {
    /// Returns the bytes that remain to be copied to its new replicas and log directories.
    #[must_use]
    pub fn bytes_left(&self) -> u64 {
        let left = self.replicas.iter().map(|replica| match replica.future {
            Some((_, copied)) => replica.bytes.saturating_sub(copied),
            None if replica.in_sync || !self.adding.contains(&replica.broker) => 0,
            None => self.bytes.saturating_sub(replica.bytes),
        });
        left.fold(0, u64::saturating_add)
    }
}
