//! Decides which abort markers a leader writes when a mirrored partition becomes writable (docs/adr/0079).
//!
//! A mirrored partition is a read-only copy of a partition in a source cluster, and the *cutover* ends the
//! mirroring. The copied batches leave two problems in the producer state. Transactions that the source has
//! left open would never end. And producer ids below a limit (*old ids*) may have been issued by both
//! clusters, so that the batch of a local producer would be checked against the sequence numbers of a
//! mirrored one.
//!
//! Before clients may write, the leader therefore appends the markers that
//! [`Partition::next_cutover_markers`] returns:
//!
//! 1. One marker aborts each open transaction.
//! 2. Each known producer with an old id gets markers that change its producer epoch, which clears its cached
//!    batches. This also works on Kafka's brokers.
//! 3. A *final marker*, with a reserved producer id, makes every Ottla replica forget all old ids. It is
//!    needed because followers may know producers that this leader has expired.
//!
//! An election that loses records can also lose these markers. Each new leader therefore checks whether its
//! log ends before them, or whether it still knows a producer that they would have reset. If so, it sets
//! `unmarked_end` to the end of the mirrored batches, and refuses writes until it has appended the markers
//! again. The check must allow for a *gap*, a range of lost records that an operator has accepted.

use ottla_storage_core::{ProducerState, reset_marker_producer};
use ottla_types::{FinishedCutover, MirrorState, Offset, ProducerEpoch, ProducerId};

use super::{Partition, State};

impl Partition {
    /// Returns the finished cutover whose markers this leader must write again. It refuses writes from
    /// clients until it has done so.
    pub fn unmarked_cutover(&self) -> Option<FinishedCutover> {
        let cutover = self.settings.cutover?;
        (self.leader()?.unmarked_end > 0).then_some(cutover)
    }

    /// Returns the next abort markers that must precede the first write of a client, for at most
    /// `max_markers` producers. Call it until the list is empty. `None` unless this replica leads a partition
    /// whose mirror is stopping or has stopped.
    ///
    /// `old_id_limit` is the lowest producer id that cannot have been issued by both clusters.
    pub fn next_cutover_markers(
        &mut self,
        old_id_limit: ProducerId,
        max_markers: usize,
    ) -> Option<Vec<(ProducerId, ProducerEpoch)>> {
        let end = self.leader()?.unmarked_end.min(self.log_end);
        let has_stopped =
            self.settings.mirror == Some(MirrorState::Stopping) || self.settings.cutover.is_some();
        if !has_stopped || self.leads_mirror() || self.gap().is_some() {
            return None;
        }
        let markers = if end > 0 { self.markers_before(end, old_id_limit, max_markers) } else { Vec::new() };
        if markers.is_empty() {
            self.set_unmarked_end(0);
        }
        Some(markers)
    }

    /// Returns the next markers for the producers that have no records from `end` on. Once none of them needs
    /// another one, returns the final marker that resets all ids below `old_id_limit`.
    fn markers_before(
        &self,
        end: Offset,
        old_id_limit: ProducerId,
        max_markers: usize,
    ) -> Vec<(ProducerId, ProducerEpoch)> {
        let mirrored_producers =
            self.producers().iter().filter(|(_, producer)| last_known_offset(producer) < Some(end));
        let marker = |(id, producer)| Some((id, marker_epoch(&producer, (0..old_id_limit).contains(&id))?));
        let markers: Vec<_> = mirrored_producers.filter_map(marker).take(max_markers).collect();
        // If the markers were lost in a gap, this cluster's producers may have written since. They must not
        // be reset, so that their retries are still recognized as duplicates.
        if old_id_limit <= 0 || self.has_producer_from(end) {
            markers
        } else if markers.is_empty() {
            vec![reset_marker_producer(old_id_limit)]
        } else if self.producers().iter().any(|(id, _)| (0..old_id_limit).contains(&id)) {
            markers
        } else {
            // A later leader can only tell that the final marker is missing if it finds a producer with an
            // old id, so create one first.
            vec![(0, 0)]
        }
    }

