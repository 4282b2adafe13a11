//! Decides when objects are deleted from the bucket (docs/adr/0040).
//!
//! The bucket holds the only copy of old records, a broker's metadata can be outdated, and operators make
//! mistakes. A deletion therefore needs positive evidence, such as an applied record that removes the topic,
//! and not just the topic's absence from the metadata. The deletion is first recorded in a small marker
//! object, and the data is removed only after a grace period, during which a deleted topic can be undeleted.
//!
//! `segments` selects the segments of an existing partition to delete, and `topics` decides about the objects
//! of deleted topics. This file has the grace period, the cache of marker times, and some queries on a
//! partition's remote segments, among them the one that tells which *local* segments may be deleted.

mod segments;
#[cfg(test)]
mod tests;
mod topics;

use std::{collections::BTreeMap, sync::Arc};

use ottla_storage_core::Lineage;
use ottla_types::{LeaderEpoch, Millis, Offset};

pub use self::{
    segments::{Expiry, MAX_SEGMENTS, Sweep, UntieredCleanup, retirements},
    topics::{Notice, NoticeKind, Notices, Presence, TopicCleanupAction},
};
use crate::{PartitionSegments, RemoteSegment, SegmentId, SegmentState};

/// The grace period for which deleted objects are kept. It is measured by the store's clock, because a node's
/// clock may be wrong.
#[derive(Clone, Copy, Debug)]
pub struct GracePeriod {
    /// Length in ms.
    pub ms: i64,
    /// A time that the store's clock has reached. `None` if none is known.
    pub store_now: Option<Millis>,
}

impl GracePeriod {
    /// True if objects are deleted at once, without a marker.
    pub fn is_off(self) -> bool {
        self.ms <= 0
    }

    /// True if the period that began at the store's time `since` has ended.
    pub fn is_over(self, since: Millis) -> bool {
        self.is_off() || self.store_now.is_some_and(|now| now.0.saturating_sub(since.0) >= self.ms)
    }
}

/// A leader's cache of the times at which the deletion markers of one partition's segments were written.
#[derive(Clone, Debug, Default)]
pub struct DeletionMarkers(BTreeMap<SegmentId, Millis>);

impl DeletionMarkers {
    /// Records the store's time of a segment's marker.
    pub fn record(&mut self, id: SegmentId, at: Millis) {
        self.0.insert(id, at);
    }

    /// True if the objects of a segment whose deletion has started may be removed now.
    pub fn allows_deletion(&self, id: SegmentId, grace: GracePeriod) -> bool {
        grace.is_off() || self.0.get(&id).is_some_and(|at| grace.is_over(*at))
    }

    /// Returns the started deletions that need work: the marker is not known, or the grace period is over.
    pub fn due(&mut self, segments: &PartitionSegments, grace: GracePeriod) -> Vec<Arc<RemoteSegment>> {
        let are_all_known = self.0.len() == segments.count(SegmentState::DeleteStarted);
        if are_all_known && !self.0.values().any(|at| grace.is_over(*at)) {
            return Vec::new();
        }
        // Rebuild the cache, which drops the markers of segments whose deletion has finished.
        let previous = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for segment in segments.deleting() {
            let marked = previous.get(&segment.id).copied();
            self.0.extend(marked.map(|at| (segment.id, at)));
            if marked.is_none_or(|at| grace.is_over(at)) {
                due.push(segment);
            }
        }
        due
    }
}

impl PartitionSegments {
    /// Returns the offset, at most `wanted`, up to which a replica may delete local records because verified
    /// remote segments hold them all. A segment is verified once this broker has itself found its objects in
    /// the bucket. Also returns up to `max_segments` segments before `wanted` that still have to be verified.
    pub fn verified_end(
        &self,
        log: &Lineage,
        wanted: Offset,
        is_verified: &dyn Fn(SegmentId) -> bool,
        max_segments: usize,
    ) -> (Offset, Vec<Arc<RemoteSegment>>) {
        let mut end = log.local_start;
        let mut unverified = Vec::new();
        // Verify the same segments that reads will use.
        for range in self.chain(log, end).take_while(|range| range.offsets.start < wanted) {
            if !is_verified(range.segment.id) {
                unverified.push(range.segment);
            } else if range.offsets.start == end {
                end = range.offsets.end;
            }
            if unverified.len() == max_segments {
                break;
            }
        }
        (end.min(wanted), unverified)
    }

    /// Returns the finished uploads, and the unfinished ones that began before `abandoned_before`. More
    /// recent uploads must not be deleted yet, because a write of their objects could arrive afterwards and
    /// leave objects that no metadata refers to.
    fn finished_or_abandoned(&self, abandoned_before: Millis) -> impl Iterator<Item = Arc<RemoteSegment>> {
        self.finished().chain(self.copying().filter(move |segment| segment.started < abandoned_before))
    }

    /// Returns the segments of deposed leaders that end beyond the log end, and whose records are older than
    /// `expired_before`. In an idle partition, the log start would never pass them.
    pub fn expired_beyond_log_end(
        &self,
        log: &Lineage,
        leader_epoch: LeaderEpoch,
        abandoned_before: Millis,
        expired_before: Millis,
    ) -> Vec<Arc<RemoteSegment>> {
        let is_outlived = |segment: &Arc<RemoteSegment>| {
            segment.offsets.end > log.log_end
                // The segment shares no unexpired record with the log.
                && segment.shared_end(log) <= segment.offsets.start.max(log.log_start)
                && segment.epochs.iter().all(|(epoch, _)| *epoch < leader_epoch)
                && segment.started < abandoned_before
                && segment.max_timestamp < expired_before.0
        };
        self.ending_after(log.log_end).chain(self.copying()).filter(is_outlived).collect()
    }
}
