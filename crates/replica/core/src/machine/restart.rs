//! The state of a replica that has crashed or lost records, until it has caught up with a leader or is
//! elected itself (docs/adr/0081).
//!
//! At startup, storage compares each log with its checkpoint. If the log lacks records that it had synced to
//! disk, the replica has a *loss* and is called *incomplete*. What a follower does then depends on the
//! [`LogLoss`]:
//!
//! | Loss | State of the log | The follower |
//! |---|---|---|
//! | `End` | lacks only its newest records, so it is a prefix of the partition | fetches the rest |
//! | `Start` | lacks only its oldest segments | resyncs, unless the leader lacks them too |
//! | `Closed` | its files contradict the checkpoint, so an empty log is used instead | resyncs |
//! | `Salvaged` | an operator has let empty batches replace the missing records | resyncs |
//!
//! To *resync* is to move the segments to a `-stray` directory and replicate the whole partition again. That
//! begins only after a leader has responded, and turns the loss into `End`. The loss is cleared when the
//! replica reaches the leader's high watermark.
//!
//! While the partition has no leader, the replica reports its log and its loss to the controller, which
//! elects on that basis. An election clears the loss too. A salvaged log, however, may differ from the other
//! replicas from its *gap* on, the first offset that it has lost, so it first gives all later batches its new
//! leader epoch.

use ottla_storage_core::recovery::LogLoss;
use ottla_types::{Millis, NO_LEADER, Offset};

use super::{Effects, Partition, Role};
use crate::{election::LogReport, fetcher::LogPosition};

impl Partition {
    /// Records the state in which the log was found at startup. `unclean` is true if the broker did not shut
    /// down cleanly.
    #[must_use]
    pub fn after_restart(mut self, unclean: bool, loss: Option<LogLoss>) -> Self {
        self.unclean = unclean;
        self.loss = loss.map(Box::new);
        self.high_watermark = self.high_watermark.min(self.complete_end()).max(self.local_start);
        self
    }

    /// Returns the records that this replica has lost and not fetched again yet.
    pub fn loss(&self) -> Option<LogLoss> {
        self.loss.as_deref().copied()
    }

    /// True if the high watermark may be far below the committed records, as after a restart or an election.
    pub fn has_stale_high_watermark(&self) -> bool {
        match self.role() {
            Role::Leader(_) => self.high_watermark < self.epoch_start(),
            Role::Follower { leader, .. } => {
                self.high_watermark < self.log_end && (!self.has_caught_up || leader == NO_LEADER)
            }
        }
    }

    /// Returns the first offset that a salvage has discarded.
    pub fn gap(&self) -> Option<Offset> {
        Some(self.loss()?.gap()?.clamp(self.local_start, self.log_end))
    }

    /// True if the log is not a prefix of the partition, so that it may have to be resynced.
    pub fn must_resync(&self) -> bool {
        self.loss().is_some_and(|loss| loss != LogLoss::End)
    }

    /// Returns the offset up to which the log has all records.
    pub(super) fn complete_end(&self) -> Offset {
        self.gap().unwrap_or(self.log_end)
    }

    /// Returns the position from which a follower fetches. A salvaged log reports an empty position, as a
    /// closed one does, because it must be replicated again from the beginning.
    pub fn position(&self) -> LogPosition {
        let must_resync = self.must_resync();
        if self.gap().is_some() {
            return LogPosition { log_start: 0, log_end: 0, last_epoch: -1, must_resync };
        }
        let last_epoch = self.epochs.latest().map_or(-1, |(epoch, _)| epoch);
        LogPosition { log_start: self.log_start, log_end: self.log_end, last_epoch, must_resync }
    }

    /// Returns the report for the controller. `None` if the partition has a leader.
    pub fn report(&self) -> Option<LogReport> {
        let Role::Follower { leader: NO_LEADER, leader_epoch } = self.role() else { return None };
        let LogPosition { log_start, log_end: end, .. } = self.position();
        // A tiered log keeps its log start, but remote storage may lack the records of the lost segments.
        let start =
            if matches!(self.loss(), Some(LogLoss::Start { .. })) { self.local_start } else { log_start };
        let entries = self.epochs.entries();
        let with_records = &entries[..entries.partition_point(|(_, first)| *first < end)];
        let epochs = with_records[with_records.len().saturating_sub(LogReport::MAX_EPOCHS)..].to_vec();
        // A salvaged log is reported as closed, because it is not a prefix of the partition.
        let loss = self.gap().map(|_| LogLoss::Closed { end: self.log_end, missing: 0 }).or(self.loss());
        Some(LogReport { leader_epoch, start, end, epochs, loss })
    }

