//! The cluster at one moment, as Kafka's admin requests show it.

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::{NodeId, TopicId};

use crate::Load;

/// All brokers and partitions. Parts come from different nodes, so they may contradict each other.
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
    /// Log dirs. Empty unless the broker runs.
    pub dirs: Vec<Dir>,
    /// Limits of replication that are set dynamically for this broker.
    pub rates: Rates,
}

/// A log dir.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dir {
    /// Absolute path.
    pub path: String,
    /// Size of its file system in bytes. 0 if it is unknown: then the dir has no limit.
    pub total_bytes: u64,
    /// Usable bytes of its file system.
    pub free_bytes: u64,
    /// True if the dir accepts no new replicas (KIP-1066).
    pub cordoned: bool,
    /// True if the dir has failed.
    pub offline: bool,
}

/// Limits of a broker in bytes per second (KIP-73, KIP-113), in the order of [`Rates::KEYS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates(pub [Option<u64>; 3]);

impl Rates {
    /// Configuration keys: bytes sent, bytes fetched, and bytes copied between log dirs.
    pub const KEYS: [&str; 3] = [
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ];

    /// True if the balancer has set this rate.
    #[must_use]
    pub fn is_own(rate: u64) -> bool {
        crate::throttle::is_own_rate(rate)
    }
}

/// A topic's lists of throttled replicas, in the order of [`Throttled::KEYS`]. A list that is not set is
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Throttled(pub [String; 2]);

impl Throttled {
    /// Configuration keys: replicas that send, and replicas that fetch.
    pub const KEYS: [&str; 2] =
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

    /// True if the value of such a key has entries of the balancer.
    #[must_use]
    pub fn is_own(list: &str) -> bool {
        crate::throttle::is_own_list(list)
    }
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
    pub throttled: Throttled,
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
    /// Bytes that a new replica must copy: the leader's local log. Bytes that are only in the bucket do not
    /// count.
    pub bytes: u64,
    /// Bytes that producers write per second.
    pub traffic: u64,
}

/// A replica of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    /// The broker that has the replica.
    pub broker: NodeId,
    /// True if it is in the in-sync set.
    pub in_sync: bool,
    /// Position of its log dir in [`Broker::dirs`]. `None` if the broker has not reported the replica.
    pub dir: Option<usize>,
    /// Bytes of its local log.
    pub bytes: u64,
    /// While it moves to another log dir of its broker: the position of that dir, and the bytes there.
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
                load.add(replica.bytes, partition.traffic);
                load.leaders += usize::from(replica.broker == partition.leader);
            }
        }
        loads.into_values().collect()
    }
}

impl Broker {
    /// True if the broker runs, and all of its working log dirs are cordoned.
    #[must_use]
    pub fn is_cordoned(&self) -> bool {
        // A hung disk looks offline for a while, which is no reason to empty its broker.
        self.dirs.iter().any(|dir| dir.cordoned) && self.dirs.iter().all(|dir| dir.cordoned || dir.offline)
    }
}

impl Dir {
    /// Returns the bytes that may be added before `percent` of the file system are used. Negative above this
    /// limit.
    #[must_use]
    pub fn room(&self, percent: u8) -> i64 {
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
    pub fn is_reassigned(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// True during a reassignment, or while a replica moves to another log dir.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.is_reassigned() || self.replicas.iter().any(|replica| replica.future.is_some())
    }
}
