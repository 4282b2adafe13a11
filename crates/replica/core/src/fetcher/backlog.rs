//! Detects the partitions with a backlog, and divides the bytes of a response among them, so that they catch
//! up faster (docs/adr/0055).
//!
//! A Fetch response does not contain the leader's log end, and the high watermark is no substitute, because
//! it may be waiting for this very follower. The only sign that the leader has more data is that it has
//! returned many bytes for the partition.

use std::collections::BTreeSet;

use ottla_types::TopicPartitionId;

/// Limits of one fetcher. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchLimits {
    /// `replica.fetch.max.bytes`.
    pub partition_bytes: usize,
    /// True if a partition with a backlog may get more than `partition_bytes`.
    pub may_raise: bool,
    /// `replica.fetch.response.max.bytes`.
    pub response_bytes: usize,
    /// Memory for all responses that the fetcher holds or has requested.
    pub memory_bytes: usize,
    /// Number of tasks that may append in parallel.
    pub appenders: usize,
}

impl FetchLimits {
    /// Kafka's defaults, without any of Ottla's additions.
    pub const KAFKA: Self = Self {
        partition_bytes: 1 << 20,
        may_raise: false,
        response_bytes: 10 << 20,
        memory_bytes: 10 << 20,
        appenders: 1,
    };

    /// Returns the limit of a response.
    pub(super) fn response_limit(&self) -> usize {
        self.response_bytes.min(self.memory_bytes)
    }

    /// Returns the most bytes that a partition gets without a raised limit.
    fn partition_limit(&self) -> usize {
        self.partition_bytes.min(self.response_limit())
    }
}

/// Time in ms within which a response with raised limits should arrive. It must not take long, because it
/// also carries the records of in-sync partitions, for which producers are waiting.
const TRANSFER_MS: usize = 1_000;

/// The partitions for which the leader last returned so many bytes that it may have more.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    lagging: BTreeSet<TopicPartitionId>,
    /// Number of lagging partitions that did not fit into the latest response.
    waiting: usize,
    /// Bytes that arrive in [`TRANSFER_MS`], at the rate of the latest response.
    transferable_bytes: usize,
}

impl Backlog {
    /// Records how many bytes a response had for each partition with records. The response took `took_ms` to
    /// arrive. A throttled partition never counts as lagging.
    pub(super) fn record_response(
        &mut self,
        limits: &FetchLimits,
        sizes: &[(TopicPartitionId, usize)],
        took_ms: i64,
        is_throttled: impl Fn(&TopicPartitionId) -> bool,
    ) {
        let bytes: usize = sizes.iter().map(|(_, bytes)| bytes).sum();
        self.transferable_bytes =
            bytes.saturating_mul(TRANSFER_MS) / usize::try_from(took_ms).unwrap_or(0).max(1);
        if bytes + limits.partition_limit() <= limits.response_limit() {
            // The response was not full, so the partitions without records have caught up.
            self.lagging.clear();
        }
        let mut served = 0;
        for (key, bytes) in sizes {
            // Leaders end a read at a batch boundary, so even a full read may be well below its limit.
            if *bytes > limits.partition_limit() / 2 && !is_throttled(key) {
                self.lagging.insert(*key);
                served += 1;
            } else {
                self.lagging.remove(key);
            }
        }
        self.waiting = self.lagging.len().saturating_sub(served);
    }

    pub(super) fn forget(&mut self, key: &TopicPartitionId) {
        self.lagging.remove(key);
    }

    pub(super) fn contains(&self, key: &TopicPartitionId) -> bool {
        self.lagging.contains(key)
    }

    /// Returns the byte limit of a partition in the next request. The lagging partitions share the response,
    /// except that one partition's limit is reserved for new records, because producers wait for those.
    pub(super) fn max_bytes(&self, limits: &FetchLimits, key: &TopicPartitionId) -> usize {
        if !limits.may_raise || !self.contains(key) {
            return limits.partition_bytes;
        }
        let shared = self.transferable_bytes.min(limits.response_limit() - limits.partition_limit());
        limits.partition_bytes.max(shared / self.lagging.len())
    }

    /// True if the partitions that did not fit into the latest response can fill the next one, and both
    /// responses fit into memory. With fewer partitions, fetching ahead would cost the other partitions a
    /// round trip.
    pub(super) fn fills_another_response(&self, limits: &FetchLimits) -> bool {
        self.waiting > 0
            && self.waiting.saturating_mul(limits.partition_limit()) >= limits.response_limit()
            && limits.response_limit() <= limits.memory_bytes / 2
    }
}
