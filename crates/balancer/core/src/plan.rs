//! The planner's input and output.

use std::{collections::BTreeSet, fmt, sync::Arc};

use ottla_types::{NodeId, TopicId, TopicPartition};

use crate::FewerRacks;

/// The goals and constraints of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Goals {
    /// Maximum usage of a file system, in percent. No replica is moved to a directory that would then exceed
    /// it.
    pub disk_limit_percent: u8,
    /// Brokers to drain, which may be down. Cordoned brokers are drained without being listed.
    pub leaving: BTreeSet<NodeId>,
    /// True if only partitions with a replica on `leaving` are copied. Others may only get another leader.
    pub only_leaving: bool,
    /// Partitions that must not move for [`Reason::Bytes`] or [`Reason::Traffic`], by topic id and index.
    pub pinned: BTreeSet<(TopicId, i32)>,
    /// Brokers whose offline log directories count as lost. Their replicas are recreated on other brokers.
    pub failed_dirs: BTreeSet<NodeId>,
    /// True if no move may reduce a partition's rack diversity. The replica then stays, and the plan reports
    /// the problem.
    pub keeps_racks: bool,
    /// If set, the plan only changes the number of this topic's replicas.
    pub factor: Option<FactorChange>,
}

/// A topic's new replication factor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FactorChange {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Number of replicas of each partition.
    pub replicas: usize,
}

impl Goals {
    /// True if moves may change the replication factor of this topic.
    pub(crate) fn resizes(&self, topic: &str) -> bool {
        self.factor.as_ref().is_some_and(|factor| *factor.topic == *topic)
    }
}

impl Default for Goals {
    fn default() -> Self {
        Self {
            disk_limit_percent: 85,
            leaving: BTreeSet::new(),
            only_leaving: false,
            pinned: BTreeSet::new(),
            failed_dirs: BTreeSet::new(),
            keeps_racks: false,
            factor: None,
        }
    }
}

/// Moves that lead to a better cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one move for each partition, sorted by reason, and then by the number of healthy replicas.
    pub moves: Vec<Move>,
    /// Set if moves reduce rack diversity, in which case the plan needs the operator's explicit consent.
    pub fewer_racks: Option<FewerRacks>,
    /// Brokers that lose replicas because their log directory is offline.
    pub failed_dirs: BTreeSet<NodeId>,
    /// Goals that the plan cannot reach. One entry stands for all partitions with this problem.
    pub problems: Vec<Problem>,
    /// Brokers that keep fewer replicas than others, because all their disks are close to the limit.
    pub nearly_full: Vec<NodeId>,
    /// Running brokers without a rack, in a cluster that has racks.
    pub without_rack: Vec<NodeId>,
    /// Load of each broker now, sorted by id. Leaders are the current ones.
    pub before: Vec<Load>,
    /// Load of each broker after the moves, sorted by id.
    pub after: Vec<Load>,
}

/// A change of one partition. Afterwards, the first broker of `to` leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Id of the topic.
    pub topic_id: TopicId,
    /// Index of the partition.
    pub index: i32,
    /// The replicas before.
    pub from: Vec<NodeId>,
    /// The replicas after. Equal to `from` if only a log dir or the leader changes.
    pub to: Vec<NodeId>,
    /// The destination log directory of each replica that changes its directory, and of each new replica on a
    /// broker that has several.
    pub dirs: Vec<(NodeId, String)>,
    /// Total bytes to copy, for all new replicas and directory changes.
    pub bytes: u64,
    /// The most urgent goal that needs the move.
    pub reason: Reason,
}

/// The goal that needs a move, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A replica is on a dead broker or in an offline log directory, and must be replaced.
    Lost,
    /// The topic gets another replication factor.
    Factor,
    /// A replica is on a leaving broker, or in a cordoned log directory.
    Leaving,
    /// Replicas share a rack unnecessarily.
    Racks,
    /// A disk is above its limit.
    Disk,
    /// Brokers or log directories have different numbers of replicas, in total or of one topic.
    Replicas,
    /// Brokers or log directories hold different numbers of bytes.
    Bytes,
    /// Brokers receive different numbers of bytes per second.
    Traffic,
    /// Brokers lead different numbers of partitions, or a partition is not led by its preferred leader.
    Leaders,
}

