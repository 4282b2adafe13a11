//! The report of a node for the console (ADR 0034). It travels as JSON, and missing fields are empty.

mod build;
pub mod network;
pub mod progress;

use std::collections::BTreeMap;

pub use build::Build;
pub use ottla_metrics::Decision;
use progress::{Log, Motion, Place};
use serde::{Deserialize, Serialize};

/// Seconds between two samples.
pub const SAMPLE_SECONDS: u32 = 10;
/// Seconds for which samples are kept.
pub const HISTORY_SECONDS: u32 = 3600;

/// Number of partitions without a leader whose logs a report describes.
pub const SHOWN_WAITS: usize = 5;

/// Beginning of the ids of the groups that remember which dead letters were sent again.
pub const RESEND_PREFIX: &str = "ottla-resend.";

/// The parts of a report, as bits.
pub mod part {
    /// [`Report::samples`](super::Report::samples).
    pub const SAMPLES: i32 = 1;
    /// [`Report::topics`](super::Report::topics).
    pub const TOPICS: i32 = 1 << 1;
    /// [`Report::groups`](super::Report::groups) and the queues. For a named group also its history.
    pub const GROUPS: i32 = 1 << 2;
    /// [`Report::disks`](super::Report::disks).
    pub const DISKS: i32 = 1 << 3;
    /// [`Report::decisions`](super::Report::decisions).
    pub const DECISIONS: i32 = 1 << 4;
    /// [`Report::undecided`](super::Report::undecided).
    pub const UNDECIDED: i32 = 1 << 5;
    /// [`Report::states`](super::Report::states) and the brokers' shares. Any broker knows them.
    pub const STATES: i32 = 1 << 6;
    /// With [`GROUPS`]: [`GroupLag::places`](super::GroupLag::places) and the fields after them.
    pub const PLACES: i32 = 1 << 7;
}

/// Facts of one node that Kafka's requests do not show.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The parts that the user lacks a permission for.
    pub denied: i32,
    /// The last hour, oldest first.
    pub samples: Vec<Sample>,
    /// All topics of the cluster, sorted by name.
    pub states: Vec<TopicState>,
    /// Each broker's id, with the numbers of its replicas and leaders.
    pub shares: Vec<(i32, usize, usize)>,
    /// Topics with replicas on this broker.
    pub topics: Vec<TopicUse>,
    /// Groups that this broker coordinates.
    pub groups: Vec<GroupLag>,
    /// True if groups are missing, because one of this broker's coordinators does not answer.
    pub lacks_groups: bool,
    /// Share partitions that this broker leads.
    pub queues: Vec<Queue>,
    /// In the report on one group: the topics for dead letters of this broker's other queues.
    pub other_letter_topics: Vec<String>,
    /// This broker's part of the named group's lag: seconds since 1970, and records.
    pub lag_history: Vec<(u32, f32)>,
    /// The times in `lag_history` at which the end of one of the group's partitions was unknown.
    pub lag_gaps: Vec<u32>,
    /// The log dirs.
    pub disks: Vec<Disk>,
    /// The first [`SHOWN_WAITS`] partitions of this broker that have no leader, in the order of
    /// [`Wait::rank`]. They come with the disks.
    pub waits: Vec<Wait>,
    /// The latest lines of the active controller's audit log, oldest first.
    pub decisions: Vec<Decision>,
    /// Partitions that this broker leads, with records of an open transaction.
    pub undecided: Vec<(String, i32)>,
    /// One answer for each probe of the request. `None` unless this broker leads the partition.
    pub logs: Vec<Option<Log>>,
    /// True if a partition of `__consumer_offsets` has no leader.
    pub lacks_coordinator: bool,
    /// The brokers that run Apache Kafka.
    pub foreign: Vec<i32>,
    /// True if a topic or broker has a throttle of the balancer.
    pub has_throttle: bool,
    /// True if `states` lacks topics, because the user may not describe them.
    pub hides_topics: bool,
    /// The same for `groups`.
    pub hides_groups: bool,
    /// True if `shares` is empty, because the user may not describe the cluster.
    pub hides_shares: bool,
}

/// The load of a broker during [`SAMPLE_SECONDS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// End of the interval, in seconds since 1970. It is a multiple of the interval, so brokers agree on it.
    pub time: u32,
    /// Bytes per second from producers.
    pub bytes_in: f32,
    /// Bytes per second to consumers.
    pub bytes_out: f32,
    /// 99th percentile of the time for Produce in milliseconds. `None` without such requests.
    pub produce_ms: Option<f32>,
    /// The same for Fetch, without the wait for records.
    pub fetch_ms: Option<f32>,
    /// Records that the groups of this broker have not finished.
    pub lag: f32,
    /// True if the lag of some groups may be in no broker's sample.
    pub lacks_groups: bool,
    /// Number of unfenced brokers. A sum of fewer samples is incomplete.
    pub brokers: usize,
}

/// A topic with its unusual partitions. Metadata with all partitions takes much longer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicState {
    /// Name of the topic.
    pub name: String,
    /// All partitions.
    pub partitions: usize,
    /// Replicas of the first partition.
    pub replicas: usize,
    /// The indexes of the partitions with each condition.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub conditions: BTreeMap<Condition, Vec<i32>>,
}

impl TopicState {
    /// Counts a partition.
    pub fn add(&mut self, index: i32, conditions: impl Iterator<Item = Condition>) {
        self.partitions += 1;
        conditions.for_each(|condition| self.conditions.entry(condition).or_default().push(index));
    }

    /// Returns the partitions with a condition.
    pub fn with(&self, condition: Condition) -> &[i32] {
        self.conditions.get(&condition).map_or(&[], Vec::as_slice)
    }
}

