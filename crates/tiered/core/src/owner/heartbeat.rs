//! The heartbeat objects that brokers write to the bucket.
//!
//! Each broker of the owning cluster regularly reads and replaces its own heartbeat object. A restore watches
//! these objects to tell whether the owner is still running. By comparing the heartbeat that it reads with
//! its own, a broker also detects a second process running from a clone of its disk.

use bytes::Bytes;
use ottla_types::Millis;
use serde::{Deserialize, Serialize};

use crate::format::versioned_json;

/// Shortest time between two regular heartbeats, in ms. A shorter task interval is raised to it.
const MIN_INTERVAL_MS: i64 = 250;
/// Longest time between two heartbeats, in ms. A longer task interval would delay each restore.
const MAX_INTERVAL_MS: i64 = 10_000;
/// Time in ms allowed for the requests of a heartbeat. A slower broker may be considered stopped.
const MARGIN_MS: i64 = 2000;

/// Returns the time between two heartbeats in ms, for `remote.log.manager.task.interval.ms`.
pub fn heartbeat_interval_ms(task_interval_ms: i64) -> i64 {
    task_interval_ms.clamp(MIN_INTERVAL_MS, MAX_INTERVAL_MS)
}

/// Returns how long a heartbeat must stay unchanged, in ms, before its writer is considered stopped. `None`
/// stands for a corrupt heartbeat.
pub fn silence_ms(heartbeat: Option<&Heartbeat>) -> i64 {
    2 * heartbeat.map_or(MAX_INTERVAL_MS, |one| heartbeat_interval_ms(one.interval_ms)) + MARGIN_MS
}

/// The state of one broker. It contains no timestamp, because readers only watch whether it changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    /// Random id of the broker's process.
    pub process: u64,
    /// Number of the heartbeat within that process.
    pub sequence: u64,
    /// Time until the next heartbeat, in ms.
    pub interval_ms: i64,
}

impl Heartbeat {
    /// Returns the JSON.
    pub fn encode(&self) -> Bytes {
        versioned_json(self)
    }

    /// Parses the JSON. `None` if it is corrupt.
    pub fn decode(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }
}

/// Whether another process is running with this broker's identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CloneStatus {
    /// No other process writes this broker's heartbeat.
    #[default]
    Absent,
    /// The previous process has not been silent for long enough yet.
    Unknown,
    /// A process that started after this one is also writing the heartbeat, so that one is the clone.
    Other,
    /// The previous process still runs, so this one is the clone.
    This,
}

/// Watches this broker's heartbeat object for the writes of other processes. Times are monotonic.
#[derive(Clone, Copy, Debug)]
pub struct CloneWatch {
    process: u64,
    /// The heartbeat that another process had left before the first write of this one.
    previous: Option<Heartbeat>,
    status: CloneStatus,
    /// Time from which a read that finds no write of another process shows that there is no clone.
    until: Millis,
}

impl CloneWatch {
    /// Starts watching, given the heartbeat that `process` found before its first write.
    pub fn new(process: u64, stored: Option<Heartbeat>, now: Millis) -> Self {
        let previous = stored.filter(|stored| stored.process != process);
        let status = if previous.is_some() { CloneStatus::Unknown } else { CloneStatus::Absent };
        Self { process, previous, status, until: now.plus(silence_ms(previous.as_ref())) }
    }

    /// Records the result of a read that began at `now`.
    pub fn record_read(&mut self, stored: Option<Heartbeat>, now: Millis) {
        // Only a new write by another process reveals a clone. The heartbeat that this process found at
        // startup does not.
        match stored.filter(|stored| stored.process != self.process && Some(*stored) != self.previous) {
            Some(other) => {
                let is_previous = self.previous.is_some_and(|previous| previous.process == other.process);
                self.status = if is_previous { CloneStatus::This } else { CloneStatus::Other };
                // Wait twice as long, because this process may overwrite some of the other's heartbeats
                // without seeing them.
                self.until = now.plus(2 * silence_ms(Some(&other)));
            }
            None if now >= self.until => self.status = CloneStatus::Absent,
            None => {}
        }
    }

    /// Returns what is known about clones after the last read.
    pub fn clones(&self) -> CloneStatus {
        self.status
    }
}
