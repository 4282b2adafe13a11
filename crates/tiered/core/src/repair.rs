//! The rules by which the leader of a tiered partition repairs its log and the catalog from the bucket
//! (docs/adr/0041 and 0090). The *catalog* is the list of remote segments in `__remote_log_metadata`. It can
//! lose entries, but the bucket describes itself, because each segment has a manifest with its metadata.
//!
//! The rules serve two occasions:
//!
//! - **After an election.** A replica that led with a log shorter than what was uploaded would reuse offsets.
//!   A replica that may be behind therefore remains a *pending leader*, which serves no clients, until
//!   [`plan`] has compared its log with the bucket and chosen a [`PendingLeaderStep`].
//! - **In a *scrub*,** the leader's periodic comparison of the catalog with the bucket. The methods of
//!   `PartitionSegments` in this file find *gaps* (offsets before the local log that no segment in the
//!   catalog holds), add segments that only the bucket has, choose a [`Remedy`] for segments that only the
//!   catalog has, and select leftover objects for deletion.
//!
//! A *marked* segment has a deletion marker in the bucket, and keeps its objects only for a grace period. The
//! *deleted end* is the greatest end offset of the segments that were deleted because the log start passed
//! them. A leader takes any gap before it for deleted records, and moves its log start past that gap.

mod pending_leader;
mod schedule;
#[cfg(test)]
mod tests;

use std::ops::Range;

use ottla_storage_core::Lineage;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset};

pub use self::{
    pending_leader::{PartitionInventory, drop_late_uploads, has_all_uploads, plan, resumed_prefix},
    schedule::{GapCheckKey, ScrubSchedule},
};
use crate::{
    LocalLog, PartitionSegments, RemoteSegment, SegmentRecord, SegmentState,
    scan::{Scan, SegmentObjects},
};

/// The next step of a pending leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingLeaderStep<'a> {
    /// The replica leads with its own log.
    Lead,
    /// The replica needs a leader epoch above this one, which has been used before. Its new records could
    /// otherwise be mistaken for old ones.
    SkipEpochs(LeaderEpoch),
    /// The replica discards its local log, and leads from the end of this segment.
    ContinueAfter(&'a RemoteSegment),
    /// The replica is empty and leads from this offset. The uploaded records have been deleted, but their
    /// offsets must not be reused because consumers still refer to them.
    StartAt(Offset),
    /// The replica has lost its oldest local segments, and serves their records from the remote segments up
    /// to this one. As the leader, it would otherwise delete those remote segments.
    AttachRemotePrefix(&'a RemoteSegment),
    /// The replica has lost its oldest local segments, and the remote segments before them are deleted. It
    /// therefore moves its log start to this offset, its first one on disk, as an untiered log would, and
    /// then leads.
    AdvanceStart(Offset),
}

/// Compares the ends of the log and of the bucket, for [`plan`].
fn next_step<'a>(
    log: &Lineage,
    is_incomplete: bool,
    leader_epoch: LeaderEpoch,
    intact: &'a [RemoteSegment],
) -> PendingLeaderStep<'a> {
    let last = intact.iter().max_by_key(|segment| last_epoch_and_end(segment));
    // The highest leader epoch that occurs in the remote segments or in the log.
    let used_epoch = last.map(last_epoch_and_end).max(log.epochs.latest()).map_or(-1, |(epoch, _)| epoch);
    // An incomplete log, one that lacks records before its end, is also replaced if the remote segments end
    // with the same record as the log, because they then hold everything that it should have.
    let can_replace_log = |last: &RemoteSegment| {
        is_incomplete && last.offsets.end == log.log_end && last.shared_end(log) == log.log_end
    };
    match last {
        _ if used_epoch >= leader_epoch => PendingLeaderStep::SkipEpochs(used_epoch),
        Some(last) if is_log_behind_segment(log, last) || can_replace_log(last) => {
            PendingLeaderStep::ContinueAfter(last)
        }
        _ => PendingLeaderStep::Lead,
    }
}

