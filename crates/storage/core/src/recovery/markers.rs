//! Synthesizes the transaction markers that may have been among a log's lost records (docs/adr/0081).
//!
//! When segment files are lost or corrupt and an operator accepts that (a *salvage*), each range of lost
//! offsets (a *gap*) is filled with an empty batch, so that the other records keep their offsets. If a gap
//! contained a commit or abort marker, however, its transaction would take on the outcome of the producer's
//! next transaction, which could commit aborted records. Synthetic markers are therefore placed at the gap's
//! last offsets:
//!
//! 1. The caller passes the surviving batches to [`LostMarkers::record`], which finds the transactions that
//!    are open at the start of each gap, and each producer's next marker after the gap.
//! 2. The caller looks up [`LostMarkers::offsets`] in the producer snapshot and the index of aborted
//!    transactions that the replica stored before the loss, which gives the [`KnownOutcomes`].
//! 3. [`LostMarkers::decide`] gives each transaction a marker with its known outcome, or else an abort
//!    marker, unless the transaction is known to continue beyond the gap. Each marker needs an offset, so in
//!    a small gap the most important ones come first (see `MarkerReason`).
//! 4. [`placeholder_batches`] encodes the batches of each gap.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_records::{Batch, BatchBuilder, NO_SEQUENCE, StampedBatch};
use ottla_types::{LeaderEpoch, Millis, NO_PRODUCER_ID, Offset, ProducerEpoch, ProducerId};

use crate::{AbortedTransaction, BatchInfo, ProducerTable, TransactionEnd, TransactionOutcome, marker};

/// The transaction outcomes that a replica had stored before the loss. The default value contains none.
#[derive(Clone, Debug, Default)]
pub struct KnownOutcomes {
    /// The snapshot covers all batches before this offset.
    pub end: Offset,
    /// The snapshot of the producers.
    pub producers: ProducerTable,
    /// The aborted transactions at [`LostMarkers::offsets`] that are too old to be in the snapshot, and were
    /// read from the index store (RocksDB).
    pub stored: Vec<AbortedTransaction>,
}

/// A synthetic transaction marker that is written into a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyntheticMarker {
    /// Its offset and producer.
    pub batch: BatchInfo,
    /// Its outcome.
    pub end: TransactionEnd,
    /// True if the marker aborts only because the outcome is unknown.
    pub is_guess: bool,
}

/// Returns the batches that fill a gap: an empty placeholder batch, followed by the `markers`. The gap must
/// span at most [`i32::MAX`] offsets.
pub fn placeholder_batches(
    gap: &Range<Offset>,
    markers: &[SyntheticMarker],
    leader_epoch: LeaderEpoch,
) -> Vec<StampedBatch> {
    let free = markers.first().map_or(gap.end, |first| first.batch.base_offset) - gap.start;
    let empty = (free > 0).then(|| (gap.start, BatchBuilder::new(0).last_offset(free - 1).build()));
    let markers = markers.iter().map(|SyntheticMarker { batch, end, .. }| {
        let producer = (batch.producer_id, batch.epoch);
        (batch.base_offset, marker(BatchBuilder::new(0), producer, *end, batch.max_timestamp.0))
    });
    let stamp =
        |(base, bytes)| Batch::parse(&bytes, 0).expect("a built batch is valid").stamp(base, leader_epoch);
    empty.into_iter().chain(markers).map(stamp).collect()
}

/// Result of [`LostMarkers::decide`].
#[derive(Debug, Default)]
pub struct SyntheticMarkers {
    /// The synthetic markers for each gap, which occupy its last offsets.
    pub by_gap: Vec<Vec<SyntheticMarker>>,
    /// Producers with a transaction that needs a marker, but for which the gap has no offset left.
    pub undecided: BTreeSet<ProducerId>,
}

