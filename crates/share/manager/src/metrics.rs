//! Counters and states of deliveries, which the exporter shows.

use std::sync::Arc;

use ottla_metrics::{Counter, RecentTimes};
use ottla_share_core::ShareKey;

/// Counters of all share partitions that this broker has led.
#[derive(Debug, Default)]
pub struct DeliveryCounts {
    /// Records that consumers have accepted.
    pub accepted: Counter,
    /// Records that consumers have released.
    pub released: Counter,
    /// Records that consumers have rejected.
    pub rejected: Counter,
    /// Records whose locks consumers have renewed.
    pub renewed: Counter,
    /// Records whose locks have expired.
    pub expired_locks: Counter,
    /// Records that consumers have acquired. Each delivery counts.
    pub acquired: Counter,
    /// Share sessions that the broker has removed.
    pub session_evictions: Counter,
    /// Failed writes of state to a share coordinator.
    pub failed_writes: Counter,
    /// Records whose dead letters are written.
    pub dead_letters: Counter,
    /// Failed attempts to write dead letters.
    pub failed_dead_letters: Counter,
    /// Times to load a share partition from its coordinator.
    pub load_times: RecentTimes,
}

/// The state of one loaded share partition.
#[derive(Clone, Debug)]
pub struct QueueStatus {
    /// The group and the partition.
    pub key: ShareKey,
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Offsets from the start offset to the end of the delivered records.
    pub in_flight: i64,
    /// Ranges in which the leader tracks these offsets.
    pub in_flight_batches: usize,
    /// Records that were delivered and are not finished.
    pub open: i64,
    /// Open records whose first delivery has failed.
    pub retries: i64,
    /// Records that wait until their dead letter is written.
    pub waiting_for_dead_letter: i64,
    /// Records that are not finished, including those that were never delivered.
    pub lag: i64,
    /// Age of the oldest record that is not finished, in milliseconds. 0 if there is none.
    pub oldest_open_ms: i64,
}
