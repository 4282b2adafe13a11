//! The leader's part in tiered storage: segments to copy, and the log start.

use std::{
    collections::BTreeMap,
    ops::{ControlFlow, Range},
    sync::{Arc, atomic::Ordering},
};

use ottla_records::BatchHeader;
use ottla_storage::{Fault, Piece, SealedSegment, Transfers};
use ottla_storage_core::{
    Lineage, SegmentEnd,
    retention::{RetentionLimits, StoredSegment},
};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset};

use crate::{
    DiskState, Replica,
    partition::{Owned, retention},
};

/// Bytes of a segment that are read at a time. They stay in the processor's cache for the checksums and the
/// copy.
const STEP_BYTES: usize = 512 << 10;

/// The state of a leader's log at one moment.
#[derive(Clone, Debug)]
pub struct LeaderLog {
    /// The epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// Offsets and epochs.
    pub lineage: Lineage,
    /// Segments on disk, in ascending order. The last one is active.
    pub segments: Vec<StoredSegment>,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// The limits of the whole log, remote and local.
    pub retention: RetentionLimits,
}

/// A sealed segment, with all that its copy needs.
#[derive(Debug)]
pub struct SegmentCopy {
    /// From its base offset to the base offset of the next segment.
    pub offsets: Range<Offset>,
    /// Size in bytes.
    pub size: u64,
    /// The state of the log at its end.
    pub end: SegmentEnd,
    replica: Arc<Replica>,
    sealed: SealedSegment,
}

fn leads(owned: &Owned, epoch: LeaderEpoch) -> bool {
    owned.partition.leads() == Some(epoch)
}

impl Replica {
    /// Returns the state of the log. `None` if this broker does not lead, or its disk does not answer.
    #[must_use]
    pub fn leader_log(&self) -> Option<LeaderLog> {
        let now = self.clock.wall();
        let retention = retention::limits(&self.settings.load());
        self.with_unless(DiskState::Stalls, |owned| {
            let leader_epoch = owned.partition.leads()?;
            Some(LeaderLog {
                leader_epoch,
                segments: self.stored_segments(owned, now)?,
                lineage: owned.partition.lineage(),
                last_stable_offset: owned.partition.last_stable_offset(),
                retention,
            })
        })?
    }

    /// Returns the timestamp of the first batch in each segment that has one, by base offset.
    #[must_use]
    pub fn first_timestamps(&self) -> BTreeMap<Offset, Millis> {
        let segments = self.place().reader.segments().into_iter().filter(|one| one.first_timestamp >= 0);
        segments.map(|one| (one.base_offset, Millis(one.first_timestamp))).collect()
    }

    /// Prepares the copy of the sealed segment at `base`. May wait for the disk. `None` if this broker does
    /// not lead in `epoch`, the segment is gone, or a repair must restore a marker first.
    #[must_use]
    pub fn segment_copy(self: &Arc<Self>, epoch: LeaderEpoch, base: Offset) -> Option<SegmentCopy> {
        let sealed =
            self.place().reader.sealed_segments(base + 1).pop().filter(|one| one.base_offset() == base)?;
        let offsets = base..sealed.end();
        self.with(|owned| {
            if !leads(owned, epoch)
                || self.may_lack_aborts.load(Ordering::Acquire)
                || owned.partition.local_start() >= offsets.end
                // Readers would take an open transaction for an aborted one.
                || owned.partition.producers().open_before(offsets.end).next().is_some()
            {
                return None;
            }
            let aborted = self.aborted_in(owned, offsets.clone())?;
            let end =
                SegmentEnd::of(owned.partition.epochs(), owned.partition.producers(), offsets.end, aborted);
            let size = sealed.size();
            let replica = Arc::clone(self);
            Some(SegmentCopy { offsets, size, end, replica, sealed })
        })
    }

    /// Seals the active segment if it begins at `base`, and this broker leads in `epoch`. May wait for the
    /// disk.
    pub fn roll_for_copy(&self, epoch: LeaderEpoch, base: Offset) {
        self.with(|owned| {
            let is_due = leads(owned, epoch) && self.place().reader.sealed_end() == base;
            if let Some(log) = &mut owned.log
                && is_due
            {
                let _ = self.on_disk(|| log.roll());
            }
        });
    }

    /// Moves the log start to `to` if it is lower, and syncs it. May wait for the disk. False if this broker
    /// does not lead in `epoch`, or the disk fails.
    #[must_use]
    pub fn expire_remote(&self, epoch: LeaderEpoch, to: Offset) -> bool {
        let advance = |owned: &mut Owned| leads(owned, epoch).then(|| self.advance_log_start(owned, to));
        // A replica on a hung disk does not hear of new leaders.
        let Some(wakeup) = (!self.is_offline()).then(|| self.with(advance)).flatten() else { return false };
        self.wake(wakeup);
        self.view().log_start >= to && self.sync_log_start()
    }
}

/// Reads without pauses. The receiver of the bytes sets the pace.
struct Steps;

impl Transfers for Steps {
    type End = Fault;

    fn next_bytes(&self) -> usize {
        STEP_BYTES
    }

    fn transferred(&self, _: usize) -> Result<(), Fault> {
        Ok(())
    }
}

impl SegmentCopy {
    /// Reads the segment, and waits for the disk. Passes runs of whole batches to `each`, with their headers.
    /// Returns false if `each` has ended the reading. Offsets and epochs are verified last, so only
    /// `Ok(true)` proves the bytes.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` after damage, whose repair then begins. `NOT_LEADER_OR_FOLLOWER` if the segment
    /// is gone.
    pub fn read(
        &self,
        mut each: impl FnMut(&[u8], &[BatchHeader]) -> ControlFlow<()>,
    ) -> Result<bool, ErrorCode> {
        let mut buffer = Vec::new();
        let mut headers = Vec::new();
        let read = self.sealed.read(&Steps, &mut buffer, |piece: Piece<'_>| {
            piece.verify()?;
            headers.clear();
            headers.extend(piece.batches().map(|(_, header, _)| header));
            Ok(each(piece.bytes, &headers))
        });
        if SealedSegment::are_outdated(std::slice::from_ref(&self.sealed)) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        read.map_err(|fault| {
            self.replica.fail(&fault);
            ErrorCode::KAFKA_STORAGE_ERROR
        })
    }
}
