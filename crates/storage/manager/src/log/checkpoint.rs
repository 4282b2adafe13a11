//! Encodes the state of one log as a checkpoint, and writes it to the log directory's RocksDB database (the
//! *index store*, or just the store).
//!
//! A [`Checkpoint`] is Ottla's own record, separate from Kafka's checkpoint files. It lists the log's
//! offsets, segments and leader epochs, so that startup need not scan the whole log, and can tell when files
//! are missing. It describes all written batches, including unsynced ones, but recovery trusts it only up to
//! its recovery point, because a power failure or a failed sync may have lost later batches, and other
//! batches may have replaced them.
//!
//! The same RocksDB write batch also stores:
//!
//! - The segment indexes. That of a sealed segment is written once. That of the active segment is stored in
//!   *chunks*, so that a checkpoint only has to write its end.
//! - Two producer snapshots, if they have changed: the latest one, and the latest one whose batches are all
//!   synced, which stays valid after a power failure.
//!
//! The periodic checkpoint of a log directory calls [`stage`] for each changed log, commits the write batch,
//! and then calls [`mark_committed`]. [`write_to_store`] does all three for a single log, for operations that
//! cannot wait.
//!
//! The module also writes two of Kafka's files, `leader-epoch-checkpoint` and a producer snapshot, so that a
//! Kafka broker can take over the directory.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_types::{LeaderEpoch, Offset, TopicId, TopicPartition};

use crate::{
    disk::text,
    error::StorageError,
    log::{
        log_start::LogStart,
        reader::LogReader,
        state::{LogState, Segment, StoredIndexPrefix},
    },
    names::{self, LATEST_SLOT, SYNCED_SLOT},
    segment::{
        file_cache::{SealedIndex, SegmentHandle},
        index::{CHUNK, End, Index},
        partition_files,
    },
    store::{
        Changes, Family, Store,
        codec::{Reader, put_count, put_epochs},
    },
};

/// Version of the encoding.
const VERSION: u8 = 3;
/// Unused bytes after the version.
const RESERVED: [u8; 3] = [0; 3];
/// Stored as the size of a sealed segment that compaction was about to replace, so that recovery verifies its
/// file. It equals the size of an empty segment.
pub(crate) const UNVERIFIED: u64 = 0;

/// State of a log at its last checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) topic_id: TopicId,
    /// The first offset on disk, like Kafka's *local* log start offset. Unlike Kafka's log start offset, it
    /// ignores DeleteRecords and the records in remote storage.
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    pub(crate) recovery_point: Offset,
    /// True if the directory may not have been synced since files were removed.
    pub(crate) dir_unsynced: bool,
    /// Offsets of the two producer snapshots.
    pub(crate) latest_snapshot: Option<Offset>,
    pub(crate) synced_snapshot: Option<Offset>,
    /// True if no batch of a producer with an id came after the latest snapshot.
    pub(crate) snapshot_covers_log_end: bool,
    /// Number of entries of the active segment's index, which is stored in chunks.
    pub(crate) index_entries: usize,
    pub(crate) index_interval: u32,
    pub(crate) index_end: End,
    /// See [`LogReader::aborted_end`].
    pub(crate) aborted_end: Offset,
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// Segments in ascending order. The last one is active.
    pub(crate) segments: Vec<SegmentRecord>,
}

/// State of a segment at the last checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentRecord {
    pub(crate) base: Offset,
    pub(crate) size: u64,
    pub(crate) max_timestamp: i64,
    pub(crate) first_timestamp: i64,
    pub(crate) created: i64,
}

