//! The status report that a node sends to the console (ADR 0034). It is serialized as JSON, and missing
//! fields take their default values.

mod build;
pub mod network;
pub mod progress;

use std::collections::BTreeMap;

pub use build::Build;
pub use ottla_metrics::AuditEntry;
use progress::{GroupPosition, OffsetMovement, ProbeResult};
use serde::{Deserialize, Serialize};

/// Seconds between two samples.
pub const SAMPLE_SECONDS: u32 = 10;
/// Seconds for which samples are kept.
pub const HISTORY_SECONDS: u32 = 3600;

/// Maximum number of leaderless partitions whose logs a report describes.
pub const MAX_LEADERLESS_REPLICAS: usize = 5;

/// Id prefix of the groups that track which dead letters have been resent.
pub const RESEND_PREFIX: &str = "ottla-resend.";

/// Bit flags that select the sections of a report.
pub mod section {
    /// [`Report::samples`](super::Report::samples).
    pub const SAMPLES: i32 = 1;
    /// [`Report::topics`](super::Report::topics).
    pub const TOPICS: i32 = 1 << 1;
    /// [`Report::groups`](super::Report::groups) and the share partitions. If the request names a group, also
    /// its lag history.
    pub const GROUPS: i32 = 1 << 2;
    /// [`Report::disks`](super::Report::disks).
    pub const DISKS: i32 = 1 << 3;
    /// [`Report::decisions`](super::Report::decisions).
    pub const DECISIONS: i32 = 1 << 4;
    /// [`Report::open_transactions`](super::Report::open_transactions).
    pub const OPEN_TRANSACTIONS: i32 = 1 << 5;
    /// [`Report::states`](super::Report::states) and each broker's replica and leader counts. Any broker can
    /// report them.
    pub const STATES: i32 = 1 << 6;
    /// With [`GROUPS`]: [`GroupLag::positions`](super::GroupLag::positions) and the fields after them.
    pub const POSITIONS: i32 = 1 << 7;
    /// [`Report::metrics`](super::Report::metrics).
    pub const METRICS: i32 = 1 << 8;
}

/// The state of one node that Kafka's APIs do not expose.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Bit flags of the sections that the user is not authorized to see.
    pub denied: i32,
    /// Load samples of the last hour, oldest first.
    pub samples: Vec<LoadSample>,
    /// All topics of the cluster, sorted by name.
    pub states: Vec<TopicState>,
    /// For each broker: its id, its number of replicas, and the number of partitions that it leads.
    pub replica_counts: Vec<(i32, usize, usize)>,
    /// Topics with replicas on this broker.
    pub topics: Vec<TopicUsage>,
    /// Groups that this broker coordinates.
    pub groups: Vec<GroupLag>,
    /// True if groups are missing, because one of this broker's coordinators did not respond.
    pub lacks_groups: bool,
    /// Share partitions that this broker leads.
    pub queues: Vec<SharePartitionReport>,
    /// In a report on one group: the dead letter topics of the other share partitions on this broker.
    pub other_dead_letter_topics: Vec<String>,
    /// This broker's contribution to the named group's lag, as pairs of seconds since 1970 and records.
    pub lag_history: Vec<(u32, f32)>,
    /// The times in `lag_history` at which the end offset of one of the group's partitions was unknown.
    pub lag_gaps: Vec<u32>,
    /// The log directories.
    pub disks: Vec<LogDirReport>,
    /// The first [`MAX_LEADERLESS_REPLICAS`] leaderless partitions with a replica on this broker, in the
    /// order of [`LeaderlessReplica::rank`]. They are part of the same section as `disks`.
    pub leaderless: Vec<LeaderlessReplica>,
    /// The URL of the object store, and the reason why this broker cannot use it, if there is one. It is part
    /// of the same section as `disks`.
    pub store_failure: Option<(String, String)>,
    /// The first [`MAX_LEADERLESS_REPLICAS`] partitions that this broker does not serve because it cannot
    /// compare their logs with the bucket, each as its topic and a message. They are part of the same section
    /// as `disks`.
    pub blocked_leaders: Vec<(String, String)>,
    /// The latest lines of the active controller's audit log, oldest first.
    pub decisions: Vec<AuditEntry>,
    /// The node's metrics in Prometheus' text format, as `/metrics?detail=broker` serves them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub metrics: String,
    /// Partitions that this broker leads, with records of an open transaction.
    pub open_transactions: Vec<(String, i32)>,
    /// One result for each [`Probe`](progress::Probe) in the request, or `None` if this broker does not lead
    /// the partition.
    pub logs: Vec<Option<ProbeResult>>,
    /// True if a partition of `__consumer_offsets` has no leader.
    pub lacks_coordinator: bool,
    /// The brokers that run Apache Kafka.
    pub kafka_brokers: Vec<i32>,
    /// True if a topic or broker has a replication throttle that the balancer set.
    pub has_throttle: bool,
    /// True if `states` lacks topics, because the user may not describe them.
    pub hides_topics: bool,
    /// True if `groups` omits groups, because the user may not describe them.
    pub hides_groups: bool,
    /// True if `replica_counts` is empty, because the user may not describe the cluster.
    pub hides_replica_counts: bool,
}

