//! The health of a cluster: its problems, and whether moves and restarts are safe.

use std::fmt;

use ottla_types::{NodeId, TopicPartition};

use crate::{Cluster, Goals, Partition, Replica, Topic, throttle};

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
    /// Records that it lacks.
    pub lag: i64,
    /// True if it had all records a moment ago.
    pub current: bool,
}

/// Partitions with problems. Each partition is in one list at most.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unhealthy {
    /// Partitions without a leader that runs.
    pub offline: Vec<TopicPartition>,
    /// Partitions with fewer in-sync replicas than `min.insync.replicas`.
    pub below_minimum: Vec<TopicPartition>,
    /// Partitions with a replica that is not in sync. New replicas of a move do not count.
    pub under_replicated: Vec<TopicPartition>,
}

/// The reason why no move starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pause {
    /// A broker with replicas is down.
    BrokerDown(NodeId),
    /// A partition has no leader.
    Offline(TopicPartition),
    /// The replica of a partition on this broker is not in sync.
    NotInSync(TopicPartition, NodeId),
    /// Another tool moves this partition.
    OtherMove(TopicPartition),
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BrokerDown(id) => {
                write!(
                    f,
                    "broker {id} is down or cut off. Bring it back, or give it up with: ottla cluster drain {id}"
                )
            }
            Self::Offline(name) => write!(f, "{name} has no leader"),
            Self::NotInSync(name, id) => write!(f, "the replica of {name} on broker {id} is not in sync"),
            Self::OtherMove(name) => write!(f, "another tool moves {name}"),
        }
    }
}

impl Topic {
    /// Returns the name of one of its partitions.
    #[must_use]
    pub fn name_of(&self, partition: &Partition) -> TopicPartition {
        TopicPartition { topic: self.name.clone(), partition: partition.index }
    }

    /// Returns the in-sync replicas that a partition needs. These are at most all replicas, without new ones
    /// that still catch up.
    fn minimum(&self, partition: &Partition) -> usize {
        let counted =
            partition.replicas.iter().filter(|it| it.in_sync || !partition.adding.contains(&it.broker));
        self.min_in_sync.min(counted.count())
    }
}

impl Cluster {
    /// True if the broker runs.
    #[must_use]
    pub fn runs(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| broker.running)
    }

    /// Returns the number of replicas on a broker.
    #[must_use]
    pub fn replicas_on(&self, id: NodeId) -> usize {
        self.partitions().filter(|(_, partition)| partition.replica(id).is_some()).count()
    }

    /// Returns the partitions that have problems, or would have them `without` a broker. A broker that is
    /// down counts as out of sync, because the metadata may not know this yet.
    #[must_use]
    pub fn unhealthy(&self, without: Option<NodeId>) -> Unhealthy {
        let serves = |one: &&Replica| one.in_sync && self.runs(one.broker) && without != Some(one.broker);
        let mut found = Unhealthy::default();
        for (topic, partition) in self.partitions() {
            let in_sync = partition.replicas.iter().filter(serves).count();
            let lacks = |one: &Replica| !serves(&one) && !partition.adding.contains(&one.broker);
            if in_sync == 0 || !self.runs(partition.leader) {
                found.offline.push(topic.name_of(partition));
            } else if in_sync < topic.minimum(partition) {
                found.below_minimum.push(topic.name_of(partition));
            } else if partition.replicas.iter().any(lacks) {
                found.under_replicated.push(topic.name_of(partition));
            }
        }
        found
    }

    /// Returns the partitions that have an in-sync replica on a broker, and cannot do without it.
    #[must_use]
    pub fn depending_on(&self, id: NodeId) -> Unhealthy {
        let mut found = self.unhealthy(Some(id));
        let needs = |name: &TopicPartition| {
            let replica = self.partition(&name.topic, name.partition).and_then(|(_, one)| one.replica(id));
            self.runs(id) && replica.is_some_and(|replica| replica.in_sync)
        };
        found.offline.retain(needs);
        found.below_minimum.retain(needs);
        found.under_replicated.clear();
        found
    }

    /// Returns a fault that forbids new moves. Faults that only moves can end do not count: replicas on
    /// leaving brokers, and in log dirs that are cordoned or above their limit.
    #[must_use]
    pub fn pause(&self, goals: &Goals) -> Option<Pause> {
        let must_leave = |replica: &Replica| {
            let broker = self.broker(replica.broker);
            let dir = broker.zip(replica.dir).and_then(|(broker, at)| broker.dirs.get(at));
            goals.leaving.contains(&replica.broker)
                || broker.is_some_and(|broker| broker.is_cordoned())
                || dir.is_some_and(|dir| dir.cordoned || dir.room(goals.disk_limit_percent) < 0)
        };
        let mut pause = None;
        for (topic, partition) in self.partitions() {
            let stays = || partition.replicas.iter().filter(|replica| !must_leave(replica));
            if let Some(down) = stays().find(|replica| !self.runs(replica.broker)) {
                return Some(Pause::BrokerDown(down.broker));
            }
            if partition.leader < 0 {
                if stays().count() == partition.replicas.len() {
                    pause.get_or_insert_with(|| Pause::Offline(topic.name_of(partition)));
                }
            } else if let Some(late) =
                stays().find(|it| !it.in_sync && !partition.adding.contains(&it.broker))
            {
                pause.get_or_insert_with(|| Pause::NotInSync(topic.name_of(partition), late.broker));
            }
        }
        pause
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
    /// True if a majority of the voters is current, also without this node.
    #[must_use]
    pub fn survives_without(&self, id: NodeId) -> bool {
        let others = self.voters.iter().filter(|voter| voter.current && voter.id != id);
        others.count() > self.voters.len() / 2
    }
}