impl Checkpoint {
    fn from_state(state: &LogState, topic_id: TopicId) -> Self {
        let segments = state.segments.iter().map(|s| SegmentRecord {
            base: s.base,
            size: s.size,
            max_timestamp: s.max_timestamp,
            first_timestamp: s.first_timestamp,
            created: s.created,
        });
        let snapshots = &state.snapshots;
        Self {
            topic_id,
            log_start: state.log_start,
            log_end: state.log_end,
            recovery_point: state.recovery_point,
            dir_unsynced: state.dir_unsynced,
            latest_snapshot: snapshots.latest.as_ref().map(|(offset, _)| *offset),
            synced_snapshot: snapshots.synced.as_ref().map(|(offset, _)| *offset),
            snapshot_covers_log_end: snapshots.covers_log_end,
            index_entries: state.index.len(),
            index_interval: state.index.interval(),
            index_end: state.index.end(),
            aborted_end: state.aborted_end,
            epochs: state.epochs.entries().to_vec(),
            segments: segments.collect(),
        }
    }

    /// Returns the first offset that recovery must find in a segment file, considering only the segments from
    /// index `index` on. Skips segments of size 0, which are either empty or marked as [`UNVERIFIED`] because
    /// compaction was about to merge them. Either way, the file may be missing without any loss of records.
    pub(crate) fn first_required_offset(&self, index: usize) -> Offset {
        let needed = self.segments.iter().skip(index).find(|segment| segment.size != UNVERIFIED);
        needed.map_or(self.log_end, |segment| segment.base.min(self.log_end))
    }

    /// Drops the producer snapshots and aborted transactions, so that they are rebuilt from the batches.
    pub(crate) fn forget_producers(&mut self) {
        self.latest_snapshot = None;
        self.synced_snapshot = None;
        self.aborted_end = 0;
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(144 + self.epochs.len() * 12 + self.segments.len() * 40);
        out.push(VERSION);
        out.extend_from_slice(&RESERVED);
        out.push(u8::from(self.dir_unsynced));
        out.push(u8::from(self.snapshot_covers_log_end));
        out.extend_from_slice(self.topic_id.0.as_bytes());
        let snapshots = [self.latest_snapshot, self.synced_snapshot].map(|offset| offset.unwrap_or(-1));
        for number in [self.log_start, self.log_end, self.recovery_point, snapshots[0], snapshots[1]] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put_count(&mut out, self.index_entries);
        out.extend_from_slice(&self.index_interval.to_le_bytes());
        put_epochs(&mut out, &self.epochs);
        put_count(&mut out, self.segments.len());
        for s in &self.segments {
            out.extend_from_slice(&s.base.to_le_bytes());
            out.extend_from_slice(&s.size.to_le_bytes());
            for number in [s.max_timestamp, s.first_timestamp, s.created] {
                out.extend_from_slice(&number.to_le_bytes());
            }
        }
        self.index_end.put(&mut out);
        out.extend_from_slice(&self.aborted_end.to_le_bytes());
        out
    }

    /// Decodes a checkpoint. Returns `None` if the version is unknown or the bytes are corrupt.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        if reader.u8()? != VERSION || reader.bytes(RESERVED.len())? != RESERVED {
            return None;
        }
        let dir_unsynced = reader.u8()? == 1;
        let snapshot_covers_log_end = reader.u8()? == 1;
        let topic_id = TopicId(uuid::Uuid::from_slice(reader.bytes(16)?).ok()?);
        let log_start = reader.i64()?;
        let log_end = reader.i64()?;
        let recovery_point = reader.i64()?;
        let known = |offset: Offset| (offset >= 0).then_some(offset);
        let latest_snapshot = known(reader.i64()?);
        let synced_snapshot = known(reader.i64()?);
        let index_entries = usize::try_from(reader.u32()?).ok()?;
        let index_interval = reader.u32()?;
        let epochs = reader.epochs()?;
        let segment = |reader: &mut Reader<'_>| {
            Some(SegmentRecord {
                base: reader.i64()?,
                size: reader.u64()?,
                max_timestamp: reader.i64()?,
                first_timestamp: reader.i64()?,
                created: reader.i64()?,
            })
        };
        let segments: Vec<_> = (0..reader.count(40)?).map(|_| segment(&mut reader)).collect::<Option<_>>()?;
        let index_end = End::read(&mut reader)?;
        let aborted_end = reader.i64()?;
        if segments.is_empty() || !reader.0.is_empty() {
            return None;
        }
        Some(Self {
            topic_id,
            log_start,
            log_end,
            recovery_point,
            dir_unsynced,
            latest_snapshot,
            synced_snapshot,
            snapshot_covers_log_end,
            index_entries,
            index_interval,
            index_end,
            aborted_end,
            epochs,
            segments,
        })
    }
}