/// The load of a broker during [`SAMPLE_SECONDS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadSample {
    /// End of the interval, in seconds since 1970. It is a multiple of the interval, so brokers agree on it.
    pub time: u32,
    /// Bytes per second from producers.
    pub bytes_in: f32,
    /// Bytes per second to consumers.
    pub bytes_out: f32,
    /// 99th percentile of the Produce latency in milliseconds. `None` if there were no such requests.
    pub produce_ms: Option<f32>,
    /// The same for Fetch, excluding the wait for records.
    pub fetch_ms: Option<f32>,
    /// Total lag of this broker's groups, in records.
    pub lag: f32,
    /// True if the lag of some groups may be missing from the samples of all brokers.
    pub lacks_groups: bool,
    /// Number of unfenced brokers. A cluster total is incomplete if it sums fewer samples than this.
    pub brokers: usize,
}

/// A summary of a topic that lists only the partitions in an abnormal state. A Metadata request, which lists
/// all partitions, takes much longer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicState {
    /// Name of the topic.
    pub name: String,
    /// Number of partitions.
    pub partitions: usize,
    /// Number of replicas of the first partition.
    pub replicas: usize,
    /// The indexes of the partitions with each condition.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub conditions: BTreeMap<PartitionCondition, Vec<i32>>,
}

impl TopicState {
    /// Counts a partition.
    pub fn add(&mut self, index: i32, conditions: impl Iterator<Item = PartitionCondition>) {
        self.partitions += 1;
        conditions.for_each(|condition| self.conditions.entry(condition).or_default().push(index));
    }

    /// Returns the partitions with a condition.
    pub fn with(&self, condition: PartitionCondition) -> &[i32] {
        self.conditions.get(&condition).map_or(&[], Vec::as_slice)
    }
}

/// An abnormal state of a partition. The first three are mutually exclusive, and so are the last two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PartitionCondition {
    /// It has no leader that responds.
    Offline,
    /// It has too few in-sync replicas for a write.
    BelowMinimum,
    /// A replica is out of sync. Replicas that a reassignment is adding do not count.
    OutOfSync,
    /// A reassignment is in progress.
    Moving,
    /// The loss of one rack would take it offline.
    InOneRack,
    /// The loss of one rack would take it below `min.insync.replicas`.
    NeedsRack,
}

/// A replica of a leaderless partition, which is waiting for other replicas or for an operator (ADR 0081).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaderlessReplica {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The unavailable brokers among those that host the partition's replicas.
    pub absent: Vec<i32>,
    /// A description of this broker's log, such as `has end offset 120`.
    pub log: String,
}

impl LeaderlessReplica {
    /// Returns the sort key, which puts user topics before internal topics.
    pub fn rank(&self) -> (bool, String, i32) {
        (self.topic.starts_with("__"), self.topic.clone(), self.partition)
    }
}

/// The size and traffic of a topic on one broker. Rates are one-minute averages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicUsage {
    /// Name of the topic.
    pub name: String,
    /// Bytes of the replicas on this broker's disks.
    pub bytes: u64,
    /// Bytes in remote storage of the partitions that this broker leads.
    pub tiered_bytes: u64,
    /// Bytes per second from producers.
    pub bytes_in: f32,
    /// Bytes per second to consumers.
    pub bytes_out: f32,
    /// Local bytes of each partition that this broker leads. Only filled if the request names the topic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<(i32, u64)>,
}

/// The state and lag of a group of any type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLag {
    /// Group id.
    pub id: String,
    /// `classic`, `consumer`, `streams` or `share`.
    pub kind: String,
    /// The state, as Kafka's tools print it.
    pub state: String,
    /// Number of members.
    pub members: usize,
    /// The lag by topic: the number of records after the committed offsets.
    pub topics: Vec<(String, i64)>,
    /// True if the lag has been growing for minutes. For a group without members, any increase within the
    /// last hour counts.
    pub grows: bool,
    /// True if some of the group's topics are omitted, because the user may not describe them.
    pub hides_topics: bool,
    /// The group's positions, by topic. They cover the partitions with a committed offset, and all partitions
    /// of the topics that members consume.
    pub positions: Vec<(String, Vec<GroupPosition>)>,
    /// True if the coordinator did not return the members' assignments, or they exceed the report's size
    /// limit.
    pub lacks_assignment: bool,
    /// True if the members use a custom protocol, so that only they can decode their assignments.
    pub is_opaque: bool,
    /// True if the group's partition of `__consumer_offsets` has too few in-sync replicas.
    pub cannot_commit: bool,
}

