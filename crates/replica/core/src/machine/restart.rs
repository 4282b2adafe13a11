//! A replica after a crash or with damaged files, until it has caught up with a leader (docs/adr/0024).

use ottla_types::{Millis, NO_LEADER, Offset};

use super::{Effects, Partition, Role};
use crate::{
    fetcher::Position,
    recovery::{LogReport, Loss},
};

impl Partition {
    /// Notes how the log was found at the start. `unclean` is true if the broker did not shut down cleanly.
    #[must_use]
    pub fn after_restart(mut self, unclean: bool, loss: Option<Loss>) -> Self {
        self.unclean = unclean;
        self.loss = loss.map(Box::new);
        self.high_watermark = self.high_watermark.min(self.complete_end()).max(self.local_start);
        self
    }

    /// Returns the records that this replica has lost and not fetched again yet.
    pub fn loss(&self) -> Option<Loss> {
        self.loss.as_deref().copied()
    }

    /// True if the high watermark may be far below the committed records, as after a restart or an election.
    pub fn has_stale_high_watermark(&self) -> bool {
        match self.role() {
            Role::Leader(_) => self.high_watermark < self.epoch_start(),
            Role::Follower { leader, .. } => {
                self.high_watermark < self.log_end && (!self.is_proven || leader == NO_LEADER)
            }
        }
    }

    pub(super) fn hole(&self) -> Option<Offset> {
        self.loss.as_ref()?.hole
    }

    /// Returns the offset up to which the log has all records.
    pub(super) fn complete_end(&self) -> Offset {
        self.hole().unwrap_or(self.log_end)
    }

    /// Returns the position from which a follower fetches. A log with a hole counts as if it ended there.
    pub fn position(&self) -> Position {
        let last_epoch = match self.hole() {
            Some(hole) => self.epochs.epoch_of(hole - 1),
            None => self.epochs.latest().map(|(epoch, _)| epoch),
        };
        let log_end = self.complete_end();
        Position {
            log_start: self.log_start.min(log_end),
            log_end,
            last_epoch: last_epoch.unwrap_or(-1),
            has_hole: self.hole().is_some(),
            hole_epoch: self.holes.epoch(),
        }
    }

    /// Returns the report for the controller. `None` if the partition has a leader.
    pub fn report(&self) -> Option<LogReport> {
        let Role::Follower { leader: NO_LEADER, leader_epoch } = self.role() else { return None };
        let Position { log_start: start, log_end: end, .. } = self.position();
        let entries = self.epochs.entries();
        let with_records = &entries[..entries.partition_point(|(_, first)| *first < end)];
        let epochs = with_records[with_records.len().saturating_sub(LogReport::MAX_EPOCHS)..].to_vec();
        Some(LogReport { leader_epoch, start, end, epochs, is_broken: self.loss.is_some() })
    }

    /// Notes that the disk may lack the loss or the holes. Later elections rely on them, so a
    /// leader with other replicas commits nothing until [`stored`](Self::stored).
    pub fn await_store(&mut self) {
        self.awaits_store = true;
    }

    /// True from [`await_store`](Self::await_store) until [`stored`](Self::stored).
    pub fn awaits_store(&self) -> bool {
        self.awaits_store
    }

    /// Notes that the disk has the loss and the holes.
    pub fn stored(&mut self, now: Millis, out: &mut Effects) {
        self.awaits_store = false;
        self.publish_if_advanced(now, out);
    }

    /// Gives up all records. The loss lasts until the replica has caught up.
    pub(super) fn start_over(&mut self, out: &mut Effects) {
        if self.leader().is_none() {
            let loss = Loss { synced: self.high_watermark, hole: None };
            self.loss = Loss::merge(self.loss(), Some(loss), self.log_end).map(Box::new);
            out.store_loss = true;
            out.start_over_at = Some(self.position().log_start);
            out.moved = true;
        }
    }

