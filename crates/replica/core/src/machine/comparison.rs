//! Makes sure that a follower keeps only records that match its leader's log (docs/adr/0024).
//!
//! Each Fetch contains the epoch of the follower's last record, from which the leader detects divergence. If
//! the leader has already deleted that offset, however, it accepts any older epoch, and the follower could
//! keep records of a former leader, together with their producer and transaction state.
//!
//! A follower therefore tracks in `matched_end` up to which offset its log is known to match. With each new
//! leader, this falls back to the high watermark, and the leader's response decides what happens next:
//!
//! - The leader accepts the fetch offset: the whole log matches, unless the leader has deleted all of its
//!   offsets and so could not compare it. In that case the follower discards the log.
//! - The leader reports a diverging epoch: the follower truncates, and fetches again.
//! - The offset is out of range: the follower truncates to the leader's log end, or starts an empty log at
//!   the leader's log start.
//!
//! A replica that has lost records other than its newest ones *must resync*: it discards its log as soon as a
//! leader responds, and replicates it again.

use ottla_storage_core::EpochEnd;
use ottla_types::{LeaderEpoch, Offset};

use super::{Effects, Partition};
use crate::{
    FollowerFetch,
    fetcher::{LogPosition, START_BEFORE_RESYNC},
};

impl Partition {
    /// True if this follower's records are committed, or come from its leader, or were compared with that
    /// leader's. Otherwise, the follower must not append.
    pub fn matches_leader(&self) -> bool {
        self.log_end <= self.matched_end && !self.must_resync()
    }

    /// Resets `matched_end` for a new leader. Only committed records are known to match, unless the last
    /// record is from that leader's epoch.
    pub(super) fn begin_comparison(&mut self, leader_epoch: LeaderEpoch) {
        let is_from_leader = self.position().last_epoch == leader_epoch;
        self.matched_end = if is_from_leader { Offset::MAX } else { self.high_watermark };
    }

    /// Handles a response in which the leader has accepted this follower's position.
    ///
    /// A replica that must resync discards its log only now, because the metadata can name a dead leader, and
    /// only a response proves that the leader is alive. The log is also discarded if the leader could not
    /// compare it, because the leader has deleted all of its offsets.
    pub(super) fn on_leader_response(&mut self, leader_start: Offset, out: &mut Effects) {
        self.accept_start(leader_start, out);
        let LogPosition { log_start, log_end, must_resync, .. } = self.position();
        if must_resync {
            out.truncate_fully_at = Some(0);
        } else if !self.matches_leader() && log_start < log_end && log_end <= leader_start {
            // The log has unchecked records, and the leader has deleted all of their offsets.
            out.truncate_fully_at = Some(log_end);
        } else {
            self.matched_end = Offset::MAX;
        }
    }

    /// True if a follower may have to resync, or has records only at offsets that this leader has deleted.
    /// Such a follower must not become eligible for election before it has applied a response.
    pub(super) fn cannot_compare(&self, fetch: &FollowerFetch) -> bool {
        // In the second case, the follower's log is not empty, and ends at or before this leader's log start.
        fetch.log_start == START_BEFORE_RESYNC
            || (fetch.offset <= self.log_start && (0..fetch.offset).contains(&fetch.log_start))
    }

    /// Truncates to the last offset at which both logs are equal (KIP-279).
    pub(super) fn on_diverged(&mut self, leader_epoch_end: EpochEnd, out: &mut Effects) {
        if self.leader().is_some() {
            return;
        }
        let ours = self.epochs.end_of(leader_epoch_end.epoch, self.log_end);
        let common_end = if ours == EpochEnd::UNKNOWN {
            leader_epoch_end.end_offset
        } else {
            ours.end_offset.min(leader_epoch_end.end_offset)
        };
        let log_start = self.position().log_start;
        // A truncation of committed records back to the log start leaves no common record, so the logs may
        // also have differed before the log start.
        let loses_all = common_end == log_start && (1..self.high_watermark).contains(&common_end);
        if common_end < log_start || loses_all {
            // An uncleanly elected leader still has records that this replica has deleted, so the replica
            // must fetch them again.
            out.truncate_fully_at = Some(0);
        } else {
            self.truncate_diverged(common_end.min(self.log_end), out);
        }
    }

    /// Handles a fetch offset outside the leader's log. Either the leader was elected uncleanly and has a
    /// shorter log, or it has deleted the records that this replica needs next.
    pub(super) fn on_out_of_range(&mut self, leader_start: Offset, leader_end: Offset, out: &mut Effects) {
        if self.leader().is_some() {
            return;
        }
        self.accept_start(leader_start, out);
        let LogPosition { log_start, log_end, .. } = self.position();
        if leader_end < log_start {
            // The two logs have no records in common.
            out.truncate_fully_at = Some(leader_start.max(0));
        } else if leader_end < log_end {
            self.truncate_diverged(leader_end, out);
        } else if leader_start > log_end {
            out.truncate_fully_at = Some(leader_start);
        }
    }

