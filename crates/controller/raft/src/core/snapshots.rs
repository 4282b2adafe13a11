//! Writes snapshots of the committed metadata, and limits the size of a controller's two logs.
//!
//! `Core::process` calls `maintain_logs` after each batch of events. It has three independent tasks:
//!
//! - The Kafka-format metadata log is handled as in Kafka: a checkpoint file is written after enough bytes or
//!   time, or on request, and retention then deletes old checkpoints and the segments that are no longer
//!   needed.
//! - Raft's own log, whose batches are also in the metadata log, is *compacted*, which here means
//!   that its oldest entries are deleted.
//! - A follower that needs deleted entries gets a snapshot instead. That snapshot is built on demand and
//!   *offered*, that is, kept in memory for raft-rs to send, until it has become too old.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_records::batches;
use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::{LeaderEpoch, Millis, Offset};
use raft::eraftpb::Snapshot;

use super::{Core, decide::encode};
use crate::{RaftError, SnapshotId, checkpoint, control, store::CompactionPoint};

/// Maximum number of records in one batch of a snapshot. Large records make smaller batches.
const RECORDS_PER_BATCH: usize = 1000;

/// Time in ms for which requested snapshots are postponed after one did not fit on the disk.
const FULL_PAUSE_MS: i64 = 10_000;

/// State that decides when the next snapshot is due.
pub(super) struct SnapshotState {
    newest: Option<SnapshotId>,
    /// Bytes appended to the metadata log since the newest snapshot.
    pub(super) bytes: u64,
    /// Time when this process last wrote a snapshot, or when it started.
    since: Millis,
    /// Index of the snapshot that is kept in memory for followers.
    offered_index: u64,
    requested: bool,
    /// True if the last snapshot did not fit on the disk.
    was_skipped: bool,
}

impl SnapshotState {
    pub(super) fn new(newest: Option<SnapshotId>, bytes: u64, now: Millis) -> Self {
        Self { newest, bytes, since: now, offered_index: 0, requested: false, was_skipped: false }
    }

    pub(super) fn record_install(&mut self, id: SnapshotId) {
        self.newest = Some(id);
        self.bytes = 0;
    }
}

/// Evenly spaced points at which raft's log may be compacted.
pub(super) struct CompactionPoints {
    last: u64,
    step: u64,
    points: VecDeque<CompactionPoint>,
}

impl CompactionPoints {
    /// Records points after `start`, two for every `max_entries` entries.
    pub(super) fn new(start: CompactionPoint, max_entries: u64) -> Self {
        Self { last: start.index, step: (max_entries / 2).max(1), points: VecDeque::new() }
    }

    /// Records the end of an applied entry, if it is far enough from the last point.
    pub(super) fn entry_applied(&mut self, end: CompactionPoint) {
        if end.index >= self.last + self.step {
            self.last = end.index;
            self.points.push_back(end);
        }
    }

    /// Returns the newest point that still leaves enough entries for slow followers.
    fn take_due(&mut self) -> Option<CompactionPoint> {
        self.points.drain(..self.points.len().saturating_sub(2)).next_back()
    }
}

impl<M: StateMachine> Core<M> {
    /// Requests a snapshot of the committed state.
    pub fn request_snapshot(&mut self) {
        self.snapshots.requested = true;
    }

    /// Returns the time at which `metadata.log.max.snapshot.interval.ms` requires the next snapshot.
    pub(super) fn snapshot_due(&self) -> Option<Millis> {
        let interval = self.options.max_snapshot_interval_ms;
        (interval > 0 && self.snapshots.bytes > 0).then(|| self.snapshots.since.plus(interval))
    }

    /// Writes a snapshot if one is due or a follower needs it, and trims both logs.
    pub(super) fn maintain_logs(&mut self, ctx: &mut Ctx<'_>) -> Result<(), RaftError> {
        if self.raw_node.store().take_snapshot_request() && !self.is_in_transaction() {
            self.offer_snapshot(ctx)?;
        }
        let due = self.snapshot_due().is_some_and(|at| at <= ctx.now);
        let is_postponed = self.snapshots.was_skipped && ctx.now.since(self.snapshots.since) < FULL_PAUSE_MS;
        if (self.snapshots.requested && !is_postponed)
            || due
            || self.snapshots.bytes > self.options.max_bytes_between_snapshots
        {
            self.write_snapshot(ctx)?;
        }
        if let Some(compaction_point) = self.compaction_points.take_due() {
            debug_assert!(compaction_point.index <= self.applied.0, "only applied entries are deleted");
            // After raft's log is compacted, the metadata log has the only copy of the removed entries, so it
            // must be synced first.
            self.log.sync()?;
            self.raw_node.mut_store().compact(compaction_point)?;
        }
        // Free the snapshot for followers once it is more than `max_entries` entries old.
        if self.raw_node.store().has_snapshot()
            && self.applied.0 > self.snapshots.offered_index + self.options.max_entries
        {
            self.raw_node.mut_store().drop_snapshot();
        }
        Ok(())
    }

    fn is_in_transaction(&self) -> bool {
        (self.codec.is_in_transaction)(self.machine.committed())
    }

