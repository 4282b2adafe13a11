//! Checks that a transaction has the same outcome in all partitions, that `read_committed` returns only
//! committed records, and that processing is exactly-once.
//!
//! The transactional clients (`client/copier.rs`) read input records (*originals*), and write *copies* of
//! them together with their consumer offset (*position*) in one transaction. Every original before the
//! committed position must have exactly one committed copy, and later ones must have none.
//!
//! An allowed loss marks the producer epochs of the lost batches as *broken*. Only the transactions of those
//! epochs are excused, together with their offsets and their originals.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_groups::Record;
use ottla_storage_core::TransactionOutcome;
use ottla_transactions::Record as StateRecord;
use ottla_types::{Offset, ProducerEpoch, ProducerId, TopicPartitionId};

use super::{Violation, fail_if_some, groups::Key, violation};
use crate::{
    env::Addr,
    log::{Batch, Payload},
};

/// What a client declared when it began a transaction.
struct TransactionInfo {
    producer: (ProducerId, ProducerEpoch),
    partition: i32,
    originals: Range<Offset>,
}

/// The outcome of a transactional record, according to the committed markers in its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordOutcome {
    Open,
    Committed,
    Aborted,
    /// A loss may have changed the record or its outcome.
    Doubtful,
}

/// A transaction's records in one partition.
#[derive(Default)]
struct PartitionWrites {
    /// The number of the transaction, as its client chose it.
    transaction: u64,
    /// Offset of each copy, with partition and offset of the original.
    copies: Vec<(Offset, (i32, Offset))>,
    /// Committed offsets, as in `oracle/groups.rs`.
    positions: Vec<(Key, Offset)>,
}

#[derive(Default)]
pub(crate) struct Transactions {
    /// The records of open transactions, by partition and producer.
    open: BTreeMap<(TopicPartitionId, ProducerId), PartitionWrites>,
    /// The outcome of each transaction: true for commit, false for abort.
    outcomes: BTreeMap<u64, bool>,
    /// Offsets of committed copies.
    visible: BTreeMap<TopicPartitionId, BTreeSet<Offset>>,
    /// The records that were copied, by partition and offset.
    copied: BTreeSet<(i32, Offset)>,
    /// The committed position in each partition of the input.
    positions: BTreeMap<i32, Offset>,
    /// The highest position of the reader with `read_committed`.
    read: BTreeMap<TopicPartitionId, Offset>,
    begun: BTreeMap<u64, TransactionInfo>,
    /// The first client that has used each producer epoch.
    clients: BTreeMap<(ProducerId, ProducerEpoch), Addr>,
    /// The transaction that has written each copy.
    writers: BTreeMap<(TopicPartitionId, Offset), u64>,
    /// Offsets of lost records.
    lost: BTreeSet<(TopicPartitionId, Offset)>,
    /// Producer epochs that have lost records, markers or state.
    broken: BTreeSet<(ProducerId, ProducerEpoch)>,
    /// Producer epochs that have lost markers or coordinator state. Their transactions may hang, because no
    /// coordinator ends them.
    abandoned: BTreeSet<(ProducerId, ProducerEpoch)>,
    /// Producer epochs that appeared in lost coordinator state, and may therefore be assigned again.
    forgotten: BTreeSet<(ProducerId, ProducerEpoch)>,
    /// Producer epochs that have lost committed positions, or the markers for them, after a compaction.
    reverted: BTreeSet<(ProducerId, ProducerEpoch)>,
}

impl Transactions {
    pub(super) fn begins(
        &mut self,
        client: Addr,
        transaction: u64,
        producer: (ProducerId, ProducerEpoch),
        partition: i32,
        originals: &Range<Offset>,
    ) {
        // If two clients share an epoch, both also get the next one, because the second EndTxn looks like a
        // retry.
        let is_shared = *self.clients.entry(producer).or_insert(client) != client;
        if is_shared && self.may_repeat((producer.0, producer.1 - 1)) {
            self.forgotten.insert(producer);
            self.broken.insert(producer);
        }
        self.begun.insert(transaction, TransactionInfo { producer, partition, originals: originals.clone() });
    }

    /// Records the allowed loss of a batch.
    pub(super) fn lost(&mut self, batch: &Batch) {
        let metadata = &batch.info;
        if metadata.transactional {
            if metadata.control {
                self.abandon(metadata.producer_id, metadata.epoch);
            }
            self.broken.insert((metadata.producer_id, metadata.epoch));
            self.lost.extend((metadata.base_offset..=metadata.last_offset).map(|offset| (batch.tp, offset)));
        }
    }

    /// Records the allowed loss of a batch of `__transaction_state`. The coordinator may assign its producer
    /// epochs again.
    pub(super) fn lost_state(&mut self, batch: &Batch) {
        let Payload::Records(records) = &*batch.payload else { return };
        for (key, value) in records {
            if let Ok(Some(StateRecord::Transaction { value, .. })) =
                StateRecord::decode(key, value.as_deref())
            {
                self.abandon(value.producer_id, value.producer_epoch);
                self.forgotten.insert((value.producer_id, value.producer_epoch));
            }
        }
    }

