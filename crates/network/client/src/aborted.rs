//! Filters the records of aborted transactions out of a fetch response (KIP-98).

use ottla_codec::{messages::fetch_response::AbortedTransaction, persisted::control::ControlType};
use ottla_records::{Batch, BatchError};

/// The aborted transactions of a fetch response, and which of them are open at the current batch.
#[derive(Debug)]
pub(crate) struct AbortedTransactions {
    /// First offset and producer id of the transactions not yet reached, in descending order.
    later: Vec<(i64, i64)>,
    open: Vec<i64>,
}

impl AbortedTransactions {
    /// Creates the filter from a partition's list of aborted transactions in a fetch response.
    pub(crate) fn new(transactions: &[AbortedTransaction]) -> Self {
        let mut later: Vec<_> =
            transactions.iter().map(|one| (one.first_offset, one.producer_id.0)).collect();
        later.sort_unstable_by(|a, b| b.cmp(a));
        Self { later, open: Vec::new() }
    }

    /// True if the batch belongs to an aborted transaction. Batches must come in the order of the log.
    ///
    /// # Errors
    /// The batch is malformed.
    pub(crate) fn is_aborted(&mut self, batch: &Batch) -> Result<bool, BatchError> {
        let producer = batch.header.producer_id;
        while let Some((_, id)) = self.later.pop_if(|(first, _)| *first <= batch.header.last_offset()) {
            self.open.push(id);
        }
        if batch.header.is_control() && is_abort(batch)? {
            self.open.retain(|id| *id != producer);
        }
        Ok(batch.header.is_transactional() && self.open.contains(&producer))
    }
}

/// True if the control batch is an abort marker.
fn is_abort(batch: &Batch) -> Result<bool, BatchError> {
    let mut records = batch.records()?;
    let key =
        records.try_next()?.and_then(|record| record.key.and_then(|key| ControlType::from_key(key).ok()));
    Ok(key.flatten() == Some(ControlType::Abort))
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, Producer};

    use super::*;

    fn batch(offset: i64, id: i64, control: Option<ControlType>) -> Batch {
        let producer = Producer { id, epoch: 0, base_sequence: 0 };
        let builder = BatchBuilder::new(offset).producer(producer).transactional(true);
        let mut builder = builder.control(control.is_some());
        builder.append(0, control.map(ControlType::key).as_ref().map(|key| &key[..]), Some(b"v"), &[]);
        Batch::parse(&builder.build(), 0).expect("a batch")
    }

    #[test]
    fn hides_records_until_the_abort_marker() {
        let transaction = |first, id: i64| {
            AbortedTransaction::default().with_first_offset(first).with_producer_id(id.into())
        };
        let mut aborted = AbortedTransactions::new(&[transaction(6, 7), transaction(1, 7)]);
        let log = [
            (batch(0, 7, None), false),
            (batch(1, 7, None), true),
            (batch(2, 8, None), false),
            (batch(3, 7, Some(ControlType::Abort)), false),
            (batch(4, 7, None), false),
            (batch(5, 7, Some(ControlType::Commit)), false),
            (batch(6, 7, None), true),
        ];
        for (batch, is_hidden) in log {
            let offset = batch.header.base_offset;
            assert_eq!(aborted.is_aborted(&batch).expect("a valid batch"), is_hidden, "offset {offset}");
        }
    }
}