    /// Keeps a snapshot in memory for followers that lag too far. Raft sends it on its next attempt.
    fn offer_snapshot(&mut self, ctx: &Ctx<'_>) -> Result<(), RaftError> {
        let (id, batches) = self.snapshot_now(ctx.wall)?;
        let mut snapshot = Snapshot { data: frame_snapshot(id, &batches), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = self.applied;
        metadata.set_conf_state(self.raw_node.store().conf_state().clone());
        self.snapshots.offered_index = self.applied.0;
        self.raw_node.mut_store().offer_snapshot(snapshot);
        Ok(())
    }

    /// Returns the committed state as the batches of a checkpoint file.
    fn snapshot_now(&self, at: Millis) -> Result<(SnapshotId, Vec<Bytes>), RaftError> {
        let id = SnapshotId { end_offset: self.high_watermark, epoch: self.last_epoch };
        let records = (self.codec.snapshot)(self.machine.committed());
        let mut batches = Vec::new();
        for records in records.chunks(RECORDS_PER_BATCH) {
            encode(&self.codec, records, at, &mut batches)
                .map_err(|why| RaftError::InvalidRecords { offset: id.end_offset, why })?;
        }
        let batches = batches.into_iter().map(|(_, batch)| batch);
        Ok((id, checkpoint::assemble(&self.membership, batches, self.last_timestamp, at)))
    }

    /// Writes a checkpoint file, unless the newest one covers the whole log already. Within a metadata
    /// transaction, it only requests one.
    fn write_snapshot(&mut self, ctx: &Ctx<'_>) -> Result<(), RaftError> {
        self.snapshots.requested = self.is_in_transaction();
        self.snapshots.since = ctx.now;
        if self.snapshots.requested {
            return Ok(());
        }
        let (id, batches) = self.snapshot_now(ctx.wall)?;
        if id.end_offset == 0 || self.snapshots.newest == Some(id) {
            return Ok(());
        }
        self.log.sync()?;
        self.snapshots.was_skipped = !self.files.write_unless_full(id, &batches)?;
        if self.snapshots.was_skipped {
            // No record is lost, because the log still has them all. A nonzero count keeps the snapshot
            // interval running, so that the write is tried again.
            self.snapshots.bytes = 1;
        } else {
            self.snapshots.newest = Some(id);
            self.snapshots.bytes = 0;
        }
        self.apply_retention(ctx.wall)
    }

    /// Deletes the oldest snapshots while the retention limits are exceeded, each together with the part of
    /// the log that the next snapshot covers.
    fn apply_retention(&mut self, wall: Millis) -> Result<(), RaftError> {
        let mut snapshots: VecDeque<SnapshotId> = self.files.snapshots()?.into();
        while let (Some(oldest), Some(next)) = (snapshots.front().copied(), snapshots.get(1).copied()) {
            if !self.is_too_old(oldest, wall)? && !self.exceeds_retention_bytes(&snapshots)? {
                break;
            }
            // The log must still reach back to the newest snapshot, because recovery starts there.
            self.log.advance_start(next.end_offset)?;
            self.files.remove(oldest)?;
            snapshots.pop_front();
        }
        Ok(())
    }

    /// True if log and snapshots together exceed `metadata.max.retention.bytes`.
    fn exceeds_retention_bytes(&self, snapshots: &VecDeque<SnapshotId>) -> Result<bool, RaftError> {
        let Ok(max_bytes) = u64::try_from(self.options.retention_bytes) else { return Ok(false) };
        let mut bytes = self.log.size();
        for id in snapshots {
            bytes += self.files.size(*id)?;
        }
        Ok(bytes > max_bytes)
    }

    /// True if a snapshot is older than `metadata.max.retention.ms`. The age counts from the append time of
    /// its last record.
    fn is_too_old(&self, id: SnapshotId, wall: Millis) -> Result<bool, RaftError> {
        if self.options.retention_ms < 0 {
            return Ok(false);
        }
        let written = batches(self.files.read(id)?).next().and_then(Result::ok);
        let written = written.as_ref().and_then(control::last_contained).unwrap_or(wall);
        Ok(wall.since(written) > self.options.retention_ms)
    }
}

/// Encodes a snapshot for a follower: end offset, epoch, then the checkpoint file.
fn frame_snapshot(id: SnapshotId, batches: &[Bytes]) -> Vec<u8> {
    let mut data = BytesMut::new();
    data.put_i64(id.end_offset);
    data.put_i32(id.epoch);
    batches.iter().for_each(|batch| data.put_slice(batch));
    data.into()
}

/// Decodes the result of [`frame_snapshot`] into the snapshot's id and the checkpoint file.
pub(super) fn parse_snapshot(data: &[u8]) -> Result<(SnapshotId, Bytes), RaftError> {
    let bad = || RaftError::InvalidRecords { offset: -1, why: "snapshot is shorter than its header".into() };
    let (end_offset, rest) = data.split_first_chunk::<8>().ok_or_else(bad)?;
    let (epoch, rest) = rest.split_first_chunk::<4>().ok_or_else(bad)?;
    let id = SnapshotId {
        end_offset: Offset::from_be_bytes(*end_offset),
        epoch: LeaderEpoch::from_be_bytes(*epoch),
    };
    Ok((id, Bytes::copy_from_slice(rest)))
}
