//! Work that replicas leave to the upkeep thread, which runs the periodic jobs of their log directory: syncs
//! for `flush.ms`, checkpoints, and retries of writes that the RocksDB store has refused.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use ottla_service::Alarm;
use ottla_types::{Millis, TopicPartitionId};
use parking_lot::Mutex;

/// A replica as its log directory sees it. The trait keeps log directories independent of the replicas that
/// they hold.
pub(crate) trait SyncTarget: Send + Sync {
    /// Syncs the log, as planned.
    fn sync(&self);
}

/// Replicas (`T`) to sync, and the amount of data since the last checkpoint.
pub(crate) struct UpkeepSchedule<T: ?Sized> {
    alarm: Arc<Alarm>,
    syncs: Mutex<BTreeMap<(Millis, TopicPartitionId), Weak<T>>>,
    /// Bytes appended since the last checkpoint. Recovery after a crash must verify them, even if they are
    /// synced.
    bytes_since_checkpoint: AtomicU64,
    checkpoint_bytes: u64,
}

impl<T: ?Sized> UpkeepSchedule<T> {
    /// `alarm` wakes the upkeep thread. A checkpoint is due after `checkpoint_bytes` of appends.
    pub(crate) fn new(alarm: Arc<Alarm>, checkpoint_bytes: u64) -> Self {
        Self { alarm, syncs: Mutex::default(), bytes_since_checkpoint: AtomicU64::new(0), checkpoint_bytes }
    }

    /// Counts an append.
    pub(crate) fn record_append(&self, bytes: usize) {
        let before = self.bytes_since_checkpoint.fetch_add(bytes as u64, Ordering::Relaxed);
        if before < self.checkpoint_bytes && before + bytes as u64 >= self.checkpoint_bytes {
            self.alarm.ring();
        }
    }

    /// True if so much was appended that a checkpoint is due.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.bytes_since_checkpoint.load(Ordering::Relaxed) >= self.checkpoint_bytes
    }

    /// Records that a checkpoint begins.
    pub(crate) fn begin_checkpoint(&self) {
        self.bytes_since_checkpoint.store(0, Ordering::Relaxed);
    }

    /// Plans to sync a replica at the time `at`. The caller ensures that a replica has at most one planned
    /// sync.
    pub(crate) fn plan_sync(&self, at: Millis, id: TopicPartitionId, replica: Weak<T>) {
        let mut syncs = self.syncs.lock();
        let sooner = syncs.first_key_value().is_none_or(|((first, _), _)| at < *first);
        syncs.insert((at, id), replica);
        drop(syncs);
        if sooner {
            self.alarm.ring();
        }
    }

    /// Removes and returns the replicas to sync at `now`.
    pub(crate) fn take_due(&self, now: Millis) -> Vec<Arc<T>> {
        let mut syncs = self.syncs.lock();
        let mut due = Vec::new();
        while let Some(first) = syncs.first_entry().filter(|first| first.key().0 <= now) {
            due.extend(first.remove().upgrade());
        }
        due
    }

    /// Returns the time of the next sync.
    pub(crate) fn next(&self) -> Option<Millis> {
        self.syncs.lock().first_key_value().map(|((at, _), _)| *at)
    }
}

/// A flag that is set while a write to a log directory has failed, and must be repeated.
#[derive(Default)]
pub(crate) struct StoreRetryFlag(AtomicBool);

impl StoreRetryFlag {
    /// Schedules a retry unless `is_stored` is true.
    pub(crate) fn retry_unless(&self, is_stored: bool) {
        self.0.fetch_or(!is_stored, Ordering::AcqRel);
    }

    /// Returns true if a retry is scheduled, and clears the flag.
    pub(crate) fn take(&self) -> bool {
        self.0.swap(false, Ordering::AcqRel)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_types::TopicId;

    use super::*;

    #[test]
    fn returns_due_syncs_in_the_order_of_their_times() {
        let agenda = UpkeepSchedule::new(Arc::default(), 100);
        let replicas = [30, 10, 20].map(Arc::new);
        for (partition, replica) in (0..).zip(&replicas) {
            agenda.plan_sync(
                Millis(**replica),
                TopicPartitionId { topic: TopicId::ZERO, partition },
                Arc::downgrade(replica),
            );
        }
        assert_eq!(agenda.next(), Some(Millis(10)));
        assert_eq!(agenda.take_due(Millis(9)), []);
        assert_eq!(agenda.take_due(Millis(20)), [10, 20].map(Arc::new));
        drop(replicas);
        assert_eq!((agenda.take_due(Millis(30)), agenda.next()), (vec![], None), "the replica was removed");
    }

    #[test]
    fn wakes_upkeep_when_a_checkpoint_is_due() {
        let alarm: Arc<Alarm> = Arc::default();
        let agenda = UpkeepSchedule::<i64>::new(Arc::clone(&alarm), 100);
        agenda.record_append(60);
        assert!(!agenda.needs_checkpoint());
        agenda.record_append(60);
        assert!(agenda.needs_checkpoint());
        assert!(alarm.sleep(Duration::MAX), "the alarm has rung, so this does not sleep");
        agenda.begin_checkpoint();
        assert!(!agenda.needs_checkpoint());
    }
}