/// The updates to apply to a log's in-memory state once its checkpoint is committed.
pub(crate) struct PendingCheckpoint {
    stored_index: StoredIndexPrefix,
    /// The version of the producer snapshots that the store has after the commit.
    snapshots_version: u32,
    sealed: Vec<(Arc<SegmentHandle>, Arc<Index>)>,
    checkpoint: Checkpoint,
}

/// Adds the checkpoint of a log to `changes`. The caller must hold the log directory's checkpoint lock until
/// it has committed the changes and called [`mark_committed`].
pub(crate) fn stage(reader: &LogReader, state: &LogState, changes: &mut Changes<'_>) -> PendingCheckpoint {
    let partition = reader.partition();
    let mut checkpoint = Checkpoint::from_state(state, reader.topic_id());
    let snapshots = &state.snapshots;
    let snapshots_fit = reader.shared.has_room_for_producers(snapshots.unstored_bytes());
    if !snapshots_fit {
        // Without snapshots, the next startup rebuilds the producer state from the log.
        checkpoint.latest_snapshot = None;
        checkpoint.synced_snapshot = None;
    }
    changes.put(Family::Index, &names::checkpoint_key(partition), &checkpoint.to_bytes());
    stage_index(reader, state, changes);
    if snapshots_fit && snapshots.version != snapshots.stored_version {
        for (slot, snapshot) in [(LATEST_SLOT, &snapshots.latest), (SYNCED_SLOT, &snapshots.synced)] {
            let key = names::snapshot_key(partition, slot);
            match snapshot {
                Some((_, bytes)) => changes.put(Family::Index, &key, bytes),
                None => changes.delete(Family::Index, &key),
            }
        }
    }
    let mut sealed = Vec::new();
    let (_, all_but_active) = state.segments.split_last().expect("a log has a segment");
    for Segment { handle, .. } in all_but_active {
        if let SealedIndex::Unstored(index) = &*handle.index.lock() {
            changes.put(Family::Index, &names::sealed_key(partition, handle.base), &index.to_bytes());
            sealed.push((Arc::clone(handle), Arc::clone(index)));
        }
    }
    let active = state.active();
    let stored_index = StoredIndexPrefix {
        base: active.base,
        entries: state.index.len(),
        generation: state.index.generation(),
    };
    let snapshots_version = if snapshots_fit { snapshots.version } else { snapshots.stored_version };
    PendingCheckpoint { stored_index, snapshots_version, sealed, checkpoint }
}

/// Adds the chunks of the active segment's index that changed since the last checkpoint.
fn stage_index(reader: &LogReader, state: &LogState, changes: &mut Changes<'_>) {
    let partition = reader.partition();
    let base = state.active().base;
    let usable = state
        .stored_index
        .filter(|stored| stored.base == base && stored.generation == state.index.generation());
    let from = match usable {
        Some(stored) => {
            if stored.entries == state.index.len() {
                return;
            }
            stored.entries / CHUNK
        }
        None => {
            // The stored chunks (key family `a`) cannot be extended, so replace them all. A log with one
            // segment has no sealed indexes (`s`) either.
            let (from, to) = names::key_range(b'a', partition);
            changes.delete_range(Family::Index, &from, &to);
            if state.segments.len() == 1 {
                let (from, to) = names::key_range(b's', partition);
                changes.delete_range(Family::Index, &from, &to);
            }
            0
        }
    };
    for chunk in from..state.index.len().div_ceil(CHUNK) {
        let number = u32::try_from(chunk).expect("an index has few chunks");
        changes.put(
            Family::Index,
            &names::chunk_key(partition, base, number),
            &state.index.chunk_bytes(chunk),
        );
    }
}

