//! Selects the remote segments of one partition that its leader should start deleting. There are three
//! occasions:
//!
//! - Retention in a tiered partition: [`Sweep::expiry`].
//! - Tiering was turned off for the topic: [`Sweep::leftovers`]. Records that are still part of the log are
//!   deleted only with the topic's *consent*, which is `remote.log.delete.on.disable=true`.
//! - The topic was deleted and its grace period is over, so that all its objects are *purged*: `next_purged`.
//!
//! In the first two cases, the caller persists the new log start first. It then writes a marker object for
//! each selected segment, and deletes the segment's objects after a grace period.

use std::sync::Arc;

use ottla_storage_core::{Lineage, retention::RetentionLimits};
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{LocalLog, PartitionSegments, RemoteSegment, SegmentId, SegmentRecord};

/// Maximum number of a partition's segments that one job deletes. The next job takes the rest.
pub const MAX_SEGMENTS: usize = 100;

/// The inputs from which a leader selects segments to delete.
pub struct Sweep<'a> {
    /// The partition's remote segments.
    pub segments: &'a PartitionSegments,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// An unfinished upload that began before this time is considered failed.
    pub abandoned_before: Millis,
    /// Tells whether the leader has verified that the objects of an unfinished upload are intact.
    pub is_intact: &'a dyn Fn(SegmentId) -> bool,
}

/// The result of retention in a tiered partition.
pub struct Expiry {
    /// The log start after retention.
    pub log_start: Offset,
    /// The segments to mark or delete once that log start is on disk.
    pub obsolete: Vec<Arc<RemoteSegment>>,
}

/// The cleanup to do for a partition that is no longer tiered.
pub struct UntieredCleanup {
    /// True if the topic's settings are the only reason for the deletion. The broker must then confirm that
    /// its metadata is current, and move the log start to the local start. If false, the log already does not
    /// need the segments.
    pub is_by_consent: bool,
    /// True if remote records are kept because the topic's settings do not allow deleting them.
    pub are_kept: bool,
    /// The segments to delete once the log start is on disk.
    pub obsolete: Vec<Arc<RemoteSegment>>,
}

impl Sweep<'_> {
    /// Applies retention at the wall clock `now`.
    pub fn expiry(&self, log: &LocalLog<'_>, limits: RetentionLimits, now: Millis) -> Expiry {
        let Self { segments, leader_epoch, abandoned_before, .. } = *self;
        let log_start = segments.retained_start(log, limits, now);
        debug_assert!(log_start >= log.lineage.log_start, "the log start never goes back");
        debug_assert!(
            log_start <= log.last_stable_offset.max(log.lineage.local_start),
            "only stable records expire"
        );
        let lineage = Lineage { log_start, ..log.lineage.clone() };
        let mut obsolete = self.obsolete(&lineage);
        if limits.ms >= 0 {
            obsolete.extend(segments.expired_beyond_log_end(
                &lineage,
                leader_epoch,
                abandoned_before,
                now.plus(-limits.ms),
            ));
        }
        Expiry { log_start, obsolete }
    }

    /// Decides what to delete for a partition that is no longer tiered.
    ///
    /// The absence of `remote.storage.enable=true` is not enough, because the metadata may be outdated. Only
    /// `remote.log.delete.on.disable=true` gives consent to delete. Without it, segments are deleted only
    /// once the log start has passed them.
    pub fn leftovers(&self, log: &Lineage, has_consent: bool) -> UntieredCleanup {
        if !has_consent {
            let are_kept = self.segments.ending_after(log.log_start).next().is_some();
            return UntieredCleanup { is_by_consent: false, are_kept, obsolete: self.obsolete(log) };
        }
        let obsolete: Vec<_> =
            self.segments.finished_or_abandoned(self.abandoned_before).take(MAX_SEGMENTS).collect();
        let is_by_consent = !obsolete.is_empty() || log.log_start < log.local_start;
        UntieredCleanup { is_by_consent, are_kept: false, obsolete }
    }

    /// Returns [`PartitionSegments::obsolete`] without the intact unfinished uploads that must be kept.
    fn obsolete(&self, log: &Lineage) -> Vec<Arc<RemoteSegment>> {
        let all = self.segments.obsolete(log, self.leader_epoch, self.abandoned_before);
        let is_spared =
            |one: &RemoteSegment| (self.is_intact)(one.id) && self.segments.is_kept_if_intact(log, one);
        all.into_iter().map(|(segment, _)| segment).filter(|segment| !is_spared(segment)).collect()
    }
}

/// Returns the [retirement](SegmentRecord::retirement) records for the `obsolete` segments that the log start
/// has not passed. An ordinary deletion record implies that the log start has passed its segment, so a later
/// leader would skip records that have not expired. A retirement starts the deletion without implying that,
/// and must therefore be written first.
pub fn retirements(obsolete: &[Arc<RemoteSegment>], log_start: Offset, wall: Millis) -> Vec<SegmentRecord> {
    let unpassed = obsolete.iter().filter(|segment| segment.offsets.end > log_start);
    unpassed.map(|segment| SegmentRecord::retirement(segment, wall)).collect()
}

impl PartitionSegments {
    /// Returns the segments that the purge of their topic deletes next.
    pub fn next_purged(&self, abandoned_before: Millis) -> Vec<Arc<RemoteSegment>> {
        self.deleting().chain(self.finished_or_abandoned(abandoned_before)).take(MAX_SEGMENTS).collect()
    }
}
