//! Serves fetches and timestamp lookups for offsets that are only in the bucket. Replicas call it through
//! `RemoteLogs`.
//!
//! No call waits for the bucket: it either returns a result from memory, or starts a download and returns
//! [`Poll::Pending`]. The partition's waiting requests are woken when the download ends, and call again. A
//! read takes three steps:
//!
//! 1. The *catalog*, this broker's view of `__remote_log_metadata`, names the segment with the offset.
//! 2. The segment's *layout*, its parsed manifest and indexes, divides it into *chunks* of whole batches.
//! 3. Consecutive chunks are downloaded with one request, as a *span*.
//!
//! Layouts and spans each have a cache. [`Caches`] decides what to download and evict without doing any I/O,
//! and this file and `download.rs` carry out its decisions.
//!
//! Lock order: the catalog's lock is taken before the lock of the caches.

mod aborted;
mod cache;
mod caches;
mod chain;
mod download;
mod gather;
mod memo;
mod objects;
mod problems;
mod search;
mod spans;
mod streams;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    mem,
    sync::{Arc, Weak},
    task::{Poll, ready},
};

use ottla_bucket::BufferPool;
use ottla_config::{RemoteConfig, restored};
use ottla_replica_manager::{RemoteLogs, RemoteRead, RemoteRecords, Replica, TimestampAndOffset};
use ottla_service::spawn_job_on;
use ottla_storage_core::{LeaderEpochs, Lineage, RemotePrefix};
use ottla_tiered_core::PartitionSegments;
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, TopicPartitionId, millis};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use self::{
    cache::Limits,
    caches::{CachePoll, Caches, latest_epoch},
    problems::{ProblemKey, Problems},
};
use crate::{quota::Quota, shared::JobContext};

/// Approximate size of a chunk in bytes, which is the smallest download. A chunk ends with a whole batch.
const CHUNK_BYTES: u64 = 256 << 10;

/// Approximate size of the largest download in bytes. Further chunks need another request.
const MAX_SPAN_BYTES: u64 = 2 << 20;

/// Number of parallel downloads for each of `remote.log.reader.threads`. Further ones are queued. It is more
/// than one because Kafka's threads read much more than a chunk with one request.
const DOWNLOADS_PER_READER: usize = 3;

/// Time in ms after which a chunk that was read is freed.
const IDLE_MS: i64 = 30_000;

/// Time in ms after which a chunk that has not been read yet is freed. By default, a consumer may pause this
/// long between two polls.
const UNREAD_IDLE_MS: i64 = 300_000;

/// Maximum number of bytes in idle chunk buffers that are kept for reuse, unless an eighth of the cache is
/// less. Any excess is freed.
const FREE_BUFFER_BYTES: u64 = 16 << 20;

/// The broker's reader of remote records.
pub(crate) struct Reader {
    this: Weak<Self>,
    runtime: Handle,
    shared: Arc<JobContext>,
    caches: Mutex<Caches>,
    buffers: Arc<BufferPool>,
    quota: Quota,
    /// Partitions that are waiting for the fetch quota. While the set is not empty, a sleeping task is due to
    /// wake them.
    throttled: Mutex<BTreeSet<TopicPartitionId>>,
    problems: Mutex<Problems>,
}

/// Returns the uploads' share of the memory in bytes. It is fixed, so readers can never hold up an upload.
fn upload_bytes(config: &RemoteConfig) -> u64 {
    config.cache_bytes / 4
}

/// Returns the cache limits for layouts (the parsed manifests and indexes of segments) and for chunks.
fn limits(config: &RemoteConfig) -> (Limits, Limits) {
    let chunks = Limits {
        bytes: config.cache_bytes - upload_bytes(config),
        // A chunk is spent once its reader is done with it. Keep few of those, so that a single consumer
        // reuses the same few buffers instead of touching the whole cache.
        spent_bytes: config.cache_bytes / 8,
        running: config.readers.max(1).saturating_mul(DOWNLOADS_PER_READER),
        queued: config.max_pending_reads,
        idle_ms: IDLE_MS,
        unread_idle_ms: UNREAD_IDLE_MS,
    };
    let idle_ms = if config.index_cache_ttl_ms < 0 { i64::MAX } else { config.index_cache_ttl_ms };
    (
        Limits {
            bytes: config.index_cache_bytes,
            spent_bytes: u64::MAX,
            idle_ms,
            unread_idle_ms: idle_ms,
            ..chunks
        },
        chunks,
    )
}