/// For a log that has lost its local files from `lost_start` on, returns the remote segment with the last
/// uploaded record before the remaining local log. Any offsets between that segment and the local log are
/// lost.
///
/// The epochs of the lost files are unknown too, so this chooses the segment of the latest leader whose
/// records can precede the local ones.
fn segment_before<'a>(
    log: &Lineage,
    lost_start: Offset,
    intact: &'a [RemoteSegment],
) -> Option<&'a RemoteSegment> {
    let local_epoch = log.epochs.epoch_of(log.local_start)?;
    let ranked = intact.iter().filter_map(|segment| {
        let end = segment.offsets.end.min(log.local_start);
        let epoch = segment.epoch_of(end - 1)?;
        // The segment must reach `lost_start`, because all offsets before that had been uploaded. If their
        // objects are missing, an operator may still restore them, so they must not be declared lost.
        let fits = segment.offsets.start < end && lost_start <= end && epoch <= local_epoch;
        // Prefer a segment that reaches the local log, then the highest epoch, then the highest end.
        fits.then_some(((end == log.local_start, epoch, end), segment))
    });
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, segment)| segment)
}

/// Returns the epoch of a segment's last record, and the segment's end.
fn last_epoch_and_end(segment: &RemoteSegment) -> (LeaderEpoch, Offset) {
    (segment.epoch_of(segment.offsets.end - 1).unwrap_or(-1), segment.offsets.end)
}

/// True if the log is behind the segment, that is, the segment has newer records. As in a restore, a higher
/// leader epoch takes precedence over a higher end offset.
pub fn is_log_behind_segment(log: &Lineage, segment: &RemoteSegment) -> bool {
    let is_older = match log.epochs.epoch_of(log.log_end - 1) {
        Some(epoch) => (epoch, log.log_end) < last_epoch_and_end(segment),
        None => log.log_end < segment.offsets.end,
    };
    is_older && segment.offsets.end > log.log_start
}

/// Returns a gap in the remote segments for which the local log has undeleted records. The replica then has
/// the only copy of these records, so it must not discard its log.
fn gap_with_local_records<'a>(
    log: &Lineage,
    gaps: &'a [Range<Offset>],
    deleted_end: Offset,
) -> Option<&'a Range<Offset>> {
    gaps.iter().find(|gap| gap.start.max(log.local_start).max(deleted_end) < gap.end.min(log.log_end))
}

/// Returns the offsets of the segment that belong to the log but are no longer on local disk.
fn remote_part(log: &Lineage, segment: &RemoteSegment) -> Range<Offset> {
    segment.offsets.start.max(log.log_start)..segment.shared_end(log).min(log.local_start)
}

/// The remedy for a finished segment whose objects are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The log does not use the segment.
    Ignore,
    /// The leader uploads the local segments with these base offsets again, and only then deletes the old
    /// remote segment. In the opposite order there would be a temporary gap, and the next leader could move
    /// the log start past it.
    CopyAgain(Vec<Offset>),
    /// Only an operator can bring back the records.
    Alert,
}

impl PartitionSegments {
    /// Returns the first offset between the log start and the local log start that no remote segment holds.
    pub fn remote_gap(&self, log: &Lineage) -> Option<Offset> {
        self.first_gap(log, log.log_start..log.local_start)
    }

    /// Returns the first range of offsets below the local log start that no remote segment holds, although no
    /// leader has deleted it.
    pub fn undeleted_gap(&self, log: &Lineage) -> Option<Range<Offset>> {
        let from = self.deleted_end().max(log.log_start).min(log.local_start);
        let start = self.first_gap(log, from..log.local_start)?;
        let next = self.chain(log, start).next().map_or(Offset::MAX, |range| range.offsets.start);
        Some(start..next.min(log.local_start))
    }

    /// True if the segment has records that are no longer on local disk, and the catalog has a gap among
    /// them.
    fn is_needed(&self, log: &Lineage, segment: &RemoteSegment) -> bool {
        let offsets = remote_part(log, segment);
        !offsets.is_empty() && self.first_gap(log, offsets).is_some()
    }