/// A transaction that has no marker yet, described by its last surviving batch.
#[derive(Clone, Copy, Debug)]
struct OpenTransaction {
    epoch: ProducerEpoch,
    offset: Offset,
    timestamp: Millis,
    /// The producer's first marker between this gap and the next one, with its epoch.
    next_marker: Option<(TransactionOutcome, ProducerEpoch)>,
}

/// Why a transaction needs a synthetic marker. If the gap is too small for all markers, the variants listed
/// first take priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MarkerReason {
    /// The transaction is known to have been aborted, and its marker is lost.
    Aborted,
    /// The outcome is unknown, and the next marker is missing or belongs to a later epoch.
    Unended,
    /// The outcome is unknown, and the next marker commits this transaction or a later one.
    Ambiguous,
    /// The transaction was committed, but the next marker aborts.
    Contradicted,
    /// The transaction was committed, and no marker follows.
    Committed,
    /// The next marker appears to have the same outcome, but a corrupt marker may precede it.
    Precaution,
}

impl OpenTransaction {
    fn new(epoch: ProducerEpoch, offset: Offset, timestamp: Millis) -> Self {
        Self { epoch, offset, timestamp, next_marker: None }
    }

    /// Returns the stored outcome, if any, and the reason for a synthetic marker. Returns `None` if the
    /// transaction continues beyond the gap.
    fn needed_marker(
        &self,
        id: ProducerId,
        gap_end: Offset,
        outcomes: &KnownOutcomes,
    ) -> Option<(Option<TransactionOutcome>, MarkerReason)> {
        let has_batch = |transaction: &AbortedTransaction| {
            transaction.producer_id == id
                && (transaction.first_offset..transaction.last_offset).contains(&self.offset)
        };
        let newer = outcomes.producers.aborted(self.offset, self.offset + 1);
        if let Some(aborted) = newer.chain(outcomes.stored.iter().copied()).find(has_batch) {
            return (aborted.last_offset < gap_end)
                .then_some((Some(TransactionOutcome::Abort), MarkerReason::Aborted));
        }
        // The snapshot covers this batch, and has its transaction as neither aborted nor open, so it was
        // committed.
        let start = outcomes.producers.get(id).and_then(|producer| producer.transaction_start());
        if self.offset < outcomes.end && start.is_none_or(|start| self.offset < start) {
            return Some((Some(TransactionOutcome::Commit), self.reason_for_commit()));
        }
        let reason = match self.next_marker {
            Some((TransactionOutcome::Abort, _)) => MarkerReason::Precaution,
            Some((TransactionOutcome::Commit, epoch)) if epoch <= self.epoch.saturating_add(1) => {
                MarkerReason::Ambiguous
            }
            _ => MarkerReason::Unended,
        };
        // If the snapshot reaches past the gap, the transaction was still open there and has lost no marker.
        (outcomes.end < gap_end).then_some((None, reason))
    }

    /// Returns the reason for the marker of a transaction that is known to be committed.
    fn reason_for_commit(&self) -> MarkerReason {
        match self.next_marker {
            Some((TransactionOutcome::Commit, _)) => MarkerReason::Precaution,
            Some((TransactionOutcome::Abort, _)) => MarkerReason::Contradicted,
            None => MarkerReason::Committed,
        }
    }

    fn synthetic_marker(
        &self,
        producer_id: ProducerId,
        outcome: Option<TransactionOutcome>,
        offset: Offset,
    ) -> SyntheticMarker {
        let batch = BatchInfo {
            producer_id,
            epoch: self.epoch.max(0),
            first_sequence: NO_SEQUENCE,
            last_sequence: NO_SEQUENCE,
            base_offset: offset,
            last_offset: offset,
            max_timestamp: self.timestamp,
            transactional: true,
            control: true,
        };
        let end =
            TransactionEnd { marker: outcome.unwrap_or(TransactionOutcome::Abort), coordinator_epoch: 0 };
        SyntheticMarker { batch, end, is_guess: outcome.is_none() }
    }
}

