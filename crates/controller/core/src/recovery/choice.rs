//! Chooses the leader of one partition from the reports about its logs.

use std::cmp::Reverse;

use ottla_metadata::Partition;
use ottla_replica_core::recovery::{Epochs, LogReport};
use ottla_types::{LeaderEpoch, NodeId, Offset};

/// Knowledge about one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence<'a> {
    /// The replica is not available, or has not reported yet.
    Absent,
    /// The replica is available, but its broker cannot report. It is a Kafka broker.
    Silent,
    /// The replica is available and has this log.
    Reported(&'a LogReport),
}

/// A partition without a leader, and its replicas in the order of preference.
pub(super) struct Ballot<'a> {
    pub(super) partition: &'a Partition,
    /// Histories from before this epoch do not count. The leaders of a mirror's copy store none, so an older
    /// one would favor the records that they have cut.
    pub(super) first_own_epoch: LeaderEpoch,
    pub(super) replicas: Vec<(NodeId, Presence<'a>)>,
}

impl<'a> Ballot<'a> {
    fn reports(&self) -> impl Iterator<Item = (NodeId, &'a LogReport)> {
        self.replicas.iter().filter_map(|(node, presence)| match presence {
            Presence::Reported(report) => Some((*node, *report)),
            Presence::Absent | Presence::Silent => None,
        })
    }

    fn nodes(&self, wanted: Presence<'a>) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().filter(move |(_, presence)| *presence == wanted).map(|(node, _)| *node)
    }

    pub(super) fn has_reports(&self) -> bool {
        self.reports().next().is_some()
    }

    /// Returns the leader of an automatic election; `None` if the partition must wait for absent replicas.
    ///
    /// After the timeout, the wait goes on if an absent replica is known to be better. That is so if reported
    /// logs lack records that they had synced. It is also so if the absent replica is eligible or has led
    /// last, because it may have committed records alone. The exception is a [common
    /// crash](Self::common_crash).
    pub(super) fn winner(&self, timed_out: bool, is_common_crash: bool) -> Option<NodeId> {
        let (node, log) = self.most_complete()?;
        if self.reports().any(|(other, it)| other != node && has_more_after_hole(it, log)) {
            return None;
        }
        if self.nodes(Presence::Absent).next().is_none() {
            return self.best();
        }
        let may_give_up = is_common_crash || self.absent_members().next().is_none();
        (timed_out && may_give_up && !self.is_short(log)).then_some(node)
    }

    /// Returns the absent replicas that may have committed records alone.
    fn absent_members(&self) -> impl Iterator<Item = NodeId> {
        let Partition { isr, elr, last_known_elr, .. } = self.partition;
        self.nodes(Presence::Absent)
            .filter(move |node| [isr, elr, last_known_elr].iter().any(|set| set.contains(node)))
    }

    /// Returns the replicas that have failed together, as in a power cut, if the partition waits for some of
    /// them. They are at least `min_isr`, and at least two. The last known leader comes first.
    ///
    /// `crashed_with` tells whether a replica has crashed at the time when an absent one fell silent.
    pub(super) fn common_crash(
        &self,
        min_isr: usize,
        crashed_with: &dyn Fn(NodeId, NodeId) -> bool,
    ) -> Option<Vec<NodeId>> {
        let known = &self.partition.last_known_elr;
        if known.len() > 1 {
            return Some(known.clone());
        }
        let absent: Vec<NodeId> = self.absent_members().collect();
        let is_with_all = |node| !absent.is_empty() && absent.iter().all(|other| crashed_with(node, *other));
        let crashed = self.reports().filter(|(node, log)| log.unclean && is_with_all(*node));
        let mut failed: Vec<NodeId> = crashed.map(|(node, _)| node).collect();
        if failed.is_empty() || failed.len() + absent.len() < min_isr {
            return None;
        }
        failed.extend(absent);
        failed.retain(|node| !known.contains(node));
        Some([&known[..], &failed].concat())
    }

