//! Checks that a gap in a log does not change the outcome of a transaction. If the gap contained a commit or
//! abort marker, salvaging the log must write a synthetic marker with the same outcome.

use std::{collections::BTreeMap, ops::Range};

use ottla_storage_core::TransactionOutcome;
use ottla_types::{NodeId, Offset, TopicPartitionId};

use super::{Disks, Oracle, Violation, violation};
use crate::log::{Batch, Log, Payload};

impl Oracle {
    /// Checks a salvaged log. A transaction whose marker was in one of the `gaps` needs a synthetic marker
    /// with the same outcome. That marker may abort instead if no snapshot recorded the outcome.
    pub(super) fn keeps_outcomes(
        &self,
        node: NodeId,
        tp: TopicPartitionId,
        log: &Log,
        (gaps, known_end): (&[Range<Offset>], Offset),
    ) -> Result<(), Violation> {
        let Some(history) = self.partitions.get(&tp) else { return Ok(()) };
        for (batch, own) in with_markers(log, log.local_start()) {
            let Some(original) = original_marker(&history.batches, &batch, log) else { continue };
            let at = original.info.base_offset;
            let [found, wanted] = [own.as_ref(), Some(original)].map(outcome);
            let is_needed = !batch.stored_offsets().is_empty() && gaps.iter().any(|gap| gap.contains(&at));
            // If the gap has no free offset for such an abort marker, the producer's next abort has the same
            // effect.
            let is_guess = own.is_some_and(|it| it.is_guess())
                || (found == Some(TransactionOutcome::Abort) && known_end <= at);
            if is_needed && found != wanted && !is_guess {
                let base = batch.info.base_offset;
                let what = format!(
                    "{tp:?}: node {node} has {found:?} for the batch at {base}; the marker at {at} was {wanted:?}"
                );
                return violation("salvage-keeps-outcomes", what);
            }
        }
        Ok(())
    }

    /// Records the transactions whose outcome is changed by a synthetic marker in a new leader's log. That is
    /// allowed only if the marker is a guess for an unknown outcome, or if the original marker was never
    /// committed.
    pub(super) fn record_synthetic_markers(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let history = self.partitions.get(&tp).filter(|history| history.unclean.has_election);
        let (Some(history), Some(log)) = (history, disks.log(node, tp)) else { return Ok(()) };
        for (batch, own) in with_markers(log, log.start()) {
            let Some(own) = own.filter(Batch::is_placeholder) else { continue };
            let original = original_marker(&history.batches, &batch, log);
            if outcome(Some(&own)) == outcome(original) {
                continue;
            }
            // A log that resumes after the end of remote storage aborts the transactions that are open at
            // that point (ADR 0090).
            let is_in_head = |(end, producers, _): &(Offset, Vec<i64>, bool)| {
                (batch.info.base_offset + 1..=own.info.base_offset).contains(end)
                    && producers.contains(&batch.info.producer_id)
            };
            let is_remote_abort = outcome(Some(&own)) == Some(TransactionOutcome::Abort)
                && history.resumed.iter().any(is_in_head);
            if original.is_some() && !own.is_guess() && !is_remote_abort {
                let what = format!("{tp:?}: node {node} leads with {own:?} instead of {original:?}");
                return violation("salvage-keeps-outcomes", what);
            }
            if let (Some(TransactionOutcome::Commit), Payload::Copies { transaction, .. }) =
                (outcome(Some(&own)), &*batch.payload)
            {
                self.transactions.decided(*transaction, true)?;
            }
            self.transactions.lost(&batch);
        }
        Ok(())
    }
}

/// Returns the transactional batches from `from` on, newest first, each with its producer's next marker.
fn with_markers(log: &Log, from: Offset) -> Vec<(Batch, Option<Batch>)> {
    let mut markers = BTreeMap::new();
    let mut pairs = Vec::new();
    for batch in log.read(from, log.end(), usize::MAX).into_iter().rev().filter(|it| it.info.transactional) {
        if batch.info.control {
            markers.insert(batch.info.producer_id, batch);
        } else {
            let marker = markers.get(&batch.info.producer_id).cloned();
            pairs.push((batch, marker));
        }
    }
    pairs
}

fn outcome(marker: Option<&Batch>) -> Option<TransactionOutcome> {
    Some(marker?.end()?.marker)
}

/// Returns the committed marker that ends the transaction of `batch`, unless that marker was in the lost tail
/// of `log`.
fn original_marker<'a>(committed: &'a [Batch], batch: &Batch, log: &Log) -> Option<&'a Batch> {
    let base = batch.info.base_offset;
    let place = committed.iter().position(|it| it.entry(base) == batch.entry(base))?;
    let run = committed[place..].chunk_by(|a, b| a.info.last_offset + 1 == b.info.base_offset).next()?;
    let marker = run.iter().find(|it| it.info.control && it.info.producer_id == batch.info.producer_id)?;
    let at = marker.info.base_offset;
    (at < log.end() && log.epochs().epoch_of(at) == Some(marker.leader_epoch)).then_some(marker)
}