/// A goal that cannot be reached. Its text gives the reason and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// Replicas cannot leave, because the remaining brokers are fewer than the replication factor.
    #[error(
        "{}. The replication factor is {factor}, but only {brokers} of the brokers can take replicas. Add a \
         broker, or lower the factor with ottla cluster set-replication-factor.",
        stuck(*partitions, topic)
    )]
    TooFewBrokers {
        /// Number of such partitions.
        partitions: usize,
        /// Topic of one partition with the highest replication factor.
        topic: Arc<str>,
        /// This replication factor.
        factor: usize,
        /// Number of brokers that accept replicas.
        brokers: usize,
    },
    /// The wanted replication factor is above the number of brokers.
    #[error(
        "Each partition would need {factor} brokers, but only {brokers} of the brokers can take replicas. \
         Add brokers, or choose a lower factor."
    )]
    FactorTooHigh {
        /// The wanted replication factor.
        factor: usize,
        /// Number of brokers that accept replicas.
        brokers: usize,
    },
    /// Replicas cannot leave, because no eligible log directory has enough free space below its limit.
    #[error(
        "{}. No log directory has space below the disk limit. Add disks or brokers, or raise {DISK_LIMIT}.",
        stuck(*partitions, topic)
    )]
    NoRoom {
        /// Number of such partitions.
        partitions: usize,
        /// Topic of one of them.
        topic: Arc<str>,
    },
    /// Replicas cannot leave, because their partitions have no leader to copy from.
    #[error(
        "{}. There is no leader to copy from. Start a broker that has an in-sync replica, or delete the topic.",
        stuck(*partitions, topic)
    )]
    Offline {
        /// Number of such partitions.
        partitions: usize,
        /// Topic of one of them.
        topic: Arc<str>,
    },
    /// The reassignment of this partition cannot complete. See [`Progress::stuck`](crate::Progress::stuck).
    #[error(
        "The move of {0} has made all possible copies, but waits for a lost replica. Add a broker with free \
         space to its rack, or use ottla cluster set-replication-factor."
    )]
    NoReplacement(TopicPartition),
    /// Replicas stay, because moving them would reduce rack diversity. See [`Goals::keeps_racks`].
    #[error("Some moves would reduce rack diversity. {0} Add a broker with free space to the missing rack.")]
    Racks(FewerRacks),
    /// A replication factor is below `min.insync.replicas`.
    #[error(
        "Topic {} has min.insync.replicas={minimum}, which a replication factor of {} cannot meet. Lower \
         that setting first, with kafka-configs.",
        factor.topic,
        factor.replicas
    )]
    BelowMinimum {
        /// The wanted factor.
        factor: FactorChange,
        /// `min.insync.replicas` of its topic.
        minimum: usize,
    },
    /// A disk stays above its limit.
    #[error(
        "Log directory {path} of broker {broker} stays above the disk limit. Add disks or brokers, shorten \
         the retention, or raise {DISK_LIMIT}."
    )]
    DiskAboveLimit {
        /// The disk's broker.
        broker: NodeId,
        /// Path of the log directory.
        path: String,
    },
}

/// The load of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Node id.
    pub broker: NodeId,
    /// Number of replicas.
    pub replicas: usize,
    /// Number of partitions that it leads.
    pub leaders: usize,
    /// Bytes of its replicas.
    pub bytes: u64,
    /// Bytes per second that are written to its replicas.
    pub traffic: u64,
}

impl Load {
    /// Counts one more replica.
    pub(crate) fn add(&mut self, bytes: u64, traffic: u64) {
        self.replicas += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        self.traffic = self.traffic.saturating_add(traffic);
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Lost => "lost",
            Self::Factor => "factor",
            Self::Leaving => "leaving",
            Self::Racks => "racks",
            Self::Disk => "disk",
            Self::Replicas => "replicas",
            Self::Bytes => "bytes",
            Self::Traffic => "traffic",
            Self::Leaders => "leaders",
        })
    }
}

/// Replaces `ottla cluster` in the commands that a message suggests with `program`, which includes the user's
/// connection options.
pub fn with_program(message: impl fmt::Display, program: &str) -> String {
    message.to_string().replace("ottla cluster ", &format!("{program} "))
}

/// Messages name both places where the disk limit is set, because commands and the continuous balancer use
/// different ones.
const DISK_LIMIT: &str = "--disk-limit (for automatic moves: ottla.balance.disk.limit.percent)";

/// Describes the partitions that cannot move.
fn stuck(partitions: usize, topic: &str) -> String {
    match partitions {
        1 => format!("A partition of topic {topic} cannot move"),
        _ => format!("{partitions} partitions cannot move, for example in topic {topic}"),
    }
}
