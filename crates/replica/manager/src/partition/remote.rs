//! The records of a tiered partition before its local log (KIP-405). `ottla-tiered-manager` reads and copies
//! them.
//!
//! No call waits for the bucket. A call that needs a download starts it, and returns [`Poll::Pending`]. The
//! end of the download wakes the replica's long polls, and the caller asks again.

mod copy;
pub(crate) mod held;
mod restore;

use std::{
    ops::Range,
    sync::{Arc, OnceLock, Weak},
    task::Poll,
};

use bytes::Bytes;
use ottla_config::TopicTiering;
use ottla_replica_core::View;
use ottla_storage_core::{AbortedTransaction, LeaderEpochs, Lineage, RemoteHead};
use ottla_types::{ErrorCode, LeaderEpoch, Offset, REMOTE_METADATA_TOPIC, is_internal_topic};
use smallvec::SmallVec;

pub use self::copy::{LeaderLog, SegmentCopy};
use crate::{FoundOffset, Replica};

/// Remote storage, as the replicas see it. Callers may be workers, and may hold a partition's lock.
pub trait RemoteLogs: Send + Sync + 'static {
    /// Returns the offset up to which the bucket has all local records of the log. `None` while the remote
    /// segments of the partition are not known yet.
    fn copied_end(&self, replica: &Replica, log: &Lineage) -> Option<Offset>;

    /// Returns the offset, at most `wanted`, up to which this broker has seen the copies in its own store.
    /// Starts a check of the others, after which retention runs again.
    fn verified_end(&self, replica: &Replica, log: &Lineage, wanted: Offset) -> Offset;

    /// True while retention must spare compacted logs, because consumers may not be back after a restore.
    fn spares_restored(&self) -> bool;

    /// Reads verified batches, from the one that contains the first offset.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` if the records are missing or damaged, or if the bucket fails.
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
        room: &mut ottla_records::Room<'_>,
    ) -> Poll<Result<Option<FoundOffset>, ErrorCode>>;

    /// Returns the epochs and producers before `end`, for a follower whose local log will begin there.
    /// `epoch` is the leader's epoch of the record before `end`. The head's `log_start` is left to the
    /// caller.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    fn head(&self, replica: &Replica, end: Offset, epoch: LeaderEpoch)
    -> Poll<Result<RemoteHead, ErrorCode>>;
}

/// The broker's remote storage, which all replicas share. It stays empty without tiered storage.
pub(crate) type RemoteHandle = Arc<OnceLock<Weak<dyn RemoteLogs>>>;

/// A read of remote records.
#[derive(Clone, Debug)]
pub struct RemoteRead {
    /// Only batches with records in this range are returned. It is not empty, and ends at or before the local
    /// start.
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
    pub parts: SmallVec<[Bytes; 2]>,
    /// All records in `parts` are before this offset. Without parts, it is the end of the requested offsets
    /// if the bucket's segments have no record among them, as after compaction. Otherwise it is 0 then.
    pub end: Offset,
    /// The aborted transactions among the records whose markers are before the local log start, ordered by
    /// them. Some with later markers may be among them. Empty unless they were wanted.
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

    /// True if the settings neither keep records in the bucket, nor order their deletion.
    #[must_use]
    pub fn ignores_bucket(&self) -> bool {
        self.tiering().is_none() && !self.is_backed_up() && !self.settings.load().drops_remote
    }

    pub(crate) fn remote(&self) -> Option<Arc<dyn RemoteLogs>> {
        self.remote.get()?.upgrade()
    }

    /// Gives up the remote records if the topic's settings order that. Otherwise they stay readable.
    pub(crate) fn drop_remote_if_switched_off(&self, was_tiered: bool) {
        let view = self.view();
        if view.drops_remote(self.settings.load().drops_remote, was_tiered, self.remote().is_some()) {
            self.wake(self.with(|owned| self.advance_log_start(owned, view.local_start)));
        }
    }

    /// True if the local log has lost `offset` since the view `seen`.
    pub(crate) fn is_offloaded(&self, offset: Offset, seen: &View) -> bool {
        // The log changes before the view. The lock is held in between.
        let on_disk = self.place().reader.log_start();
        let published = || self.with(|owned| owned.partition.local_start());
        (seen.local_start..on_disk).contains(&offset) && published() > offset
    }

    /// Returns the offsets and epochs of the log, without the partition's lock.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.lineage_of(&self.view())
    }

    pub(crate) fn lineage_of(&self, view: &View) -> Lineage {
        let View { log_start, local_start, log_end, .. } = *view;
        let epochs = LeaderEpochs::new(self.place().reader.epochs());
        Lineage { epochs, log_start, local_start, log_end }
    }
}
