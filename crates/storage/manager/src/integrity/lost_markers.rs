//! Decides the outcome of transactions whose markers may have been among the records that a salvage discards.
//!
//! Without its commit or abort marker, a transaction would take the outcome of its producer's next marker,
//! which could commit aborted records. The salvage therefore writes synthetic markers into the gap.

use std::ops::Range;

use bytes::Bytes;
use ottla_records::{Batch, BatchHeader, Stamped};
use ottla_storage_core::{
    LeaderEpochs, ProducerTable, TransactionEnd,
    recovery::{LostMarkers, Outcomes, Substitutes, filler},
};
use ottla_types::{Offset, ProducerId};

use crate::{error::Fault, log::Log, recovery::producers::replay_verified};

/// The placeholder batches and synthetic markers that replace lost records.
pub(crate) struct Fillers {
    /// The batches of each gap.
    pub(crate) batches: Vec<Vec<Stamped>>,
    /// The transactions that are aborted because their outcome is unknown, each as the producer id and the
    /// offset of the synthetic marker.
    pub(crate) guesses: Vec<(ProducerId, Offset)>,
}

impl Log {
    /// Reads the log and returns the batches that fill `gaps`. The outcomes of transactions are taken from
    /// the producer `snapshot` and from the store's aborted transactions before `stored_end`.
    pub(crate) fn fillers(
        &self,
        gaps: &[Range<Offset>],
        snapshot: Option<(Offset, Bytes)>,
        stored_end: Offset,
    ) -> Result<Fillers, Fault> {
        let reader = &self.reader;
        let at_start = reader.producers_at_start()?.and_then(|bytes| decode(&bytes));
        let mut lost = LostMarkers::new(&at_start.unwrap_or_default(), gaps.iter().cloned());
        let mut record = |header: &BatchHeader, control: Option<&Batch>| {
            lost.record(&header.into(), control.and_then(TransactionEnd::of));
        };
        if !gaps.is_empty() {
            replay_verified(reader, self.log_start()..self.log_end(), &mut record)?;
        }
        let (end, producers) =
            snapshot.and_then(|(end, bytes)| Some((end, decode(&bytes)?))).unwrap_or_default();
        let mut known = Outcomes { end, producers, stored: Vec::new() };
        for offset in lost.offsets() {
            known.stored.extend(reader.aborted(offset..offset + 1, stored_end)?);
        }
        let Substitutes { by_gap, undecided } = lost.decide(&known);
        if !undecided.is_empty() {
            let what = format!(
                "the lost offsets are too few for the markers of the producers {undecided:?}, so a salvage \
                 could commit aborted records. Restore the files, or also discard the earlier segments by \
                 moving them out of the directory"
            );
            return Err(Fault::Damaged { path: reader.path(), what });
        }
        let epochs = LeaderEpochs::new(self.epochs());
        let epoch = |gap: &Range<Offset>| epochs.epoch_of(gap.start.max(self.log_start())).unwrap_or(-1);
        let guesses = by_gap.iter().flatten().filter(|one| one.is_guess);
        Ok(Fillers {
            batches: gaps
                .iter()
                .zip(&by_gap)
                .map(|(gap, markers)| filler(gap, markers, epoch(gap)))
                .collect(),
            guesses: guesses.map(|one| (one.batch.producer_id, one.batch.base_offset)).collect(),
        })
    }
}

fn decode(snapshot: &[u8]) -> Option<ProducerTable> {
    if snapshot.is_empty() {
        Some(ProducerTable::default())
    } else {
        ProducerTable::from_snapshot(snapshot).ok()
    }
}
