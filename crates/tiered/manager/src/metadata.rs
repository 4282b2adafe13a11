//! This broker's copy of `__remote_log_metadata`, and its writes to that topic.
//!
//! Every broker reads the whole topic and applies its records to *catalogs*, the in-memory lists of remote
//! segments on which uploads, reads and deletions rely. Each partition of the topic has a catalog of its own,
//! which goes through these stages:
//!
//! 1. It starts empty, or from a local snapshot that is *unverified* until its last batch has been compared
//!    with the leader's log.
//! 2. It becomes *ready* when the partition has been read to its end. Until then, queries return `None`.
//! 3. It is *reset* and read again if the leader's log no longer continues the applied records, for example
//!    after a truncation. Segments can then vanish from it without having been deleted.
//!
//! A write is produced to the partition's leader, and reaches the catalog only when this broker reads it
//! back. The one exception is [`RemoteMetadataLog::anticipate_deletions`].

mod follow;
mod rewrite;
mod snapshots;
mod sources;
mod topic;

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_membership::{internal_topic::ReadPosition, producer::BatchWriter};
use ottla_net::peer::PeerOptions;
use ottla_records::BatchBuilder;
use ottla_replica_manager::ReplicaManager;
use ottla_tiered_core::{
    BatchIdentity, Catalog, PartitionSegments, SegmentId, SegmentRecord, SegmentState, metadata_partition,
};
use ottla_types::{
    Clock, ErrorCode, NO_LEADER, NodeId, Offset, REMOTE_METADATA_TOPIC, TopicId, TopicPartitionId,
    WarnEachMinute,
};
use parking_lot::RwLock;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

/// How long a write retries, and how long it waits for the catalog to apply it, in ms. After that, the write
/// fails.
const TIMEOUT_MS: u16 = 15_000;

/// Pause before a change is sent again.
const RETRY: Duration = Duration::from_millis(200);

/// The error message for an operation on a partition whose remote segments are not known yet.
pub(crate) const NOT_READY: &str =
    "this broker has not read __remote_log_metadata yet. Check the leaders of that topic";

/// The catalogs of all remote segments, and the writer for their topic.
pub(crate) struct RemoteMetadataLog {
    replicas: Arc<ReplicaManager>,
    listener: String,
    peers: PeerOptions,
    producer: BatchWriter,
    clock: Arc<dyn Clock>,
    catalogs: RwLock<Arc<TopicCatalogs>>,
    /// Signaled whenever a catalog changes.
    applied: watch::Sender<()>,
    /// Number of resets of the catalog.
    resets: AtomicU64,
    wants_topic: Notify,
    skip_warning: WarnEachMinute,
}

/// The catalogs for one topic id and partition count of `__remote_log_metadata`. There are none while the
/// topic is missing.
#[derive(Debug, Default)]
struct TopicCatalogs {
    topic: TopicId,
    partitions: Vec<RwLock<PartitionCatalog>>,
}

/// One partition of the topic.
#[derive(Debug, Default)]
struct PartitionCatalog {
    catalog: Catalog,
    position: ReadPosition,
    /// The last applied batch.
    last: Option<BatchIdentity>,
    /// True if the catalog was loaded from a snapshot whose last batch has not been compared with the
    /// leader's log yet.
    is_unverified: bool,
    /// Number of records applied since the last snapshot.
    unsaved: usize,
    /// Offset of the first batch with a record that this broker cannot use.
    first_skipped: Option<Offset>,
    /// True once the partition has been read to its end.
    is_ready: bool,
    /// Segments that the catalog treats as being deleted, though the topic does not say so yet.
    unconfirmed: HashSet<SegmentId>,
}

impl TopicCatalogs {
    fn count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }

    /// Returns the index of the topic's partition that holds the records about `partition`.
    fn index_of(&self, partition: TopicPartitionId) -> Option<i32> {
        (!self.partitions.is_empty()).then(|| metadata_partition(partition, self.count()))
    }

    fn partition(&self, index: i32) -> &RwLock<PartitionCatalog> {
        &self.partitions[index as usize]
    }
}

