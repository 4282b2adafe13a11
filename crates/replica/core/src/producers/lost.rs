//! Producers whose batches were in lost files. A retry of such a batch must not count as a duplicate.

use std::ops::Range;

use ottla_types::{Offset, ProducerEpoch, ProducerId};

use super::ProducerTable;

impl ProducerTable {
    /// Returns the producers with open transactions, each with the epoch for a marker that replaces a lost
    /// one.
    pub fn to_abort(&self) -> impl Iterator<Item = (ProducerId, ProducerEpoch)> {
        let open = self.iter().filter(|(_, one)| one.transaction_start().is_some());
        open.map(|(id, one)| (id, one.epoch().max(0)))
    }

    /// Forgets the batches in `holes`. Transactions stay as they are, because their markers may be lost, too.
    ///
    /// A producer without transactions becomes unknown if it has lost all its batches. So it can repeat them.
    pub fn forget_lost(&mut self, holes: &[Range<Offset>]) {
        let is_kept = |offset| !holes.iter().any(|hole| hole.contains(&offset));
        for (id, known) in std::mem::take(&mut self.producers).iter() {
            let rest = known.with_batches(is_kept);
            if rest.last_offset().is_some() || rest.has_transactions() {
                self.producers.insert(id, &rest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{ErrorCode, Millis, Sequence};

    use super::*;
    use crate::{BatchInfo, Origin, Verdict};

    /// Returns a batch with one record, whose offset is its sequence.
    fn batch(sequence: Sequence, transactional: bool) -> BatchInfo {
        BatchInfo {
            producer_id: 7,
            epoch: 1,
            first_sequence: sequence,
            last_sequence: sequence,
            base_offset: sequence.into(),
            last_offset: sequence.into(),
            max_timestamp: Millis(0),
            transactional,
            control: false,
        }
    }

    /// Returns the table of the batches 0 to 9, after a loss.
    fn without(hole: Range<Offset>, transactional: bool) -> ProducerTable {
        let mut table = ProducerTable::default();
        (0..10).for_each(|sequence| table.record(&batch(sequence, transactional), Millis(0)));
        table.forget_lost(&[hole]);
        table
    }

    fn retry(table: &ProducerTable, batch: BatchInfo) -> Result<Verdict, ErrorCode> {
        table.check(&batch, Origin::Client).map_err(|refusal| refusal.code())
    }

    #[test]
    fn appends_retry_when_the_last_batches_are_lost() {
        let table = without(8..20, false);
        assert!(matches!(retry(&table, batch(7, false)), Ok(Verdict::Duplicate { .. })));
        assert_eq!(retry(&table, batch(8, false)), Ok(Verdict::Append));
        assert_eq!(retry(&without(3..20, false), batch(5, false)), Ok(Verdict::Append));
    }

    #[test]
    fn refuses_retry_when_a_later_batch_remains() {
        let table = without(6..8, false);
        assert_eq!(retry(&table, batch(7, false)), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
        assert!(matches!(retry(&table, batch(8, false)), Ok(Verdict::Duplicate { .. })));
        assert_eq!(retry(&table, batch(10, false)), Ok(Verdict::Append));
    }

    #[test]
    fn keeps_transaction_and_epoch_when_batches_are_lost() {
        let table = without(3..20, true);
        assert_eq!(table.first_unstable(), Some(0));
        assert_eq!(table.to_abort().collect::<Vec<_>>(), [(7, 1)]);
        assert_eq!(retry(&table, batch(9, true)), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
        let fenced = BatchInfo { epoch: 0, ..batch(0, true) };
        assert_eq!(retry(&table, fenced), Err(ErrorCode::INVALID_PRODUCER_EPOCH));
    }
}