/// Records in the log's state that the changes of [`stage`] are in the store.
pub(crate) fn mark_committed(reader: &LogReader, written: PendingCheckpoint) {
    {
        let mut state = reader.state.write();
        state.stored_index = Some(written.stored_index);
        state.snapshots.stored_version = written.snapshots_version;
    }
    for (handle, index) in written.sealed {
        reader.shared.keep_index(&index);
        *handle.index.lock() = SealedIndex::Stored(Arc::downgrade(&index));
    }
}

/// How the checkpoint of a single log is written.
#[derive(Clone, Copy)]
pub(crate) struct CheckpointOptions {
    /// Whether to write the log start offset too. For a tiered log, the caller must first make the producer
    /// snapshot at the first offset on disk the latest snapshot, because that one is stored with the offset.
    pub(crate) include_log_start: bool,
    /// Whether to sync the store, so that the checkpoint survives a power failure.
    pub(crate) sync: bool,
}

/// Calls [`write_to_store`], and then updates `leader-epoch-checkpoint`. If either fails, the log is marked
/// as dirty, so that the next checkpoint tries again. A failure to write the file is not returned, because
/// the store also contains the leader epochs.
pub(crate) fn write_with_epoch_file(
    reader: &Arc<LogReader>,
    options: CheckpointOptions,
) -> Result<(), StorageError> {
    write_to_store(reader, options).inspect_err(|_| reader.mark_dirty())?;
    if write_epochs(reader).is_err() {
        reader.mark_dirty();
    }
    Ok(())
}

/// True if the log has no `leader-epoch-checkpoint` yet. A checkpoint must be durable before that file is
/// created. If recovery finds the file without one, it assumes that the store was lost, and mistakes a gap
/// that a power failure has left among unsynced records for lost files.
pub(crate) fn lacks_epoch_file(reader: &LogReader) -> bool {
    !reader.path().join(names::EPOCHS).exists()
}

/// Writes one log's checkpoint to the store now. The caller must hold the log directory's checkpoint lock.
pub(crate) fn write_to_store(reader: &LogReader, options: CheckpointOptions) -> Result<(), StorageError> {
    let mut changes = reader.shared.store.changes();
    let pending = {
        let state = reader.state.read();
        if options.include_log_start {
            // A tiered log also stores the state of its producers as of its first offset on disk.
            let at_start = if state.remote_start.is_some() { state.snapshots.latest.as_ref() } else { None };
            let producers = at_start.map(|(_, producers)| producers.clone()).unwrap_or_default();
            LogStart::from_state(&state, producers).put(reader, &mut changes);
        }
        stage(reader, &state, &mut changes)
    };
    if options.sync {
        changes.commit_synced()?
    } else {
        changes.commit()?
    }
    mark_committed(reader, pending);
    Ok(())
}

/// Writes and syncs one log's checkpoint before compaction replaces the segments in `range`. If the process
/// dies during the replacement, recovery then verifies only the segments in `range`, whether they are the old
/// or the new ones. The caller must hold the log directory's checkpoint lock.
pub(crate) fn write_before_replacement(
    reader: &LogReader,
    range: &Range<Offset>,
) -> Result<(), StorageError> {
    let partition = reader.partition();
    let mut changes = reader.shared.store.changes();
    let pending = {
        let state = reader.state.read();
        let pending = stage(reader, &state, &mut changes);
        let mut checkpoint = pending.checkpoint.clone();
        for replaced in checkpoint.segments.iter_mut().filter(|segment| range.contains(&segment.base)) {
            replaced.size = UNVERIFIED;
            changes.delete(Family::Index, &names::sealed_key(partition, replaced.base));
        }
        changes.put(Family::Index, &names::checkpoint_key(partition), &checkpoint.to_bytes());
        pending
    };
    changes.commit_synced()?;
    mark_committed(reader, pending);
    write_epochs(reader)
}