    /// Records that the disk may still mark this replica as having a loss. After a restart, the log would
    /// then be treated as incomplete, so a leader with other replicas commits nothing until
    /// [`on_loss_stored`](Self::on_loss_stored) is called.
    pub fn await_store(&mut self) {
        self.awaits_store = true;
    }

    /// True from [`await_store`](Self::await_store) until [`on_loss_stored`](Self::on_loss_stored).
    pub fn awaits_store(&self) -> bool {
        self.awaits_store
    }

    /// Records that the current value of [`loss`](Self::loss) is on disk.
    pub fn on_loss_stored(&mut self, now: Millis, out: &mut Effects) {
        self.awaits_store = false;
        self.publish_if_advanced(now, out);
    }

    /// Begins a resync, keeping the old segments in a stray directory. The replica counts as having a loss
    /// until it has caught up.
    pub(super) fn begin_resync(&mut self, out: &mut Effects) {
        if self.leader().is_none() {
            // If a loss has moved the log start, the leader may have earlier records.
            out.truncate_fully_at = Some(if self.must_resync() { 0 } else { self.log_start });
            self.loss.get_or_insert_with(|| Box::new(LogLoss::End));
            out.keeps_files = true;
            out.view_changed = true;
        }
    }

    /// Accepts the loss of the oldest segments, if the leader has none of their records either.
    pub(super) fn accept_start(&mut self, leader_start: Offset, out: &mut Effects) {
        if matches!(self.loss(), Some(LogLoss::Start { .. })) && leader_start >= self.local_start {
            self.mark_as_prefix(out);
        }
    }

    /// Records that an incomplete log now lacks only its newest records.
    pub(super) fn mark_as_prefix(&mut self, out: &mut Effects) {
        if !self.must_resync() {
            return;
        }
        self.loss = Some(Box::new(LogLoss::End));
        out.store_loss = true;
    }

    /// Handles the attempt to give all batches after the gap of a salvaged log this leader's epoch.
    ///
    /// Other replicas may still have the lost records, and with the old epochs they would wrongly conclude
    /// that their logs equal the leader's. Therefore the replica must not lead if the rewrite has failed on
    /// disk.
    pub(crate) fn on_epoch_rewritten(&mut self, from: Offset, is_done: bool, out: &mut Effects) {
        let epoch = self.leader_epoch();
        if is_done {
            self.epochs.truncate_to(from);
            self.epochs.assign(epoch, from);
            out.assign_epoch = Some((epoch, from));
            self.mark_caught_up(out);
        } else {
            out.propose_isr = None;
            self.become_follower(NO_LEADER, epoch, out);
        }
    }

