//! Checks that compaction changes nothing for a reader who keeps the last value of each key.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_storage_core::TransactionOutcome;
use ottla_types::{NodeId, Offset, TopicPartitionId};

use super::{Disks, Oracle, Violation, violation};
use crate::log::{Batch, Log, Payload, RecordId};

type Record<'a> = (Offset, &'a Bytes, Option<&'a Bytes>);

impl Oracle {
    /// Checks that the log of a new leader or ISR member still has the last value of each key, although its
    /// batches may come from replicas that were compacted to different degrees.
    ///
    /// The check is skipped after an allowed loss, because losing a record also loses the older one that
    /// compaction has removed in its favor.
    pub(super) fn keeps_last_values(
        &self,
        node: NodeId,
        tp: TopicPartitionId,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let is_exempt = !self.variant.compacts
            || self
                .partitions
                .get(&tp)
                .is_none_or(|it| it.unclean.has_lost() || it.awaits_unclean() || it.deleted > 0);
        let Some(log) = disks.log(node, tp).filter(|log| !is_exempt && log.start() == 0) else {
            return Ok(());
        };
        let batches = log.read(0, log.end(), usize::MAX);
        let written = last_values(&batches, |it| (it.info.base_offset..=it.info.last_offset).collect());
        let stored = stored_values(log);
        if stored == written {
            return Ok(());
        }
        let what = format!("{tp:?}: node {node} has the values at {stored:?} instead of {written:?}");
        violation("compaction-keeps-last-values", what)
    }
}

/// True if `log` had exactly this record, and compaction has removed its whole batch.
///
/// A leader that replicated such a log does not know the epochs whose batches are all gone, so it tells a
/// follower whose log ends in one of those epochs to truncate (KIP-279). The follower then fetches the later
/// values.
pub(super) fn has_removed(log: &Log, (offset, entry): (Offset, RecordId)) -> bool {
    log.batch_at(offset).is_some_and(|batch| batch.is_removed() && batch.entry(offset) == Some(entry))
}

/// Returns the [`last_values`] of the stored records. No compaction may change them.
pub(crate) fn stored_values(log: &Log) -> [Vec<Offset>; 2] {
    last_values(&log.read(log.start(), log.end(), usize::MAX), Batch::stored_offsets)
}

/// Returns the offsets of the last committed value of each key, and the offsets of the records in open
/// transactions. `offsets` selects which records of a batch are considered.
fn last_values(batches: &[Batch], offsets: impl Fn(&Batch) -> Vec<Offset>) -> [Vec<Offset>; 2] {
    let mut committed: Vec<Record<'_>> = Vec::new();
    let mut open: BTreeMap<i64, Vec<Record<'_>>> = BTreeMap::new();
    for batch in batches {
        let producer = batch.info.producer_id;
        for offset in offsets(batch) {
            match &*batch.payload {
                Payload::Records(records) => {
                    let (key, value) =
                        &records[usize::try_from(offset - batch.info.base_offset).expect("few")];
                    let list = if batch.info.transactional {
                        open.entry(producer).or_default()
                    } else {
                        &mut committed
                    };
                    list.push((offset, key, value.as_ref()));
                }
                Payload::End(end) => {
                    let records = open.remove(&producer).unwrap_or_default();
                    if end.marker == TransactionOutcome::Commit {
                        committed.extend(records);
                    }
                }
                _ => {}
            }
        }
    }
    committed.sort_unstable();
    let last: BTreeMap<_, _> = committed.into_iter().map(|record| (record.1, record)).collect();
    let values = last.into_values().filter(|(_, _, value)| value.is_some());
    [values.map(|record| record.0).collect(), open.into_values().flatten().map(|record| record.0).collect()]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_types::{Millis, TopicId};

    use super::*;
    use crate::log::{CompactionState, new_batch_info};

    const TP: TopicPartitionId = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
    const RECORD: RecordId = RecordId { leader_epoch: 3, content: 7, index: 0 };

    /// Returns a log that has [`RECORD`] at offset 0, in the given state of compaction.
    fn log(stored: CompactionState) -> Log {
        let metadata = new_batch_info((-1, -1, -1), 1, Millis(0));
        let batch = Batch::new(metadata, TP, RECORD.content, Arc::new(Payload::Values(vec![1])));
        let mut log = Log::default();
        log.append(Batch { leader_epoch: RECORD.leader_epoch, stored, ..batch });
        log
    }

    #[test]
    fn excuses_only_the_record_that_compaction_has_removed() {
        assert!(has_removed(&log(CompactionState::Removed), (0, RECORD)));
        assert!(!has_removed(&log(CompactionState::Whole), (0, RECORD)));
        assert!(!has_removed(&log(CompactionState::Removed), (0, RecordId { content: 8, ..RECORD })));
        assert!(!has_removed(&log(CompactionState::Removed), (1, RECORD)));
    }
}