impl GroupLag {
    /// True for a share group.
    pub fn is_share_group(&self) -> bool {
        self.kind == "share"
    }

    /// True if the group has members, and their assignments are known and stable.
    pub fn has_assignment(&self) -> bool {
        self.state == "Stable" && !self.lacks_assignment && !self.is_opaque
    }
}

/// The state of a share partition: one partition as seen by one share group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SharePartitionReport {
    /// Group id.
    pub group: String,
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Records that are not finished.
    pub lag: i64,
    /// Records that were delivered and are not finished.
    pub open: i64,
    /// Records counted in `open` whose first delivery has failed.
    pub retries: i64,
    /// Records that wait until their dead letter is written.
    pub waiting_for_dead_letter: i64,
    /// Records that are currently acquired by members.
    pub held: i64,
    /// Records that wait for the end of their back-off.
    pub waiting_for_retry: i64,
    /// Records that wait for an earlier record with the same key. They are not counted in `open`.
    pub waiting_for_key: i64,
    /// The key for which most records wait.
    pub blocking_key: Option<BlockingKey>,
    /// Offset of the first record that is not finished.
    pub start: i64,
    /// Age of that record in milliseconds.
    pub oldest_ms: i64,
    /// The limit that currently prevents further records of the log from being delivered to any member.
    pub full: Option<SharePartitionLimit>,
    /// Offset of the open transaction that a group with `read_committed` has reached and must wait for.
    pub open_transaction_offset: Option<i64>,
    /// The group's dead letter topic.
    pub dead_letter_topic: Option<String>,
    /// Dead letters that this broker has written since it became the partition's leader.
    pub dead_letters: i64,
    /// The reason why dead letters cannot be written, with the remedy.
    pub dead_letter_error: Option<String>,
    /// The reason why acknowledgements cannot be stored.
    pub write_error: Option<String>,
    /// The reason why the state cannot be loaded. All numbers are unknown then.
    pub load_error: Option<String>,
    /// True if the group has a dead letter topic that the user may not describe.
    pub hides_dead_letters: bool,
    /// Whether `start` has moved recently.
    pub motion: OffsetMovement,
    /// True if this broker's contribution to the group's lag keeps growing.
    pub grows: bool,
}

/// A key whose first unfinished record blocks its later records. The key itself is omitted, because seeing it
/// requires permission to read the topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockingKey {
    /// Offset of the key's first record that is not finished.
    pub offset: i64,
    /// Records that wait for that record.
    pub waiting: i64,
    /// True if a delivery of that record has failed.
    pub has_failed: bool,
}

/// A limit on the unfinished records of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharePartitionLimit {
    /// `share.partition.max.record.locks`, applied to the range of offsets from the start offset. A single
    /// slow record is enough to reach it.
    Span,
    /// `share.partition.max.record.locks`, applied to the number of in-flight records.
    Locks,
    /// The limit on records that wait for a retry, or for an earlier record with the same key.
    Waiting,
    /// The broker's memory limit for such waiting records.
    Memory,
}

/// The state of a log directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogDirReport {
    /// Path of the directory.
    pub path: String,
    /// Size of the volume and its free space in bytes, if they are known.
    pub space: Option<(u64, u64)>,
    /// True if the directory has failed.
    pub is_offline: bool,
    /// True if writes are refused because the disk is full.
    pub is_full: bool,
    /// True if I/O on the disk hangs.
    pub hangs: bool,
    /// Fraction of the current scrub pass (the background check for corruption) that is complete, from 0 to
    /// 1.
    pub scrub_progress: f64,
    /// Number of corrupt ranges found.
    pub corruption_found: u64,
    /// Number of corrupt ranges repaired.
    pub corruption_repaired: u64,
    /// Replicas whose repair is not complete.
    pub corrupt_replicas: usize,
    /// True if no new replicas are placed in the directory (KIP-1066).
    pub is_cordoned: bool,
}

impl LogDirReport {
    /// Returns the used fraction of the volume, from 0 to 1.
    pub fn used(&self) -> Option<f64> {
        self.space.filter(|(total, _)| *total > 0).map(|(total, free)| 1.0 - free as f64 / total as f64)
    }
}
