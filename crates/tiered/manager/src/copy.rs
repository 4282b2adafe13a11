//! Uploads one segment to the bucket, as a job of the partition's leader.
//!
//! 1. Confirm that this cluster still owns the bucket, which a cluster restored from it may have taken over.
//! 2. Make sure that the bucket has the topic's description, from which a restore recreates the topic.
//! 3. Add the segment to `__remote_log_metadata`, and thereby to every broker's *catalog* of remote segments.
//! 4. Write three objects: the batches, the indexes, and last the *manifest*, which holds the segment's
//!    metadata. Restores and new leaders search the bucket itself, and count any complete segment with a
//!    manifest as uploaded.
//! 5. Confirm the ownership again, and write the record that marks the upload as finished.

use std::{ops::ControlFlow, sync::Arc};

use ottla_bucket::Upload;
use ottla_net::blocking::block_in_place;
use ottla_replica_manager::SegmentUpload;
use ottla_tiered_core::{
    CopyLag, RemoteSegment, SegmentRecord, SegmentState,
    indexes::{EncodedIndexes, IndexBuilder},
    manifest::Manifest,
    names::ObjectNames,
    owner::Generation,
};
use ottla_types::{Offset, millis};
use tokio::{runtime::Handle, task::spawn_blocking, time::sleep};
use tracing::{debug, info};

use crate::{
    descriptions, expiry,
    metadata::NOT_READY,
    shared::{JobContext, Leadership, NO_DISK, local_log},
};

/// Longest sleep in ms of an upload that exceeds the quota. It then checks again, because the quota may have
/// changed.
const MAX_QUOTA_SLEEP_MS: i64 = 500;

/// Rolls the active segment at `base`, so that it can be uploaded.
///
/// # Errors
/// The reason with the remedy.
pub(crate) fn roll(leadership: &Leadership, base: Offset) -> Result<(), String> {
    block_in_place(|| {
        leadership.replica.roll_for_upload(leadership.epoch, base);
        let is_active = leadership.log()?.segments.last().is_some_and(|active| active.base == base);
        if is_active { Err(NO_DISK.to_owned()) } else { Ok(()) }
    })
}

/// The reason for an upload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A regular upload, which is skipped if the segment is no longer the next one.
    Next,
    /// The bucket has lost the objects of an earlier upload.
    Again,
}

/// Uploads the segment at `base`, and records its progress in `__remote_log_metadata`.
///
/// # Errors
/// The reason with the remedy.
pub(crate) async fn copy(leadership: &Leadership, base: Offset, purpose: Purpose) -> Result<(), String> {
    // `Leadership::run_while_current` cancels each of the following steps as soon as the leadership ends.
    let generation = leadership.run_while_current(leadership.shared.owner.confirm()).await?;
    leadership
        .run_while_current(Box::pin(descriptions::ensure(&leadership.shared, leadership.replica.id().topic)))
        .await?;
    let Some((source, segment)) = block_in_place(|| prepare(leadership, base, purpose))? else {
        return Ok(());
    };
    let shared = &*leadership.shared;
    let began = leadership.shared.clock.ticks();
    let counts = shared.counts.for_topic(&segment.topic);
    counts.copy_requests.add(1);
    let resets = shared.metadata.resets();
    // Never resend this record, because a late duplicate would bring the segment back after its deletion.
    leadership
        .run_while_current(shared.metadata.write(&[SegmentRecord::Added(segment.clone())], &|| false))
        .await?;
    let mut has_manifest = false;
    if let Err(reason) = upload(leadership, source, &segment, generation, &mut has_manifest).await {
        if leadership.is_current() {
            // Each attempt adds a segment to every broker's catalog, so the next one should wait until the
            // object store accepts writes again.
            shared.owner.require_heartbeat();
        }
        // Once the manifest may exist, keep the objects, because a later leader may find it and continue
        // after this segment.
        if !has_manifest {
            discard(shared, &segment).await;
        }
        return Err(reason);
    }
    // Confirm ownership again, so that any restore that takes over the bucket afterwards finds the manifest.
    // An earlier restore may have found it too, so the objects are kept even if the confirmation fails.
    leadership.run_while_current(shared.owner.confirm()).await?;
    // Replicas may rely on the objects from here on, even if the write seems to fail.
    let finished =
        SegmentRecord::change(&segment, SegmentState::CopyFinished, segment.broker, shared.clock.wall());
    leadership.run_while_current(shared.metadata.write(&[finished], &|| leadership.is_current())).await?;
    let state = shared.metadata.with_segments(segment.partition, |segments| segments.state(segment.id));
    // `None` means that the catalog is not ready, and `Some(None)` that it lacks the segment.
    if state != Some(Some(SegmentState::CopyFinished)) {
        // The catalog is reset and read again if its topic loses records. A segment that is missing after
        // that was not necessarily deleted, so its objects are kept.
        if state.is_some() && shared.metadata.resets() == resets {
            discard(shared, &segment).await;
        }
        return Err("the segment was deleted during its upload. It will be uploaded again".to_owned());
    }
    counts.copy_bytes.add(segment.size.into());
    let name = leadership.replica.name();
    let last = segment.offsets.end - 1;
    let ms = shared.clock.ticks().since(began);
    info!("Uploaded offsets {base} to {last} of {name} to the bucket: {} bytes in {ms} ms", segment.size);
    Ok(())
}

