//! Gives a follower the same holes as its leader (docs/adr/0069).

use ottla_types::{LeaderEpoch, MirrorState, Offset};

use super::{Effects, Partition};
use crate::{Holes, recovery::Loss};

impl Partition {
    /// Notes the holes that are stored with the log.
    #[must_use]
    pub fn with_holes(self, holes: Holes) -> Self {
        Self { holes, ..self }
    }

    /// Returns the holes with which this log or the logs of its leaders were elected.
    pub fn holes(&self) -> &Holes {
        &self.holes
    }

    /// Lists the hole of a log that begins to lead.
    ///
    /// After an unclean election, its end counts as one: other replicas may have committed later records. The
    /// leader epochs show that only until these offsets are deleted.
    pub(super) fn list_hole(&mut self, epoch: LeaderEpoch, is_unclean: bool, out: &mut Effects) {
        // The only replica needs the entry if a crash takes the markers of a switch that it writes again.
        let may_lack_markers = self.loss.is_some() && self.rules.switch.is_some();
        let lists_end = if self.remotes().is_empty() { may_lack_markers } else { is_unclean };
        let lost_tail = lists_end.then_some(self.log_end);
        if let Some(hole) = self.hole().or(lost_tail) {
            self.holes.add(epoch, hole);
            out.store_holes = true;
        }
    }

    /// Lists the offset at which the leader of a copy is about to cut a log that had a hole.
    ///
    /// The source then fills the hole with batches of the old epochs. So only this list tells a follower that
    /// has missed the cut.
    pub fn list_cut(&mut self, offset: Offset, out: &mut Effects) {
        if (0..self.leader_epoch()).contains(&self.holes.epoch()) {
            self.holes.add(self.leader_epoch(), offset);
            out.store_holes = true;
            out.moved = true;
        }
    }