impl PartitionCatalog {
    /// Returns the position of the next read. After a snapshot was loaded, its last batch is read again to
    /// verify it.
    fn next_read(&self) -> ReadPosition {
        match self.last {
            Some(last) if self.is_unverified => ReadPosition { next: last.base, epoch: -1 },
            _ => self.position,
        }
    }

    /// Applies a record of the batch at `offset`.
    fn apply(&mut self, record: SegmentRecord, offset: Offset) {
        if let SegmentRecord::Changed(change) = &record
            && change.state >= SegmentState::DeleteStarted
        {
            self.unconfirmed.remove(&change.id);
        }
        self.catalog.apply_at(record, offset);
        self.unsaved += 1;
    }

    /// True if the topic has this record, or a later one about its segment.
    fn has_record(&self, record: &SegmentRecord) -> bool {
        let segments = self.catalog.segments_of(record.partition());
        match record {
            SegmentRecord::Added(segment) => segments.state(segment.id).is_some(),
            SegmentRecord::Changed(change) => {
                !self.unconfirmed.contains(&change.id)
                    // The catalog forgets a segment when its deletion finishes, so an unknown one is past all
                    // states.
                    && segments.state(change.id).is_none_or(|state| state >= change.state)
            }
        }
    }
}

impl RemoteMetadataLog {
    /// Creates an instance with no catalogs yet. Other brokers are reached at `listener`, with the settings
    /// `peers`.
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        listener: String,
        peers: PeerOptions,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            producer: BatchWriter::new(replicas.clone(), peers.clone(), &listener),
            replicas,
            listener,
            peers,
            clock,
            catalogs: RwLock::default(),
            applied: watch::Sender::new(()),
            resets: AtomicU64::new(0),
            wants_topic: Notify::new(),
            skip_warning: WarnEachMinute::default(),
        }
    }

    fn catalogs(&self) -> Arc<TopicCatalogs> {
        Arc::clone(&self.catalogs.read())
    }

    /// Calls `f` with the catalog that holds the records about `partition`. `None` until that catalog has
    /// been read to its end.
    fn with_catalog<T>(
        &self,
        partition: TopicPartitionId,
        f: impl FnOnce(&PartitionCatalog) -> T,
    ) -> Option<T> {
        let catalogs = self.catalogs();
        let state = catalogs.partition(catalogs.index_of(partition)?).read();
        state.is_ready.then(|| f(&state))
    }

    /// Calls `f` with the remote segments of a partition. `None` while they are not known. `f` runs under a
    /// lock, so it must not wait.
    pub(crate) fn with_segments<T>(
        &self,
        partition: TopicPartitionId,
        f: impl FnOnce(&PartitionSegments) -> T,
    ) -> Option<T> {
        self.with_catalog(partition, |state| f(state.catalog.segments_of(partition)))
    }

    /// True if all partitions of the topic with this id were read to their ends.
    pub(crate) fn is_read(&self, topic: TopicId) -> bool {
        let catalogs = self.catalogs();
        catalogs.topic == topic && catalogs.partitions.iter().all(|state| state.read().is_ready)
    }

    /// Returns the known partitions that have had remote segments.
    pub(crate) fn partitions(&self) -> Vec<TopicPartitionId> {
        let catalogs = self.catalogs();
        let mut all = Vec::new();
        for state in catalogs.partitions.iter().map(RwLock::read).filter(|state| state.is_ready) {
            all.extend(state.catalog.partitions().map(|(id, _)| id));
        }
        all
    }

    /// Forgets a partition of a deleted topic, if no segment is left.
    pub(crate) fn forget(&self, partition: TopicPartitionId) {
        let catalogs = self.catalogs();
        if let Some(index) = catalogs.index_of(partition) {
            catalogs.partition(index).write().catalog.forget(partition);
        }
    }

    /// Watches the catalogs for changes.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.applied.subscribe()
    }

    /// Returns a counter that changes whenever a catalog is reset. If it has changed, a segment that has
    /// disappeared from the catalog was not necessarily deleted.
    pub(crate) fn resets(&self) -> u64 {
        self.resets.load(Ordering::SeqCst)
    }

    /// Returns the topic's partition that holds the records about `partition`, and its leader.
    pub(crate) fn metadata_partition_of(
        &self,
        partition: TopicPartitionId,
    ) -> Option<(TopicPartitionId, NodeId)> {
        let catalogs = self.catalogs();
        let metadata_id =
            TopicPartitionId { topic: catalogs.topic, partition: catalogs.index_of(partition)? };
        let leader = self.replicas.image().partition_by_id(metadata_id.topic, metadata_id.partition)?.leader;
        (leader != NO_LEADER).then_some((metadata_id, leader))
    }

    /// True if the topic is known to have this record, or a later one about its segment.
    pub(crate) fn has_record(&self, record: &SegmentRecord) -> bool {
        self.with_catalog(record.partition(), |state| state.has_record(record)) == Some(true)
    }

    /// Applies `DeleteStarted` records to the catalog before they are written. A write can still succeed long
    /// after it has timed out, so this broker must not rely on these segments again, whatever its outcome.
    pub(crate) fn anticipate_deletions(&self, records: &[SegmentRecord]) {
        let catalogs = self.catalogs();
        for record in records {
            let (SegmentRecord::Changed(change), Some(index)) =
                (record, catalogs.index_of(record.partition()))
            else {
                continue;
            };
            let mut state = catalogs.partition(index).write();
            if !state.has_record(record) {
                state.unconfirmed.insert(change.id);
                state.catalog.apply(record.clone());
            }
        }
    }

    /// Writes records about one partition in one batch, and waits until the catalog has applied them. State
    /// changes are retried after an error while `may_resend` returns true. A record that adds a segment is
    /// sent only once, because a late duplicate would bring the segment back after its deletion.
    ///
    /// # Errors
    /// The reason with the remedy. The records may still arrive.
    pub(crate) async fn write(
        &self,
        records: &[SegmentRecord],
        may_resend: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), String> {
        let Some(first) = records.first() else { return Ok(()) };
        let limit = Duration::from_millis(TIMEOUT_MS.into());
        let deadline = Instant::now() + limit;
        while let Err(reason) = self.send(first.partition(), records).await {
            sleep(RETRY).await;
            if matches!(first, SegmentRecord::Added(_)) || Instant::now() >= deadline || !may_resend() {
                return Err(format!("a write to {REMOTE_METADATA_TOPIC} has failed: {reason}"));
            }
        }
        let mut changes = self.changes();
        let applied = async {
            while !records.iter().all(|record| self.has_record(record)) && changes.changed().await.is_ok() {}
        };
        timeout(limit, applied).await.map_err(|_| {
            format!("this broker cannot read its writes to {REMOTE_METADATA_TOPIC}. Check its leaders")
        })
    }

    fn batch_of(&self, records: &[SegmentRecord]) -> Bytes {
        let mut batch = BatchBuilder::new(0);
        let now = self.clock.wall();
        for record in records {
            batch.append(now.0, None, Some(&record.encode()[..]), &[]);
        }
        batch.build()
    }

    async fn send(&self, partition: TopicPartitionId, records: &[SegmentRecord]) -> Result<(), String> {
        let (metadata_id, leader) = self
            .metadata_partition_of(partition)
            .ok_or("a partition has no leader. Start the brokers of its replicas")?;
        let batch = self.batch_of(records);
        match self.producer.write(metadata_id, leader, batch).await.map_err(|error| error.to_string())? {
            ErrorCode::NONE => Ok(()),
            error => Err(explain(leader, metadata_id.partition, error)),
        }
    }
}

/// Formats an error from a partition's leader as a message with a remedy.
fn explain(leader: NodeId, index: i32, error: ErrorCode) -> String {
    let remedy = match error {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            "Allow Read and Write on the topic for the brokers' principal"
        }
        _ => "Check the leader and the in-sync replicas of the partition",
    };
    format!("broker {leader} answered {error} for partition {index}. {remedy}")
}
