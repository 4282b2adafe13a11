//! Tracks transactions during a pass through the log, to decide which aborted batches and markers can be
//! removed.

use std::collections::{HashMap, HashSet};

use ottla_types::{Offset, ProducerId};

use crate::{AbortedTransaction, TransactionOutcome};

/// The transaction state of one pass through the log. Batches must be reported in offset order.
#[derive(Clone, Debug, Default)]
pub(super) struct Transactions {
    /// Aborted transactions that begin later in the log, in reverse order.
    later: Vec<AbortedTransaction>,
    /// The last aborted transaction of each producer. The flag is true if the pass has seen a batch of this
    /// transaction.
    begun: HashMap<ProducerId, (AbortedTransaction, bool)>,
    /// Producers with a batch of a committed transaction whose marker follows later.
    committed: HashSet<ProducerId>,
    /// First offsets of aborted transactions without any batch.
    pub(super) without_batches: Vec<Offset>,
}

impl Transactions {
    pub(super) fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|ended| std::cmp::Reverse(ended.first_offset));
        Self { later: aborted, ..Self::default() }
    }

    /// Returns the aborted transaction of `producer` that contains `offset`.
    fn aborted(&mut self, producer: ProducerId, offset: Offset) -> Option<&mut (AbortedTransaction, bool)> {
        while let Some(ended) = self.later.pop_if(|ended| ended.first_offset <= offset) {
            self.begun.insert(ended.producer_id, (ended, false));
        }
        self.begun.get_mut(&producer).filter(|(ended, _)| offset <= ended.last_offset)
    }

    /// True if a transactional batch belongs to an aborted transaction.
    pub(super) fn is_aborted(&mut self, producer: ProducerId, last_offset: Offset) -> bool {
        if let Some((_, met)) = self.aborted(producer, last_offset) {
            *met = true;
            return true;
        }
        self.committed.insert(producer);
        false
    }

    /// True if a marker is no longer needed, because the pass has seen no batch of its transaction.
    pub(super) fn is_obsolete(
        &mut self,
        producer: ProducerId,
        offset: Offset,
        marker: TransactionOutcome,
    ) -> bool {
        if marker == TransactionOutcome::Commit {
            return !self.committed.remove(&producer);
        }
        // The flag is true if the pass has seen a batch of the aborted transaction.
        match self.aborted(producer, offset).copied() {
            Some((_, true)) => false,
            Some((ended, false)) => {
                self.without_batches.push(ended.first_offset);
                true
            }
            None => true,
        }
    }
}
