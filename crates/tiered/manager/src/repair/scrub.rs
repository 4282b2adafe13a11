//! The scrub, in which a leader compares the catalog of its partition with the objects in the bucket.
//!
//! It runs periodically, and immediately when the catalog has a new gap, a range of offsets before the local
//! log that no remote segment holds. It adds segments that the catalog has lost, uploads segments again whose
//! objects are missing, and logs the offsets that it cannot recover.

use std::sync::Arc;

use ottla_net::blocking::block_in_place;
use ottla_replica_manager::LeaderLog;
use ottla_storage_core::Lineage;
use ottla_tiered_core::{
    PartitionSegments, RemoteSegment, SegmentRecord, SegmentState,
    repair::{GapCheckKey, Remedy, ScrubSchedule},
};
use ottla_types::{Millis, REMOTE_METADATA_TOPIC, TopicPartitionId};
use tracing::{error, warn};

use super::{PartitionInventory, inventory};
use crate::{
    copy::{Purpose, copy},
    metadata::NOT_READY,
    shared::{JobContext, Leadership, local_log},
};

/// Number of records in one write to the catalog. Further ones go into the next write.
const RECORDS_PER_WRITE: usize = 500;

/// Checks a partition for new gaps, and returns its scrub schedule. `now` is monotonic time.
pub(crate) fn schedule(
    shared: &JobContext,
    id: TopicPartitionId,
    segments: &PartitionSegments,
    log: &LeaderLog,
    now: Millis,
) -> ScrubSchedule {
    let check_key = GapCheckKey { leader_epoch: log.leader_epoch, resets: shared.metadata.resets() };
    let mut schedules = shared.scrubs.lock();
    let schedule = schedules.entry(id).or_insert_with(|| ScrubSchedule::new(now, shared.random()));
    schedule.check_for_gap(check_key, || segments.remote_gap(&log.lineage).is_some());
    *schedule
}

/// Scrubs a partition.
///
/// # Errors
/// A message that states the cause and the remedy.
pub(crate) async fn scrub(leadership: &Leadership) -> Result<(), String> {
    let Leadership { shared, replica, epoch, .. } = leadership;
    let check_key = GapCheckKey { leader_epoch: *epoch, resets: shared.metadata.resets() };
    // Copy the catalog before the listing. Otherwise a segment that is deleted in between would look as if
    // the catalog had lost it.
    let catalog_before_listing = with_catalog_and_log(leadership, |segments, _| segments.clone())?;
    let inventory = inventory(shared, replica, &catalog_before_listing).await?;
    add_missing_to_catalog(leadership, &inventory).await?;
    let absent = catalog_before_listing.finished().filter(|segment| inventory.lacks(segment)).collect();
    let lost = copy_again(leadership, absent).await?;
    report(leadership, check_key, &inventory, &lost)?;
    retire_unused(leadership, &inventory).await
}

/// Adds objects without a usable manifest to the catalog as started deletions, because expiry only deletes
/// segments that are in the catalog.
async fn retire_unused(leadership: &Leadership, inventory: &PartitionInventory) -> Result<(), String> {
    let Leadership { shared, replica, epoch, .. } = leadership;
    let Some(abandoned_before) = shared.owner.store_now().map(|now| shared.abandoned_before(now)) else {
        return Ok(());
    };
    let unused = with_catalog_and_log(leadership, |segments, log| {
        segments.unused(log, &inventory.listed, &inventory.scan, abandoned_before)
    })?;
    if !unused.is_empty() {
        shared.owner.confirm().await?;
    }
    for objects in unused {
        let segment = RemoteSegment {
            epochs: vec![(*epoch, objects.base)],
            broker: shared.replicas.node(),
            started: shared.clock.wall(),
            ..objects.discarded_placeholder(Arc::clone(&replica.name().topic), replica.id())
        };
        let deletion =
            SegmentRecord::change(&segment, SegmentState::DeleteStarted, segment.broker, segment.started);
        write(leadership, &[SegmentRecord::Added(segment), deletion]).await?;
    }
    Ok(())
}

/// Evaluates `rule` on the current catalog and log.
fn with_catalog_and_log<T>(
    leadership: &Leadership,
    rule: impl FnOnce(&PartitionSegments, &Lineage) -> T,
) -> Result<T, String> {
    let Leadership { shared, replica, .. } = leadership;
    let log = replica.lineage();
    shared
        .metadata
        .with_segments(replica.id(), |segments| rule(segments, &log))
        .ok_or_else(|| NOT_READY.to_owned())
}

