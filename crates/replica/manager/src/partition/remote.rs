//! The interface between replicas and tiered storage (KIP-405).
//!
//! A tiered log has the offsets from its log start to its local log start only in object storage (the
//! bucket). Replicas reach those records through [`RemoteLogs`], which `ottla-tiered-manager` implements, for
//! Fetch, ListOffsets and local retention, and when a follower skips the remote records. Most calls pass a
//! [`Lineage`], the offsets and leader epochs of the log, which determines the remote segments that belong to
//! it, since the bucket may also have segments of a history that an unclean election has discarded.
//!
//! The child modules are the opposite direction, in which tiered storage calls the replica: `upload` provides
//! the leader's segments, and `pending_leader` repairs the log of a newly elected replica from the bucket.
//!
//! No call blocks on object storage. A call that needs a download starts it and returns [`Poll::Pending`].
//! When the download completes, the replica's long polls are woken, and the caller tries again.

pub(crate) mod pending_leader;
mod upload;

use std::{
    ops::Range,
    sync::{Arc, OnceLock, Weak, atomic::Ordering},
    task::Poll,
};

use bytes::Bytes;
use ottla_config::TopicTiering;
use ottla_replica_core::PartitionView;
use ottla_storage_core::{AbortedTransaction, LeaderEpochs, Lineage, RemotePrefix};
use ottla_types::{
    ErrorCode, LeaderEpoch, Offset, REMOTE_METADATA_TOPIC, is_internal_topic, is_protected_topic,
};
use smallvec::SmallVec;

pub use self::upload::{LeaderLog, SegmentUpload};
use crate::{Replica, TimestampAndOffset};

/// Remote storage, as the replicas see it. The methods must not block, because callers may run on a Tokio
/// worker thread or hold a replica's lock.
pub trait RemoteLogs: Send + Sync + 'static {
    /// Returns the offset up to which the bucket has all local records of the log. `None` while the remote
    /// segments of the partition are not known yet.
    fn uploaded_end(&self, replica: &Replica, log: &Lineage) -> Option<Offset>;

    /// Returns the offset, at most `wanted`, up to which this broker has verified that the uploaded segments
    /// exist in the bucket that it uses. Local segments are deleted only up to there. Starts to verify the
    /// remaining segments, after which retention runs again.
    fn verified_end(&self, replica: &Replica, log: &Lineage, wanted: Offset) -> Offset;

    /// True if remote segments have records at or after the log start, or if they are not known yet.
    fn has_records(&self, replica: &Replica, log_start: Offset) -> bool;

    /// True while retention must skip tiered and compacted logs, because the cluster was recently restored
    /// from the bucket, and consumers may not have resumed reading yet.
    fn is_retention_paused_after_restore(&self) -> bool;

    /// Reads verified batches, from the one that contains the first offset.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` if the records are missing or corrupt, or if object storage fails.
    fn read(
        &self,
        replica: &Replica,
        log: &Lineage,
        read: &RemoteRead,
    ) -> Poll<Result<RemoteRecords, ErrorCode>>;

    /// Finds the first record before the local log start with this timestamp or a later one.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    fn find_timestamp(
        &self,
        replica: &Replica,
        log: &Lineage,
        timestamp: i64,
        reserve_memory: &mut ottla_records::ReserveMemory<'_>,
    ) -> Poll<Result<Option<TimestampAndOffset>, ErrorCode>>;

    /// Returns the leader epochs and producer state before `end`, for a follower whose local log will begin
    /// there. `epoch` is the leader's epoch of the record before `end`. The caller must fill in `log_start`
    /// of the result.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    fn remote_prefix(
        &self,
        replica: &Replica,
        end: Offset,
        epoch: LeaderEpoch,
    ) -> Poll<Result<RemotePrefix, ErrorCode>>;
}

/// The broker's remote storage, which all replicas share. Never set if tiered storage is disabled.
pub(crate) type RemoteHandle = Arc<OnceLock<Weak<dyn RemoteLogs>>>;

/// A read of remote records.
#[derive(Clone, Debug)]
pub struct RemoteRead {
    /// Only batches with records in this range are returned. The range is not empty, and ends at or before
    /// the local log start offset.
    pub offsets: Range<Offset>,
    /// Maximum number of bytes to return. With 0, downloads still start.
    pub max_bytes: usize,
    /// True if the first batch is returned even if it is larger than `max_bytes`.
    pub at_least_one_batch: bool,
    /// True if the reader has `read_committed`.
    pub wants_aborted: bool,
}

