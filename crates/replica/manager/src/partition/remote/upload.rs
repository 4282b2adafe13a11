//! The operations that tiered storage (KIP-405) performs on the log of a partition that this broker leads.
//!
//! `ottla-tiered-manager` takes a [`LeaderLog`], a copy of the log's current state, and decides from it what
//! to do:
//!
//! - To upload a sealed segment, which is any but the active one, it calls [`Replica::prepare_upload`] and
//!   then [`SegmentUpload::read`].
//! - To upload the records of the active segment, it first seals it with [`Replica::roll_for_upload`].
//! - Before it deletes expired remote segments, it advances the log start offset with
//!   [`Replica::expire_remote`].
//!
//! No lock is held between these calls, so they take the leader epoch in which the decision was made, and do
//! nothing if this broker no longer leads in it.

use std::{
    collections::BTreeMap,
    ops::{ControlFlow, Range},
    sync::{Arc, atomic::Ordering},
};

use ottla_records::BatchHeader;
use ottla_storage::{BatchChunk, IoThrottle, SealedSegment, StorageError};
use ottla_storage_core::{
    Lineage, SegmentEndState,
    retention::{RetentionLimits, RetentionSegment},
};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset};

use crate::{DiskState, Replica, partition::ReplicaState};

/// Number of bytes that are read from a segment at a time, few enough to stay in the CPU cache for the
/// checksums and the upload.
const STEP_BYTES: usize = 512 << 10;

/// The state of a leader's log at one moment.
#[derive(Clone, Debug)]
pub struct LeaderLog {
    /// The epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// Offsets and epochs.
    pub lineage: Lineage,
    /// Segments on disk, in ascending order. The last one is active.
    pub segments: Vec<RetentionSegment>,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// The retention limits of the whole log, remote and local.
    pub retention: RetentionLimits,
}

/// A sealed segment, with everything that is needed to upload it.
#[derive(Debug)]
pub struct SegmentUpload {
    /// From its base offset to the base offset of the next segment.
    pub offsets: Range<Offset>,
    /// Size in bytes.
    pub size: u64,
    /// The state of the log at the end of the segment.
    pub end: SegmentEndState,
    replica: Arc<Replica>,
    sealed: SealedSegment,
}

fn leads(state: &ReplicaState, epoch: LeaderEpoch) -> bool {
    state.partition.leads() == Some(epoch)
}

impl Replica {
    /// Returns the state of the log. `None` if this broker does not lead, or if its disk does not respond.
    #[must_use]
    pub fn leader_log(&self) -> Option<LeaderLog> {
        let now = self.clock.wall();
        let retention = self.retention_limits();
        self.with_unless(DiskState::Stalled, |state| {
            let leader_epoch = state.partition.leads()?;
            Some(LeaderLog {
                leader_epoch,
                segments: self.stored_segments(state, now)?,
                lineage: state.partition.lineage(),
                last_stable_offset: state.partition.last_stable_offset(),
                retention,
            })
        })?
    }

    /// Returns the timestamp of the first batch in each segment that has one, by base offset.
    #[must_use]
    pub fn first_timestamps(&self) -> BTreeMap<Offset, Millis> {
        let segments =
            self.location().reader.segments().into_iter().filter(|segment| segment.first_timestamp >= 0);
        segments.map(|segment| (segment.base_offset, Millis(segment.first_timestamp))).collect()
    }

    /// Prepares the upload of the sealed segment at `base`. May block on the disk. `None` if this broker does
    /// not lead in `epoch`, the segment is gone, or it has records of an open transaction. Also `None` while
    /// the list of aborted transactions may be incomplete because of a corrupt batch.
    #[must_use]
    pub fn prepare_upload(self: &Arc<Self>, epoch: LeaderEpoch, base: Offset) -> Option<SegmentUpload> {
        let reader = Arc::clone(&self.location().reader);
        let sealed =
            reader.sealed_segments(base + 1).pop().filter(|segment| segment.base_offset() == base)?;
        let offsets = base..sealed.end();
        // Otherwise a power failure could leave the log behind the bucket, and the partition would then need
        // object storage to find its end.
        reader.sync_up_to(offsets.end).inspect_err(|error| self.handle_storage_error(error)).ok()?;
        self.with(|state| {
            if !leads(state, epoch)
                || self.may_lack_aborts.load(Ordering::Acquire)
                || state.partition.local_start() >= offsets.end
                // Readers of the remote segment would mistake an open transaction for an aborted one.
                || state.partition.producers().open_before(offsets.end).next().is_some()
            {
                return None;
            }
            let aborted = self.aborted_in(state, offsets.clone())?;
            let partition = &state.partition;
            let end = SegmentEndState::of(partition.epochs(), partition.producers(), offsets.end, aborted);
            Some(SegmentUpload { offsets, size: sealed.size(), end, replica: Arc::clone(self), sealed })
        })
    }

    /// Seals the active segment if it begins at `base`, and this broker leads in `epoch`. May wait for the
    /// disk.
    pub fn roll_for_upload(&self, epoch: LeaderEpoch, base: Offset) {
        self.with(|state| {
            let is_due = leads(state, epoch) && self.location().reader.sealed_end() == base;
            if let Some(log) = &mut state.log
                && is_due
            {
                let _ = self.on_disk(|| log.roll());
            }
        });
    }

    /// Advances the log start offset to `to` if it is lower, and syncs it. May block on the disk. False if
    /// this broker does not lead in `epoch`, or if the disk fails.
    #[must_use]
    pub fn expire_remote(&self, epoch: LeaderEpoch, to: Offset) -> bool {
        // A replica on a hung disk is not told about new leaders, so it may wrongly think that it still
        // leads.
        if self.is_offline() {
            return false;
        }
        self.change(|state, effects| leads(state, epoch) && self.advance_log_start(state, effects, to))
            && self.sync_log_start()
    }
}

/// Reads a segment without throttling, because the receiver of the bytes sets the pace.
struct UnthrottledReads;

impl IoThrottle for UnthrottledReads {
    type Error = StorageError;

    fn next_bytes(&self) -> usize {
        STEP_BYTES
    }

    fn on_transferred(&self, _: usize) -> Result<(), StorageError> {
        Ok(())
    }
}

impl SegmentUpload {
    /// Reads the segment, blocking on the disk, and passes runs of whole batches to `on_batches`, along with
    /// their headers. Returns false if `on_batches` stopped the read. Offsets and epochs are verified last,
    /// so the bytes are known to be valid only after `Ok(true)`.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` if the segment is corrupt, which also starts its repair.
    /// `NOT_LEADER_OR_FOLLOWER` if the segment is gone.
    pub fn read(
        &self,
        mut on_batches: impl FnMut(&[u8], &[BatchHeader]) -> ControlFlow<()>,
    ) -> Result<bool, ErrorCode> {
        let mut buffer = Vec::new();
        let mut headers = Vec::new();
        let read = self.sealed.read(&UnthrottledReads, &mut buffer, |chunk: BatchChunk<'_>| {
            chunk.verify()?;
            headers.clear();
            headers.extend(chunk.batches().map(|(_, header, _)| header));
            Ok(on_batches(chunk.bytes, &headers))
        });
        // If the log was truncated or removed, or the segment deleted, a failed read is no sign of
        // corruption.
        if SealedSegment::are_outdated(std::slice::from_ref(&self.sealed)) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        read.map_err(|error| {
            self.replica.handle_storage_error(&error);
            ErrorCode::KAFKA_STORAGE_ERROR
        })
    }
}
