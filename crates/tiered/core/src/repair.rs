//! Rules of a leader that compares its log and the catalog with the bucket (docs/adr/0041).

mod held;
mod schedule;
#[cfg(test)]
mod tests;

use std::ops::Range;

use ottla_storage_core::Lineage;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset};

pub use self::{
    held::{Survey, drop_late_copies, plan, resumed_head},
    schedule::{Basis, Schedule},
};
use crate::{
    LocalLog, Record, RemoteSegment, SegmentState, Segments,
    scan::{Scan, SegmentObjects},
};

/// The next step of a held replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// The replica leads with its own log.
    Lead,
    /// The replica needs a leader epoch above this one. Its new records would otherwise pass for old ones.
    SkipEpochs(LeaderEpoch),
    /// The replica gives up its local log, and leads after this segment.
    ContinueAfter(&'a RemoteSegment),
    /// The empty replica leads from this offset on. The copied records are deleted, but consumers still have
    /// their offsets.
    StartAt(Offset),
    /// The bucket stands in for the lost first files, up to this segment. The leader would delete their
    /// copies otherwise.
    AttachHead(&'a RemoteSegment),
    /// The replica moves its log start to this offset, its first one on disk, and then leads. It has lost its
    /// oldest local segments, and the remote ones are deleted, so it starts later like a log without tiering.
    AdvanceStart(Offset),
}

/// Compares the ends of the log and of the bucket, for [`plan`].
fn next_step<'a>(
    log: &Lineage,
    is_incomplete: bool,
    leader_epoch: LeaderEpoch,
    whole: &'a [RemoteSegment],
) -> Step<'a> {
    let last = whole.iter().max_by_key(|segment| position(segment));
    let used = last.map(position).max(log.epochs.latest()).map_or(-1, |(epoch, _)| epoch);
    let mends = |last: &RemoteSegment| {
        is_incomplete && last.offsets.end == log.log_end && last.shared_end(log) == log.log_end
    };
    match last {
        _ if used >= leader_epoch => Step::SkipEpochs(used),
        Some(last) if is_behind(log, last) || mends(last) => Step::ContinueAfter(last),
        _ => Step::Lead,
    }
}

/// Returns the segment with the last copied record before the local log, which has lost its files from
/// `lost_start` on. The offsets between that segment and the local log are lost.
///
/// The epochs of these files are lost, too. So the latest leader wins whose records fit before the local
/// ones.
fn segment_before<'a>(
    log: &Lineage,
    lost_start: Offset,
    whole: &'a [RemoteSegment],
) -> Option<&'a RemoteSegment> {
    let local_epoch = log.epochs.epoch_of(log.local_start)?;
    let ranked = whole.iter().filter_map(|one| {
        let end = one.offsets.end.min(log.local_start);
        let epoch = one.epoch_of(end - 1)?;
        // Offsets before the lost files were copied, so an operator may bring their objects back.
        let fits = one.offsets.start < end && lost_start <= end && epoch <= local_epoch;
        fits.then_some(((end == log.local_start, epoch, end), one))
    });
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, one)| one)
}

/// Returns the epoch of a segment's last record, and the segment's end.
fn position(segment: &RemoteSegment) -> (LeaderEpoch, Offset) {
    (segment.epoch_of(segment.offsets.end - 1).unwrap_or(-1), segment.offsets.end)
}

/// True if the segment has newer records than the log. A later leader wins over a longer log, as in a
/// restore.
pub fn is_behind(log: &Lineage, segment: &RemoteSegment) -> bool {
    let is_older = match log.epochs.epoch_of(log.log_end - 1) {
        Some(epoch) => (epoch, log.log_end) < position(segment),
        None => log.log_end < segment.offsets.end,
    };
    is_older && segment.offsets.end > log.log_start
}

/// Returns a gap of the bucket in which the local log has undeleted records. The replica has their only
/// copy, so it must not give up its log.
fn gap_with_local_records<'a>(
    log: &Lineage,
    gaps: &'a [Range<Offset>],
    deleted_end: Offset,
) -> Option<&'a Range<Offset>> {
    gaps.iter().find(|gap| gap.start.max(log.local_start).max(deleted_end) < gap.end.min(log.log_end))
}

/// Returns the offsets for which the log can only rely on remote segments such as this one.
fn remote_part(log: &Lineage, segment: &RemoteSegment) -> Range<Offset> {
    segment.offsets.start.max(log.log_start)..segment.shared_end(log).min(log.local_start)
}