/// Returns the local segment at `base` and the metadata for its upload, or `None` if it is no longer the next
/// one to upload. May block on disk I/O.
fn prepare(
    leadership: &Leadership,
    base: Offset,
    purpose: Purpose,
) -> Result<Option<(SegmentUpload, RemoteSegment)>, String> {
    let Leadership { shared, replica, epoch, .. } = leadership;
    let log = leadership.log()?;
    let now = shared.clock.wall();
    // The driver has already checked the copy lag.
    let next = shared
        .metadata
        .with_segments(replica.id(), |all| all.next_copy(&local_log(&log), CopyLag::default(), now));
    if purpose == Purpose::Next && next.ok_or(NOT_READY)? != Some(base) {
        return Ok(None);
    }
    let stored = log.segments.iter().find(|one| one.base == base).ok_or("the segment is deleted")?;
    let source =
        replica.prepare_upload(*epoch, base).ok_or("the segment is deleted, or waits for a repair")?;
    let segment = RemoteSegment {
        id: shared.new_segment_id(),
        topic: Arc::clone(&replica.name().topic),
        partition: replica.id(),
        offsets: source.offsets.clone(),
        max_timestamp: stored.newest.0,
        size: u32::try_from(source.size).map_err(|_| "the segment has more than 4 GiB")?,
        epochs: source.end.epochs_from(base),
        has_no_aborts: source.end.aborted.is_empty(),
        custom: None,
        broker: shared.replicas.node(),
        started: now,
    };
    // A segment whose epochs do not match the log's up to its end would not count as uploaded, and would be
    // uploaded again forever.
    if segment.shared_end(&log.lineage) != segment.offsets.end {
        return Err(format!("the log has no leader epoch for offset {base}. Let another replica lead"));
    }
    Ok(Some((source, segment)))
}

/// Writes the three objects, the manifest last. Sets `has_manifest` once the manifest may exist.
async fn upload(
    leadership: &Leadership,
    source: SegmentUpload,
    segment: &RemoteSegment,
    generation: Generation,
    has_manifest: &mut bool,
) -> Result<(), String> {
    let bucket = &leadership.shared.bucket;
    let names = ObjectNames::for_segment(bucket.prefix(), segment).map_err(|error| error.to_string())?;
    let owned_leadership = leadership.clone();
    let log_upload = bucket.upload(&names.log);
    let runtime = Handle::current();
    let read = spawn_blocking(move || read_into(&owned_leadership, &source, log_upload, &runtime)).await;
    let (log_upload, indexes) = read.map_err(|error| error.to_string())??;
    let objects = async {
        log_upload.finish().await?;
        bucket.put(&names.indexes, indexes.bytes.clone()).await?;
        *has_manifest = true;
        bucket.put(&names.manifest, Manifest::encode(segment, &indexes, Some(generation))).await
    };
    leadership.run_while_current(async { Box::pin(objects).await.map_err(|error| error.to_string()) }).await
}

/// Reads and verifies the segment's batches, passes them to the upload, and builds the indexes. Blocks on the
/// disk and the bucket.
fn read_into(
    leadership: &Leadership,
    source: &SegmentUpload,
    mut log_upload: Upload,
    runtime: &Handle,
) -> Result<(Upload, EncodedIndexes), String> {
    let mut indexes = IndexBuilder::new(source.offsets.start);
    let mut written = Ok(());
    let read = source.read(|bytes, headers| {
        headers.iter().for_each(|header| indexes.add(header));
        written = runtime.block_on(leadership.run_while_current(async {
            take_quota(&leadership.shared, bytes.len()).await;
            log_upload.write(bytes).await.map_err(|error| error.to_string())
        }));
        if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    written?;
    match read {
        Ok(true) => Ok((
            log_upload,
            indexes.finish(source.end.epochs.entries(), &source.end.producers, &source.end.aborted),
        )),
        // The read was stopped early, so the bytes are not known to be valid.
        Ok(false) => Err(NO_DISK.to_owned()),
        Err(error) => Err(format!("the segment cannot be read ({error}). Check this broker's disk")),
    }
}

/// Waits until uploads are within their quota (KIP-956), and then counts `bytes` against it.
pub(crate) async fn take_quota(shared: &JobContext, bytes: usize) {
    loop {
        let config = shared.replicas.config();
        let now = shared.clock.ticks();
        match shared.copy_quota.delay_ms(&config.remote.copy_quota, now) {
            0 => return shared.copy_quota.record(&config.remote.copy_quota, now, bytes),
            delay => sleep(millis(delay.min(MAX_QUOTA_SLEEP_MS))).await,
        }
    }
}

/// Deletes the objects of an upload that no replica can rely on. The store may still complete a write that
/// has timed out, so the segment stays in the catalog, and expiry deletes its objects again later.
async fn discard(shared: &JobContext, segment: &RemoteSegment) {
    tokio::select! {
        biased;
        () = shared.stopped() => {}
        deleted = Box::pin(expiry::delete_objects(shared, segment, "its upload was abandoned")) => {
            if let Err(reason) = deleted {
                debug!("Cannot delete the objects of a failed upload yet: {reason}");
            }
        }
    }
}
