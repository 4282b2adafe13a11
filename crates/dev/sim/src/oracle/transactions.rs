//! Checks of transactions: each has one outcome in all partitions, and `read_committed` shows committed
//! records only. Each record before a committed position has exactly one committed copy, and later records
//! have none.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_groups::Record;
use ottla_replica_core::Marker;
use ottla_types::{Offset, ProducerId, TopicPartitionId};

use super::{Violation, groups::Key, wrong};
use crate::log::{Batch, Payload};

/// A transaction's records in one partition.
#[derive(Default)]
struct Part {
    /// The number of the transaction, as its client chose it.
    transaction: u64,
    /// Offset of each copy, with partition and offset of the original.
    copies: Vec<(Offset, (i32, Offset))>,
    /// Committed offsets, as in `oracle/groups.rs`.
    positions: Vec<(Key, Offset)>,
}

#[derive(Default)]
pub(crate) struct Transactions {
    /// Records without a marker, by partition and producer.
    open: BTreeMap<(TopicPartitionId, ProducerId), Part>,
    /// True for commit, by transaction.
    outcomes: BTreeMap<u64, bool>,
    /// Offsets of committed copies.
    visible: BTreeMap<TopicPartitionId, BTreeSet<Offset>>,
    /// The records that were copied, by partition and offset.
    copied: BTreeSet<(i32, Offset)>,
    /// The committed position in each partition of the input.
    positions: BTreeMap<i32, Offset>,
    /// The highest position of the reader with `read_committed`.
    read: BTreeMap<TopicPartitionId, Offset>,
    /// True after an allowed loss of records. Then the checks are skipped.
    pub(super) tainted: bool,
}

impl Transactions {
    /// Notes a committed batch that belongs to a transaction. Returns the offsets that a marker commits.
    pub(super) fn written(
        &mut self,
        tp: TopicPartitionId,
        batch: &Batch,
    ) -> Result<Vec<(Key, Offset)>, Violation> {
        let key = (tp, batch.facts.producer_id);
        match &*batch.payload {
            Payload::End(end) => {
                let Some(part) = self.open.remove(&key) else { return Ok(Vec::new()) };
                return self.ended(tp, part, end.marker == Marker::Commit);
            }
            Payload::Copies { transaction, from } => {
                let part = self.part(key, *transaction)?;
                part.copies.extend((batch.facts.base_offset..).zip(from.iter().copied()));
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
    ) -> Result<&mut Part, Violation> {
        let tainted = self.tainted;
        let part = self.open.entry((tp, producer)).or_insert_with(|| Part { transaction, ..Part::default() });
        if part.transaction != transaction && !tainted {
            let what = format!(
                "{tp:?}: transaction {transaction} of producer {producer} begins before {} has ended",
                part.transaction
            );
            wrong("transactions-do-not-mix", what)?;
        }
        Ok(part)
    }

    fn ended(
        &mut self,
        tp: TopicPartitionId,
        part: Part,
        commit: bool,
    ) -> Result<Vec<(Key, Offset)>, Violation> {
        self.decided(part.transaction, commit)?;
        if !commit {
            return Ok(Vec::new());
        }
        for (offset, original) in part.copies {
            self.visible.entry(tp).or_default().insert(offset);
            if !self.copied.insert(original) && !self.tainted {
                let what = format!("{tp:?}: the copy of {original:?} at {offset} is not the first one");
                wrong("copies-once", what)?;
            }
        }
        for ((_, _, partition), position) in &part.positions {
            self.positions.insert(*partition, *position);
        }
        Ok(part.positions)
    }

    /// Checks the outcome in a marker or in the answer to a client.
    pub(super) fn decided(&mut self, transaction: u64, commit: bool) -> Result<(), Violation> {
        let first = *self.outcomes.entry(transaction).or_insert(commit);
        if first != commit && !self.tainted {
            return wrong("one-outcome", format!("transaction {transaction} is both committed and aborted"));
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
        let committed: Vec<Offset> = committed.copied().collect();
        if committed != records && !self.tainted {
            let what =
                format!("{tp:?}: a consumer got {records:?} from {range:?}, committed are {committed:?}");
            return wrong("reads-committed", what);
        }
        Ok(())
    }

    /// Returns the number of committed transactions.
    pub(crate) fn committed(&self) -> usize {
        self.outcomes.values().filter(|commit| **commit).count()
    }

    /// Returns an open transaction, or copies that do not match the committed position. Called after all
    /// faults are healed.
    pub(super) fn unfinished(&self) -> Option<String> {
        if self.tainted {
            return None;
        }
        if let Some(((tp, producer), part)) = self.open.first_key_value() {
            return Some(format!("{tp:?}: transaction {} of producer {producer} is open", part.transaction));
        }
        let unread = self.visible.iter().find(|(tp, offsets)| {
            offsets.last().is_some_and(|last| self.read.get(tp).is_none_or(|read| read <= last))
        });
        if let Some((tp, _)) = unread {
            return Some(format!(
                "{tp:?}: a consumer with read_committed has read up to {:?}",
                self.read.get(tp)
            ));
        }
        let expected =
            self.positions.iter().flat_map(|(partition, end)| (0..*end).map(|offset| (*partition, offset)));
        let expected: BTreeSet<_> = expected.collect();
        let differs = expected.symmetric_difference(&self.copied).next()?;
        Some(format!("committed positions are {:?}; {differs:?} does not match", self.positions))
    }
}