    /// Determines which producers need markers from a new leader. Call it before `begin_epoch`.
    pub(super) fn plan_cutover_markers(&mut self, is_recovering: bool) {
        let may_lack_tail = self.loss.is_some() || is_recovering;
        if self.settings.mirror == Some(MirrorState::Stopping) {
            // The cutover may finish based on the previous leader's report, without ever querying this
            // leader.
            self.set_unmarked_end(self.log_end);
        } else if let Some(cutover) = self.settings.cutover
            && let Some(end) = self.mirrored_end(cutover, may_lack_tail)
            && self.lacks_cutover_markers(end, cutover, may_lack_tail)
        {
            self.set_unmarked_end(end);
        }
    }

    /// Returns the offset after the last mirrored batch. If all mirrored batches are deleted, it returns the
    /// log start, but only if the markers there may have been lost. This cluster's producers before that
    /// offset are then treated like mirrored ones.
    ///
    /// `may_lack_tail` is true if the log may have lost its newest records, on disk or by an unclean
    /// election.
    fn mirrored_end(&self, cutover: FinishedCutover, may_lack_tail: bool) -> Option<Offset> {
        let epochs = self.epochs.entries();
        let mirrored_epochs = epochs.partition_point(|(epoch, _)| *epoch < cutover.own_epoch);
        if mirrored_epochs > 0 {
            return Some(epochs.get(mirrored_epochs).map_or(self.log_end, |(_, start)| *start));
        }
        // No mirrored batch is left. The markers may have been lost with the oldest segments or in a gap at
        // the log start. They may also have been lost with the newest records, unless a producer has written
        // since the log start.
        let may_lack_start = self.lost_start().is_some() || self.gap() == Some(self.log_start);
        (may_lack_start || may_lack_tail && !self.has_producer_from(self.log_start)).then_some(self.log_start)
    }

    /// True if the log ends right after the mirrored batches or in the middle of the markers, or if it still
    /// has the state of a mirrored producer that the markers should have removed.
    fn lacks_cutover_markers(&self, end: Offset, cutover: FinishedCutover, may_lack_tail: bool) -> bool {
        let may_end_in_markers = may_lack_tail && !self.has_producer_from(end);
        let shows_loss = |(id, producer): (ProducerId, ProducerState)| {
            let has_old_id = id < cutover.old_producer_id_limit;
            // The per-producer markers leave a producer in this state, and the final marker removes it.
            let is_half_reset = has_old_id && producer.coordinator_epoch() == 0 && producer.epoch() <= 1;
            match last_known_offset(&producer) {
                Some(offset) => offset < end && (has_old_id || producer.transaction_start().is_some()),
                None => may_end_in_markers && is_half_reset,
            }
        };
        self.log_end == end || self.producers().iter().any(shows_loss)
    }

    fn has_producer_from(&self, offset: Offset) -> bool {
        self.producers().iter().any(|(_, producer)| last_known_offset(&producer) >= Some(offset))
    }

    fn set_unmarked_end(&mut self, end: Offset) {
        if let State::Leader(leader) = &mut self.state {
            leader.unmarked_end = end;
        }
    }
}

/// Returns the highest offset at which the producer is known to have a record.
fn last_known_offset(producer: &ProducerState) -> Option<Offset> {
    producer.last_offset().max(producer.transaction_start())
}

/// Returns the epoch of the next marker for a mirrored producer, if it needs one.
fn marker_epoch(producer: &ProducerState, has_old_id: bool) -> Option<ProducerEpoch> {
    // First abort an open transaction. Then change the epoch of a producer with an old id, which clears its
    // cached batches, until it has epoch 0, no batches, and no positive coordinator epoch.
    match producer.epoch() {
        epoch if producer.transaction_start().is_some() => Some(epoch.max(0)),
        _ if !has_old_id => None,
        0 if producer.last_offset().is_some() => Some(1),
        0 if producer.coordinator_epoch() <= 0 => None,
        _ => Some(0),
    }
}
