//! Restores the state of a log's idempotent and transactional producers at the end of recovery.
//!
//! The log does not keep that state itself. The code that loads the log rebuilds it in a [`PartitionLoader`],
//! to which [`restore`] passes a snapshot and then the batches after it. The starting point is the first of
//! these that is available:
//!
//! 1. A snapshot that was saved in the log directory's RocksDB database ("the store") with the log's last
//!    checkpoint. There are two, the latest one and an older one whose batches were all synced, because a
//!    snapshot is unusable if it includes batches that a crash may have lost.
//! 2. The snapshot at the log start offset.
//! 3. No snapshot, in which case the whole log is replayed.
//!
//! An empty snapshot means that no batch before its offset had a producer id.

use std::ops::Range;

use bytes::Bytes;
use ottla_records::{Batch, BatchHeader};
use ottla_types::Offset;

use crate::{
    error::{Operation, StorageError},
    log::{
        Log,
        checkpoint::{self, Checkpoint},
        reader::{LogReader, verify::SKIP_ALL, view::SegmentView},
        state::ProducerSnapshots,
    },
    names::{LATEST_SLOT, SYNCED_SLOT},
    recovery::loader::PartitionLoader,
    segment::scan::{HEADER_WINDOW, Scanner},
};

/// Receives the header of each batch, and the whole of a control batch.
type Visit<'a> = dyn FnMut(&BatchHeader, Option<&Batch>) + 'a;

/// What the verification during recovery found out that matters for the producer state.
#[derive(Default)]
pub(crate) struct ProducerScanResult {
    /// Batches from this offset on do not affect the producer state, and need not be read again.
    pub(crate) replay_end: Offset,
    /// True if a corrupt batch was kept in the log.
    pub(crate) has_corruption: bool,
}

/// Passes the newest valid producer snapshot to `loader`, and then the batches that came after it. `known` is
/// the log's checkpoint, if it has a valid one.
pub(crate) fn restore(
    log: &Log,
    known: Option<&Checkpoint>,
    producer_scan: &ProducerScanResult,
    loader: &mut dyn PartitionLoader,
) -> Result<(), StorageError> {
    let ProducerScanResult { replay_end, has_corruption } = *producer_scan;
    let reader = &log.reader();
    let log_start = reader.log_start();
    let log_end = reader.log_end();
    let mut snapshots = match known {
        Some(checkpoint) => valid_snapshots(reader, checkpoint, checkpoint.recovery_point.min(log_end))?,
        None => ProducerSnapshots::default(),
    };
    if log_start > 0 && snapshots.latest.as_ref().is_none_or(|(offset, _)| *offset <= log_start) {
        // A snapshot before the log start is useless, because the batches between the two may be deleted. A
        // snapshot at the log start can have open transactions. As in Kafka, they are dropped at startup,
        // unless their records are in remote storage.
        let latest = reader.producers_at_start()?.map(|producers| (log_start, producers));
        snapshots = ProducerSnapshots { latest, version: 1, ..ProducerSnapshots::default() };
    }
    let restored = snapshots.latest.as_ref().filter(|(offset, bytes)| loader.restore(*offset, bytes));
    let from = restored.map_or(log_start, |(offset, _)| *offset);
    let replays_whole_log = restored.is_none();
    let visit: &mut Visit<'_> = &mut |header, control| loader.batch(header, control);
    let has_producer_batch = match known.is_some() || has_corruption {
        true => replay_verified(reader, from..replay_end, visit)?,
        // Without a checkpoint, recovery has just built the index from these same batch headers, so verifying
        // them against the index would find nothing.
        false => replay(reader, from..replay_end, visit)?,
    };
    if replays_whole_log {
        // Without any batch from a producer with an id, an empty snapshot saves the next startup this replay.
        snapshots.latest = (!has_producer_batch).then(|| (log_end, Bytes::new()));
        snapshots.synced = None;
        snapshots.version = 1;
    }
    snapshots.covers_log_end = !has_producer_batch;
    reader.state.write().snapshots = snapshots;
    Ok(())
}

