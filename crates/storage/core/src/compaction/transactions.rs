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
        aborted.sort_unstable_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self { later: aborted, ..Self::default() }
    }

    /// Returns the aborted transaction of `producer` that contains `offset`.
    fn aborted(&mut self, producer: ProducerId, offset: Offset) -> Option<&mut (AbortedTransaction, bool)> {
        while let Some(transaction) = self.later.pop_if(|transaction| transaction.first_offset <= offset) {
            self.begun.insert(transaction.producer_id, (transaction, false));
        }
        self.begun.get_mut(&producer).filter(|(transaction, _)| offset <= transaction.last_offset)
    }

    /// True if a transactional batch belongs to an aborted transaction.
    pub(super) fn is_aborted(&mut self, producer: ProducerId, last_offset: Offset) -> bool {
        if let Some((_, has_seen_batch)) = self.aborted(producer, last_offset) {
            *has_seen_batch = true;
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
            Some((transaction, false)) => {
                self.without_batches.push(transaction.first_offset);
                true
            }
            None => true,
        }
    }
}
