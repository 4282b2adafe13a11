//! Builds the batches that replace lost or corrupt records in a [salvage](super::salvage), in which an
//! operator has accepted their loss. Each range of discarded offsets is a *gap*.
//!
//! An empty batch is enough to keep the offsets of all other records. But a gap may have contained a commit
//! or abort marker, without which a transaction would take the outcome of its producer's next marker, and
//! that could commit aborted records. `gap_batches` therefore also puts synthetic markers into the gaps:
//!
//! 1. It replays the remaining batches, to find the transactions that are open at the start of each gap.
//! 2. It looks up their outcomes in the producer snapshot and the aborted transactions that were saved in the
//!    index store (RocksDB) before the loss.
//! 3. [`LostMarkers`] chooses the markers, and aborts the transactions whose outcome is unknown. If a gap has
//!    too few offsets for its markers, the salvage is refused.

use std::ops::Range;

use bytes::Bytes;
use ottla_records::{Batch, BatchHeader, StampedBatch};
use ottla_storage_core::{
    LeaderEpochs, ProducerTable, TransactionEnd,
    recovery::{KnownOutcomes, LostMarkers, SyntheticMarkers, placeholder_batches},
};
use ottla_types::{Offset, ProducerId};

use crate::{error::StorageError, log::Log, recovery::producers::replay_verified};

/// The placeholder batches and synthetic markers that replace lost records.
pub(crate) struct GapBatches {
    /// The batches of each gap.
    pub(crate) batches: Vec<Vec<StampedBatch>>,
    /// The transactions that are aborted because their outcome is unknown, each as the producer id and the
    /// offset of the synthetic marker.
    pub(crate) presumed_aborts: Vec<(ProducerId, Offset)>,
}

impl Log {
    /// Reads the log and returns the batches that fill `gaps`. The outcomes of transactions are taken from
    /// the producer `snapshot` and from the index store's aborted transactions before `stored_end`.
    pub(crate) fn gap_batches(
        &self,
        gaps: &[Range<Offset>],
        snapshot: Option<(Offset, Bytes)>,
        stored_end: Offset,
    ) -> Result<GapBatches, StorageError> {
        let reader = &self.reader;
        if let Some(gap) = gaps.iter().find(|gap| i32::try_from(gap.end - gap.start).is_err()) {
            let what = format!(
                "the lost offsets {} to {} are too many for one segment, so a salvage cannot fill them. \
                 Restore the files, or also discard the earlier segments by moving them out of the directory",
                gap.start,
                gap.end - 1
            );
            return Err(StorageError::Corrupt { path: reader.path(), what });
        }
        let at_start = reader.producers_at_start()?.and_then(|bytes| decode_producers(&bytes));
        let mut lost_markers = LostMarkers::new(&at_start.unwrap_or_default(), gaps.iter().cloned());
        let mut record = |header: &BatchHeader, control: Option<&Batch>| {
            lost_markers.record(&header.into(), control.and_then(TransactionEnd::of));
        };
        if !gaps.is_empty() {
            replay_verified(reader, self.log_start()..self.log_end(), &mut record)?;
        }
        let (end, producers) =
            snapshot.and_then(|(end, bytes)| Some((end, decode_producers(&bytes)?))).unwrap_or_default();
        let mut outcomes = KnownOutcomes { end, producers, stored: Vec::new() };
        // Add the stored aborted transactions that span each offset whose outcome is in question.
        for offset in lost_markers.offsets() {
            outcomes.stored.extend(reader.aborted(offset..offset + 1, stored_end)?);
        }
        let SyntheticMarkers { by_gap, undecided } = lost_markers.decide(&outcomes);
        if !undecided.is_empty() {
            let what = format!(
                "the lost offsets are too few for the markers of the producers {undecided:?}, so a salvage \
                 could commit aborted records. Restore the files, or also discard the earlier segments by \
                 moving them out of the directory"
            );
            return Err(StorageError::Corrupt { path: reader.path(), what });
        }
        let epochs = LeaderEpochs::new(self.epochs());
        let epoch = |gap: &Range<Offset>| epochs.epoch_of(gap.start.max(self.log_start())).unwrap_or(-1);
        let guesses = by_gap.iter().flatten().filter(|marker| marker.is_guess);
        Ok(GapBatches {
            batches: gaps
                .iter()
                .zip(&by_gap)
                .map(|(gap, markers)| placeholder_batches(gap, markers, epoch(gap)))
                .collect(),
            presumed_aborts: guesses
                .map(|marker| (marker.batch.producer_id, marker.batch.base_offset))
                .collect(),
        })
    }
}

fn decode_producers(snapshot: &[u8]) -> Option<ProducerTable> {
    if snapshot.is_empty() {
        Some(ProducerTable::default())
    } else {
        ProducerTable::from_snapshot(snapshot).ok()
    }
}