    /// Removes records that the leader may lack. A truncation below the high watermark implies an unclean
    /// election, which may have replaced earlier records too, so none of them count as matching any more.
    pub(super) fn truncate_diverged(&mut self, end: Offset, out: &mut Effects) {
        let committed = if end < self.high_watermark { 0 } else { self.high_watermark };
        self.matched_end = self.matched_end.min(committed);
        self.truncate(end, out);
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage_core::LeaderEpochs;
    use ottla_types::Millis;

    use super::*;
    use crate::{BrokerRegistration, Brokers, Event, LeaderTerm, PartitionSettings};

    fn on(partition: &mut Partition, event: Event) -> Effects {
        let mut effects = Effects::default();
        partition.on(Millis(0), event, &mut effects);
        effects
    }

    /// Returns a follower with the offsets 0 to 20 of epoch 1.
    fn follower(high_watermark: Offset, leader_epoch: LeaderEpoch) -> Partition {
        let epochs = LeaderEpochs::new([(1, 0)]);
        let mut partition = Partition::new(
            1,
            PartitionSettings::default(),
            (0, 20),
            high_watermark,
            epochs,
            Default::default(),
        );
        on(&mut partition, Event::Follow { leader: 2, leader_epoch });
        partition
    }

    fn reset_offset(partition: &mut Partition, log_start: Offset) -> Option<Offset> {
        on(partition, Event::LeaderAnswered { log_start }).truncate_fully_at
    }

    #[test]
    fn resets_its_log_when_the_leader_could_not_compare() {
        let mut partition = follower(10, 2);
        assert_eq!(reset_offset(&mut partition, 20), Some(20));
        assert!(!partition.matches_leader(), "the disk may refuse the change");
        on(&mut partition, Event::TruncatedFully { at: 20 });
        assert!(partition.matches_leader());
    }

    #[test]
    fn resets_its_log_when_truncated_to_the_leaders_start() {
        for (high_watermark, expected) in [(10, Some(15)), (15, None), (20, Some(15))] {
            let mut partition = follower(high_watermark, 2);
            on(&mut partition, Event::Diverged(EpochEnd { epoch: 1, end_offset: 15 }));
            on(&mut partition, Event::Truncated { end: 15, producers: Box::default() });
            assert_eq!(reset_offset(&mut partition, 15), expected, "{high_watermark}");
        }
    }

    #[test]
    fn resets_its_log_when_the_disk_has_refused_the_truncation() {
        let mut partition = follower(15, 2);
        on(&mut partition, Event::Diverged(EpochEnd { epoch: 1, end_offset: 15 }));
        assert_eq!(reset_offset(&mut partition, 20), Some(20));
    }

    #[test]
    fn keeps_producers_when_its_records_are_known_to_match() {
        assert_eq!(reset_offset(&mut follower(20, 2), 20), None, "they are committed");
        assert_eq!(reset_offset(&mut follower(10, 1), 20), None, "this leader has written them");
        let mut compared = follower(10, 2);
        assert_eq!(reset_offset(&mut compared, 19), None);
        on(&mut compared, Event::Follow { leader: 2, leader_epoch: 2 });
        assert_eq!(reset_offset(&mut compared, 20), None);
        on(&mut compared, Event::Follow { leader: 3, leader_epoch: 3 });
        assert_eq!(reset_offset(&mut compared, 20), Some(20));
    }

    #[test]
    fn adds_follower_only_when_it_has_dropped_old_records() {
        let mut leader = follower(20, 1);
        let term = LeaderTerm {
            leader_epoch: 2,
            partition_epoch: 0,
            replicas: vec![1, 2],
            isr: vec![1],
            catching_up_replicas: Vec::new(),
            awaits_sync: false,
            awaits_scrub: false,
            ineligible: Vec::new(),
            recovering: false,
            brokers: Brokers::new([1, 2].map(|id| (id, BrokerRegistration { epoch: 5, active: true }))),
            settings: PartitionSettings::default(),
        };
        on(&mut leader, Event::Lead(term));
        on(&mut leader, Event::LogStartMoved { to: 20 });
        let is_proposed = |log_start| {
            let fetch = FollowerFetch { broker: 2, broker_epoch: 5, offset: 20, log_start };
            on(&mut leader, Event::FollowerFetched(fetch)).propose_isr.is_some()
        };
        assert_eq!([0, START_BEFORE_RESYNC, 20].map(is_proposed), [false, false, true]);
    }
}