    /// Records the allowed loss of a batch of `__consumer_offsets` after a compaction.
    pub(super) fn lost_positions(&mut self, batch: &Batch) {
        let metadata = &batch.info;
        if metadata.transactional {
            // A marker's epoch may be one higher than that of its transaction.
            let epochs = metadata.epoch - ProducerEpoch::from(metadata.control)..=metadata.epoch;
            self.reverted.extend(epochs.map(|epoch| (metadata.producer_id, epoch)));
        }
    }

    /// Records the loss of a marker or of coordinator state. The epoch in either may be one higher than that
    /// of the transaction.
    fn abandon(&mut self, producer: ProducerId, epoch: ProducerEpoch) {
        let epochs = [(producer, epoch - 1), (producer, epoch)];
        self.broken.extend(epochs);
        self.abandoned.extend(epochs);
    }

    /// True if the coordinator may hand out this producer epoch a second time.
    pub(super) fn may_repeat(&self, producer: (ProducerId, ProducerEpoch)) -> bool {
        self.forgotten.contains(&producer)
    }

    /// True if a loss may have left a transaction of this producer epoch open.
    pub(crate) fn may_hang(&self, producer: (ProducerId, ProducerEpoch)) -> bool {
        self.abandoned.contains(&producer)
    }

    /// True if the producer's open transaction in this partition is broken.
    pub(super) fn has_broken(&self, tp: TopicPartitionId, producer: ProducerId) -> bool {
        self.open.get(&(tp, producer)).is_some_and(|part| self.is_broken(part.transaction))
    }

    fn is_broken(&self, transaction: u64) -> bool {
        self.broken.contains(&self.begun[&transaction].producer)
    }

    /// True if a loss may have changed the record at this offset, or its outcome.
    fn is_doubtful(&self, tp: TopicPartitionId, offset: Offset) -> bool {
        self.lost.contains(&(tp, offset))
            || self.writers.get(&(tp, offset)).is_some_and(|it| self.is_broken(*it))
    }

    /// Returns the outcome of the record at this offset, if a transaction has written it.
    pub(super) fn fate(&self, tp: TopicPartitionId, offset: Offset) -> Option<RecordOutcome> {
        let transaction = self.writers.get(&(tp, offset))?;
        let open = self.open.get(&(tp, self.begun[transaction].producer.0));
        Some(if self.is_doubtful(tp, offset) {
            RecordOutcome::Doubtful
        } else if self.visible.get(&tp).is_some_and(|offsets| offsets.contains(&offset)) {
            RecordOutcome::Committed
        } else if open.is_some_and(|part| part.transaction == *transaction) {
            RecordOutcome::Open
        } else {
            RecordOutcome::Aborted
        })
    }

    /// True if a broken transaction has tried to copy this original.
    fn is_excused(&self, (partition, offset): (i32, Offset)) -> bool {
        self.begun.values().any(|it| {
            it.partition == partition && it.originals.contains(&offset) && self.broken.contains(&it.producer)
        })
    }

    /// True if this original has been copied, but a later committed position may have been lost. Because
    /// compaction has removed the earlier positions, the client then starts from the beginning again.
    fn is_reverted(&self, (partition, offset): (i32, Offset)) -> bool {
        let is_later_and_lost = |(transaction, it): (&u64, &TransactionInfo)| {
            (it.partition == partition && offset < it.originals.start)
                && self.outcomes.get(transaction) == Some(&true)
                && self.reverted.contains(&it.producer)
        };
        self.copied.contains(&(partition, offset)) && self.begun.iter().any(is_later_and_lost)
    }

    /// Drops these offsets from open transactions, because a later record has replaced them.
    ///
    /// As in Kafka, the latest offset record wins regardless of the order of the markers. Compaction follows
    /// the same rule.
    pub(super) fn supersede(&mut self, keys: &[Key]) {
        for part in self.open.values_mut() {
            part.positions.retain(|(key, _)| !keys.contains(key));
        }
    }

    /// Records a committed batch that belongs to a transaction. If it is a commit marker, returns the
    /// consumer offsets that it commits.
    pub(super) fn written(
        &mut self,
        tp: TopicPartitionId,
        batch: &Batch,
    ) -> Result<Vec<(Key, Offset)>, Violation> {
        let key = (tp, batch.info.producer_id);
        match &*batch.payload {
            Payload::End(end) => {
                let Some(part) = self.open.remove(&key) else { return Ok(Vec::new()) };
                return self.ended(tp, part, end.marker == TransactionOutcome::Commit);
            }
            Payload::Copies { transaction, from } => {
                let offsets = batch.info.base_offset..=batch.info.last_offset;
                self.writers.extend(offsets.map(|offset| ((tp, offset), *transaction)));
                let part = self.part(key, *transaction)?;
                part.copies.extend((batch.info.base_offset..).zip(from.iter().copied()));
            }
            Payload::Records(records) => {
                for (name, value) in records {
                    let Ok(Some(Record::Offset { group, topic, partition, value })) =
                        Record::decode(name, value.as_deref())
                    else {
                        continue;
                    };
                    let transaction = value.metadata.parse().expect("copiers write the transaction's number");
                    let part = self.part(key, transaction)?;
                    part.positions.push(((group, topic, partition), value.offset));
                }
            }
            Payload::Values(_) | Payload::DeadLetters { .. } => {}
        }
        Ok(Vec::new())
    }

