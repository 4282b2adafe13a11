//! State that the driver and its jobs share.
//!
//! The child modules hold the state that one task writes and others read. They contain no I/O, so that the
//! tasks depend on [`JobContext`] and never the other way around.

mod descriptions;
mod measured;
pub(crate) mod offloads;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use ottla_bucket::Bucket;
use ottla_config::RemoteConfig;
use ottla_membership::controller::ActiveController;
use ottla_metadata::ImageCell;
use ottla_replica_manager::{LeaderLog, Replica, ReplicaManager};
use ottla_tiered_core::{
    LocalLog, RemoteSegment, SegmentId,
    repair::ScrubSchedule,
    sweep::{DeletionMarkers, GracePeriod},
};
use ottla_types::{Backoff, Clock, LeaderEpoch, Millis, Offset, TopicId, TopicPartition, TopicPartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use self::offloads::Offloads;
pub(crate) use self::{descriptions::DescriptionInputs, measured::PartitionMeasurement};
use crate::{TieringMetrics, metadata::RemoteMetadataLog, owner::Owner, quota::Quota};

/// The components and state that the driver and its jobs share.
pub(crate) struct JobContext {
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) metadata: Arc<RemoteMetadataLog>,
    pub(crate) owner: Arc<Owner>,
    pub(crate) offloads: Offloads,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) image: Arc<ImageCell>,
    pub(crate) controller: ActiveController,
    pub(crate) counts: TieringMetrics,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) request_timeout_ms: i64,
    pub(crate) random: Mutex<Box<dyn FnMut() -> u64 + Send>>,
    pub(crate) copy_quota: Quota,
    /// The topics whose descriptions this broker has checked, with the monotonic time of each check.
    pub(crate) descriptions: Mutex<HashMap<TopicId, (DescriptionInputs, Millis)>>,
    /// The latest measurements of the tiered partitions that this broker leads.
    pub(crate) progress: Mutex<HashMap<TopicPartitionId, PartitionMeasurement>>,
    /// The known deletion markers of the partitions that this broker leads. Lock order: after the catalog.
    pub(crate) markers: Mutex<HashMap<TopicPartitionId, DeletionMarkers>>,
    /// The abandoned uploads whose objects are known to be complete. Lock order: after the catalog.
    pub(crate) intact_uploads: Mutex<HashSet<SegmentId>>,
    /// The log starts that this broker has stored in the bucket as the leader. Lock order: after the catalog.
    pub(crate) stored_starts: Mutex<HashMap<TopicPartitionId, Offset>>,
    /// The pending leaders whose last check has failed, with the message that was logged.
    pub(crate) blocked_leaders: Mutex<BTreeMap<TopicPartition, String>>,
    /// The scrub schedules of the tiered partitions that this broker leads.
    pub(crate) scrubs: Mutex<HashMap<TopicPartitionId, ScrubSchedule>>,
    pub(crate) stop: watch::Sender<bool>,
}

impl JobContext {
    /// Waits until the broker stops.
    pub(crate) async fn stopped(&self) {
        let mut stop = self.stop.subscribe();
        // The sender lives as long as `self`.
        let _ = stop.wait_for(|stops| *stops).await;
    }

    /// Returns the wall-clock cutoff for uploads: an unfinished upload that began earlier counts as failed.
    pub(crate) fn abandoned_before(&self, now: Millis) -> Millis {
        now.plus(self.request_timeout_ms.saturating_mul(-2))
    }

    /// Returns the grace period of deletions, together with the object store's current time.
    pub(crate) fn grace(&self) -> GracePeriod {
        GracePeriod { ms: self.replicas.config().remote.delete_grace_ms, store_now: self.owner.store_now() }
    }

    /// Returns a random number.
    pub(crate) fn random(&self) -> u64 {
        (*self.random.lock())()
    }

    /// Returns a random id for a segment.
    pub(crate) fn new_segment_id(&self) -> SegmentId {
        SegmentId(Uuid::from_u64_pair(self.random(), self.random()))
    }

    /// Returns the backoff in ms after this number of consecutive failures. It doubles with each failure, up
    /// to a limit.
    pub(crate) fn backoff_ms(&self, failures: u32) -> i64 {
        let config = self.replicas.config();
        let RemoteConfig { retry_backoff_ms, retry_backoff_max_ms, retry_jitter, .. } = config.remote;
        let backoff = Backoff::from_millis(retry_backoff_ms, retry_backoff_max_ms);
        backoff.jittered_ms(failures.saturating_sub(1), (retry_jitter * 100.0).round() as u8, self.random())
    }
}

/// This broker's leadership of a partition in one leader epoch. A job is cancelled when its leadership ends.
#[derive(Clone)]
pub(crate) struct Leadership {
    pub(crate) shared: Arc<JobContext>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) epoch: LeaderEpoch,
    /// True if the leadership also ends when uploads are disabled.
    pub(crate) needs_uploads: bool,
}

impl Leadership {
    /// True if the broker runs and still leads, and the partition is still tiered.
    pub(crate) fn is_current(&self) -> bool {
        let view = self.replica.view();
        let hosted = self.shared.replicas.by_id(self.replica.id());
        let stops = *self.shared.stop.borrow();
        !stops
            && !self.shared.replicas.is_self_fenced()
            && view.is_leader
            && view.leader_epoch == self.epoch
            && hosted.is_some_and(|hosted| Arc::ptr_eq(&hosted, &self.replica))
            && self.replica.tiering().is_some_and(|tiering| tiering.uploads_enabled || !self.needs_uploads)
    }

    /// Runs `work`, and cancels it if the leadership ends first.
    ///
    /// # Errors
    /// The error of `work`, or a message saying that the leadership has ended.
    pub(crate) async fn run_while_current<T>(
        &self,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let ended = async {
            let mut images = self.shared.image.watch();
            while self.is_current() {
                tokio::select! {
                    _ = images.changed() => {}
                    () = self.shared.stopped() => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = ended => Err("the leader or the topic has changed".to_owned()),
            result = work => result,
        }
    }

    /// Returns the state of the log. May wait for the partition's lock.
    ///
    /// # Errors
    /// If the leadership has ended, or the disk does not respond.
    pub(crate) fn log(&self) -> Result<LeaderLog, String> {
        let log = self.replica.leader_log().filter(|log| log.leader_epoch == self.epoch);
        log.ok_or_else(|| NO_DISK.to_owned())
    }
}

/// The error message for an unavailable local log.
pub(crate) const NO_DISK: &str = "the local log is not available. Check this broker's disk";

/// Returns the log in the form that the core expects.
pub(crate) fn local_log(log: &LeaderLog) -> LocalLog<'_> {
    LocalLog { lineage: &log.lineage, segments: &log.segments, last_stable_offset: log.last_stable_offset }
}

/// Describes the offsets and the partition of a segment, for log messages.
pub(crate) fn describe(segment: &RemoteSegment) -> String {
    let RemoteSegment { topic, partition, offsets, .. } = segment;
    format!("offsets {} to {} of {topic}-{}", offsets.start, offsets.end - 1, partition.partition)
}