    /// Clears the crash and loss state, because the replica has caught up or the controller has elected it.
    pub(super) fn mark_caught_up(&mut self, out: &mut Effects) {
        self.unclean = false;
        self.has_caught_up = true;
        out.store_loss |= self.loss.take().is_some();
        out.view_changed |= out.store_loss;
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage_core::LeaderEpochs;
    use ottla_types::NodeId;

    use super::*;
    use crate::{Brokers, Event, LeaderTerm, PartitionSettings};

    const SALVAGED: LogLoss = LogLoss::Salvaged { former_start: None, gap: 15 };

    /// Returns a follower with the offsets 10 to 30.
    fn broken(loss: LogLoss) -> Partition {
        let epochs = LeaderEpochs::new([(1, 10), (3, 20)]);
        let partition =
            Partition::new(1, PartitionSettings::default(), (10, 30), 30, epochs, Default::default());
        partition.after_restart(true, Some(loss))
    }

    fn elect(partition: &mut Partition, replicas: &[NodeId]) -> Effects {
        let term = LeaderTerm {
            leader_epoch: 4,
            partition_epoch: 0,
            replicas: replicas.to_vec(),
            isr: vec![1],
            catching_up_replicas: Vec::new(),
            awaits_sync: false,
            awaits_scrub: false,
            ineligible: Vec::new(),
            recovering: true,
            brokers: Brokers::default(),
            settings: PartitionSettings::default(),
        };
        on(partition, Event::Lead(term))
    }

    fn on(partition: &mut Partition, event: Event) -> Effects {
        let mut effects = Effects::default();
        partition.on(Millis(0), event, &mut effects);
        effects
    }

    #[test]
    fn reports_no_records_when_the_log_is_salvaged() {
        let partition = broken(SALVAGED);
        let report = partition.report().expect("there is no leader");
        assert_eq!((report.end, report.epochs), (0, Vec::new()));
        assert_eq!(report.loss, Some(LogLoss::Closed { end: 30, missing: 0 }));
        assert_eq!(partition.high_watermark(), 15);
    }

    #[test]
    fn reports_its_local_start_when_tiered_segments_are_lost() {
        let start = |loss| broken(loss).with_remote_start(Some(0)).report().map(|report| report.start);
        assert_eq!([LogLoss::Start { former_start: 5 }, LogLoss::End].map(start), [Some(10), Some(0)]);
    }

    #[test]
    fn begins_its_epoch_at_the_gap_when_a_salvaged_log_leads() {
        let mut leader = broken(SALVAGED);
        let mut effects = elect(&mut leader, &[1, 2]);
        assert_eq!((effects.rewrite_epoch_from, leader.loss()), (Some(15), Some(SALVAGED)));
        let mut failed = leader.clone();
        failed.on_epoch_rewritten(15, false, &mut Effects::default());
        assert_eq!((failed.leads(), failed.loss()), (None, Some(SALVAGED)));
        leader.on_epoch_rewritten(15, true, &mut effects);
        assert_eq!((leader.epochs().entries(), leader.loss()), (&[(1, 10), (4, 15)][..], None));
        assert_eq!(
            elect(&mut broken(SALVAGED), &[1]).rewrite_epoch_from,
            None,
            "no other replica can differ"
        );
    }

    #[test]
    fn resyncs_its_oldest_records_only_when_the_leader_has_them() {
        for (log_start, reset_to) in [(9, Some(0)), (10, None)] {
            let mut partition = broken(LogLoss::Start { former_start: 0 });
            assert_eq!(on(&mut partition, Event::LeaderAnswered { log_start }).truncate_fully_at, reset_to);
            assert_eq!(partition.must_resync(), reset_to.is_some());
        }
    }

    #[test]
    fn fetches_its_oldest_records_when_a_repair_resyncs() {
        for (loss, start) in [(LogLoss::Start { former_start: 3 }, 0), (SALVAGED, 0), (LogLoss::End, 10)] {
            assert_eq!(on(&mut broken(loss), Event::Resync).truncate_fully_at, Some(start), "{loss:?}");
        }
    }

    #[test]
    fn keeps_its_files_until_a_leader_answers() {
        let mut partition = broken(SALVAGED);
        assert_eq!(on(&mut partition, Event::Follow { leader: 2, leader_epoch: 5 }).truncate_fully_at, None);
        assert_eq!(on(&mut partition, Event::LeaderAnswered { log_start: 10 }).truncate_fully_at, Some(0));
        assert!(!partition.matches_leader(), "the disk may have no room");
        assert!(on(&mut partition, Event::TruncatedFully { at: 0 }).store_loss);
        assert_eq!(partition.loss(), Some(LogLoss::End));
    }

    #[test]
    fn doubts_high_watermark_when_no_leader_has_confirmed_it() {
        let epochs = LeaderEpochs::new([(1, 0)]);
        let mut partition =
            Partition::new(1, PartitionSettings::default(), (0, 30), 10, epochs, Default::default());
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
        let mut partition = broken(LogLoss::End);
        let progress = |high_watermark| Event::LeaderProgress { high_watermark, log_start: 0 };
        assert!(!on(&mut partition, progress(31)).store_loss);
        assert!(on(&mut partition, progress(30)).store_loss);
        assert_eq!(partition.loss(), None);
    }
}
