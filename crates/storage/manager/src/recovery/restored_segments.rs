//! Handles segment files that recovery finds before the first segment in a log's checkpoint, which is the
//! log's state as last written to the RocksDB store.
//!
//! An operator may have moved such files away to free disk space and then put them back, or they may be left
//! over from a deletion that a crash interrupted. Each file ends up in one of three ways:
//!
//! - It becomes part of the log again if it is intact, leads up to the log without a gap, and its records
//!   were not deleted on purpose, as by retention or `DeleteRecords`.
//! - It is removed if it is empty or is a leftover of a deletion.
//! - Otherwise it moves to a `-stray` directory, where it is kept for the operator.

use std::path::Path;

use ottla_types::{LeaderEpoch, METADATA_TOPIC, Offset, TopicPartition};

use crate::{
    error::StorageError,
    log::{
        checkpoint::{Checkpoint, SegmentRecord, UNVERIFIED},
        state::NO_TIMESTAMP,
    },
    names,
    recovery::cleanup::Cleanup,
    segment::{inspect::SegmentFile, partition_files::Listing},
    store::clean_shutdown::LastShutdown,
};

/// Adds the older files that lead up to the log to `checkpoint`, and moves all other older files from
/// `listing` to `cleanup`. `deleted_before` is the log start offset that the broker stored when it last
/// deleted records on purpose, if it has stored one.
pub(crate) fn adopt_or_discard(
    (partition, dir, last_shutdown): (&TopicPartition, &Path, LastShutdown),
    deleted_before: Option<Offset>,
    checkpoint: &mut Checkpoint,
    listing: &mut Listing,
    cleanup: &mut Cleanup,
) -> Result<(), StorageError> {
    let first = checkpoint.segments[0].base;
    let mut older = listing.segments.partition_point(|&(base, _)| base < first);
    // Without a stored offset, the checkpoint's log start may still prove a deliberate deletion. A log start
    // at the base of the first segment does not, because missing files have the same effect. A log start
    // inside that segment does, and Kafka likewise lists only such log starts in
    // `log-start-offset-checkpoint`.
    let deleted_before =
        deleted_before.unwrap_or(if checkpoint.log_start > first { checkpoint.log_start } else { 0 });
    let is_metadata = &*partition.topic == METADATA_TOPIC;
    // Adopt the older files from the newest backward, as long as they have records that were not deleted on
    // purpose.
    while let Some(&(base, size)) = listing.segments[..older].last()
        && deleted_before < checkpoint.segments[0].base
        && !is_metadata
        && prepend(&SegmentFile { path: dir.join(names::segment(base)), base, size }, checkpoint)?
    {
        checkpoint.log_start = deleted_before.max(base);
        older -= 1;
    }
    // Files can only be leftovers if the broker crashed before it had synced the directory after a deletion,
    // because the crash may have interrupted the deletion, or a power failure undone it. Older files of the
    // metadata log always count as leftovers.
    let was_deleting = is_metadata || (last_shutdown == LastShutdown::Unclean && checkpoint.dir_unsynced);
    let older: Vec<_> = listing.segments.drain(..older).collect();
    let ends = older.iter().skip(1).map(|&(next, _)| next).chain([checkpoint.segments[0].base]);
    for (&(base, size), end) in older.iter().zip(ends) {
        if size == 0 || (was_deleting && (is_metadata || end <= deleted_before)) {
            cleanup.removed.push((base, "it is before the log start"));
        } else {
            cleanup.strays.push(base);
        }
    }
    Ok(())
}

/// Makes `file` the first segment of the checkpoint. Returns false if it is corrupt, or does not end where
/// the log begins.
fn prepend(file: &SegmentFile, checkpoint: &mut Checkpoint) -> Result<bool, StorageError> {
    let mut epochs: Vec<(LeaderEpoch, Offset)> = Vec::new();
    let mut end = file.base;
    let is_intact = file.read(&mut |batch| {
        epochs.push((batch.header.partition_leader_epoch, batch.header.base_offset));
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        end = batch.header.next_offset();
    })?;
    let next = checkpoint.segments[0];
    epochs.extend(&checkpoint.epochs);
    epochs.dedup_by_key(|(epoch, _)| *epoch);
    // The leader epochs of a tiered log also cover its remote records, so they may include this file already.
    if checkpoint.epochs.first().is_some_and(|(_, start)| *start <= file.base) {
        epochs.clone_from(&checkpoint.epochs);
    }
    if !is_intact || end != next.base || !epochs.is_sorted() {
        return Ok(false);
    }
    let record = SegmentRecord {
        base: file.base,
        // This size makes recovery read the file and build its index.
        size: UNVERIFIED,
        max_timestamp: NO_TIMESTAMP,
        first_timestamp: NO_TIMESTAMP,
        ..next
    };
    checkpoint.segments.insert(0, record);
    checkpoint.epochs = epochs;
    // The stored producer snapshots and aborted transactions may lack the batches of this file, so have
    // recovery rebuild them from the log.
    checkpoint.forget_producers();
    Ok(true)
}