    /// Treats the first difference like a hole of this log. So the follower keeps the later segments aside,
    /// fetches them again, and reports the missing records to elections.
    ///
    /// An eligible replica keeps its log, because it can be elected at any time. Its list differs only if one
    /// was lost, or if a Kafka broker has led. A copy is the exception, because its leader
    /// [cuts](Self::list_cut) committed records.
    pub(super) fn holes_differ(
        &mut self,
        leaders: Holes,
        leader_start: Offset,
        is_eligible: bool,
        out: &mut Effects,
    ) {
        if self.leader().is_some() {
            return;
        }
        let keeps_log =
            is_eligible && !self.rules.mirror.is_some_and(|it| it.is_copy() || it == MirrorState::Stopping);
        let position = self.position();
        // An eligible copy can have missed only a cut that is newer than its own list.
        let settled = if is_eligible { self.holes.epoch() } else { Holes::NO_EPOCH };
        let first = self.holes.first_difference(&leaders, position.last_epoch.max(settled));
        // The leader may have other records at offsets that this replica has deleted.
        let start = position.log_start.min(leader_start.max(0));
        let cut_for = |first: Offset| {
            if first < position.log_start && self.log_start < self.log_end {
                // A cut at the log start would keep the producers of the deleted records.
                start.min(first)
            } else if position.log_start == position.log_end {
                // An empty log has no epoch that could show an earlier difference.
                start
            } else {
                first
            }
        };
        if let Some(hole) = first.map(cut_for)
            && hole < position.log_end
            && !keeps_log
        {
            let loss = Loss { synced: self.high_watermark.max(hole), hole: Some(hole) };
            self.loss = Loss::merge(self.loss(), Some(loss), self.log_end).map(Box::new);
            self.high_watermark = self.high_watermark.min(hole).max(self.local_start);
            out.store_loss = true;
        } else if !is_eligible && self.log_start == self.log_end && first.is_some_and(|first| first < start) {
            // An empty log still has the producers of the lost records.
            out.start_over_at = Some(start);
        }
        self.holes = leaders;
        out.store_holes = true;
        out.moved = true;
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::Millis;

    use super::*;
    use crate::{Brokers, Event, LeaderEpochs, LeaderTerm, Rules, View};

    fn on(partition: &mut Partition, event: Event) -> Effects {
        let mut effects = Effects::default();
        partition.on(Millis(0), event, &mut effects);
        effects
    }

    /// Returns a log with the offsets 5 to 30 of one epoch.
    fn log(epoch: LeaderEpoch) -> Partition {
        Partition::new(1, Rules::default(), (5, 30), 30, LeaderEpochs::new([(epoch, 5)]), Default::default())
    }

    /// Returns the list of a log that is elected with this hole in epoch 4.
    fn elected(hole: Offset) -> Holes {
        elect(log(1).after_restart(true, Some(Loss { synced: 30, hole: Some(hole) })))
    }

    fn elect(mut leader: Partition) -> Holes {
        let term = LeaderTerm {
            leader_epoch: 4,
            partition_epoch: 0,
            replicas: vec![1, 2],
            isr: vec![1],
            newcomers: Vec::new(),
            awaits_sync: false,
            awaits_scrub: false,
            withdrawn: Vec::new(),
            recovering: true,
            brokers: Brokers::default(),
            rules: Rules::default(),
        };
        assert!(on(&mut leader, Event::Lead(term)).store_holes);
        assert_eq!(View::of(&leader).hole_epoch, 4);
        leader.holes
    }

    /// Returns the offset at which a follower cuts its log for a leader with these holes.
    fn cut(mut follower: Partition, holes: &Holes, is_eligible: bool) -> Option<Offset> {
        assert!(
            on(&mut follower, Event::HolesDiffer { holes: holes.clone(), log_start: 0, is_eligible })
                .store_holes
        );
        assert_eq!(follower.position().hole_epoch, holes.epoch());
        on(&mut follower, Event::LeaderAnswered { log_start: 0 }).truncate_to
    }

    #[test]
    fn fetches_again_when_only_one_log_has_the_hole() {
        assert_eq!(cut(log(1), &elected(10), false), Some(10));
        assert_eq!(cut(log(1).with_holes(elected(10)), &Holes::default(), false), Some(10));
    }

    #[test]
    fn drops_committed_records_when_an_election_lost_them() {
        let mut shorter = log(1);
        on(&mut shorter, Event::Truncated { end: 20, producers: Box::default() });
        assert_eq!(cut(log(1), &elect(shorter), false), Some(20));
        assert_eq!(cut(log(1), &elect(log(1)), false), None, "the election has lost nothing");
    }

    #[test]
    fn fetches_all_when_the_logs_differ_before_its_start() {
        let empty =
            Partition::new(1, Rules::default(), (5, 5), 5, LeaderEpochs::default(), Default::default());
        assert_eq!([log(1), empty].map(|follower| cut(follower, &elected(2), false)), [Some(0); 2]);
    }

    #[test]
    fn starts_over_when_both_logs_have_deleted_the_hole() {
        let mut follower = log(1);
        on(&mut follower, Event::HolesDiffer { holes: elected(2), log_start: 5, is_eligible: false });
        assert_eq!(
            on(&mut follower, Event::OutOfRange { leader_start: 5, leader_end: 30 }).start_over_at,
            Some(5)
        );
    }

    #[test]
    fn starts_over_when_it_has_deleted_the_lost_records() {
        let starts_over = |hole, is_eligible| {
            let mut empty = log(1);
            on(&mut empty, Event::LogStartMoved { to: 30 });
            on(&mut empty, Event::HolesDiffer { holes: elected(hole), log_start: 30, is_eligible })
                .start_over_at
        };
        assert_eq!(starts_over(20, false), Some(30));
        assert_eq!([starts_over(30, false), starts_over(20, true)], [None, None]);
    }

    #[test]
    fn fetches_all_when_it_is_empty_and_the_leader_has_more() {
        let empty =
            Partition::new(1, Rules::default(), (5, 5), 5, LeaderEpochs::default(), Default::default());
        assert_eq!(cut(empty, &elected(10), false), Some(0));
    }

    #[test]
    fn keeps_its_log_when_it_cannot_differ() {
        assert_eq!(cut(log(4), &elected(10), false), None, "it has followed that leader");
        let mut later = elected(10);
        later.add(6, 30);
        assert_eq!(cut(log(1).with_holes(elected(10)), &later, false), None, "it ends at the new hole");
    }

    #[test]
    fn keeps_its_log_when_it_can_be_elected() {
        assert_eq!(cut(log(1), &elected(10), true), None);
    }
}