/// Finds the transactions that are open at the start of each gap, in one pass through a log.
#[derive(Debug)]
pub struct LostMarkers {
    gaps: Vec<Range<Offset>>,
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// The open transactions at each gap that the pass has reached.
    at_gaps: Vec<BTreeMap<ProducerId, OpenTransaction>>,
}

impl LostMarkers {
    /// Begins the pass. `producers` is the state at the start of the local log. The gaps must be in ascending
    /// order.
    pub fn new(producers: &ProducerTable, gaps: impl IntoIterator<Item = Range<Offset>>) -> Self {
        let open = producers.iter().filter_map(|(id, state)| {
            let offset = state.transaction_start()?;
            Some((id, OpenTransaction::new(state.epoch(), offset, state.last_timestamp())))
        });
        let gaps = gaps.into_iter().collect();
        Self { gaps, open: open.collect(), at_gaps: Vec::new() }
    }

    /// Processes the next batch. `end` is set if the batch is a marker.
    pub fn record(&mut self, batch: &BatchInfo, end: Option<TransactionEnd>) {
        self.pass_gaps_up_to(batch.base_offset);
        let BatchInfo { producer_id: id, epoch, .. } = *batch;
        if let Some(end) = end {
            self.open.remove(&id);
            if let Some(open) = self.at_gaps.last_mut().and_then(|open_at_gap| open_at_gap.get_mut(&id)) {
                open.next_marker.get_or_insert((end.marker, epoch));
            }
        } else if batch.transactional && !batch.control && id != NO_PRODUCER_ID {
            self.open.insert(id, OpenTransaction::new(epoch, batch.last_offset, batch.max_timestamp));
        }
    }

    /// Saves the currently open transactions for each further gap that begins at or before `offset`.
    fn pass_gaps_up_to(&mut self, offset: Offset) {
        while self.gaps.get(self.at_gaps.len()).is_some_and(|gap| gap.start <= offset) {
            self.at_gaps.push(self.open.clone());
        }
    }

    /// Returns one offset from each transaction that may need a marker. All batches before the last gap must
    /// have been recorded. Later batches are needed only if the result is not empty.
    pub fn offsets(&mut self) -> BTreeSet<Offset> {
        self.pass_gaps_up_to(Offset::MAX);
        self.at_gaps.iter().flat_map(BTreeMap::values).map(|open| open.offset).collect()
    }

    /// Ends the pass, and returns the synthetic markers. Each transaction gets its stored outcome, or an
    /// abort if that is unknown.
    pub fn decide(mut self, outcomes: &KnownOutcomes) -> SyntheticMarkers {
        self.pass_gaps_up_to(Offset::MAX);
        let mut by_gap = Vec::new();
        // Both collections identify a transaction by the offset of its last surviving batch. One that gets no
        // marker in a gap may still get one in a later gap.
        let mut ended = BTreeSet::new();
        let mut undecided = BTreeMap::new();
        for (gap, open_at_gap) in self.gaps.iter().zip(&self.at_gaps) {
            let unended = open_at_gap.iter().filter(|(_, open)| !ended.contains(&open.offset));
            let mut due: Vec<_> = unended
                .filter_map(|(id, open)| Some((open.needed_marker(*id, gap.end, outcomes)?, *id, open)))
                .collect();
            due.sort_by_key(|((_, reason), ..)| *reason);
            // Assign offsets from the end of the gap backward, to the most important markers first.
            let mut free = gap.clone();
            let mut markers = Vec::new();
            for ((outcome, reason), id, open) in due {
                if let Some(offset) = free.next_back() {
                    markers.push(open.synthetic_marker(id, outcome, offset));
                    ended.insert(open.offset);
                    undecided.remove(&open.offset);
                } else if reason < MarkerReason::Precaution {
                    undecided.insert(open.offset, id);
                }
            }
            markers.reverse();
            by_gap.push(markers);
        }
        SyntheticMarkers { by_gap, undecided: undecided.into_values().collect() }
    }
}

#[cfg(test)]
mod tests;
