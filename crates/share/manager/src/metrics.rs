//! Delivery counters for the metrics exporter.

use ottla_metrics::{Counter, RecentTimes};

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
    /// Failed loads of share partitions.
    pub failed_loads: Counter,
    /// Batches that were read and unpacked, to send only some of their records.
    pub unpacked_batches: Counter,
    /// Times to load a share partition from its coordinator.
    pub load_times: RecentTimes,
}
