//! Stores a log start offset that lies within a remote segment, as after DeleteRecords.
//!
//! A leader that has lost its log infers the log start from the oldest segment that is not marked as deleted,
//! and would therefore serve the deleted records of that segment again. To prevent this, the leader writes
//! the offset into a small object next to the segment, which is deleted together with it.

use std::sync::Arc;

use bytes::Bytes;
use ottla_bucket::Bucket;
use ottla_storage_core::Lineage;
use ottla_tiered_core::{PartitionSegments, RemoteSegment, names::ObjectNames};
use ottla_types::Offset;

use crate::shared::{JobContext, Leadership};

/// Returns the remote segment that has deleted records, unless this broker has stored that log start already.
pub(crate) fn unstored(
    shared: &JobContext,
    all: &PartitionSegments,
    log: &Lineage,
) -> Option<Arc<RemoteSegment>> {
    let first = all.find(log, log.log_start)?.segment;
    let is_stored = shared.stored_starts.lock().get(&first.partition) == Some(&log.log_start);
    (first.offsets.start < log.log_start && !is_stored).then_some(first)
}

/// Stores the log start if that is necessary.
pub(crate) async fn store(Leadership { shared, replica, .. }: &Leadership) -> Result<(), String> {
    let log = replica.lineage();
    let first = shared.metadata.with_segments(replica.id(), |all| unstored(shared, all, &log)).flatten();
    // The segment may still be on its way to the bucket, so the log start must not count as stored.
    let Some(first) = first else { return Ok(()) };
    if let Ok(names) = ObjectNames::for_deletion(shared.bucket.prefix(), &first) {
        shared.bucket.put(&names.log_start(), Bytes::from(log.log_start.to_string())).await?;
    }
    shared.stored_starts.lock().insert(replica.id(), log.log_start);
    Ok(())
}

/// Returns the log start that is stored with the segments that contain `start`, or else `start`.
pub(crate) async fn read(
    bucket: &Bucket,
    segments: &[RemoteSegment],
    start: Offset,
) -> Result<Offset, String> {
    let mut highest = start;
    for segment in segments.iter().filter(|segment| segment.offsets.contains(&start)) {
        let Ok(names) = ObjectNames::for_deletion(bucket.prefix(), segment) else { continue };
        let name = names.log_start();
        // 20 bytes hold any offset.
        let text = match bucket.get(&name, 20).await {
            Err(error) if error.is_missing() => continue,
            read => read?,
        };
        let stored = String::from_utf8_lossy(&text).parse().ok().filter(|it| segment.offsets.contains(it));
        highest = highest.max(stored.ok_or_else(|| format!("{name} is corrupt. Delete it"))?);
    }
    Ok(highest)
}
