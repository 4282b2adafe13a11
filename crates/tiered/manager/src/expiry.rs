//! Moves the log start of a tiered partition, and deletes remote segments.
//!
//! A deletion begins with a `DeleteStarted` record and a marker, which is an empty object next to the
//! segment. Once the marker is older than the grace period, the objects are deleted and a `DeleteFinished`
//! record is written.

use std::sync::Arc;

use bytes::Bytes;
use ottla_net::blocking::block_in_place;
use ottla_replica_manager::LeaderLog;
use ottla_tiered_core::{
    PartitionSegments, RemoteSegment, SegmentRecord, SegmentState,
    names::ObjectNames,
    sweep::{Expiry, MAX_SEGMENTS, Sweep, retirements},
};
use ottla_types::{LeaderEpoch, Millis};
use tracing::{info, warn};

use crate::{
    abandoned, log_start,
    metadata::NOT_READY,
    shared::{JobContext, Leadership, NO_DISK, describe, local_log},
};

/// Calls `rule` with a [`Sweep`] for the leader of `leader_epoch`.
pub(crate) fn with_sweep<T>(
    shared: &JobContext,
    segments: &PartitionSegments,
    leader_epoch: LeaderEpoch,
    rule: impl FnOnce(Sweep<'_>) -> T,
) -> T {
    let abandoned_before = shared.abandoned_before(shared.clock.earliest());
    let is_intact = &|id| shared.intact_uploads.lock().contains(&id);
    rule(Sweep { segments, leader_epoch, abandoned_before, is_intact })
}

/// Returns the new log start and the segments to delete, including those whose deletion has already started
/// and is due to continue.
pub(crate) fn plan(shared: &JobContext, segments: &PartitionSegments, log: &LeaderLog) -> Expiry {
    // Use the earliest time that could be correct, so that a clock that is ahead cannot expire new records.
    let now = shared.clock.earliest();
    let mut expiry = with_sweep(shared, segments, log.leader_epoch, |sweep| {
        sweep.expiry(&local_log(log), log.retention, now)
    });
    expiry.obsolete.extend(due_deletions(shared, segments));
    expiry
}

/// Returns the started deletions that need a marker, or whose grace period is over.
pub(crate) fn due_deletions(shared: &JobContext, segments: &PartitionSegments) -> Vec<Arc<RemoteSegment>> {
    let Some(first) = segments.deleting().next() else { return Vec::new() };
    let grace = shared.grace();
    shared.markers.lock().entry(first.partition).or_default().due(segments, grace)
}

/// Moves the log start, and deletes the first obsolete segments.
///
/// # Errors
/// The reason with the remedy.
pub(crate) async fn expire(leadership: &Leadership) -> Result<(), String> {
    let Leadership { shared, replica, epoch, .. } = leadership;
    // Confirm before moving the log start, because outdated settings must not cause that either.
    leadership.run_while_current(shared.owner.confirm_deletions()).await?;
    let mut obsolete = block_in_place(|| -> Result<_, String> {
        let log = leadership.log()?;
        let plan = shared.metadata.with_segments(replica.id(), |segments| plan(shared, segments, &log));
        let Expiry { log_start, obsolete } = plan.ok_or(NOT_READY)?;
        // Do this even if the log start is unchanged, because it may not have been persisted yet.
        if replica.expire_remote(*epoch, log_start) { Ok(obsolete) } else { Err(NO_DISK.to_owned()) }
    })?;
    leadership.run_while_current(log_start::store(leadership)).await?;
    obsolete.truncate(MAX_SEGMENTS);
    // An error is returned only at the end, because the segments left in `obsolete` can still be deleted.
    let checked =
        leadership.run_while_current(abandoned::keep_intact_uploads(shared, replica, &mut obsolete)).await;
    // Segments that the log start has not passed need a retirement record first, so that later leaders do not
    // infer a higher log start from their deletion.
    let mut retired = retirements(&obsolete, replica.view().log_start, shared.clock.wall());
    retired.retain(|record| !shared.metadata.has_record(record));
    let is_current = || leadership.is_current();
    leadership.run_while_current(shared.metadata.write(&retired, &is_current)).await?;
    let deletion = delete(shared, &obsolete, "the log does not need it any more", &is_current);
    leadership.run_while_current(deletion).await.and(checked)
}

/// Returns the records that move segments to `state`, unless the topic has them already.
pub(crate) fn state_change_records(
    shared: &JobContext,
    segments: &[Arc<RemoteSegment>],
    state: SegmentState,
) -> Vec<SegmentRecord> {
    let broker = shared.replicas.node();
    let now = shared.clock.wall();
    let records = segments.iter().map(|segment| SegmentRecord::change(segment, state, broker, now));
    records.filter(|record| !shared.metadata.has_record(record)).collect()
}

/// Starts the deletion of segments of one partition, and finishes it for those whose grace period is over.
/// The caller has confirmed that this broker may delete. `why` is the reason in log messages.
///
/// # Errors
/// The reason with the remedy. Some segments may be deleted.
pub(crate) async fn delete(
    shared: &JobContext,
    segments: &[Arc<RemoteSegment>],
    why: &str,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> Result<(), String> {
    let started = state_change_records(shared, segments, SegmentState::DeleteStarted);
    shared.metadata.write(&started, is_wanted).await?;
    let mut past_grace = Vec::new();
    for segment in segments {
        let grace = shared.grace();
        if shared.markers.lock().entry(segment.partition).or_default().allows_deletion(segment.id, grace) {
            past_grace.push(Arc::clone(segment));
        } else {
            let at = write_deletion_marker(shared, segment, why).await?;
            shared.markers.lock().entry(segment.partition).or_default().record(segment.id, at);
        }
    }
    finish_deletions(shared, &past_grace, why).await
}

/// Writes a segment's marker unless it exists. Returns the store's time of the marker.
async fn write_deletion_marker(
    shared: &JobContext,
    segment: &RemoteSegment,
    why: &str,
) -> Result<Millis, String> {
    let bucket = &shared.bucket;
    // Without usable names, no object will be deleted, so no grace period is needed.
    let Ok(names) = ObjectNames::for_deletion(bucket.prefix(), segment) else { return Ok(Millis(0)) };
    let marker = names.marker();
    if let Some(existing) = bucket.head(&marker).await? {
        return Ok(existing.modified);
    }
    shared.owner.confirm_deletions().await?;
    bucket.put(&marker, Bytes::new()).await?;
    info!("Marked the remote segment with {} as deleted, because {why}", describe(segment));
    let written = bucket.head(&marker).await?;
    written
        .map(|it| it.modified)
        .ok_or_else(|| format!("the new object {marker} is missing. Check the store"))
}

/// Deletes the objects of segments whose deletion has started, and writes their `DeleteFinished` records.
/// `why` is the reason in log messages.
pub(crate) async fn finish_deletions(
    shared: &JobContext,
    segments: &[Arc<RemoteSegment>],
    why: &str,
) -> Result<(), String> {
    let mut deleted = 0;
    let mut result = Ok(());
    for segment in segments {
        result = Box::pin(delete_objects(shared, segment, why)).await;
        if result.is_err() {
            break;
        }
        deleted += 1;
    }
    let finished = state_change_records(shared, &segments[..deleted], SegmentState::DeleteFinished);
    // The objects are gone, so the records are resent even if the leadership has ended.
    result.and(shared.metadata.write(&finished, &|| true).await)
}

/// Deletes the objects of a segment at once. `why` is the reason in log messages.
pub(crate) async fn delete_objects(
    shared: &JobContext,
    segment: &RemoteSegment,
    why: &str,
) -> Result<(), String> {
    let name = describe(segment);
    shared.counts.for_topic(&segment.topic).delete_requests.add(1);
    shared.owner.confirm_deletions().await?;
    match ObjectNames::for_deletion(shared.bucket.prefix(), segment) {
        Ok(names) => {
            shared.bucket.delete(&names.in_deletion_order()).await?;
            info!("Deleted the remote segment with {name}, because {why}");
        }
        // Return no error, because a retry would fail too, and would hold back all later segments.
        Err(error) => warn!("The objects with {name} have no usable names ({error}). Delete them by hand"),
    }
    Ok(())
}
