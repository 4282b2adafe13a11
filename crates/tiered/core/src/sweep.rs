//! Decides when objects leave the bucket: only on evidence, and after a grace period (docs/adr/0040).

mod segments;
#[cfg(test)]
mod tests;
mod topics;

use std::{collections::BTreeMap, sync::Arc};

use ottla_storage_core::{Lineage, retention::RetentionLimits};
use ottla_types::{LeaderEpoch, Millis, Offset};

pub use self::{
    segments::{Expiry, Leftovers, MAX_SEGMENTS, Sweep, retirements},
    topics::{Fate, Notice, NoticeKind, Notices, Presence},
};
use crate::{RemoteSegment, SegmentId, SegmentState, Segments};

/// The time for which deleted objects stay. Only the store's clock counts, because a node's may be wrong.
#[derive(Clone, Copy, Debug)]
pub struct Grace {
    /// Length in ms.
    pub ms: i64,
    /// A time that the store's clock has reached. `None` if none is known.
    pub store_now: Option<Millis>,
}

impl Grace {
    /// True if objects are deleted at once, without a marker.
    pub fn is_off(self) -> bool {
        self.ms <= 0
    }

    /// True if the period that began at the store's time `since` has ended.
    pub fn is_over(self, since: Millis) -> bool {
        self.is_off() || self.store_now.is_some_and(|now| now.0.saturating_sub(since.0) >= self.ms)
    }

    /// Returns the limits that apply in a cluster that was restored at the store's time `restored_at`.
    /// Retention waits for one period. Otherwise it could pass the restored position of a group that is not
    /// back yet, and `auto.offset.reset=latest` would skip all later records.
    pub fn retention(self, limits: RetentionLimits, restored_at: Option<Millis>) -> RetentionLimits {
        if restored_at.is_none_or(|at| self.is_over(at)) { limits } else { RetentionLimits::NONE }
    }
}

/// The times of the markers that a leader has seen beside the deleted segments of one partition.
#[derive(Clone, Debug, Default)]
pub struct Markers(BTreeMap<SegmentId, Millis>);

impl Markers {
    /// Notes the store's time of a segment's marker.
    pub fn note(&mut self, id: SegmentId, at: Millis) {
        self.0.insert(id, at);
    }

    /// True if a segment whose deletion has started may lose its objects.
    pub fn allows_deletion(&self, id: SegmentId, grace: Grace) -> bool {
        grace.is_off() || self.0.get(&id).is_some_and(|at| grace.is_over(*at))
    }

    /// Returns the started deletions that need work: the marker is not known, or the grace period is over.
    pub fn due(&mut self, segments: &Segments, grace: Grace) -> Vec<Arc<RemoteSegment>> {
        let are_all_known = self.0.len() == segments.count(SegmentState::DeleteStarted);
        if are_all_known && !self.0.values().any(|at| grace.is_over(*at)) {
            return Vec::new();
        }
        let known = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for segment in segments.deleting() {
            let marked = known.get(&segment.id).copied();
            self.0.extend(marked.map(|at| (segment.id, at)));
            if marked.is_none_or(|at| grace.is_over(at)) {
                due.push(segment);
            }
        }
        due
    }
}

impl Segments {
    /// Returns the offset up to which a replica may delete local records, because verified segments have them
    /// all. Also returns the first `most` segments before `wanted` that need a check.
    pub fn verified_end(
        &self,
        log: &Lineage,
        wanted: Offset,
        is_verified: &dyn Fn(SegmentId) -> bool,
        most: usize,
    ) -> (Offset, Vec<Arc<RemoteSegment>>) {
        let mut end = log.local_start;
        let mut unverified = Vec::new();
        // Reads use the same segments.
        for found in self.chain(log, end).take_while(|found| found.offsets.start < wanted) {
            if !is_verified(found.segment.id) {
                unverified.push(found.segment);
            } else if found.offsets.start == end {
                end = found.offsets.end;
            }
            if unverified.len() == most {
                break;
            }
        }
        (end.min(wanted), unverified)
    }

    /// Returns the finished copies, and those that began before `abandoned_before`. The catalog must name the
    /// objects of other copies until no write of them can arrive any more.
    fn settled(&self, abandoned_before: Millis) -> impl Iterator<Item = Arc<RemoteSegment>> {
        self.finished().chain(self.copying().filter(move |segment| segment.started < abandoned_before))
    }

    /// Returns the copies of replaced leaders that end after the log, and whose records are older
    /// than `expired_before`. The log start of a quiet partition would never pass them.
    pub fn outlived(
        &self,
        log: &Lineage,
        leader_epoch: LeaderEpoch,
        abandoned_before: Millis,
        expired_before: Millis,
    ) -> Vec<Arc<RemoteSegment>> {
        let is_outlived = |segment: &Arc<RemoteSegment>| {
            segment.offsets.end > log.log_end
                && segment.shared_end(log) <= segment.offsets.start.max(log.log_start)
                && segment.epochs.iter().all(|(epoch, _)| *epoch < leader_epoch)
                && segment.started < abandoned_before
                && segment.max_timestamp < expired_before.0
        };
        self.ending_after(log.log_end).chain(self.copying()).filter(is_outlived).collect()
    }
}
