//! Counters of tiered storage.

use std::{collections::BTreeMap, sync::Arc};

use ottla_metrics::{Counter, Gauge};
use ottla_tiered_core::{PartitionSegments, SegmentState};
use parking_lot::Mutex;

/// Counters of tiered storage on this broker.
#[derive(Debug, Default)]
pub struct TieringMetrics {
    /// Bytes of remote records in the cache.
    pub cache_bytes: Gauge,
    /// Bytes of remote indexes in their cache.
    pub index_bytes: Gauge,
    /// Reads that have found their records in the cache.
    pub cache_hits: Counter,
    /// Reads that have needed a download.
    pub cache_misses: Counter,
    /// Downloads that are queued.
    pub pending_reads: Gauge,
    /// Downloads in progress.
    pub running_reads: Gauge,
    /// Objects that were found missing or corrupt.
    pub corrupt: Counter,
    /// Reads that returned no records because of the fetch quota.
    pub fetch_throttled: Counter,
    /// Tiered replicas whose remote segments are not known yet.
    pub unready_partitions: Gauge,
    /// Deleted topics in their grace period for which this broker is responsible.
    pub deleted_topics: Gauge,
    /// Missing or untiered topics whose objects are kept, because there is no evidence of a deletion.
    pub orphaned_topics: Gauge,
    /// 1 while this broker must not change the bucket, because its cluster is not the owner.
    pub not_owner: Gauge,
    /// 1 while deletions are suspended, because a clone of this broker is running or the metadata was rolled
    /// back.
    pub deletions_suspended: Gauge,
    /// Replicas that keep local segments, because this broker cannot verify the remote ones.
    pub unverified_partitions: Gauge,
    /// Pending leaders: elected replicas that are waiting for their logs to be compared with the bucket.
    pub pending_leaders: Gauge,
    /// Leaders that were behind the bucket, and have continued after it.
    pub resumed_partitions: Counter,
    /// Segments that leaders need, but did not find in their last scrubs. A gap counts as one.
    pub missing_segments: Gauge,
    /// Segments that a scrub has added to the catalog or uploaded again.
    pub repaired_segments: Counter,
    topics: Mutex<Topics>,
}

#[derive(Debug, Default)]
struct Topics {
    by_name: BTreeMap<Arc<str>, Arc<TopicCounts>>,
    /// Sums of the deleted topics.
    deleted: TopicCounts,
}

/// Counters of one topic.
#[derive(Debug, Default)]
pub struct TopicCounts {
    /// Remote reads.
    pub fetch_requests: Counter,
    /// Bytes of remote reads.
    pub fetch_bytes: Counter,
    /// Failed remote reads.
    pub fetch_errors: Counter,
    /// Attempts to upload a segment.
    pub copy_requests: Counter,
    /// Bytes of uploaded segments.
    pub copy_bytes: Counter,
    /// Failed attempts to upload a segment.
    pub copy_errors: Counter,
    /// Attempts to delete a segment.
    pub delete_requests: Counter,
    /// Failed attempts to delete segments.
    pub delete_errors: Counter,
    /// Attempts by followers to build their epochs and producer state from the bucket.
    pub aux_requests: Counter,
    /// Failed attempts by followers to build their epochs and producer state from the bucket.
    pub aux_errors: Counter,
}

impl TopicCounts {
    /// Returns the counters in the order of the fields.
    #[must_use]
    pub fn all(&self) -> [&Counter; 10] {
        [
            &self.fetch_requests,
            &self.fetch_bytes,
            &self.fetch_errors,
            &self.copy_requests,
            &self.copy_bytes,
            &self.copy_errors,
            &self.delete_requests,
            &self.delete_errors,
            &self.aux_requests,
            &self.aux_errors,
        ]
    }

    fn add(&self, other: &Self) {
        self.all().into_iter().zip(other.all()).for_each(|(sum, counter)| sum.add(counter.get()));
    }
}

impl TieringMetrics {
    /// Returns the counters of a topic.
    #[must_use]
    pub fn for_topic(&self, topic: &Arc<str>) -> Arc<TopicCounts> {
        Arc::clone(self.topics.lock().by_name.entry(Arc::clone(topic)).or_default())
    }

    /// Returns the counters of each topic, ordered by name.
    #[must_use]
    pub fn topics(&self) -> Vec<(Arc<str>, Arc<TopicCounts>)> {
        self.topics.lock().by_name.clone().into_iter().collect()
    }

    /// Returns the totals of all topics since startup.
    #[must_use]
    pub fn total(&self) -> TopicCounts {
        let topics = self.topics.lock();
        let total = TopicCounts::default();
        total.add(&topics.deleted);
        topics.by_name.values().for_each(|counts| total.add(counts));
        total
    }

    /// Removes the unused counters of topics that no longer exist. Their values remain in the totals.
    pub(crate) fn forget_deleted(&self, exists: impl Fn(&str) -> bool) {
        let mut topics = self.topics.lock();
        let Topics { by_name, deleted } = &mut *topics;
        by_name.retain(|name, counts| {
            let stays = Arc::strong_count(counts) > 1 || exists(name);
            if !stays {
                deleted.add(counts);
            }
            stays
        });
    }
}

/// State of uploads and expiry, for one or several partitions that this broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Sealed segments that are not uploaded yet.
    pub copy_lag: SegmentTotals,
    /// Remote segments that must be deleted.
    pub delete_lag: SegmentTotals,
    /// Remote segments in any state.
    pub remote: SegmentTotals,
    /// Time in ms for which the oldest record has been waiting for its upload. A new leader estimates this
    /// from record timestamps.
    pub uncopied_ms: i64,
    /// Time in ms for which an upload has been continuously due.
    pub behind_ms: i64,
}

/// Number and size of segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentTotals {
    /// Number of segments.
    pub segments: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

impl SegmentTotals {
    /// Counts the segments that have objects in the bucket.
    pub(crate) fn stored(all: &PartitionSegments) -> Self {
        let states = [SegmentState::CopyStarted, SegmentState::CopyFinished, SegmentState::DeleteStarted];
        Self { segments: all.len() as u64, bytes: states.into_iter().map(|state| all.bytes(state)).sum() }
    }

    /// Counts the segments with these sizes.
    pub(crate) fn from_sizes(sizes: impl Iterator<Item = u64>) -> Self {
        sizes.fold(Self::default(), |sum, bytes| sum.plus(Self { segments: 1, bytes }))
    }

    fn plus(self, other: Self) -> Self {
        Self { segments: self.segments + other.segments, bytes: self.bytes + other.bytes }
    }
}

impl Progress {
    /// Returns the sums of the amounts, and the longer times.
    #[must_use]
    pub fn combined_with(self, other: Self) -> Self {
        Self {
            copy_lag: self.copy_lag.plus(other.copy_lag),
            delete_lag: self.delete_lag.plus(other.delete_lag),
            remote: self.remote.plus(other.remote),
            uncopied_ms: self.uncopied_ms.max(other.uncopied_ms),
            behind_ms: self.behind_ms.max(other.behind_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_total_when_topic_is_deleted() {
        let counts = TieringMetrics::default();
        counts.for_topic(&"gone".into()).copy_bytes.add(5);
        counts.for_topic(&"kept".into()).copy_bytes.add(2);
        counts.forget_deleted(|name| name == "kept");
        assert_eq!((counts.topics().len(), counts.total().copy_bytes.get()), (1, 7));
    }
}
