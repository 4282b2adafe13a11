//! Checks that compaction changes nothing for a reader who keeps the last value of each key.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_replica_core::Marker;
use ottla_types::{NodeId, Offset, TopicPartitionId};

use super::{Disks, Oracle, Violation, wrong};
use crate::log::{Batch, Log, Payload};

type Record<'a> = (Offset, &'a Bytes, Option<&'a Bytes>);

impl Oracle {
    /// Checks the log of a new leader or member of the ISR, which has received batches from differently
    /// compacted logs.
    ///
    /// An allowed loss may take a record that has replaced an older one, and then takes both.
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
        let written = last_values(&batches, |it| (it.facts.base_offset..=it.facts.last_offset).collect());
        let stored = stored_values(log);
        if stored == written {
            return Ok(());
        }
        let what = format!("{tp:?}: node {node} has the values at {stored:?} instead of {written:?}");
        wrong("compaction-keeps-last-values", what)
    }
}

/// Returns the [`last_values`] of the stored records. No compaction may change them.
pub(crate) fn stored_values(log: &Log) -> [Vec<Offset>; 2] {
    last_values(&log.read(log.start(), log.end(), usize::MAX), Batch::stored_offsets)
}

/// Returns the offsets of the last committed value of each key, and those of records in open transactions.
/// Only the records that `offsets` returns for a batch exist.
fn last_values(batches: &[Batch], offsets: impl Fn(&Batch) -> Vec<Offset>) -> [Vec<Offset>; 2] {
    let mut committed: Vec<Record<'_>> = Vec::new();
    let mut open: BTreeMap<i64, Vec<Record<'_>>> = BTreeMap::new();
    for batch in batches {
        let producer = batch.facts.producer_id;
        for offset in offsets(batch) {
            match &*batch.payload {
                Payload::Records(records) => {
                    let (key, value) =
                        &records[usize::try_from(offset - batch.facts.base_offset).expect("few")];
                    let list = if batch.facts.transactional {
                        open.entry(producer).or_default()
                    } else {
                        &mut committed
                    };
                    list.push((offset, key, value.as_ref()));
                }
                Payload::End(end) => {
                    let records = open.remove(&producer).unwrap_or_default();
                    if end.marker == Marker::Commit {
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
