//! Tracks the open and aborted transactions of one partition, and the first unstable offset, which limits the
//! last stable offset.

use std::collections::BTreeMap;

use ottla_types::{Offset, ProducerId};

/// Maximum number of completed transactions above the high watermark that are tracked individually. Beyond
/// it, the oldest ones are merged into one entry, so the last stable offset waits for all of them. The limit
/// can be reached when startup replays a whole log.
const MAX_UNREPLICATED: usize = 1024;

/// The outcome of a transaction, as in the key of its control record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// The transaction was aborted.
    Abort,
    /// The transaction was committed.
    Commit,
}

impl TransactionOutcome {
    /// Reads the key of a control record: a version (`i16`), then a type (`i16`). The version is ignored.
    /// Returns `None` for other types of control records, and for a key that is too short.
    #[must_use]
    pub fn from_key(key: &[u8]) -> Option<Self> {
        match key {
            [_, _, 0, 0, ..] => Some(Self::Abort),
            [_, _, 0, 1, ..] => Some(Self::Commit),
            _ => None,
        }
    }
}

/// The end of a transaction, from its control record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionEnd {
    /// The outcome.
    pub marker: TransactionOutcome,
    /// Epoch of the transaction coordinator. A higher one fences earlier coordinators.
    pub coordinator_epoch: i32,
}

/// Offsets of a transaction in this partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Producer of the transaction.
    pub producer_id: ProducerId,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub last_offset: Offset,
    /// Last stable offset after the marker was written. Transactions that end later have no records below
    /// this offset, so a Fetch that ends at or before it can stop searching for aborted transactions.
    pub last_stable_offset: Offset,
}

/// Transactions that are open, that end above the high watermark, or that were aborted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Transactions {
    /// Open transactions: first offset to producer.
    pub(super) open: BTreeMap<Offset, ProducerId>,
    /// Ended transactions whose marker is not yet below the high watermark: first offset to marker offset.
    pub(super) unreplicated: BTreeMap<Offset, Offset>,
    /// Aborted transactions, ordered by marker offset.
    pub(super) aborted: Vec<AbortedTransaction>,
}

impl Transactions {
    pub(super) fn begin(&mut self, producer: ProducerId, first_offset: Offset) {
        self.open.insert(first_offset, producer);
    }

    /// Ends a transaction whose marker is at `last_offset`, and returns its offsets, even if it was
    /// committed.
    pub(super) fn end(
        &mut self,
        producer_id: ProducerId,
        first_offset: Offset,
        last_offset: Offset,
        marker: TransactionOutcome,
    ) -> AbortedTransaction {
        self.open.remove(&first_offset);
        self.unreplicated.insert(first_offset, last_offset);
        // Merge the two oldest entries into one, with the earlier first offset and the later marker.
        if self.unreplicated.len() > MAX_UNREPLICATED
            && let (Some((first, a)), Some((_, b))) =
                (self.unreplicated.pop_first(), self.unreplicated.pop_first())
        {
            self.unreplicated.insert(first, a.max(b));
        }
        let last_stable_offset =
            self.open.keys().next().map_or(last_offset + 1, |open| (last_offset + 1).min(*open));
        let ended = AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
        if marker == TransactionOutcome::Abort {
            self.aborted.push(ended);
        }
        ended
    }

    pub(super) fn first_unstable(&self) -> Option<Offset> {
        let open = self.open.keys().next().copied();
        let unreplicated = self.unreplicated.keys().next().copied();
        [open, unreplicated].into_iter().flatten().min()
    }

    pub(super) fn on_high_watermark_moved(&mut self, high_watermark: Offset) {
        if !self.unreplicated.is_empty() {
            self.unreplicated.retain(|_, last| *last >= high_watermark);
        }
    }

    pub(super) fn on_log_start_moved(&mut self, log_start: Offset) {
        self.aborted.retain(|ended| ended.last_offset >= log_start);
        self.unreplicated.retain(|_, last| *last >= log_start);
    }

    /// Returns the aborted transactions with records in `from..upper_bound`. The search ends after the first
    /// one whose last stable offset reaches `upper_bound`, because no later one can begin below that.
    pub(super) fn aborted(
        &self,
        from: Offset,
        upper_bound: Offset,
    ) -> impl Iterator<Item = AbortedTransaction> {
        let first = self.aborted.partition_point(|ended| ended.last_offset < from);
        let mut done = false;
        self.aborted[first..]
            .iter()
            .take_while(move |ended| {
                let past = done;
                done |= ended.last_stable_offset >= upper_bound;
                !past
            })
            .filter(move |ended| ended.first_offset < upper_bound)
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use super::TransactionOutcome;

    #[test]
    fn reads_marker_only_when_key_has_its_type() {
        assert_eq!(TransactionOutcome::from_key(&[0, 0, 0, 0]), Some(TransactionOutcome::Abort));
        assert_eq!(TransactionOutcome::from_key(&[0, 0, 0, 1]), Some(TransactionOutcome::Commit));
        assert_eq!(
            TransactionOutcome::from_key(&[0, 7, 0, 1, 9]),
            Some(TransactionOutcome::Commit),
            "a later version"
        );
        assert_eq!(TransactionOutcome::from_key(&[0, 0, 0, 2]), None);
        assert_eq!(TransactionOutcome::from_key(&[0, 0, 1, 0]), None);
        assert_eq!(TransactionOutcome::from_key(&[0, 0, 0]), None);
    }
}
