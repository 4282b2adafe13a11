//! Substitutes for the markers that a hole may have taken (docs/adr/0069).
//!
//! Without its marker, a transaction would get the outcome of the producer's next one.

mod restored;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_records::{Batch, BatchBuilder, NO_SEQUENCE, Producer, Stamped};
use ottla_types::{LeaderEpoch, Millis, NO_PRODUCER_ID, Offset, ProducerEpoch, ProducerId, Sequence};

use self::restored::Restored;
use crate::{AbortedTransaction, BatchInfo, Marker, ProducerTable, TransactionEnd};

/// The outcomes that a replica has stored before the loss. The default knows none.
#[derive(Clone, Debug, Default)]
pub struct Outcomes {
    /// The snapshot covers all batches before this offset.
    pub end: Offset,
    /// The snapshot of the producers.
    pub producers: ProducerTable,
    /// The aborted transactions at [`LostMarkers::offsets`] that the snapshot has left to the store.
    pub stored: Vec<AbortedTransaction>,
}

/// A marker for a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Substitute {
    /// Its offset and producer.
    pub batch: BatchInfo,
    /// Its outcome.
    pub end: TransactionEnd,
    /// True if the marker aborts only because the outcome is unknown.
    pub is_guess: bool,
}

impl Substitute {
    /// Returns the control batch.
    pub fn stamped(&self, leader_epoch: LeaderEpoch) -> Stamped {
        let BatchInfo { producer_id: id, epoch, first_sequence: base_sequence, .. } = self.batch;
        let batch = BatchBuilder::new(0).producer(Producer { id, epoch, base_sequence });
        let bytes = self.end.build(batch, self.batch.max_timestamp.0);
        Batch::parse(&bytes, 0).expect("a built batch is valid").stamp(self.batch.base_offset, leader_epoch)
    }
}

impl BatchInfo {
    /// True for the batch of a [`Substitute`]. The markers of coordinators have no sequence.
    pub fn is_substitute(&self) -> bool {
        self.control && self.transactional && self.first_sequence != NO_SEQUENCE
    }
}

/// Result of [`LostMarkers::decide`].
#[derive(Debug, Default)]
pub struct Substitutes {
    /// The markers of each hole that needs some. They take its last offsets, so its start stays visible.
    pub by_hole: Vec<Vec<Substitute>>,
    /// Producers with a transaction that needs a marker, for which no offset is left.
    pub undecided: BTreeSet<ProducerId>,
}

/// The last remaining batch of a transaction without a marker.
#[derive(Clone, Copy, Debug)]
struct Open {
    epoch: ProducerEpoch,
    offset: Offset,
    timestamp: Millis,
    /// An offset of the transaction's first remaining batch.
    first: Offset,
    /// An offset of its last batch outside of restored files.
    last_unrestored: Option<Offset>,
    /// The producer's first marker between this hole and the next one, with its epoch.
    next: Option<(Marker, ProducerEpoch)>,
}

/// Reason for a substitute. If the hole is too small for all, the earlier reasons win.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Aborted,
    /// The outcome is unknown, and the next marker is missing or belongs to a later epoch.
    Unended,
    /// The outcome is unknown, and the next marker commits this transaction or a later one.
    Doubtful,
    /// The transaction was committed, but the next marker aborts.
    Contradicted,
    /// The transaction was committed, and no marker follows.
    Committed,
    /// The next marker seems to have the same outcome. But a damaged one may come first.
    Precaution,
}

impl Open {
    fn new(epoch: ProducerEpoch, offset: Offset, timestamp: Millis) -> Self {
        Self { epoch, offset, timestamp, first: offset, last_unrestored: Some(offset), next: None }
    }

    /// Returns the sequence of the substitute. By it, a later start knows that the transaction has one.
    fn sequence(&self) -> Sequence {
        Sequence::try_from(self.offset & Offset::from(Sequence::MAX)).expect("31 bits fit")
    }

    /// Returns the stored outcome, and the reason for a marker. `None` if the transaction outlasts the hole.
    fn judge(&self, id: ProducerId, hole_end: Offset, known: &Outcomes) -> Option<(Option<Marker>, Need)> {
        let has_batch = |one: &AbortedTransaction| {
            one.producer_id == id && (one.first_offset..one.last_offset).contains(&self.offset)
        };
        let newer = known.producers.aborted(self.offset, self.offset + 1);
        if let Some(aborted) = newer.chain(known.stored.iter().copied()).find(has_batch) {
            return (aborted.last_offset < hole_end).then_some((Some(Marker::Abort), Need::Aborted));
        }
        let start = known.producers.get(id).and_then(|producer| producer.transaction_start());
        if self.offset < known.end && start.is_none_or(|start| self.offset < start) {
            return Some((Some(Marker::Commit), self.need_for(Marker::Commit)));
        }
        let need = match self.next {
            Some((Marker::Abort, _)) => Need::Precaution,
            Some((Marker::Commit, epoch)) if epoch <= self.epoch.saturating_add(1) => Need::Doubtful,
            _ => Need::Unended,
        };
        (known.end < hole_end).then_some((None, need))
    }

    /// Returns the reason for a marker with a known outcome.
    fn need_for(&self, outcome: Marker) -> Need {
        match (outcome, self.next) {
            (_, Some((next, _))) if next == outcome => Need::Precaution,
            (Marker::Abort, _) => Need::Aborted,
            (Marker::Commit, Some(_)) => Need::Contradicted,
            (Marker::Commit, None) => Need::Committed,
        }
    }