/// Writes records to `__remote_log_metadata` in batches, without resending one that has failed.
async fn write(leadership: &Leadership, records: &[SegmentRecord]) -> Result<(), String> {
    for batch in records.chunks(RECORDS_PER_WRITE) {
        leadership.shared.metadata.write(batch, &|| false).await?;
    }
    Ok(())
}

/// Adds the segments that are in the bucket but missing from the catalog.
async fn add_missing_to_catalog(
    leadership: &Leadership,
    inventory: &PartitionInventory,
) -> Result<(), String> {
    let Leadership { shared, replica, .. } = leadership;
    let node = shared.replicas.node();
    let records = with_catalog_and_log(leadership, |segments, log| {
        segments.missing_records(log, &inventory.scan, node, shared.clock.wall())
    })?;
    write(leadership, &records).await?;
    let finishes = |record: &&SegmentRecord| matches!(record, SegmentRecord::Changed(it) if it.state == SegmentState::CopyFinished);
    let count = records.iter().filter(finishes).count();
    if count > 0 {
        shared.counts.repaired_segments.add(count as u64);
        warn!(
            "{REMOTE_METADATA_TOPIC} lacked {count} segments of {}. They were restored from their manifests",
            replica.name()
        );
    }
    Ok(())
}

/// Uploads segments again whose objects are missing. Returns those that are still needed but cannot be
/// uploaded.
async fn copy_again(
    leadership: &Leadership,
    absent: Vec<Arc<RemoteSegment>>,
) -> Result<Vec<Arc<RemoteSegment>>, String> {
    let Leadership { shared, replica, .. } = leadership;
    let mut lost = Vec::new();
    if !absent.is_empty() {
        // The objects may only seem to be missing because this broker is connected to the wrong bucket.
        shared.owner.confirm().await?;
    }
    for segment in absent {
        let uploads_enabled = replica.tiering().is_some_and(|tiering| tiering.uploads_enabled);
        let log = block_in_place(|| leadership.log())?;
        match with_catalog_and_log(leadership, |segments, _| segments.remedy(&local_log(&log), &segment))? {
            Remedy::Ignore => {}
            Remedy::CopyAgain(bases) if uploads_enabled => {
                for base in bases {
                    Box::pin(copy(leadership, base, Purpose::Again)).await?;
                }
                write(leadership, &[SegmentRecord::retirement(&segment, shared.clock.wall())]).await?;
                shared.counts.repaired_segments.add(1);
                warn!(
                    "The bucket has lost objects of {} at offset {}. The segment was uploaded again. Check \
                     the lifecycle rules of the bucket",
                    replica.name(),
                    segment.offsets.start
                );
            }
            Remedy::CopyAgain(_) | Remedy::Alert => lost.push(segment),
        }
    }
    Ok(lost)
}

/// Records the end of the scrub in the schedule, and logs missing offsets if the number of missing ranges has
/// changed.
fn report(
    leadership: &Leadership,
    check_key: GapCheckKey,
    inventory: &PartitionInventory,
    lost: &[Arc<RemoteSegment>],
) -> Result<(), String> {
    let Leadership { shared, replica, .. } = leadership;
    let gap = with_catalog_and_log(leadership, |segments, log| segments.undeleted_gap(log))?;
    let missing: Vec<_> = lost.iter().map(|segment| segment.offsets.clone()).chain(gap).collect();
    let mut schedules = shared.scrubs.lock();
    let Some(schedule) = schedules.get_mut(&replica.id()) else { return Ok(()) };
    let has_changed = schedule.missing() != missing.len();
    schedule.on_scrub_finished(check_key, missing.len(), shared.clock.ticks());
    drop(schedules);
    if has_changed && let Some(first) = missing.iter().min_by_key(|offsets| offsets.start) {
        let corruption = inventory.scan.corrupt.iter().find(|(objects, _)| first.contains(&objects.base));
        error!(
            "The bucket lacks the offsets {} to {} of {}: {}. Restore the objects, or delete the records before \
             offset {}",
            first.start,
            first.end - 1,
            replica.name(),
            corruption.map_or("their objects are missing", |(_, corruption)| corruption.as_str()),
            first.end
        );
    }
    Ok(())
}