/// Updates `leader-epoch-checkpoint`. Recovery can read the epochs of local records from their batches, so
/// the file is only synced if the log has records in remote storage. If the index store is lost, the epochs
/// in this file are the only sign that those records exist.
pub(crate) fn write_epochs(reader: &LogReader) -> Result<(), StorageError> {
    // A truncation and a checkpoint may write the file concurrently, and the older content must not replace
    // the newer.
    let _one_at_a_time = reader.writing_epochs.lock();
    let (epochs, has_remote) = {
        let mut state = reader.state.write();
        if !state.epochs_changed {
            return Ok(());
        }
        state.epochs_changed = false;
        (state.epochs.clone(), state.remote_start.is_some())
    };
    let path = reader.path().join(names::EPOCHS);
    let text = text::epochs_text(epochs.entries());
    let replaced =
        reader.shared.files.with_descriptor_retry(|| text::replace(&path, text.as_bytes(), has_remote));
    // The next checkpoint tries again.
    replaced.inspect_err(|_| reader.state.write().epochs_changed = true)
}

/// Writes an empty producer snapshot in Kafka's format at the log start offset, so that a Kafka broker that
/// takes over the directory rebuilds its producer state from the whole log. Without any snapshot, Kafka would
/// assume that a cleanly closed log has no producers.
pub(crate) fn ensure_kafka_snapshot(reader: &LogReader) -> Result<(), StorageError> {
    // A tiered log needs the real state at its first offset on disk (`log_start`) instead, because
    // transactions may have begun in the remote records.
    if reader.state.read().remote_start.is_some() {
        let is_there = reader.path().join(names::kafka_snapshot(reader.log_start())).exists();
        return if is_there { Ok(()) } else { reader.write_kafka_snapshot_if_tiered() };
    }
    // No file is needed if the log is empty, or if no producer with an id has ever written to it.
    let (start, has_no_producers) = {
        let state = reader.state.read();
        let none = state.snapshots.covers_log_end
            && state.snapshots.latest.as_ref().is_some_and(|(_, blob)| blob.is_empty());
        (state.log_start, none || state.log_end == state.log_start)
    };
    if has_no_producers || partition_files::has_snapshot(&reader.path())? {
        return Ok(());
    }
    LogStart { offset: start, ..LogStart::default() }.write_kafka_snapshot(reader)
}

/// Reads one of Ottla's own producer snapshots from the index store. `slot` is [`LATEST_SLOT`] or
/// [`SYNCED_SLOT`].
pub(crate) fn read_snapshot(
    store: &Store,
    partition: &TopicPartition,
    slot: u8,
) -> Result<Option<Bytes>, StorageError> {
    Ok(store.get(Family::Index, &names::snapshot_key(partition, slot))?.map(Bytes::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_its_encoding_and_rejects_truncated_bytes() {
        let checkpoint = example();
        let bytes = checkpoint.to_bytes();
        assert_eq!(Checkpoint::from_bytes(&bytes), Some(checkpoint));
        for len in 0..bytes.len() {
            assert_eq!(Checkpoint::from_bytes(&bytes[..len]), None);
        }
        for at in 0..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[at] = 0xff;
            let _ = Checkpoint::from_bytes(&corrupt);
        }
    }

    fn example() -> Checkpoint {
        Checkpoint {
            topic_id: TopicId::METADATA,
            log_start: 3,
            log_end: 90,
            recovery_point: 80,
            dir_unsynced: true,
            latest_snapshot: Some(85),
            synced_snapshot: None,
            snapshot_covers_log_end: true,
            index_entries: 7,
            index_interval: 4096,
            index_end: End { relative: 30, position: 15, digest: 5, has_gaps: true },
            aborted_end: 70,
            epochs: vec![(0, 3), (4, 50)],
            segments: vec![
                SegmentRecord { base: 0, size: 5, max_timestamp: 9, first_timestamp: 8, created: 7 },
                SegmentRecord { base: 60, size: 15, max_timestamp: -1, first_timestamp: -1, created: 7 },
            ],
        }
    }
}