    /// Returns the records that add scanned segments to the catalog. `broker` must write them in this order.
    /// `now` is the wall-clock time.
    ///
    /// Only segments that fill a gap become readable. The others are added as abandoned uploads, and expire
    /// like those.
    pub fn missing_records(
        &self,
        log: &Lineage,
        scan: &Scan,
        broker: NodeId,
        now: Millis,
    ) -> Vec<SegmentRecord> {
        let mut records = Vec::new();
        // Adds the segment unless the catalog has it, and moves it through the `states` that it has not
        // reached.
        let mut add_records = |segment: &RemoteSegment, states: &[SegmentState]| {
            let catalog_state = self.state(segment.id);
            records.extend(catalog_state.is_none().then(|| SegmentRecord::Added(segment.clone())));
            // `None` is less than any state, so a new segment gets all `states`.
            let new_states = states.iter().filter(|state| Some(**state) > catalog_state);
            records.extend(new_states.map(|state| SegmentRecord::change(segment, *state, broker, now)));
        };
        let first_range = self.chain(log, log.log_start).next();
        let mut first_live = first_range.map_or(log.local_start, |range| range.offsets.start);
        for segment in &scan.intact {
            if self.is_needed(log, segment) {
                first_live = first_live.min(segment.offsets.start);
                add_records(segment, &[SegmentState::CopyFinished]);
            } else {
                add_records(segment, &[]);
            }
        }
        for segment in &scan.marked {
            // Deleting a finished segment advances the deleted end, and with it the log start. That closes
            // the gap, but is only safe if no live segment precedes this one.
            if segment.offsets.start < first_live && self.is_needed(log, segment) {
                add_records(segment, &[SegmentState::CopyFinished, SegmentState::DeleteStarted]);
            } else {
                add_records(segment, &[SegmentState::DeleteStarted]);
            }
        }
        records
    }

    /// Returns the remedy for a segment whose objects are missing.
    pub fn remedy(&self, local: &LocalLog<'_>, segment: &RemoteSegment) -> Remedy {
        let log = local.lineage;
        let used = segment.offsets.start.max(log.log_start)..segment.shared_end(log);
        if used.is_empty() || self.state(segment.id) != Some(SegmentState::CopyFinished) {
            return Remedy::Ignore;
        }
        let stored = local.segments_from(used.start);
        let (holding, later) =
            stored.split_at(stored.partition_point(|local_segment| local_segment.base < used.end));
        let is_stable = later.first().is_some_and(|next| next.base <= local.last_stable_offset);
        // Do not upload again while the log has a gap. Deleting the old segment would make the gap, and all
        // segments before it, count as deleted.
        if used.start < log.local_start || !is_stable || self.remote_gap(log).is_some() {
            return Remedy::Alert;
        }
        Remedy::CopyAgain(holding.iter().map(|local_segment| local_segment.base).collect())
    }

    /// Returns the objects that cannot be added to the catalog and that no log needs: leftovers of failed
    /// uploads, and expired segments that are corrupt or were uploaded by a cluster that this one does not
    /// descend from. Only objects written before `abandoned_before`, by the store's clock, are returned.
    pub fn unused<'a>(
        &self,
        log: &Lineage,
        listed: &'a [SegmentObjects],
        scan: &Scan,
        abandoned_before: Millis,
    ) -> Vec<&'a SegmentObjects> {
        if self.remote_gap(log).is_some() {
            // An operator may still be able to recover the missing records from the leftovers.
            return Vec::new();
        }
        let copied_end = self.copied_end(log);
        let is_unused = |objects: &SegmentObjects| {
            // An incomplete set of objects is unused if it is marked as deleted, or if it begins before the
            // end of the finished uploads.
            if !objects.is_complete() {
                return objects.marked.is_some() || objects.base < copied_end;
            }
            let is_expired = |one: &RemoteSegment| one.id == objects.id && one.offsets.end <= log.log_start;
            let is_corrupt = || scan.corrupt.iter().any(|(one, _)| one.id == objects.id);
            objects.base < log.log_start && (is_corrupt() || scan.foreign.iter().any(is_expired))
        };
        let unknown = listed.iter().filter(|objects| self.state(objects.id).is_none());
        unknown.filter(|objects| objects.modified < abandoned_before && is_unused(objects)).collect()
    }
}
