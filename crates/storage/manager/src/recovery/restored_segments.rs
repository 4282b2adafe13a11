//! Handles segment files that are older than the first segment in the checkpoint.
//!
//! An operator may have moved such files away to free disk space and then restored them, or they may be left
//! over from an interrupted deletion. Intact files that lead up to the log without a gap become part of it
//! again, unless their records were deleted on purpose. Leftovers are removed, and all other files move to a
//! `-stray` directory.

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

/// Adds the older files that lead up to the log to its checkpoint, and takes all other older files out of
/// `listing`. `deleted_before` is the log start that the broker stored before it deleted segments itself.
pub(crate) fn adopt_or_discard(
    (partition, dir, start): (&TopicPartition, &Path, LastShutdown),
    deleted_before: Option<Offset>,
    checkpoint: &mut Checkpoint,
    listing: &mut Listing,
    cleanup: &mut Cleanup,
) -> Result<(), StorageError> {
    let first = checkpoint.segments[0].base;
    let mut older = listing.segments.partition_point(|&(base, _)| base < first);
    // A log start inside a segment always comes from a deliberate deletion, and it is the only kind that
    // Kafka stores.
    let deleted_before =
        deleted_before.unwrap_or(if checkpoint.log_start > first { checkpoint.log_start } else { 0 });
    let is_metadata = &*partition.topic == METADATA_TOPIC;
    while let Some(&(base, size)) = listing.segments[..older].last()
        && deleted_before < checkpoint.segments[0].base
        && !is_metadata
        && prepend(&SegmentFile { path: dir.join(names::segment(base)), base, size }, checkpoint)?
    {
        checkpoint.log_start = deleted_before.max(base);
        older -= 1;
    }
    // A crash can interrupt a deletion, and a power failure can undo it.
    let was_deleting = is_metadata || (start == LastShutdown::Unclean && checkpoint.dir_unsynced);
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
    // The epochs of a tiered log reach further back than its files.
    if checkpoint.epochs.first().is_some_and(|(_, start)| *start <= file.base) {
        epochs.clone_from(&checkpoint.epochs);
    }
    if !is_intact || end != next.base || !epochs.is_sorted() {
        return Ok(false);
    }
    let record = SegmentRecord {
        base: file.base,
        size: UNVERIFIED,
        max_timestamp: NO_TIMESTAMP,
        first_timestamp: NO_TIMESTAMP,
        ..next
    };
    checkpoint.segments.insert(0, record);
    checkpoint.epochs = epochs;
    checkpoint.forget_producers();
    Ok(true)
}