/// Returns the checkpoint's snapshots that cover no batch after `valid_to`. After that offset, the log may
/// contain other batches than those in the snapshot.
pub(crate) fn valid_snapshots(
    reader: &LogReader,
    checkpoint: &Checkpoint,
    valid_to: Offset,
) -> Result<ProducerSnapshots, StorageError> {
    let mut snapshots = ProducerSnapshots::default();
    let mut newest = None;
    for (slot, offset) in
        [(SYNCED_SLOT, checkpoint.synced_snapshot), (LATEST_SLOT, checkpoint.latest_snapshot)]
    {
        let Some(offset) = offset else { continue };
        let Some(bytes) = checkpoint::read_snapshot(&reader.shared.store, reader.partition(), slot)? else {
            continue;
        };
        let covers_log_end = slot == LATEST_SLOT && checkpoint.snapshot_covers_log_end;
        let offset = match offset <= valid_to {
            // No producer with an id wrote between the snapshot and the checkpoint's log end, so the snapshot
            // also holds at that later offset.
            true if covers_log_end => offset.max(checkpoint.log_end.min(valid_to)),
            true => offset,
            // An empty snapshot means that no producer with an id has written, so it is also valid for every
            // earlier offset.
            false if bytes.is_empty() => valid_to,
            false => continue,
        };
        if slot == SYNCED_SLOT {
            snapshots.synced = Some((offset, bytes.clone()));
        }
        snapshots.latest = Some((offset, bytes));
        newest = Some(slot);
    }
    // A version other than 0 makes the next checkpoint write the snapshots again, which is needed unless the
    // store's `LATEST_SLOT` slot was usable.
    snapshots.version = u32::from(newest != Some(LATEST_SLOT));
    Ok(snapshots)
}

/// Same as [`replay`], but skips corrupt batches, which [`LogReader::corruption`] then reports.
pub(crate) fn replay_verified(
    reader: &LogReader,
    offsets: Range<Offset>,
    visit: &mut Visit<'_>,
) -> Result<bool, StorageError> {
    let mut has_producer_batch = false;
    for view in reader.views().iter().filter(|view| overlaps(view, &offsets)) {
        let start = reader.indexed_batch_for(view, offsets.start)?.map_or(0, |(position, _)| position);
        reader.walk(view, (start, SKIP_ALL), |scanner, at, header| {
            if header.base_offset < offsets.end && header.next_offset() > offsets.start {
                has_producer_batch |= visit_batch(reader, scanner, view, at, header, visit)?;
            }
            // `Some` ends the walk.
            Ok((header.next_offset() >= offsets.end).then_some(()))
        })?;
    }
    // The corrupt batches may have come from producers with ids.
    Ok(has_producer_batch || !reader.corruption().is_empty())
}

fn overlaps(view: &SegmentView, offsets: &Range<Offset>) -> bool {
    view.size > 0 && view.handle.base.max(offsets.start) < view.end.min(offsets.end)
}

/// Passes a batch to `visit`. Returns true if it came from a producer with an id.
fn visit_batch(
    reader: &LogReader,
    scanner: &mut Scanner<'_>,
    view: &SegmentView,
    at: u64,
    header: BatchHeader,
    visit: &mut Visit<'_>,
) -> Result<bool, StorageError> {
    let control = header.is_control().then(|| reader.batch(scanner, view, at, header)).transpose()?;
    visit(&header, control.as_ref());
    Ok(header.has_producer_id())
}

/// Passes every batch in `offsets` to `visit`. Returns true if one of them came from a producer with an
/// id. At a corrupt control batch, it continues with [`replay_verified`].
fn replay(reader: &LogReader, offsets: Range<Offset>, visit: &mut Visit<'_>) -> Result<bool, StorageError> {
    let from = offsets.start;
    let mut has_producer_batch = false;
    for view in reader.views().into_iter().filter(|view| overlaps(view, &offsets)) {
        let file = reader.open_segment(&view.handle)?;
        let mut window = Vec::new();
        let mut scanner = Scanner::new(&file, view.size, HEADER_WINDOW, &mut window);
        let mut at = reader.indexed_batch_for(&view, from)?.map_or(0, |(position, _)| position);
        while let Some(header) = reader.header(&mut scanner, &view, at)?
            && header.base_offset < offsets.end
        {
            let read = |e| StorageError::io(Operation::Read, reader.segment_path(view.handle.base))(e);
            if header.is_control() && !scanner.is_checksum_valid(at, &header).map_err(read)? {
                return Ok(replay_verified(reader, header.base_offset.max(from)..offsets.end, visit)?
                    || has_producer_batch);
            }
            if header.next_offset() > from {
                has_producer_batch |= visit_batch(reader, &mut scanner, &view, at, header, visit)?;
            }
            at += header.size_in_bytes() as u64;
        }
    }
    Ok(has_producer_batch)
}
