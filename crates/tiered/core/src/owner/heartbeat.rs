//! Heartbeats show that an owner runs, that a disk was cloned, or that the metadata went back.

use bytes::Bytes;
use ottla_types::{Millis, Offset};
use serde::{Deserialize, Serialize};

use crate::format::numbered_json;

/// Shortest time between two regular heartbeats, in ms. A shorter task interval is raised to it.
const MIN_INTERVAL_MS: i64 = 250;
/// Longest time between two heartbeats, in ms. A longer task interval would delay each restore.
const MAX_INTERVAL_MS: i64 = 10_000;
/// Time in ms that the requests for a heartbeat may take. A slower broker may count as stopped.
const MARGIN_MS: i64 = 2000;

/// Returns the time between two heartbeats in ms, for `remote.log.manager.task.interval.ms`.
pub fn heartbeat_interval_ms(task_interval_ms: i64) -> i64 {
    task_interval_ms.clamp(MIN_INTERVAL_MS, MAX_INTERVAL_MS)
}

/// Returns the time in ms after which the writer of an unchanged heartbeat counts as stopped. `None` stands
/// for a damaged heartbeat.
pub fn silence_ms(heartbeat: Option<&Heartbeat>) -> i64 {
    2 * heartbeat.map_or(MAX_INTERVAL_MS, |one| heartbeat_interval_ms(one.interval_ms)) + MARGIN_MS
}

/// The state of one broker. It has no wall clock: readers only watch it change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    /// Random id of the broker's process.
    pub process: u64,
    /// Number of the heartbeat within that process.
    pub sequence: u64,
    /// Time until the next heartbeat, in ms.
    pub interval_ms: i64,
    /// Offset of the process's registration in the metadata log.
    pub broker_epoch: i64,
    /// Offset of the last applied record of the metadata log.
    pub metadata_offset: Offset,
    /// Checksum of the dynamic configs at that offset.
    pub configs: u32,
}

impl Heartbeat {
    /// Returns the JSON.
    pub fn encode(&self) -> Bytes {
        numbered_json(self)
    }

    /// Parses the JSON. `None` if it is damaged.
    pub fn decode(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// Returns the value for [`configs`](Self::configs), from the names, keys and values in a fixed order.
    pub fn checksum(texts: &mut dyn Iterator<Item = &str>) -> u32 {
        texts.fold(0, |sum, text| crc32c::crc32c_append(crc32c::crc32c_append(sum, text.as_bytes()), &[0]))
    }

    /// True if the metadata has lost changes of configs since an `earlier` heartbeat of this broker. An old
    /// retention could then delete records. A power cut that loses only other records is harmless here.
    ///
    /// No record after `configs_offset` has changed the present configs.
    pub fn went_back_from(&self, earlier: &Self, configs_offset: Offset) -> bool {
        // A new process registers after all records that the previous one has applied.
        let reuses_offsets = self.process != earlier.process && self.broker_epoch <= earlier.metadata_offset;
        self.configs != earlier.configs && (reuses_offsets || configs_offset <= earlier.metadata_offset)
    }
}

/// Knowledge about other processes with this broker's identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Clones {
    /// No other process writes this broker's heartbeat.
    #[default]
    Absent,
    /// The previous process has not been silent for long enough yet.
    Unknown,
    /// A process that has started later writes the heartbeat, too.
    Other,
    /// The previous process still runs, so this one is the clone.
    This,
}

/// Watches this broker's heartbeat object for the writes of other processes. Times are monotonic.
#[derive(Clone, Copy, Debug)]
pub struct CloneWatch {
    process: u64,
    previous: Option<Heartbeat>,
    clones: Clones,
    until: Millis,
}

impl CloneWatch {
    /// Begins with the heartbeat that `process` has found before its first write.
    pub fn new(process: u64, found: Option<Heartbeat>, now: Millis) -> Self {
        let previous = found.filter(|found| found.process != process);
        let clones = if previous.is_some() { Clones::Unknown } else { Clones::Absent };
        Self { process, previous, clones, until: now.plus(silence_ms(previous.as_ref())) }
    }

    /// Notes the result of a read that began at `now`.
    pub fn note(&mut self, found: Option<Heartbeat>, now: Millis) {
        match found.filter(|found| found.process != self.process && Some(*found) != self.previous) {
            Some(other) => {
                let is_previous = self.previous.is_some_and(|previous| previous.process == other.process);
                self.clones = if is_previous { Clones::This } else { Clones::Other };
                // This process can overwrite some of the other's heartbeats before it has read them.
                self.until = now.plus(2 * silence_ms(Some(&other)));
            }
            None if now >= self.until => self.clones = Clones::Absent,
            None => {}
        }
    }

    /// Returns the knowledge after the last read.
    pub fn clones(&self) -> Clones {
        self.clones
    }
}
