//! Decides whether a node can be stopped safely. The cluster's current health is assessed by
//! `ottla-diagnosis`.

use ottla_types::{NodeId, TopicPartition};

use crate::{Cluster, Partition, Replica, Topic, throttle};

/// The metadata quorum, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The active controller.
    pub leader: NodeId,
    /// All voters.
    pub voters: Vec<Voter>,
}

/// A voter of the metadata quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Node id.
    pub id: NodeId,
    /// Number of records by which it is behind the leader.
    pub lag: i64,
    /// True if it had all records a moment ago.
    pub current: bool,
}

/// The partitions that stopping a broker would harm. Each is in at most one list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependents {
    /// Partitions that would have no leader.
    pub offline: Vec<TopicPartition>,
    /// Partitions that would have fewer in-sync replicas than `min.insync.replicas`.
    pub below_minimum: Vec<TopicPartition>,
}

impl Topic {
    /// Returns the name of one of its partitions.
    #[must_use]
    pub fn name_of(&self, partition: &Partition) -> TopicPartition {
        TopicPartition { topic: self.name.clone(), partition: partition.index }
    }

    /// Returns the number of in-sync replicas that a partition needs: `min.insync.replicas`, capped at the
    /// number of replicas, not counting new ones that are still catching up.
    fn effective_min_isr(&self, partition: &Partition) -> usize {
        let counted =
            partition.replicas.iter().filter(|it| it.in_sync || !partition.adding.contains(&it.broker));
        self.min_in_sync.min(counted.count())
    }
}

impl Cluster {
    /// True if the broker is running.
    #[must_use]
    pub fn is_running(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| broker.running)
    }

    /// Returns the number of replicas on a broker.
    #[must_use]
    pub fn replicas_on(&self, id: NodeId) -> usize {
        self.partitions().filter(|(_, partition)| partition.replica(id).is_some()).count()
    }

    /// Returns the partitions that have an in-sync replica on a broker, and cannot do without it. A broker
    /// that is down counts as out of sync, because the metadata may not know this yet.
    #[must_use]
    pub fn depending_on(&self, id: NodeId) -> Dependents {
        let is_serving = |one: &Replica| one.in_sync && self.is_running(one.broker);
        let mut dependents = Dependents::default();
        for (topic, partition) in self.partitions().filter(|(_, one)| one.replica(id).is_some_and(is_serving))
        {
            let others = partition.replicas.iter().filter(|one| is_serving(one) && one.broker != id).count();
            if others == 0 || !self.is_running(partition.leader) {
                dependents.offline.push(topic.name_of(partition));
            } else if others < topic.effective_min_isr(partition) {
                dependents.below_minimum.push(topic.name_of(partition));
            }
        }
        dependents
    }

    /// True if a topic or broker has a throttle of the balancer.
    #[must_use]
    pub fn has_own_throttle(&self) -> bool {
        let mut rates = self.brokers.iter().flat_map(|broker| broker.rates.0).flatten();
        let mut lists = self.topics.iter().flat_map(|topic| &topic.throttled.0);
        rates.any(throttle::is_own_rate) || lists.any(|list| throttle::is_own_list(list))
    }
}

impl Quorum {
    /// True if a majority of the voters is caught up even without this node.
    #[must_use]
    pub fn survives_without(&self, id: NodeId) -> bool {
        let others = self.voters.iter().filter(|voter| voter.current && voter.id != id);
        others.count() > self.voters.len() / 2
    }
}
