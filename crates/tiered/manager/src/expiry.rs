//! Moves the log start of a tiered partition, and deletes remote segments.

use std::sync::Arc;

use ottla_net::blocking::block_in_place;
use ottla_replica_core::Lineage;
use ottla_replica_manager::LeaderLog;
use ottla_tiered_core::{Record, RemoteSegment, SegmentState, Segments, names::ObjectNames};
use ottla_types::{Millis, Offset};
use tracing::{info, warn};

use crate::{
    metadata::NOT_READY,
    shared::{JobContext, Leadership, NO_DISK, local},
};

/// Maximum number of a partition's segments that one job deletes. The next job takes the rest.
pub(crate) const MAX_SEGMENTS: usize = 100;

/// The work of an expiry.
pub(crate) struct Expiry {
    /// The log start after retention.
    pub(crate) log_start: Offset,
    /// The segments to delete once that log start is on disk.
    pub(crate) obsolete: Vec<Arc<RemoteSegment>>,
}

impl Expiry {
    /// Applies the rules at the wall clock `now`.
    pub(crate) fn plan(shared: &JobContext, segments: &Segments, log: &LeaderLog, now: Millis) -> Self {
        let log_start = segments.retained_start(&local(log), log.retention, now);
        let lineage = Lineage { log_start, ..log.lineage.clone() };
        let obsolete = segments.obsolete(&lineage, log.leader_epoch, shared.abandoned_before(now));
        Self { log_start, obsolete: obsolete.into_iter().map(|(segment, _)| segment).collect() }
    }
}

/// Moves the log start, and deletes the first obsolete segments.
///
/// # Errors
/// The reason with the remedy.
pub(crate) async fn expire(leadership: &Leadership) -> Result<(), String> {
    let Leadership { shared, replica, epoch, .. } = leadership;
    let mut obsolete = block_in_place(|| -> Result<_, String> {
        let log = leadership.log()?;
        let now = shared.clock.wall();
        let plan = shared.metadata.with(replica.id(), |segments| Expiry::plan(shared, segments, &log, now));
        let Expiry { log_start, obsolete } = plan.ok_or(NOT_READY)?;
        // An unchanged log start may not be on disk yet either.
        if replica.expire_remote(*epoch, log_start) { Ok(obsolete) } else { Err(NO_DISK.to_owned()) }
    })?;
    obsolete.truncate(MAX_SEGMENTS);
    leadership
        .run(delete(shared, &obsolete, "the log does not need it any more", &|| leadership.lasts()))
        .await
}

/// Returns the records that move segments to `state`, unless the topic has them already.
pub(crate) fn changes(
    shared: &JobContext,
    segments: &[Arc<RemoteSegment>],
    state: SegmentState,
) -> Vec<Record> {
    let broker = shared.replicas.node();
    let now = shared.clock.wall();
    let records = segments.iter().map(|segment| Record::change(segment, state, broker, now));
    records.filter(|record| !shared.metadata.has(record)).collect()
}

/// Deletes segments of one partition: announces it, deletes the objects, and reports the end. `why` is for
/// the log. An announcement that has failed is sent again while `is_wanted` returns true.
///
/// # Errors
/// The reason with the remedy. Some segments may be deleted.
pub(crate) async fn delete(
    shared: &JobContext,
    segments: &[Arc<RemoteSegment>],
    why: &str,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> Result<(), String> {
    shared.metadata.write(&changes(shared, segments, SegmentState::DeleteStarted), is_wanted).await?;
    let mut deleted = 0;
    let mut result = Ok(());
    for segment in segments {
        result = Box::pin(delete_objects(shared, segment, why)).await;
        if result.is_err() {
            break;
        }
        deleted += 1;
    }
    let finished = changes(shared, &segments[..deleted], SegmentState::DeleteFinished);
    result.and(shared.metadata.write(&finished, &|| true).await)
}

/// Deletes the objects of a segment. `why` is for the log.
pub(crate) async fn delete_objects(
    shared: &JobContext,
    segment: &RemoteSegment,
    why: &str,
) -> Result<(), String> {
    let RemoteSegment { topic, partition, offsets, .. } = segment;
    let name = format!("offsets {} to {} of {topic}-{}", offsets.start, offsets.end - 1, partition.partition);
    shared.counts.of(topic).delete_requests.add(1);
    match ObjectNames::for_deletion(shared.bucket.prefix(), segment) {
        Ok(ObjectNames { log, indexes, manifest }) => {
            // A restore takes a manifest as proof of the other objects.
            let names = [manifest.as_str(), indexes.as_str(), log.as_str()];
            shared.bucket.delete(&names).await.map_err(|error| error.to_string())?;
            info!("Deleted the remote segment with {name}, because {why}");
        }
        // Another attempt would fail too, and would hold back all later segments.
        Err(error) => warn!("The objects with {name} have no usable names ({error}). Delete them by hand"),
    }
    Ok(())
}