    fn substitute(&self, producer_id: ProducerId, outcome: Option<Marker>, offset: Offset) -> Substitute {
        let batch = BatchInfo {
            producer_id,
            epoch: self.epoch.max(0),
            first_sequence: self.sequence(),
            last_sequence: self.sequence(),
            base_offset: offset,
            last_offset: offset,
            max_timestamp: self.timestamp,
            transactional: true,
            control: true,
        };
        let end = TransactionEnd { marker: outcome.unwrap_or(Marker::Abort), coordinator_epoch: 0 };
        Substitute { batch, end, is_guess: outcome.is_none() }
    }
}

/// Finds the transactions that are open at the start of each hole, in one pass through a log.
#[derive(Debug)]
pub struct LostMarkers {
    holes: Vec<Range<Offset>>,
    open: BTreeMap<ProducerId, Open>,
    /// The open transactions at each hole that the pass has reached.
    at_holes: Vec<BTreeMap<ProducerId, Open>>,
    restored: Restored,
}

impl LostMarkers {
    /// Begins the pass. `producers` are those before the local log. The holes must ascend.
    pub fn new(producers: &ProducerTable, holes: impl IntoIterator<Item = Range<Offset>>) -> Self {
        let open = producers.iter().filter_map(|(id, one)| {
            let offset = one.transaction_start()?;
            Some((id, Open::new(one.epoch(), offset, one.last_timestamp())))
        });
        let holes = holes.into_iter().collect();
        Self { holes, open: open.collect(), at_holes: Vec::new(), restored: Restored::default() }
    }

    /// Notes the next batch. `end` is present if it is a marker.
    pub fn record(&mut self, batch: &BatchInfo, end: Option<TransactionEnd>) {
        self.reach(batch.base_offset);
        let BatchInfo { producer_id: id, epoch, .. } = *batch;
        if let Some(end) = end {
            self.open.remove(&id);
            if let Some(open) = self.at_holes.last_mut().and_then(|all| all.get_mut(&id)) {
                open.next.get_or_insert((end.marker, epoch));
            }
            if batch.is_substitute() {
                for all in &mut self.at_holes {
                    all.retain(|other, open| *other != id || open.sequence() != batch.first_sequence);
                }
            }
        } else if batch.transactional && !batch.control && id != NO_PRODUCER_ID {
            let earlier = self.open.get(&id);
            let mut open = Open::new(epoch, batch.last_offset, batch.max_timestamp);
            open.first = earlier.map_or(open.first, |earlier| earlier.first);
            if self.restored.contains(open.offset) {
                open.last_unrestored = earlier.and_then(|earlier| earlier.last_unrestored);
            }
            self.open.insert(id, open);
        }
    }

    fn reach(&mut self, offset: Offset) {
        while self.holes.get(self.at_holes.len()).is_some_and(|hole| hole.start <= offset) {
            self.at_holes.push(self.open.clone());
        }
    }

    /// Returns an offset of each transaction that may need a marker. The pass must have the batches before
    /// the last hole. Later ones are needed only if there is such a transaction.
    pub fn offsets(&mut self) -> BTreeSet<Offset> {
        self.reach(Offset::MAX);
        self.at_holes.iter().flat_map(BTreeMap::values).map(|open| open.offset).collect()
    }

    /// Ends the pass. A transaction gets its stored outcome, or else an abort.
    pub fn decide(mut self, known: &Outcomes) -> Substitutes {
        self.reach(Offset::MAX);
        let mut by_hole = Vec::new();
        let mut ended = BTreeSet::new();
        let mut undecided = BTreeMap::new();
        // A producer's batches after a new substitute form another transaction.
        let mut last_substitutes = BTreeMap::<ProducerId, Offset>::new();
        for (hole, all) in self.holes.iter().zip(&self.at_holes) {
            let unended = all.iter().filter(|(_, open)| !ended.contains(&open.offset));
            let judge = |id: ProducerId, open: &Open| {
                let start = last_substitutes.get(&id).map_or(open.first, |last| open.first.max(*last));
                match self.restored.outcome(id, start..hole.start) {
                    Some(marker) => Some((Some(marker), open.need_for(marker))),
                    None if self.outlasts(id, open, start, hole) => None,
                    None => open.judge(id, hole.end, known),
                }
            };
            let mut due: Vec<_> =
                unended.filter_map(|(id, open)| Some((judge(*id, open)?, *id, open))).collect();
            due.sort_by_key(|((_, need), ..)| *need);
            let mut free = hole.clone();
            let mut markers = Vec::new();
            for ((outcome, need), id, open) in due {
                if let Some(offset) = free.next_back() {
                    markers.push(open.substitute(id, outcome, offset));
                    ended.insert(open.offset);
                    last_substitutes.insert(id, offset);
                    undecided.remove(&open.offset);
                } else if need < Need::Precaution {
                    undecided.insert(open.offset, id);
                }
            }
            markers.reverse();
            by_hole.extend((!markers.is_empty()).then_some(markers));
        }
        Substitutes { by_hole, undecided: undecided.into_values().collect() }
    }
}

#[cfg(test)]
mod tests;
