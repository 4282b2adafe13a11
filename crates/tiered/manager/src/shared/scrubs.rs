//! The scrub schedules, which say when each partition's catalog is next compared with the bucket.

use std::collections::HashMap;

use ottla_tiered_core::repair::ScrubSchedule;
use ottla_types::TopicPartitionId;
use parking_lot::Mutex;

/// The schedules of the tiered partitions that this broker leads.
#[derive(Default)]
pub(crate) struct Scrubs(pub(crate) Mutex<HashMap<TopicPartitionId, ScrubSchedule>>);

impl Scrubs {
    /// Forgets a partition that this broker does not lead any more.
    pub(crate) fn forget(&self, id: TopicPartitionId) {
        self.0.lock().remove(&id);
    }

    /// Returns the number of segments that the latest scrubs found to be missing.
    pub(crate) fn missing(&self) -> usize {
        self.0.lock().values().map(ScrubSchedule::missing).sum()
    }
}
