//! The markers that end a mirror's copy (docs/adr/0079).
//!
//! An election that loses records can lose them, too. So each later leader looks for them.

use ottla_storage_core::{ProducerState, resetting};
use ottla_types::{FinishedSwitch, MirrorState, Offset, ProducerEpoch, ProducerId};

use super::{Partition, State};

impl Partition {
    /// Returns the finished switch whose markers this leader must write again. It refuses clients until then.
    pub fn unmarked_switch(&self) -> Option<FinishedSwitch> {
        let switch = self.rules.switch?;
        (self.leader()?.unmarked_end > 0).then_some(switch)
    }

    /// Returns the next abort markers that must precede the first write of a client, for at most `most`
    /// producers. Call it until the list is empty. `None` unless this replica leads a partition whose mirror
    /// stops, or has stopped.
    ///
    /// The markers end all copied transactions. They also reset each producer below `old_ids`, because this
    /// cluster has issued that id, too. One last marker does that on all replicas, which may know producers
    /// that this leader has expired. Kafka ignores it, so each known producer also gets markers with other
    /// epochs, which remove its remembered batches.
    pub fn stop_markers(
        &mut self,
        old_ids: ProducerId,
        most: usize,
    ) -> Option<Vec<(ProducerId, ProducerEpoch)>> {
        let end = self.leader()?.unmarked_end.min(self.log_end);
        let has_stopped = self.rules.mirror == Some(MirrorState::Stopping) || self.rules.switch.is_some();
        if !has_stopped || self.leads_copy() || self.gap().is_some() {
            return None;
        }
        let markers = if end > 0 { self.markers_before(end, old_ids, most) } else { Vec::new() };
        if markers.is_empty() {
            self.set_unmarked_end(0);
        }
        Some(markers)
    }

    fn markers_before(
        &self,
        end: Offset,
        old_ids: ProducerId,
        most: usize,
    ) -> Vec<(ProducerId, ProducerEpoch)> {
        let copied = self.producers().iter().filter(|(_, known)| known_offset(known) < Some(end));
        let marker = |(id, known)| Some((id, marker_epoch(&known, (0..old_ids).contains(&id))?));
        let markers: Vec<_> = copied.filter_map(marker).take(most).collect();
        // After a gap, this cluster's producers may have written. Their retries must stay duplicates.
        if old_ids <= 0 || self.has_producer_from(end) {
            markers
        } else if markers.is_empty() {
            vec![resetting(old_ids)]
        } else if self.producers().iter().any(|(id, _)| (0..old_ids).contains(&id)) {
            markers
        } else {
            // Only a producer with an old id shows a later leader that the last marker is missing.
            vec![(0, 0)]
        }
    }

    /// Notes which producers need markers from a new leader. Call it before `begin_epoch`.
    pub(super) fn plan_stop_markers(&mut self, is_recovering: bool) {
        let may_lack_tail = self.loss.is_some() || is_recovering;
        if self.rules.mirror == Some(MirrorState::Stopping) {
            // The switch may finish with the report of the previous leader, and never ask this one.
            self.set_unmarked_end(self.log_end);
        } else if let Some(switch) = self.rules.switch
            && let Some(end) = self.end_of_copy(switch, may_lack_tail)
            && self.lacks_stop_markers(end, switch, may_lack_tail)
        {
            self.set_unmarked_end(end);
        }
    }

    /// Returns the offset after the last copied batch. If the copy is deleted, it returns the log start, but
    /// only if the markers there may be lost. This cluster's producers before it then count as copied.
    fn end_of_copy(&self, switch: FinishedSwitch, may_lack_tail: bool) -> Option<Offset> {
        let epochs = self.epochs.entries();
        let copied = epochs.partition_point(|(epoch, _)| *epoch < switch.own_epoch);
        if copied > 0 {
            return Some(epochs.get(copied).map_or(self.log_end, |(_, start)| *start));
        }
        let may_lack_start = self.lost_start().is_some() || self.gap() == Some(self.log_start);
        (may_lack_start || may_lack_tail && !self.has_producer_from(self.log_start)).then_some(self.log_start)
    }

    /// True if the log ends with the copy or within the markers, or if a copied producer has outlasted them.
    fn lacks_stop_markers(&self, end: Offset, switch: FinishedSwitch, may_lack_tail: bool) -> bool {
        let may_end_in_markers = may_lack_tail && !self.has_producer_from(end);
        let shows_loss = |(id, known): (ProducerId, ProducerState)| {
            let has_old_id = id < switch.old_ids;
            // The first markers leave this state, and the last one removes it.
            let is_half_reset = has_old_id && known.coordinator_epoch() == 0 && known.epoch() <= 1;
            match known_offset(&known) {
                Some(offset) => offset < end && (has_old_id || known.transaction_start().is_some()),
                None => may_end_in_markers && is_half_reset,
            }
        };
        self.log_end == end || self.producers().iter().any(shows_loss)
    }

    fn has_producer_from(&self, offset: Offset) -> bool {
        self.producers().iter().any(|(_, known)| known_offset(&known) >= Some(offset))
    }

    fn set_unmarked_end(&mut self, end: Offset) {
        if let State::Leader(leader) = &mut self.state {
            leader.unmarked_end = end;
        }
    }
}

/// Returns the highest offset at which the producer is known to have a record.
fn known_offset(known: &ProducerState) -> Option<Offset> {
    known.last_offset().max(known.transaction_start())
}

/// Returns the epoch of the next marker for a copied producer, if it needs one.
fn marker_epoch(known: &ProducerState, has_old_id: bool) -> Option<ProducerEpoch> {
    match known.epoch() {
        epoch if known.transaction_start().is_some() => Some(epoch.max(0)),
        _ if !has_old_id => None,
        0 if known.last_offset().is_some() => Some(1),
        0 if known.coordinator_epoch() <= 0 => None,
        _ => Some(0),
    }
}
