//! Checks that a gap does not change the outcome of the records before it.

use std::collections::BTreeMap;

use ottla_replica_core::Marker;
use ottla_types::{NodeId, TopicPartitionId};

use super::{Disks, Oracle, Violation, wrong};
use crate::log::{Batch, Log, Payload};

impl Oracle {
    /// Checks the log of a new leader. A transaction whose marker is in a gap needs a substitute with the
    /// same outcome. The substitute may abort instead if no snapshot had the outcome.
    ///
    /// Only the first such leader counts. A later one may have lost the substitute with its log end.
    pub(super) fn keeps_outcomes(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let history = self.partitions.get_mut(&tp).filter(|history| history.unclean.has_election);
        let (Some(history), Some(log)) = (history, disks.log(node, tp)) else { return Ok(()) };
        let batches = log.read(log.start(), log.end(), usize::MAX);
        let mut markers = BTreeMap::new();
        for batch in batches.iter().rev().filter(|batch| batch.facts.transactional) {
            if batch.facts.control {
                markers.insert(batch.facts.producer_id, batch);
                continue;
            }
            let own = markers.get(&batch.facts.producer_id).copied();
            let original = original_marker(&history.batches, batch, log);
            let is_substitute = own.is_some_and(Batch::is_filler);
            let at = original.map_or(-1, |original| original.facts.base_offset);
            let is_first = (is_substitute || (original.is_some() && log.entry(at).is_none()))
                && history.without_marker.insert((batch.facts.base_offset, batch.content));
            if outcome(own) == outcome(original) {
                continue;
            }
            // The bucket needs no marker for a committed transaction.
            let is_local = batch.facts.base_offset >= log.local_start();
            if is_substitute && (original.is_none() || own.is_some_and(Batch::is_guess)) {
                if let (Some(Marker::Commit), Payload::Copies { transaction, .. }) =
                    (outcome(own), &*batch.payload)
                {
                    self.transactions.decided(*transaction, true)?;
                }
                self.transactions.lost(batch);
            } else if is_first && is_local {
                let what = format!(
                    "{tp:?}: node {node} leads with {:?} for the batch at {}; the marker at {at} was {:?}",
                    outcome(own),
                    batch.facts.base_offset,
                    outcome(original)
                );
                return wrong("holes-keep-outcomes", what);
            }
        }
        Ok(())
    }
}

fn outcome(marker: Option<&Batch>) -> Option<Marker> {
    Some(marker?.end()?.marker)
}

/// Returns the committed marker of `batch`, unless the log has lost it with its end.
fn original_marker<'a>(committed: &'a [Batch], batch: &Batch, log: &Log) -> Option<&'a Batch> {
    let base = batch.facts.base_offset;
    let place = committed.iter().position(|it| it.entry(base) == batch.entry(base))?;
    let run = committed[place..].chunk_by(|a, b| a.facts.last_offset + 1 == b.facts.base_offset).next()?;
    let marker = run.iter().find(|it| it.facts.control && it.facts.producer_id == batch.facts.producer_id)?;
    let at = marker.facts.base_offset;
    (at < log.end() && log.epochs().epoch_of(at) == Some(marker.leader_epoch)).then_some(marker)
}
