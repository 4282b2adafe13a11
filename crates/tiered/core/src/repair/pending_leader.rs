//! Decides whether a pending leader keeps its local log, or discards it and continues after the remote
//! segments. A *pending leader* is an elected replica that serves no clients until its log has been compared
//! with the bucket, because it would reuse offsets if the bucket had newer records.
//!
//! The bucket's listing decides, because the catalog (the segments recorded in `__remote_log_metadata`) may
//! be as outdated as the log. Only while the object store fails does [`has_all_uploads`] decide from the
//! catalog. Otherwise the caller proceeds in this order:
//!
//! 1. It lists the partition's objects into a [`PartitionInventory`], and takes the intact segments from it.
//! 2. [`drop_late_uploads`] removes the segments that a deposed leader finished too late.
//! 3. [`plan`] chooses the step.
//! 4. If the log is to be discarded, [`resumed_prefix`] returns its replacement: a *remote prefix*, which is
//!    the offsets, leader epochs and producer state of the records in the bucket, without the records
//!    themselves.

use std::{collections::HashSet, ops::Range, sync::Arc};

use ottla_replica_core::PendingLeaderLog;
use ottla_storage_core::{Lineage, RemotePrefix};
use ottla_types::{LeaderEpoch, Offset};

use super::{PendingLeaderStep, gap_with_local_records, last_epoch_and_end, next_step, segment_before};
use crate::{
    PartitionSegments, RemoteSegment, SegmentId,
    scan::{RecoveredLog, Scan, SegmentObjects},
};

/// An inventory of one partition's objects in the bucket.
#[derive(Debug, Default)]
pub struct PartitionInventory {
    /// The listing.
    pub listed: Vec<SegmentObjects>,
    /// The segments that are missing from the catalog, or that it lists as unfinished uploads.
    pub scan: Scan,
    /// The listed segments that have all their objects.
    pub complete: HashSet<SegmentId>,
}

impl PartitionInventory {
    /// True if an object of the segment is missing. Always false for a segment with custom metadata, which
    /// can name objects outside of the listing.
    pub fn lacks(&self, segment: &RemoteSegment) -> bool {
        segment.custom.is_none() && !self.complete.contains(&segment.id)
    }

    /// Returns the undeleted segments whose objects exist. `active_base` is the base offset of the local
    /// log's active segment.
    ///
    /// # Errors
    /// A description of a corrupt segment that may be the last one. Ignoring it would make the log reuse its
    /// offsets.
    pub fn intact_segments(
        &self,
        catalog: &PartitionSegments,
        active_base: Offset,
    ) -> Result<Vec<RemoteSegment>, &str> {
        let marked = self.listed.iter().filter(|objects| objects.marked.is_some());
        let marked: HashSet<_> = marked.map(|objects| objects.id).collect();
        let finished = catalog.finished().filter(|one| !self.lacks(one) && !marked.contains(&one.id));
        let intact: Vec<_> =
            finished.map(Arc::unwrap_or_clone).chain(self.scan.intact.iter().cloned()).collect();
        // A corrupt segment matters only if it begins after all intact ones, and not before the active
        // segment.
        let end = intact.iter().map(|segment| segment.offsets.end).fold(active_base, Offset::max);
        match self.scan.corrupt.iter().find(|(objects, _)| objects.base >= end && objects.marked.is_none()) {
            Some((_, corruption)) => Err(corruption),
            None => Ok(intact),
        }
    }

    /// Returns the greatest end offset of a deleted segment, whether the deletion is recorded in the catalog
    /// or only by a marker object in the bucket.
    pub fn deleted_end(&self, catalog: &PartitionSegments) -> Offset {
        self.scan.marked.iter().map(|segment| segment.offsets.end).fold(catalog.deleted_end(), Offset::max)
    }
}

/// Removes the segments that a replica, elected in `epoch`, must not continue after.
///
/// A leader can finish an upload just after an unclean election has deposed it. If a later, cleanly elected
/// leader continued after that segment, it would commit records that the other in-sync replicas lack.
pub fn drop_late_uploads(
    pending_leader: &PendingLeaderLog,
    epoch: LeaderEpoch,
    intact: &mut Vec<RemoteSegment>,
) {
    if pending_leader.is_current {
        intact.retain(|segment| {
            segment.offsets.end <= pending_leader.lineage.log_end || last_epoch_and_end(segment).0 >= epoch
        });
    }
}

/// Returns the next step of a replica that is elected in `epoch`. The last two arguments come from a
/// [`PartitionInventory`].
pub fn plan<'a>(
    pending_leader: &PendingLeaderLog,
    epoch: LeaderEpoch,
    intact: &'a [RemoteSegment],
    deleted_end: Offset,
) -> PendingLeaderStep<'a> {
    let log = &pending_leader.lineage;
    match next_step(log, pending_leader.is_incomplete, epoch, intact) {
        // The log is empty, and the deleted remote segments had later offsets, which must not be reused.
        PendingLeaderStep::Lead if log.log_start == log.log_end && log.log_end < deleted_end => {
            PendingLeaderStep::StartAt(deleted_end)
        }
        PendingLeaderStep::Lead => {
            let Some(lost_start) = pending_leader.lost_start else { return PendingLeaderStep::Lead };
            // The oldest local segments are lost, from `lost_start` on. The log start may skip them only if
            // all earlier records were deleted. If their objects are merely missing, an operator may restore
            // them.
            let is_remote_part_deleted = log.log_start < lost_start && lost_start <= deleted_end;
            match segment_before(log, lost_start, intact) {
                Some(last) => PendingLeaderStep::AttachRemotePrefix(last),
                None if is_remote_part_deleted => PendingLeaderStep::AdvanceStart(log.local_start),
                None => PendingLeaderStep::Lead,
            }
        }
        step => step,
    }
}

/// True if a replica that is elected in `epoch` has the records of every upload in the `catalog`. An upload
/// is recorded and synced there before it writes its first object, so the bucket then has no newer records,
/// unless the catalog is as outdated as the log.
pub fn has_all_uploads(
    pending_leader: &PendingLeaderLog,
    epoch: LeaderEpoch,
    catalog: &PartitionSegments,
) -> bool {
    let uploads = catalog.finished().chain(catalog.copying()).filter(|segment| !segment.is_discarded());
    let mut uploads = uploads.map(Arc::unwrap_or_clone).collect();
    drop_late_uploads(pending_leader, epoch, &mut uploads);
    plan(pending_leader, epoch, &uploads, catalog.deleted_end()) == PendingLeaderStep::Lead
}

/// Returns the remote prefix that replaces `log` in [`PendingLeaderStep::ContinueAfter`].
///
/// # Errors
/// A gap in the remote segments for which the local log has the only copy of the records.
pub fn resumed_prefix(
    log: &Lineage,
    recovered: RecoveredLog,
    deleted_end: Offset,
) -> Result<RemotePrefix, Range<Offset>> {
    gap_with_local_records(log, &recovered.gaps, deleted_end).cloned().map_or(Ok(recovered.prefix), Err)
}