impl Reader {
    /// Creates a reader with empty caches. Must be called inside the runtime.
    pub(crate) fn new(shared: Arc<JobContext>) -> Arc<Self> {
        let free_bytes = FREE_BUFFER_BYTES.min(shared.replicas.config().remote.cache_bytes / 8);
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            runtime: Handle::current(),
            shared,
            caches: Mutex::default(),
            buffers: BufferPool::new(free_bytes as usize),
            quota: Quota::default(),
            throttled: Mutex::default(),
            problems: Mutex::default(),
        })
    }

    /// Frees idle memory, and wakes readers whose backoff after a failure is over. Call it once a second.
    pub(crate) fn upkeep(&self) {
        self.shared.bucket.limit_uploads(upload_bytes(&self.shared.replicas.config().remote));
        let is_idle = self.with_caches(|caches, now| {
            caches.upkeep(now);
            caches.chunks.bytes() == 0
        });
        if is_idle {
            self.buffers.clear();
        }
        self.problems.lock().expire(self.shared.clock.ticks());
    }

    /// Calls `f` under the lock of the caches. After releasing the lock, starts the downloads and wakes the
    /// readers that the caches have requested.
    fn with_caches<T>(&self, f: impl FnOnce(&mut Caches, Millis) -> T) -> T {
        let limits = limits(&self.shared.replicas.config().remote);
        let mut caches = self.caches.lock();
        (caches.layouts.limits, caches.chunks.limits) = limits;
        let JobContext { counts, clock, .. } = &*self.shared;
        let result = f(&mut caches, clock.ticks());
        let layout_downloads = caches.layouts.queued_and_running();
        let chunk_downloads = caches.chunks.queued_and_running();
        counts.pending_reads.set((layout_downloads.0 + chunk_downloads.0) as i64);
        counts.running_reads.set((layout_downloads.1 + chunk_downloads.1) as i64);
        counts.cache_bytes.set(caches.chunks.bytes().cast_signed());
        counts.index_bytes.set(caches.layouts.bytes().cast_signed());
        let layouts = mem::take(&mut caches.layouts.effects);
        let chunks = mem::take(&mut caches.chunks.effects);
        drop(caches);

        // Drop the evicted chunks first, so that the new downloads can reuse their buffers.
        drop((layouts.evicted, chunks.evicted));
        counts.cache_misses.add(chunks.misses);
        if let Some(this) = self.this.upgrade() {
            for (_, segment) in layouts.started {
                spawn_job_on(&self.runtime, Arc::clone(&this).download_layout(segment));
            }
            for (span, layout) in chunks.started {
                spawn_job_on(&self.runtime, Arc::clone(&this).download_span(layout, span));
            }
        }
        self.wake(layouts.woken.into_iter().chain(chunks.woken).collect());
        result
    }

    /// Wakes the long polls of partitions. A task does it, because the caller may hold locks.
    fn wake(&self, partitions: Vec<TopicPartitionId>) {
        if !partitions.is_empty() {
            let replicas = Arc::clone(&self.shared.replicas);
            spawn_job_on(&self.runtime, async move {
                partitions
                    .into_iter()
                    .filter_map(|id| replicas.by_id(id))
                    .for_each(|one| one.on_download_finished());
            });
        }
    }

    /// Calls `f` with the segments of a partition, once they are known.
    fn with_segments<T>(
        &self,
        id: TopicPartitionId,
        f: impl FnOnce(&PartitionSegments) -> CachePoll<T>,
    ) -> CachePoll<T> {
        self.shared.metadata.with_segments(id, f).unwrap_or(Poll::Pending)
    }

    /// True if the fetch quota is exceeded (KIP-956). The partition is woken when the delay is over.
    fn is_throttled(&self, id: TopicPartitionId, config: &RemoteConfig) -> bool {
        let delay_ms = self.quota.delay_ms(&config.fetch_quota, self.shared.clock.ticks());
        if delay_ms <= 0 {
            return false;
        }
        self.shared.counts.fetch_throttled.add(1);
        let mut throttled = self.throttled.lock();
        if throttled.is_empty() {
            let this = Weak::clone(&self.this);
            spawn_job_on(&self.runtime, async move {
                // Sleep for at most a second, because the quota may be raised in the meantime.
                tokio::time::sleep(millis(delay_ms.min(1000))).await;
                if let Some(this) = this.upgrade() {
                    let partitions = mem::take(&mut *this.throttled.lock());
                    this.wake(partitions.into_iter().collect());
                }
            });
        }
        throttled.insert(id);
        true
    }
}