    fn part(
        &mut self,
        (tp, producer): (TopicPartitionId, ProducerId),
        transaction: u64,
    ) -> Result<&mut PartitionWrites, Violation> {
        let earlier = self.open.get(&(tp, producer)).map(|part| part.transaction);
        if earlier.is_some_and(|earlier| earlier != transaction && self.is_broken(earlier)) {
            self.open.remove(&(tp, producer));
        }
        let part = self
            .open
            .entry((tp, producer))
            .or_insert_with(|| PartitionWrites { transaction, ..PartitionWrites::default() });
        if part.transaction != transaction {
            let what = format!(
                "{tp:?}: transaction {transaction} of producer {producer} begins before {} has ended",
                part.transaction
            );
            violation("transactions-do-not-mix", what)?;
        }
        Ok(part)
    }

    fn ended(
        &mut self,
        tp: TopicPartitionId,
        part: PartitionWrites,
        commit: bool,
    ) -> Result<Vec<(Key, Offset)>, Violation> {
        self.decided(part.transaction, commit)?;
        if !commit {
            return Ok(Vec::new());
        }
        for (offset, original) in part.copies {
            self.visible.entry(tp).or_default().insert(offset);
            if !self.copied.insert(original) && !self.is_excused(original) && !self.is_reverted(original) {
                let what = format!("{tp:?}: the copy of {original:?} at {offset} is not the first one");
                violation("copies-once", what)?;
            }
        }
        for ((_, _, partition), position) in &part.positions {
            self.positions.insert(*partition, *position);
        }
        Ok(part.positions)
    }

    /// Checks that the outcome in a marker or in a response to a client agrees with all earlier ones for this
    /// transaction.
    pub(super) fn decided(&mut self, transaction: u64, commit: bool) -> Result<(), Violation> {
        let first = *self.outcomes.entry(transaction).or_insert(commit);
        if first != commit && !self.is_broken(transaction) {
            return violation(
                "one-outcome",
                format!("transaction {transaction} is both committed and aborted"),
            );
        }
        Ok(())
    }

    /// Checks the records that a consumer with `read_committed` got from a range of offsets.
    pub(super) fn read(
        &mut self,
        tp: TopicPartitionId,
        range: &Range<Offset>,
        records: &[Offset],
    ) -> Result<(), Violation> {
        let read = self.read.entry(tp).or_default();
        *read = range.end.max(*read);
        let committed = self.visible.get(&tp).into_iter().flat_map(|it| it.range(range.clone()));
        let is_checked = |offset: &&Offset| !self.is_doubtful(tp, **offset);
        let committed: Vec<_> = committed.filter(is_checked).collect();
        let records: Vec<_> = records.iter().filter(is_checked).collect();
        if committed != records {
            let what =
                format!("{tp:?}: a consumer got {records:?} from {range:?}, committed are {committed:?}");
            return violation("reads-committed", what);
        }
        Ok(())
    }

    /// Returns the number of committed transactions.
    pub(crate) fn committed(&self) -> usize {
        self.outcomes.values().filter(|commit| **commit).count()
    }

    /// Checks that all transactions have ended, and that the copies match the committed positions. `deleted`
    /// returns the end of a partition's deleted records.
    pub(super) fn check_finished(
        &self,
        deleted: &dyn Fn(TopicPartitionId) -> Offset,
    ) -> Result<(), Violation> {
        if let Some((key, part)) = self.open.iter().find(|(_, part)| !self.is_broken(part.transaction)) {
            return violation(
                "transactions-end",
                format!("{key:?}: transaction {} is open", part.transaction),
            );
        }
        for (tp, offsets) in &self.visible {
            let read = self.read.get(tp).copied().unwrap_or(0).max(deleted(*tp));
            if offsets.range(read..).any(|offset| !self.is_doubtful(*tp, *offset)) {
                return violation(
                    "committed-are-read",
                    format!("{tp:?}: a consumer has read only up to {read}"),
                );
            }
        }
        let expected =
            self.positions.iter().flat_map(|(partition, end)| (0..*end).map(|offset| (*partition, offset)));
        let expected: BTreeSet<_> = expected.collect();
        let differs = expected
            .symmetric_difference(&self.copied)
            .find(|it| !self.is_excused(**it) && !self.is_reverted(**it));
        fail_if_some(
            "copies-match-positions",
            differs.map(|it| format!("{it:?} does not match the positions {:?}", self.positions)),
        )
    }
}