    /// Returns the best available replica; `None` if none has reported. An unknown log is better than one
    /// that is known to lack records.
    pub(super) fn best(&self) -> Option<NodeId> {
        let (node, log) = self.most_complete()?;
        if self.is_short(log) { self.nodes(Presence::Silent).next().or(Some(node)) } else { Some(node) }
    }

    /// True if `log` lacks records that a replica had synced. A log that is gone without a trace says nothing
    /// about other logs.
    fn is_short(&self, log: &LogReport) -> bool {
        let synced = self
            .reports()
            .filter_map(|(_, report)| report.loss)
            .map(|loss| loss.synced)
            .filter(|synced| *synced != i64::MAX);
        log.loss.is_some() || synced.max().is_some_and(|synced| log.end < synced)
    }

    /// Returns the log with the most records of the last leader.
    fn most_complete(&self) -> Option<(NodeId, &'a LogReport)> {
        let last = self.partition.last_known_elr.first().copied();
        let start = self.start()?;
        let history = self.history(start);
        let rank = |(place, (node, log)): &(usize, (NodeId, &LogReport))| {
            let shared = history.as_ref().map(|history| log.shared_end(history));
            let preference = (log.loss.is_none(), Some(*node) == last, Reverse(*place));
            (log.end >= start, shared, log.last_epoch(), log.end, preference)
        };
        self.candidates().enumerate().max_by_key(rank).map(|(_, best)| best)
    }

    /// Returns the reports, without logs whose deleted offsets the last leader has with a newer epoch. Such a
    /// log has missed an unclean election, so neither its start nor its records count.
    fn candidates(&self) -> impl Iterator<Item = (NodeId, &'a LogReport)> {
        let last = self.reports().find(|(node, _)| self.partition.last_known_elr.first() == Some(node));
        let epochs = last.map_or(&[][..], |(_, log)| &log.epochs);
        self.reports().filter(move |(_, log)| {
            let is_replaced =
                epochs.iter().any(|(epoch, first)| *epoch > log.last_epoch() && *first < log.start);
            log.epochs.is_empty() || !is_replaced
        })
    }

    /// Returns the latest start. Only committed records are deleted, so logs that end before it are outdated.
    fn start(&self) -> Option<Offset> {
        self.candidates().map(|(_, report)| report.start).max()
    }

    /// Returns the newest known history of a leader. Logs that end before `start` are outdated.
    fn history(&self, start: Offset) -> Option<Epochs> {
        let newest_record = self.reports().map(|(_, report)| report.last_epoch()).max()?;
        let stored =
            self.reports().map(|(_, report)| &report.history).max_by_key(|history| history.last())?;
        if stored.last().is_some_and(|(epoch, _)| *epoch > newest_record && *epoch >= self.first_own_epoch) {
            return Some(stored.clone());
        }
        // The last leader may have lost its stored history. A crash takes only the end of its log.
        let last = self.partition.last_known_elr.first()?;
        let (_, log) = self.reports().find(|(node, report)| node == last && report.end >= start)?;
        Some([&log.epochs[..], &[(log.leader_epoch, log.end)]].concat())
    }
}

/// True if the election of `best` would remove more synced records of `log` than it would restore. A follower
/// removes all records after its hole. A hole without later synced records may come from a power cut.
fn has_more_after_hole(log: &LogReport, best: &LogReport) -> bool {
    let synced = log.loss.filter(|loss| loss.hole.is_some()).map(|loss| loss.synced);
    let kept = best.end.max(log.end);
    synced.is_some_and(|synced| synced.saturating_sub(kept) > kept.saturating_sub(log.end))
}

#[cfg(test)]
mod tests {
    use ottla_metadata::LeaderRecoveryState;
    use ottla_replica_core::recovery::Loss;
    use ottla_types::NO_LEADER;

    use super::{
        Presence::{Absent, Reported, Silent},
        *,
    };

