//! Identifies the aborted batches in the result of a read. For share groups, the broker does this instead of
//! the consumer.

use std::ops::Range;

use ottla_types::{Offset, ProducerId};

use super::AbortedTransaction;

/// The aborted transactions of a read with `read_committed`, sorted by producer.
#[derive(Debug, Default)]
pub struct AbortedBatches(Vec<AbortedTransaction>);

impl AbortedBatches {
    /// Builds the lookup from transactions in any order.
    #[must_use]
    pub fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|aborted_txn| (aborted_txn.producer_id, aborted_txn.last_offset));
        Self(aborted)
    }

    /// True if the producer's transactional records at `offsets` are aborted.
    #[must_use]
    pub fn contains(&self, producer: ProducerId, offsets: &Range<Offset>) -> bool {
        let next = self.0.partition_point(|aborted_txn| {
            (aborted_txn.producer_id, aborted_txn.last_offset) <= (producer, offsets.start)
        });
        self.0.get(next).is_some_and(|aborted_txn| {
            aborted_txn.producer_id == producer && aborted_txn.first_offset < offsets.end
        })
    }
}