impl RemoteLogs for Reader {
    fn uploaded_end(&self, replica: &Replica, log: &Lineage) -> Option<Offset> {
        self.shared.metadata.with_segments(replica.id(), |segments| segments.copied_end(log))
    }

    fn verified_end(&self, replica: &Replica, log: &Lineage, wanted: Offset) -> Offset {
        let JobContext { metadata, offloads, clock, .. } = &*self.shared;
        let verified = |all: &PartitionSegments| offloads.verified_end(all, log, wanted, clock.ticks());
        metadata.with_segments(replica.id(), verified).unwrap_or(log.local_start)
    }

    fn has_records(&self, replica: &Replica, log_start: Offset) -> bool {
        let has_records = |all: &PartitionSegments| all.ending_after(log_start).next().is_some();
        self.shared.metadata.with_segments(replica.id(), has_records).unwrap_or(true)
    }

    fn is_retention_paused_after_restore(&self) -> bool {
        let JobContext { replicas, clock, .. } = &*self.shared;
        let grace_ms = replicas.config().remote.delete_grace_ms;
        restored::is_recent(replicas.image().configs.broker_default(), grace_ms, clock.earliest())
    }

    fn read(
        &self,
        replica: &Replica,
        log: &Lineage,
        read: &RemoteRead,
    ) -> Poll<Result<RemoteRecords, ErrorCode>> {
        let id = replica.id();
        let config = self.shared.replicas.config();
        if self.is_throttled(id, &config.remote) {
            return Poll::Pending;
        }
        let result = self.with_segments(id, |segments| {
            self.with_caches(|caches, now| caches.read(segments, log, read, now))
        });
        let result = ready!(self.to_replica_result(replica, result));
        let counts = self.shared.counts.for_topic(&replica.name().topic);
        counts.fetch_requests.add(1);
        let bytes: usize = result.iter().flat_map(|records| &records.parts).map(|part| part.len()).sum();
        if bytes > 0 {
            counts.fetch_bytes.add(bytes as u64);
            self.shared.counts.cache_hits.add(1);
            self.quota.record(&config.remote.fetch_quota, self.shared.clock.ticks(), bytes);
        }
        Poll::Ready(result)
    }

    fn find_timestamp(
        &self,
        replica: &Replica,
        log: &Lineage,
        timestamp: i64,
        reserve_memory: &mut ottla_records::ReserveMemory<'_>,
    ) -> Poll<Result<Option<TimestampAndOffset>, ErrorCode>> {
        let key = (replica.id(), latest_epoch(log), timestamp);
        // A search that had to wait for a download resumes at the offset that it had reached.
        let reached = self.with_caches(|caches, now| caches.searches.get(key, now).copied());
        let mut from = reached.unwrap_or(0).max(log.log_start);
        let result = self.search(replica.id(), log, timestamp, &mut from, reserve_memory);
        self.with_caches(|caches, now| match result {
            Poll::Pending => caches.searches.insert(key, from, now),
            Poll::Ready(_) => caches.searches.remove(key),
        });
        self.to_replica_result(replica, result)
    }

    fn remote_prefix(
        &self,
        replica: &Replica,
        end: Offset,
        epoch: LeaderEpoch,
    ) -> Poll<Result<RemotePrefix, ErrorCode>> {
        let last = end.saturating_sub(1);
        let find = |segments: &PartitionSegments| segments.find_in_epoch(epoch, last);
        // A follower wants to begin its local log at `end`, and needs the epochs and producer state from the
        // segment before that offset. Wait until the catalog has been read, and then until it has the
        // segment, because it may lag behind the leader's.
        let found = self.shared.metadata.with_segments(replica.id(), find);
        let Some(found) = found else { return Poll::Pending };
        let Some(segment) = found else {
            self.report_missing_prefix(replica, last, epoch);
            return Poll::Pending;
        };
        self.problems.lock().end(ProblemKey::MissingPrefix(replica.id()));
        let layout = self.with_caches(|caches, now| caches.layout(&segment, now));
        let layout = ready!(self.to_replica_result(replica, layout));
        let counts = self.shared.counts.for_topic(&replica.name().topic);
        counts.aux_requests.add(1);
        counts.aux_errors.add(u64::from(layout.is_err()));
        Poll::Ready(layout.map(|layout| RemotePrefix {
            local_start: end,
            epochs: LeaderEpochs::new(
                layout.indexes.epochs.iter().copied().filter(|(_, start)| *start < end),
            ),
            producers: layout.indexes.producers_before(end),
            ..RemotePrefix::default()
        }))
    }
}