/// An unusual state of a partition. The first three exclude each other, and so do the last two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    /// It has no leader that answers.
    Offline,
    /// It has too few in-sync replicas for a write.
    BelowMinimum,
    /// A replica is out of sync. New replicas of a move do not count.
    OutOfSync,
    /// A reassignment runs.
    Moving,
    /// The loss of one rack would take it offline.
    InOneRack,
    /// The loss of one rack would take it below `min.insync.replicas`.
    NeedsRack,
}

/// A replica whose partition waits for other replicas or for an operator (ADR 0081).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wait {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The brokers of its replicas that are out of service.
    pub absent: Vec<i32>,
    /// The extent of this broker's log, as in `ends before offset 120`.
    pub log: String,
}

impl Wait {
    /// Returns the key for sorting. The topics of users come first.
    pub fn rank(&self) -> (bool, String, i32) {
        (self.topic.starts_with("__"), self.topic.clone(), self.partition)
    }
}

/// A topic on one broker. Rates are averages of a minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicUse {
    /// Name of the topic.
    pub name: String,
    /// Bytes of the replicas on this broker's disks.
    pub bytes: u64,
    /// Bytes in the bucket, of the partitions that this broker leads.
    pub tiered_bytes: u64,
    /// Bytes per second from producers.
    pub bytes_in: f32,
    /// Bytes per second to consumers.
    pub bytes_out: f32,
    /// Local bytes of each partition that this broker leads. Only a named topic has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<(i32, u64)>,
}

/// A group of any type.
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
    /// Records after the committed offsets, by topic.
    pub topics: Vec<(String, i64)>,
    /// True if the lag has kept growing for minutes. Without members, any rise within the hour counts.
    pub grows: bool,
    /// True if the group has further topics, which the user may not describe.
    pub hides_topics: bool,
    /// The partitions with an offset, and all partitions of the topics that members read, by topic.
    pub places: Vec<(String, Vec<Place>)>,
    /// True if the coordinator has not told the members' partitions, or the report has no room for them.
    pub lacks_assignment: bool,
    /// True if the members have a protocol of their own, so only they know their partitions.
    pub is_opaque: bool,
    /// True if the group's partition of `__consumer_offsets` has too few in-sync replicas.
    pub cannot_commit: bool,
}

impl GroupLag {
    /// True for a share group.
    pub fn is_queue(&self) -> bool {
        self.kind == "share"
    }

    /// True if the group has members, and their partitions are known and settled.
    pub fn has_assignment(&self) -> bool {
        self.state == "Stable" && !self.lacks_assignment && !self.is_opaque
    }
}

/// One partition as one share group sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Queue {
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
    /// Open records whose first delivery has failed.
    pub retries: i64,
    /// Records that wait until their dead letter is written.
    pub waiting_for_dead_letter: i64,
    /// Records that members hold now.
    pub held: i64,
    /// Records that wait for the end of their back-off.
    pub waiting_for_retry: i64,
    /// Records that wait for an earlier record of their key. They do not count as open.
    pub waiting_for_key: i64,
    /// The key for which most records wait.
    pub blocking_key: Option<BlockingKey>,
    /// Offset of the first record that is not finished.
    pub start: i64,
    /// Age of that record in milliseconds.
    pub oldest_ms: i64,
    /// The limit that keeps the next records of the log from all members.
    pub full: Option<QueueLimit>,
    /// Offset of the open transaction at which a group with `read_committed` has arrived.
    pub undecided_from: Option<i64>,
    /// The group's topic for dead letters.
    pub dead_letter_topic: Option<String>,
    /// Dead letters that this broker has written since it leads the partition.
    pub dead_letters: i64,
    /// The reason why dead letters cannot be written, with the remedy.
    pub dead_letter_error: Option<String>,
    /// The reason why acknowledgements cannot be stored.
    pub write_error: Option<String>,
    /// The reason why the state cannot be loaded. All numbers are unknown then.
    pub load_error: Option<String>,
    /// True if the group has a topic for dead letters that the user may not describe.
    pub hides_dead_letters: bool,
    /// The recent past of `start`.
    pub motion: Motion,
    /// True if this broker's part of the group's lag keeps growing.
    pub grows: bool,
}

/// A key whose records wait. The report lacks the key itself, which needs the permission to read the topic.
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

/// A limit for the unfinished records of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueLimit {
    /// `share.partition.max.record.locks`, as a span of offsets from the start. One slow record is enough.
    Span,
    /// `share.partition.max.record.locks`, as a number of records in work.
    Locks,
    /// The limit for records that wait for a retry or for their key.
    Waiting,
    /// The broker's memory for such records.
    Memory,
}

/// A log dir.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// Path of the dir.
    pub path: String,
    /// Size of the volume and its free space in bytes, if they are known.
    pub space: Option<(u64, u64)>,
    /// True if the dir has failed.
    pub is_offline: bool,
    /// True if writes are refused because the disk is full.
    pub is_full: bool,
    /// True if the disk does not answer.
    pub hangs: bool,
    /// Verified share of the scrub's present pass, from 0 to 1.
    pub scrub_progress: f64,
    /// Damaged ranges that were found.
    pub damage_found: u64,
    /// Damaged ranges that were repaired.
    pub damage_repaired: u64,
    /// Replicas whose repair is not complete.
    pub damaged_replicas: usize,
    /// True if the dir gets no new replicas (KIP-1066).
    pub is_cordoned: bool,
}

impl Disk {
    /// Returns the used share of the volume, from 0 to 1.
    pub fn used(&self) -> Option<f64> {
        self.space.filter(|(total, _)| *total > 0).map(|(total, free)| 1.0 - free as f64 / total as f64)
    }
}
