//! A snapshot of the cluster, as Kafka's admin requests show it.

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::{NodeId, TopicId};

use crate::Load;

/// All brokers and partitions. The data comes from several nodes, so it may be inconsistent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// Brokers, sorted by id. A broker that has replicas is included, even if it is not registered.
    pub brokers: Vec<Broker>,
    /// Topics, sorted by name.
    pub topics: Vec<Topic>,
}

/// A broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broker {
    /// Node id.
    pub id: NodeId,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// True if the broker is not fenced, and has described its log dirs.
    pub running: bool,
    /// Log directories. Empty unless the broker is running.
    pub dirs: Vec<Dir>,
    /// The replication throttle rates that are set dynamically for this broker.
    pub rates: ThrottleRates,
    /// `log.segment.delete.delay.ms`, for which a Kafka broker keeps the files of a replica that has left.
    pub delete_delay_ms: i64,
}

/// A log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dir {
    /// Absolute path.
    pub path: String,
    /// Size of its file system in bytes, or 0 if unknown, in which case no disk limit applies.
    pub total_bytes: u64,
    /// Usable bytes of its file system.
    pub free_bytes: u64,
    /// True if the directory accepts no new replicas (KIP-1066).
    pub cordoned: bool,
    /// True if the directory has failed.
    pub offline: bool,
}

/// A broker's throttle rates in bytes per second (KIP-73, KIP-113), in the order of [`ThrottleRates::KEYS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottleRates(pub [Option<u64>; 3]);

impl ThrottleRates {
    /// The configs that limit the bytes sent, the bytes fetched, and the bytes copied between log
    /// directories.
    pub const KEYS: [&str; 3] = [
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ];
}

/// A topic's lists of throttled replicas, in the order of [`ThrottledReplicas::KEYS`]. A list that is not set
/// is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottledReplicas(pub [String; 2]);

impl ThrottledReplicas {
    /// The configs that list the throttled leader replicas and follower replicas.
    pub const KEYS: [&str; 2] =
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Name.
    pub name: Arc<str>,
    /// Id.
    pub id: TopicId,
    /// `min.insync.replicas`.
    pub min_in_sync: usize,
    /// Throttled replicas.
    pub throttled: ThrottledReplicas,
    /// Partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// Index, from 0.
    pub index: i32,
    /// The leader; -1 if there is none.
    pub leader: NodeId,
    /// Replicas, the preferred leader first. During a reassignment, these are the old and the new ones.
    pub replicas: Vec<Replica>,
    /// Brokers that a reassignment adds.
    pub adding: Vec<NodeId>,
    /// Brokers that a reassignment removes.
    pub removing: Vec<NodeId>,
    /// Bytes that a new replica must copy, which is the size of the leader's local log. Bytes that are only
    /// in remote storage do not count.
    pub bytes: u64,
    /// Bytes that producers write per second.
    pub traffic: u64,
}

/// A replica of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    /// The broker that has the replica.
    pub broker: NodeId,
    /// True if it is in the ISR.
    pub in_sync: bool,
    /// Index of its log directory in [`Broker::dirs`], or `None` if the broker has not reported the replica.
    pub dir: Option<usize>,
    /// Bytes of its local log.
    pub bytes: u64,
    /// While it moves to another log directory of its broker: the index of that directory, and the bytes
    /// copied so far.
    pub future: Option<(usize, u64)>,
}

impl Cluster {
    /// Finds a broker.
    #[must_use]
    pub fn broker(&self, id: NodeId) -> Option<&Broker> {
        self.brokers.binary_search_by_key(&id, |broker| broker.id).ok().map(|at| &self.brokers[at])
    }

    /// Finds a partition by the name of its topic and its index.
    #[must_use]
    pub fn partition(&self, topic: &str, index: i32) -> Option<(&Topic, &Partition)> {
        let topic = &self.topics[self.topics.binary_search_by(|one| (*one.name).cmp(topic)).ok()?];
        let at = topic.partitions.binary_search_by_key(&index, |partition| partition.index).ok()?;
        Some((topic, &topic.partitions[at]))
    }

    /// Returns all partitions with their topics.
    pub fn partitions(&self) -> impl Iterator<Item = (&Topic, &Partition)> {
        self.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
    }

    /// Returns the load of each broker, sorted by id. During a reassignment, old and new replicas count.
    #[must_use]
    pub fn loads(&self) -> Vec<Load> {
        let idle = |broker| Load { broker, ..Load::default() };
        let mut loads: BTreeMap<_, _> = self.brokers.iter().map(|one| (one.id, idle(one.id))).collect();
        for (_, partition) in self.partitions() {
            for replica in &partition.replicas {
                let load = loads.entry(replica.broker).or_insert_with(|| idle(replica.broker));
                // A stopped broker reports no sizes, so those of the leaders take their place.
                let bytes = if self.is_running(replica.broker) { replica.bytes } else { partition.bytes };
                load.add(bytes, partition.traffic);
                load.leaders += usize::from(replica.broker == partition.leader);
            }
        }
        loads.into_values().collect()
    }
}

impl Broker {
    /// True if the broker is running and all of its online log directories are cordoned.
    #[must_use]
    pub fn is_cordoned(&self) -> bool {
        // At least one directory must be cordoned, because a hung disk looks offline for a while, which is no
        // reason to drain its broker.
        self.dirs.iter().any(|dir| dir.cordoned) && self.dirs.iter().all(|dir| dir.cordoned || dir.offline)
    }
}

impl Dir {
    /// Returns the bytes that can be added before the file system is `percent` full. The result is negative
    /// if it is already above this limit.
    #[must_use]
    pub fn bytes_below_limit(&self, percent: u8) -> i64 {
        if self.total_bytes == 0 {
            return i64::MAX / 4;
        }
        let limit = i128::from(self.total_bytes) * i128::from(percent) / 100;
        let room = limit - i128::from(self.total_bytes.saturating_sub(self.free_bytes));
        room.clamp(i128::from(i64::MIN / 4), i128::from(i64::MAX / 4)) as i64
    }
}

impl Partition {
    /// Finds the replica on a broker.
    #[must_use]
    pub fn replica(&self, broker: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.broker == broker)
    }

    /// Returns the brokers of all replicas.
    pub fn brokers(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().map(|replica| replica.broker)
    }

    /// Returns the brokers that remain when a reassignment has ended, the preferred leader first.
    pub fn target(&self) -> impl Iterator<Item = NodeId> {
        self.brokers().filter(|broker| !self.removing.contains(broker))
    }

    /// True during a reassignment.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// True during a reassignment, or while a replica moves to another log directory.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.is_reassigning() || self.replicas.iter().any(|replica| replica.future.is_some())
    }
}