/// The remedy for a finished segment whose objects are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The log does not use the segment.
    Ignore,
    /// The leader copies its local segments with these base offsets, and only then deletes the old segment.
    /// A gap in between would let the next leader move the log start behind it.
    CopyAgain(Vec<Offset>),
    /// Only an operator can bring back the records.
    Alert,
}

impl Segments {
    /// Returns the first remote offset of the log that no segment has.
    pub fn remote_gap(&self, log: &Lineage) -> Option<Offset> {
        self.first_gap(log, log.log_start..log.local_start)
    }

    /// Returns the first remote offsets of the log that no segment has, and that no leader has deleted.
    pub fn undeleted_gap(&self, log: &Lineage) -> Option<Range<Offset>> {
        let from = self.deleted_end().max(log.log_start).min(log.local_start);
        let start = self.first_gap(log, from..log.local_start)?;
        let next = self.chain(log, start).next().map_or(Offset::MAX, |found| found.offsets.start);
        Some(start..next.min(log.local_start))
    }

    fn is_needed(&self, log: &Lineage, segment: &RemoteSegment) -> bool {
        let offsets = remote_part(log, segment);
        !offsets.is_empty() && self.first_gap(log, offsets).is_some()
    }

    /// Returns the records that enter scanned segments into the catalog. `broker` writes them in this order,
    /// at the wall clock `now`.
    ///
    /// Only segments that fill a gap become readable. The others count as abandoned copies, and expire so.
    pub fn missing_records(&self, log: &Lineage, scan: &Scan, broker: NodeId, now: Millis) -> Vec<Record> {
        let mut records = Vec::new();
        let mut enter = |segment: &RemoteSegment, states: &[SegmentState]| {
            let known = self.state(segment.id);
            records.extend(known.is_none().then(|| Record::Added(segment.clone())));
            let later = states.iter().filter(|state| Some(**state) > known);
            records.extend(later.map(|state| Record::change(segment, *state, broker, now)));
        };
        let first_found = self.chain(log, log.log_start).next();
        let mut first_live = first_found.map_or(log.local_start, |found| found.offsets.start);
        for segment in &scan.intact {
            if self.is_needed(log, segment) {
                first_live = first_live.min(segment.offsets.start);
                enter(segment, &[SegmentState::CopyFinished]);
            } else {
                enter(segment, &[]);
            }
        }
        for segment in &scan.marked {
            // The deletion of a finished copy moves the log start, which must not pass a live segment.
            if segment.offsets.start < first_live && self.is_needed(log, segment) {
                enter(segment, &[SegmentState::CopyFinished, SegmentState::DeleteStarted]);
            } else {
                enter(segment, &[SegmentState::DeleteStarted]);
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
        let (holding, later) = stored.split_at(stored.partition_point(|one| one.base < used.end));
        let is_stable = later.first().is_some_and(|next| next.base <= local.last_stable_offset);
        // A gap before a deleted segment would count as deleted, with all segments before that gap.
        if used.start < log.local_start || !is_stable || self.remote_gap(log).is_some() {
            return Remedy::Alert;
        }
        Remedy::CopyAgain(holding.iter().map(|one| one.base).collect())
    }

    /// Returns the objects that the catalog cannot name, and that no log needs: parts of failed copies, and
    /// expired segments that are damaged or foreign. Objects stay unless they were written before
    /// `abandoned_before`, by the store's clock.
    pub fn unused<'a>(
        &self,
        log: &Lineage,
        listed: &'a [SegmentObjects],
        scan: &Scan,
        abandoned_before: Millis,
    ) -> Vec<&'a SegmentObjects> {
        if self.remote_gap(log).is_some() {
            // An operator may still rescue records from the parts.
            return Vec::new();
        }
        let copied_end = self.copied_end(log);
        let is_unused = |objects: &SegmentObjects| {
            if !objects.is_complete() {
                return objects.marked.is_some() || objects.base < copied_end;
            }
            let is_expired = |one: &RemoteSegment| one.id == objects.id && one.offsets.end <= log.log_start;
            let is_damaged = || scan.damaged.iter().any(|(one, _)| one.id == objects.id);
            objects.base < log.log_start && (is_damaged() || scan.foreign.iter().any(is_expired))
        };
        let unknown = listed.iter().filter(|objects| self.state(objects.id).is_none());
        unknown.filter(|objects| objects.modified < abandoned_before && is_unused(objects)).collect()
    }
}