/// Remote records.
#[derive(Clone, Debug, Default)]
pub struct RemoteRecords {
    /// Runs of whole batches, in order.
    pub parts: SmallVec<Bytes, 2>,
    /// All records in `parts` are before this offset. If `parts` is empty, this is the end of the requested
    /// range if the remote segments have no record in it, as after compaction, and 0 otherwise.
    pub end: Offset,
    /// The aborted transactions among the records, ordered by the offsets of their markers. Includes all
    /// whose markers are before the local log start offset, and possibly some with later markers. Empty
    /// unless `wants_aborted` was set.
    pub aborted: Vec<AbortedTransaction>,
}

impl Replica {
    /// Returns the settings for tiered storage. `None` if the partition is not tiered. As in Kafka, internal
    /// topics never are.
    #[must_use]
    pub fn tiering(&self) -> Option<TopicTiering> {
        let topic = &*self.name.topic;
        let is_internal = || is_internal_topic(topic) || topic == REMOTE_METADATA_TOPIC;
        let tiering = self.settings.load().tiering?;
        (!is_internal()).then_some(tiering)
    }

    /// True if leaders back up this partition when the cluster has a bucket.
    #[must_use]
    pub fn is_backed_up(&self) -> bool {
        self.settings.load().cleanup_compact && !is_protected_topic(&self.name.topic)
    }

    /// True if this replica was elected with lost records since the last call to
    /// [`forget_loss_as_leader`](Self::forget_loss_as_leader). Its backup may have their only copy.
    #[must_use]
    pub fn has_led_with_loss(&self) -> bool {
        self.has_led_with_loss.load(Ordering::Acquire)
    }

    /// Records that the backup from before the loss is protected from deletion.
    pub fn forget_loss_as_leader(&self) {
        self.has_led_with_loss.store(false, Ordering::Release);
    }

    /// True if the topic's settings disable tiering, and ask for the deletion of the remote records.
    #[must_use]
    pub fn discards_remote_records(&self) -> bool {
        self.tiering().is_none() && self.settings.load().deletes_remote_on_disable
    }

    pub(crate) fn remote(&self) -> Option<Arc<dyn RemoteLogs>> {
        self.remote.get()?.upgrade()
    }

    /// Advances the log start offset past the remote records, if the topic's settings disable tiering and ask
    /// for their deletion. Otherwise they stay readable after tiering is disabled. `was_tiered` is true if
    /// the previous settings enabled tiering.
    pub(crate) fn drop_remote_if_switched_off(&self, was_tiered: bool) {
        let view = self.view();
        let has_consent = self.settings.load().deletes_remote_on_disable;
        if view.drops_remote(has_consent, was_tiered, self.remote().is_some()) {
            self.change(|state, effects| self.advance_log_start(state, effects, view.local_start));
        }
    }

    /// Moves the log start offset of a log without remote records to its first segment, as Kafka does.
    pub(crate) fn start_at_first_segment(&self) {
        let PartitionView { log_start, local_start, .. } = self.view();
        if log_start < local_start {
            tracing::warn!(
                "{} is not tiered and has no segments before offset {local_start}, so it starts there",
                self.name
            );
            self.change(|state, effects| self.advance_log_start(state, effects, local_start));
        }
    }

    /// True if the segment with `offset` has been deleted locally, after its upload, since the caller took
    /// the view `seen`.
    pub(crate) fn is_offloaded(&self, offset: Offset, seen: &PartitionView) -> bool {
        // The log changes before the view does, but both under the lock, so taking the lock waits for the new
        // view.
        let on_disk = self.location().reader.log_start();
        let published = || self.with(|state| state.partition.local_start());
        (seen.local_start..on_disk).contains(&offset) && published() > offset
    }

    /// Returns the offsets and epochs of the log, without the partition's lock.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.lineage_of(&self.view())
    }

    pub(crate) fn lineage_of(&self, view: &PartitionView) -> Lineage {
        let PartitionView { log_start, local_start, log_end, .. } = *view;
        let epochs = LeaderEpochs::new(self.location().reader.epochs());
        Lineage { epochs, log_start, local_start, log_end }
    }
}
