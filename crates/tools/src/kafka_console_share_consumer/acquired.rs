//! Finds the acquired records in a ShareFetch response, and collects their acknowledgements, for
//! `kafka-console-share-consumer`.
//!
//! A response contains whole record batches, and separately the offset ranges that this member has *acquired*
//! (KIP-932). The two need not match: a batch can contain records that the member has not acquired, and an
//! acquired offset can have no record. Each acquired offset needs an *outcome*, which is its
//! [`AcknowledgeType`], so [`Acknowledgements::decide`] walks through the records and the ranges together, in
//! offset order:
//!
//! - For an acquired record, the caller chooses the outcome: accept, release or reject.
//! - An acquired offset without a record is acknowledged as a gap.
//! - A record that was not acquired is skipped.
//!
//! Consecutive offsets with the same outcome are merged into one `AcknowledgementBatch`.

use std::collections::BTreeMap;

use ottla_client::{Error, FetchedRecord, read_records};
use ottla_codec::messages::{
    share_acknowledge_request::{AcknowledgePartition, AcknowledgementBatch},
    share_fetch_response::{AcquiredRecords, PartitionData},
};
use ottla_types::{SharedSort as _, TopicPartition};

use crate::{Exception, console_consumers::ConsumedRecord};

/// The acknowledge type of an offset. The discriminant is its code in ShareAcknowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcknowledgeType {
    /// The offset has no record: compaction has removed it, or it is a transaction marker.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// Outcomes of offsets by partition index.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements(BTreeMap<i32, Vec<AcknowledgementBatch>>);

impl Acknowledgements {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the outcomes in the form of a request.
    pub(super) fn into_partitions(self) -> Vec<AcknowledgePartition> {
        let partitions = self.0.into_iter().map(|(index, batches)| {
            AcknowledgePartition::default().with_partition_index(index).with_acknowledgement_batches(batches)
        });
        partitions.collect()
    }

    /// Calls `each` to get the outcome of every acquired record. Records that this member has not acquired
    /// are skipped, because a batch can also contain records of other members.
    ///
    /// # Errors
    /// An error from `each`, or a corrupt batch. The outcomes collected so far are kept, and later offsets
    /// get none.
    pub(super) fn decide(
        &mut self,
        partitions: &[(TopicPartition, PartitionData)],
        mut each: impl FnMut(&ConsumedRecord<'_>) -> Result<AcknowledgeType, Exception>,
    ) -> Result<(), Exception> {
        for (at, partition) in partitions {
            // The acquired ranges whose offsets have no outcome yet, with the lowest range last.
            let mut undecided = partition.acquired_records.clone();
            undecided.shared_sort_by_key(|range| std::cmp::Reverse(range.first_offset));
            let mut decided = Ok(());
            let mut decide = |FetchedRecord { record, batch, .. }: FetchedRecord<'_>| {
                let offset = record.offset;
                self.add_gaps(at.partition, &mut undecided, offset);
                if let Some(range) = undecided.last_mut().filter(|range| range.first_offset == offset) {
                    range.first_offset += 1;
                    let delivery_count = Some(range.delivery_count);
                    let header = &batch.header;
                    let outcome = each(&ConsumedRecord { at, record, header, delivery_count });
                    decided = outcome.map(|outcome| self.add(at.partition, offset, offset, outcome));
                }
                decided.is_ok()
            };
            let limit = ottla_records::DEFAULT_RECORD_LIMIT;
            // Read all offsets, and do not filter out aborted transactions (`&[]`, `false`).
            let records = partition.records.clone().unwrap_or_default();
            read_records(records, &[], false, limit, &mut (0..i64::MAX), &mut decide)
                .map_err(|reason| Error::Corrupt { at: at.clone(), reason })?;
            decided?;
            self.add_gaps(at.partition, &mut undecided, i64::MAX);
        }
        Ok(())
    }

    /// Removes all offsets before `end` from `undecided`, and records them as gaps. `undecided` is sorted in
    /// descending order, so its last range is the lowest one.
    fn add_gaps(&mut self, partition: i32, undecided: &mut Vec<AcquiredRecords>, end: i64) {
        while let Some(range) = undecided.last_mut() {
            let last = range.last_offset.min(end.saturating_sub(1));
            if range.first_offset <= last {
                self.add(partition, range.first_offset, last, AcknowledgeType::Gap);
                range.first_offset = last + 1;
            }
            if range.first_offset <= range.last_offset {
                return;
            }
            undecided.pop();
        }
    }

    /// Adds an outcome for the offsets `first..=last`, which must come after all offsets added so far.
    fn add(&mut self, partition: i32, first: i64, last: i64, outcome: AcknowledgeType) {
        let batches = self.0.entry(partition).or_default();
        match batches.last_mut() {
            Some(batch) if batch.last_offset + 1 == first && batch.acknowledge_types == [outcome as i8] => {
                batch.last_offset = last;
            }
            _ => {
                let batch = AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
                batches.push(batch.with_acknowledge_types(vec![outcome as i8]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::BatchBuilder;

    use super::*;

    /// Builds a response with records at offsets 0 to 3, a marker at 4, and records at 7 and 8. The member
    /// has acquired 1, 2, and 4 to 9.
    fn response() -> [(TopicPartition, PartitionData); 1] {
        let mut bytes = Vec::new();
        for (first, count, is_control) in [(0, 4, false), (4, 1, true), (7, 2, false)] {
            let mut builder = BatchBuilder::new(first).control(is_control);
            for _ in 0..count {
                builder.append(0, None, None, &[]);
            }
            bytes.extend_from_slice(&builder.build());
        }
        let acquired = [(1, 2, 3), (4, 7, 1), (8, 9, 2)].map(|(first, last, count)| {
            AcquiredRecords::default()
                .with_first_offset(first)
                .with_last_offset(last)
                .with_delivery_count(count)
        });
        let partition = PartitionData::default().with_records(Some(bytes.into()));
        [(TopicPartition::new("t", 5), partition.with_acquired_records(acquired.to_vec()))]
    }

    fn ranges(outcomes: &Acknowledgements) -> Vec<(i64, i64, i8)> {
        let batches = outcomes.0[&5].iter();
        batches.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types[0])).collect()
    }

    #[test]
    fn reports_gaps_when_acquired_offsets_lack_records() {
        let mut outcomes = Acknowledgements::default();
        let mut seen = Vec::new();
        let decided = outcomes.decide(&response(), |consumed| {
            seen.push((consumed.record.offset, consumed.delivery_count));
            Ok(if consumed.record.offset == 8 { AcknowledgeType::Release } else { AcknowledgeType::Accept })
        });
        assert_eq!(decided, Ok(()));
        assert_eq!(seen, [(1, Some(3)), (2, Some(3)), (7, Some(1)), (8, Some(2))]);
        assert_eq!(ranges(&outcomes), [(1, 2, 1), (4, 6, 0), (7, 7, 1), (8, 8, 2), (9, 9, 0)]);
    }

    #[test]
    fn leaves_later_offsets_open_when_a_record_fails() {
        let mut outcomes = Acknowledgements::default();
        let decided = outcomes.decide(&response(), |consumed| match consumed.record.offset {
            2 => Err(Exception::terse("failed")),
            _ => Ok(AcknowledgeType::Reject),
        });
        assert_eq!(decided, Err(Exception::terse("failed")));
        assert_eq!(ranges(&outcomes), [(1, 1, 3)]);
    }
}