    /// Forgets the hole once the log has no records after it.
    pub(super) fn close_hole(&mut self, out: &mut Effects) {
        if let Some(loss) = &mut self.loss
            && loss.hole.take_if(|hole| self.log_end <= *hole || self.local_start == self.log_end).is_some()
        {
            out.store_loss = true;
            if self.leader().is_some() && !self.leads_copy() {
                // The mirror stops, so nothing is fetched again. The cut has also removed the leader's epoch.
                self.begin_epoch(out);
                self.trusted(out);
            }
        }
    }

    /// Notes that this log is the best one again: it has caught up, or the controller has elected it.
    pub(super) fn trusted(&mut self, out: &mut Effects) {
        self.unclean = false;
        self.is_proven = true;
        out.store_loss |= self.loss.take().is_some();
        out.moved |= out.store_loss;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EpochEnd, Event, LeaderEpochs, Rules};

    /// Returns a follower with the offsets 0 to 30, of which 10 to 20 are missing.
    fn with_hole() -> Partition {
        let epochs = LeaderEpochs::new([(1, 0), (3, 20), (4, 30)]);
        let partition = Partition::new(1, Rules::default(), (0, 30), 30, epochs, Default::default());
        partition.after_restart(true, Some(Loss { synced: 30, hole: Some(10) }))
    }

    fn on(partition: &mut Partition, event: Event) -> Effects {
        let mut effects = Effects::default();
        partition.on(Millis(0), event, &mut effects);
        effects
    }

    #[test]
    fn reports_only_records_before_a_hole() {
        let partition = with_hole();
        assert_eq!(
            partition.position(),
            Position { log_start: 0, log_end: 10, last_epoch: 1, has_hole: true, hole_epoch: -1 }
        );
        let report = partition.report().expect("there is no leader");
        assert_eq!((report.end, report.epochs, report.is_broken), (10, vec![(1, 0)], true));
        assert_eq!(partition.high_watermark(), 10);
    }

    #[test]
    fn keeps_records_after_a_hole_until_a_leader_answers() {
        let mut partition = with_hole();
        assert_eq!(on(&mut partition, Event::Follow { leader: 2, leader_epoch: 5 }).truncate_to, None);
        let diverged = Event::Diverged(EpochEnd { epoch: 1, end_offset: 15 });
        assert_eq!(on(&mut partition, diverged).truncate_to, Some(10));
        let deleted = Event::OutOfRange { leader_start: 15, leader_end: 40 };
        assert_eq!(on(&mut partition, deleted).start_over_at, Some(15));
        assert_eq!(on(&mut partition, Event::LeaderAnswered { log_start: 0 }).truncate_to, Some(10));
        assert!(on(&mut partition, Event::Truncated { end: 10, producers: Box::default() }).store_loss);
        assert_eq!(partition.loss(), Some(Loss { synced: 30, hole: None }));
    }

    #[test]
    fn doubts_high_watermark_when_no_leader_has_confirmed_it() {
        let epochs = LeaderEpochs::new([(1, 0)]);
        let mut partition = Partition::new(1, Rules::default(), (0, 30), 10, epochs, Default::default());
        let events = [
            Event::Follow { leader: 2, leader_epoch: 5 },
            Event::LeaderProgress { high_watermark: 25, log_start: 0 },
            Event::Follow { leader: NO_LEADER, leader_epoch: 6 },
        ];
        let is_stale = |event| {
            on(&mut partition, event);
            partition.has_stale_high_watermark()
        };
        assert_eq!(events.map(is_stale), [true, false, true]);
    }

    #[test]
    fn forgets_loss_when_it_has_caught_up() {
        let mut partition = with_hole();
        on(&mut partition, Event::Truncated { end: 10, producers: Box::default() });
        let progress = |high_watermark| Event::LeaderProgress { high_watermark, log_start: 0 };
        assert!(!on(&mut partition, progress(11)).store_loss);
        assert!(on(&mut partition, progress(10)).store_loss);
        assert_eq!(partition.report().map(|report| report.is_broken), Some(false));
    }
}