    fn log(epochs: &[(LeaderEpoch, Offset)], end: Offset) -> LogReport {
        let epochs = epochs.to_vec();
        let history = Vec::new();
        LogReport { leader_epoch: 9, start: 0, end, epochs, history, loss: None, unclean: true }
    }

    fn leaderless(elr: &[NodeId]) -> Partition {
        Partition {
            replicas: vec![1, 2, 3],
            directories: Vec::new(),
            isr: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: elr.to_vec(),
            last_known_elr: vec![3],
            leader: NO_LEADER,
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch: 9,
            partition_epoch: 9,
        }
    }

    /// Returns the automatic leader before and after the timeout, and the operator's. Broker 3 has led last.
    fn leaders(elr: &[NodeId], replicas: [Presence<'_>; 3]) -> [Option<NodeId>; 3] {
        let partition = leaderless(elr);
        let ballot =
            Ballot { partition: &partition, first_own_epoch: 0, replicas: (1..).zip(replicas).collect() };
        let is_common_crash = ballot.common_crash(3, &|_, _| true).is_some();
        let automatic = |timed_out| ballot.winner(timed_out, is_common_crash);
        [automatic(false), automatic(true), ballot.best()]
    }

    fn winner(logs: [&LogReport; 3]) -> Option<NodeId> {
        leaders(&[], logs.map(Reported))[0]
    }

    #[test]
    fn elects_the_newest_log_when_all_have_reported() {
        let empty = log(&[], 0);
        let short = log(&[(1, 0)], 5);
        let long = log(&[(1, 0)], 100);
        assert_eq!(winner([&short, &long, &empty]), Some(2));
        assert_eq!(winner([&log(&[(1, 0), (2, 5)], 6), &long, &empty]), Some(1), "the epoch counts first");
        assert_eq!(winner([&long, &long, &long]), Some(3), "the last leader wins a tie");
        assert_eq!(winner([&long, &long, &empty]), Some(1), "then the preferred one");
        let deleted = LogReport { start: 200, ..log(&[], 200) };
        assert_eq!(winner([&long, &deleted, &short]), Some(2), "the others are outdated");
    }

    #[test]
    fn ignores_a_late_start_when_its_log_was_replaced() {
        let old = LogReport { start: 32, ..log(&[(0, 32)], 39) };
        let newer = |end| log(&[(0, 0), (2, 12)], end);
        assert_eq!(winner([&old, &newer(23), &newer(30)]), Some(3));
        assert_eq!(winner([&old, &newer(23), &newer(15)]), Some(2));
        assert_eq!(
            winner([&old, &newer(23), &log(&[(0, 0)], 30)]),
            Some(1),
            "the last leader had its records"
        );
    }

    #[test]
    fn elects_longest_log_when_its_report_omits_epochs() {
        let last_eight: Vec<_> = (1..=8).map(|epoch| (epoch, 50 * Offset::from(epoch))).collect();
        assert_eq!(winner([&log(&[(0, 0)], 14), &log(&last_eight, 475), &log(&[(0, 0)], 9)]), Some(2));
    }

    #[test]
    fn elects_longest_log_when_it_has_deleted_shared_epochs() {
        let last = LogReport { start: 15, ..log(&[(6, 15)], 17) };
        let longer = LogReport { start: 17, ..log(&[(7, 17)], 19) };
        assert_eq!(winner([&longer, &last, &last]), Some(1));
    }

    #[test]
    fn keeps_records_of_last_leader_when_their_epoch_is_old() {
        // Broker 1 wrote in epoch 2. Broker 3 then led, and committed offsets 10 and 11 of epoch 1.
        let last = |end| LogReport { history: vec![(1, 0), (3, 12)], ..log(&[(1, 0)], end) };
        let replaced = log(&[(1, 0), (2, 10)], 30);
        let further = log(&[(1, 0)], 14);
        assert_eq!(winner([&replaced, &further, &last(12)]), Some(2));
        assert_eq!(winner([&replaced, &further, &last(0)]), Some(2), "a power cut has taken its records");
        assert_eq!(winner([&replaced, &further, &log(&[(1, 0)], 12)]), Some(2), "it has lost its history");
        let led_later = LogReport { history: vec![(1, 0), (2, 10), (4, 30)], ..log(&replaced.epochs, 30) };
        assert_eq!(winner([&last(12), &further, &led_later]), Some(3), "the newest history counts");
        let wrote_later = log(&[(1, 0), (2, 10), (4, 30)], 31);
        assert_eq!(winner([&last(12), &wrote_later, &log(&[], 0)]), Some(2), "a newer record counts, too");
    }

    #[test]
    fn ignores_a_history_when_a_mirror_has_copied_since() {
        let uncut = LogReport { history: vec![(1, 0), (5, 30)], ..log(&[(1, 0)], 30) };
        let copy = log(&[(1, 0), (2, 10)], 20);
        let best = |first_own_epoch| {
            let replicas = (1..).zip([&uncut, &copy, &copy].map(Reported)).collect();
            Ballot { partition: &leaderless(&[]), first_own_epoch, replicas }.best()
        };
        assert_eq!([5, 6, LeaderEpoch::MAX].map(best), [Some(1), Some(3), Some(3)]);
    }

    #[test]
    fn waits_for_an_absent_replica_until_the_timeout() {
        let short = log(&[(1, 0)], 5);
        let long = log(&[(1, 0)], 100);
        assert_eq!(leaders(&[3], [Reported(&short), Reported(&long), Absent]), [None, Some(2), Some(2)]);
        assert_eq!(leaders(&[], [Absent, Absent, Reported(&short)]), [None, Some(3), Some(3)]);
        assert_eq!(leaders(&[], [Absent, Silent, Absent]), [None; 3]);
    }

    #[test]
    fn waits_for_an_operator_when_an_absent_log_is_better() {
        let crashed = log(&[(1, 0)], 5);
        let lagging = LogReport { unclean: false, ..log(&[(1, 0)], 9) };
        assert_eq!(leaders(&[3], [Reported(&crashed), Reported(&lagging), Absent]), [None, None, Some(2)]);
        let damaged = LogReport { loss: Some(Loss { synced: 50, hole: None }), ..crashed };
        assert_eq!(leaders(&[], [Reported(&damaged), Reported(&lagging), Absent]), [None, None, Some(2)]);
    }

    #[test]
    fn waits_for_an_operator_when_a_hole_hides_most_records() {
        let holed = LogReport { loss: Some(Loss { synced: 1000, hole: Some(10) }), ..log(&[(1, 0)], 10) };
        let stale = log(&[(1, 0)], 15);
        let current = log(&[(1, 0)], 990);
        assert_eq!(leaders(&[], [&stale, &stale, &holed].map(Reported)), [None, None, Some(1)]);
        assert_eq!(winner([&stale, &current, &holed]), Some(2));
    }

    #[test]
    fn elects_when_no_synced_records_follow_a_hole() {
        let holed = |synced| LogReport { loss: Some(Loss { synced, hole: Some(68) }), ..log(&[(0, 0)], 68) };
        let current = log(&[(0, 0), (1, 47)], 66);
        assert_eq!(winner([&holed(68), &current, &current]), Some(3));
        assert_eq!(winner([&holed(1000), &current, &current]), None);
        // The last leader has lost all its records.
        assert_eq!(winner([&holed(68), &current, &log(&[], 0)]), Some(2));
        assert_eq!(winner([&holed(69), &current, &log(&[], 0)]), None);
    }

    #[test]
    fn prefers_a_kafka_broker_only_to_a_damaged_log() {
        let whole = log(&[(1, 0)], 5);
        assert_eq!(leaders(&[], [Silent, Reported(&whole), Silent]), [Some(2); 3]);
        let damaged = LogReport { loss: Some(Loss { synced: 50, hole: None }), ..whole };
        assert_eq!(leaders(&[], [Silent, Reported(&damaged), Silent]), [Some(1); 3]);
    }
}
