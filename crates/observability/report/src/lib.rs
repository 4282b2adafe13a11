//! The report of a node for the console (ADR 0034). It travels as JSON, and missing fields are empty.

pub mod network;

pub use ottla_metrics::Decision;
use serde::{Deserialize, Serialize};

/// Seconds between two samples.
pub const SAMPLE_SECONDS: u32 = 10;
/// Seconds for which samples are kept.
pub const HISTORY_SECONDS: u32 = 3600;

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
    /// This broker's part of the named group's lag: seconds since 1970, and records.
    pub lag_history: Vec<(u32, f32)>,
    /// The log dirs.
    pub disks: Vec<Disk>,
    /// The latest lines of the active controller's audit log, oldest first.
    pub decisions: Vec<Decision>,
    /// Partitions that this broker leads, with records of an open transaction.
    pub undecided: Vec<(String, i32)>,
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
}

/// A topic with the numbers of its partitions in each state. Metadata with all partitions takes much longer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicState {
    /// Name of the topic.
    pub name: String,
    /// All partitions.
    pub partitions: usize,
    /// Replicas of the first partition.
    pub replicas: usize,
    /// Partitions without a leader that answers.
    pub offline: usize,
    /// Other partitions with too few in-sync replicas for a write.
    pub blocked: usize,
    /// Other partitions with a replica out of sync.
    pub behind: usize,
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
    /// Seconds since 1970 from which the lag has never shrunk. `None` unless it still keeps growing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grows_since: Option<u32>,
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
}
