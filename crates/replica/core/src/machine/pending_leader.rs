//! A pending leader: an elected replica whose log may be behind remote storage (docs/adr/0090).
//!
//! After a crash, an unclean election or a restore of old disks, remote storage can have records beyond the
//! end of the elected log. If that replica served clients, a write would reuse the offsets of remote records,
//! and a read would reset the position of its consumer. An election therefore takes these steps:
//!
//! 1. [`Partition::remote_check_reason`] decides whether a comparison with remote storage is needed.
//! 2. If so, the replica becomes a pending leader, which serves nothing. It is represented as a follower
//!    whose leader is its own broker.
//! 3. Tiered storage compares a [`PendingLeaderLog`] with the remote segments. A log that is behind is
//!    discarded and continues after them. A log that has lost its oldest local segments can get the remote
//!    records attached in front of it.
//! 4. `Event::Lead` makes the replica the leader.
//!
//! A *remote prefix* describes the records that are only in remote storage: their offsets, leader epochs and
//! producer state. A *loss* (`LogLoss`) means that the replica lacks records that it had synced to disk. A
//! *salvaged* log is one that is used although records before its end are missing.

use ottla_storage_core::{LeaderEpochs, Lineage, ProducerTable, RemotePrefix, recovery::LogLoss};
use ottla_types::{LeaderEpoch, Offset};

use super::{Effects, Partition, Role};
use crate::LeaderTerm;

/// Reason why an elected replica may lack records that are in remote storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteCheckReason {
    /// The log was closed cleanly, or its partition was just added. Nothing indicates a loss, but an outdated
    /// disk or outdated metadata would look the same.
    Unchecked,
    /// The log or the metadata shows signs of a loss, so all remote segments are compared with it.
    Loss,
}

/// The state of a pending leader's log.
#[derive(Clone, Debug)]
pub struct PendingLeaderLog {
    /// Offsets and epochs.
    pub lineage: Lineage,
    /// See [`Partition::is_incomplete`].
    pub is_incomplete: bool,
    /// True if the replica has caught up since it was opened, has no loss, and was elected cleanly. It can
    /// then lack only transaction markers.
    pub is_current: bool,
    /// The former local log start, if the oldest local segments are lost.
    pub lost_start: Option<Offset>,
}

impl PendingLeaderLog {
    /// Returns the state of a replica's log.
    pub fn of(partition: &Partition) -> Self {
        Self {
            lineage: partition.lineage(),
            is_incomplete: partition.is_incomplete(),
            is_current: partition.has_caught_up && !partition.unclean && partition.loss.is_none(),
            lost_start: partition.lost_start(),
        }
    }
}

impl Partition {
    /// Returns the reason why a replica must compare its log with remote storage before it leads in `term`.
    /// `None` if it can lead at once.
    ///
    /// `has_remote` is true if remote storage may have records of the partition. `is_added` is true for a new
    /// partition of an existing topic.
    pub fn remote_check_reason(
        &self,
        term: &LeaderTerm,
        has_remote: bool,
        is_added: bool,
    ) -> Option<RemoteCheckReason> {
        // Even a partition that was just added needs the check, because it may have existed before the
        // controllers' metadata was rolled back, and its objects would then still be in remote storage.
        if has_remote {
            self.check_reason(term).or(is_added.then_some(RemoteCheckReason::Unchecked))
        } else {
            None
        }
    }

    /// Looks for signs that this log may be behind remote storage, such as a crash, a loss, an unclean
    /// election, or a log that already has the epoch of `term`.
    fn check_reason(&self, term: &LeaderTerm) -> Option<RemoteCheckReason> {
        if self.leader().is_some_and(|leader| leader.leader_epoch >= term.leader_epoch) {
            return None;
        }
        // Earlier leaders may have uploaded records, and this replica has not caught up since it was opened.
        let has_unknown_past = !self.has_caught_up && term.leader_epoch > 0;
        // The log should have an epoch that is lower than the new one. The same or a higher epoch suggests
        // that the metadata was rolled back, and no epoch at all that the log was lost.
        let has_wrong_epochs = match self.epochs.latest() {
            Some((latest, _)) => latest >= term.leader_epoch,
            None => has_unknown_past,
        };
        let is_only_remote = self.log_start < self.local_start && self.local_start == self.log_end;
        // Only completed transactions are uploaded, so an open one means that its local marker is missing.
        let lacks_markers = is_only_remote && self.has_open_transactions();
        if term.recovering || self.unclean || self.loss.is_some() || has_wrong_epochs || lacks_markers {
            return Some(RemoteCheckReason::Loss);
        }
        (has_unknown_past || self.pending_leader_epoch().is_some()).then_some(RemoteCheckReason::Unchecked)
    }

    /// Returns the epoch in which this replica is elected, while it is a pending leader.
    pub fn pending_leader_epoch(&self) -> Option<LeaderEpoch> {
        match self.role() {
            Role::Follower { leader, leader_epoch } if leader == self.node => Some(leader_epoch),
            _ => None,
        }
    }

    /// True if the log lacks records before its end, or has a transaction without a marker. Remote storage
    /// can repair both if it covers all offsets of the log, because only the records of completed
    /// transactions are uploaded.
    pub fn is_incomplete(&self) -> bool {
        self.must_resync() || self.has_open_transactions()
    }

    /// Returns the former local log start if the oldest local segments are lost. Remote storage may have
    /// their records.
    pub fn lost_start(&self) -> Option<Offset> {
        self.loss()?.former_start().filter(|start| *start < self.local_start)
    }

    /// Returns the loss that the log has once the remote prefix `prefix` is attached. If a gap remains
    /// between that prefix and the local log, other replicas may have the records in it, so this log then
    /// counts as salvaged.
    pub fn loss_after(&self, prefix: &RemotePrefix) -> Option<LogLoss> {
        let has_gap = prefix.local_start < self.local_start;
        if has_gap { Some(LogLoss::salvaged(self.loss(), None, prefix.local_start)) } else { self.loss() }
    }

    /// Records that this pending leader has attached the remote prefix `prefix` before its local records. The
    /// local log now begins where the prefix ends, with no records in between. `producers` is the producer
    /// state of the whole log.
    pub fn on_prefix_attached(&mut self, prefix: &RemotePrefix, producers: ProducerTable, out: &mut Effects) {
        assert!(prefix.local_start <= self.local_start, "the head ends before the local records");
        self.loss = self.loss_after(prefix).map(Box::new);
        self.high_watermark =
            if prefix.local_start < self.local_start { prefix.local_start } else { self.high_watermark };
        self.log_start = prefix.log_start;
        self.epochs.advance_start(self.local_start);
        self.local_start = prefix.local_start;
        self.epochs = LeaderEpochs::new(prefix.epochs.entries().iter().chain(self.epochs.entries()).copied());
        self.set_producers(producers);
        out.view_changed = true;
    }

    fn has_open_transactions(&self) -> bool {
        self.producers().open_transaction_producers().next().is_some()
    }

    pub(super) fn on_behind_remote(&self, prefix: Box<RemotePrefix>, out: &mut Effects) {
        if self.pending_leader_epoch().is_some() {
            out.start_from = Some(prefix);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{ErrorCode, Millis};

    use super::*;
    use crate::{Brokers, Event, FetchPosition, PartitionSettings, PartitionView};

    fn opened(epochs: &[(LeaderEpoch, Offset)], end: Offset) -> Partition {
        let epochs = LeaderEpochs::new(epochs.iter().copied());
        Partition::new(1, PartitionSettings::default(), (0, end), end, epochs, Default::default())
    }

    fn term(leader_epoch: LeaderEpoch) -> LeaderTerm {
        LeaderTerm {
            leader_epoch,
            partition_epoch: 0,
            replicas: vec![1],
            isr: vec![1],
            catching_up_replicas: Vec::new(),
            awaits_sync: false,
            awaits_scrub: false,
            ineligible: Vec::new(),
            recovering: false,
            brokers: Brokers::default(),
            settings: PartitionSettings::default(),
        }
    }

    fn on(partition: &mut Partition, event: Event) -> Effects {
        let mut effects = Effects::default();
        partition.on(Millis(0), event, &mut effects);
        effects
    }

    #[test]
    fn leads_at_once_when_topic_is_new_or_election_is_clean() {
        assert_eq!(opened(&[], 0).check_reason(&term(0)), None);
        let mut follower = opened(&[(2, 0)], 9).after_restart(true, None);
        on(&mut follower, Event::LeaderProgress { high_watermark: 9, log_start: 0 });
        assert_eq!(follower.check_reason(&term(3)), None);
        assert_eq!(
            follower.check_reason(&LeaderTerm { recovering: true, ..term(3) }),
            Some(RemoteCheckReason::Loss)
        );
    }

    #[test]
    fn is_current_only_when_its_election_is_clean() {
        for recovering in [false, true] {
            let mut follower = opened(&[(2, 0)], 9);
            on(&mut follower, Event::LeaderProgress { high_watermark: 9, log_start: 0 });
            on(&mut follower, Event::BecomePendingLeader { leader_epoch: 3, recovering });
            assert_eq!(PendingLeaderLog::of(&follower).is_current, !recovering);
        }
    }

    #[test]
    fn is_current_when_a_leader_has_let_it_start_from_the_bucket() {
        let follow = Event::Follow { leader: 2, leader_epoch: 7 };
        let become_pending_leader = Event::BecomePendingLeader { leader_epoch: 7, recovering: false };
        for (role, check_reason) in
            [(follow, None), (become_pending_leader, Some(RemoteCheckReason::Unchecked))]
        {
            let mut partition = opened(&[], 0);
            on(&mut partition, role);
            let epochs = LeaderEpochs::new([(0, 0)]);
            let prefix = RemotePrefix { local_start: 16, epochs, ..Default::default() };
            on(&mut partition, Event::StartedFrom(Box::new(prefix)));
            assert_eq!(partition.check_reason(&term(8)), check_reason);
            assert_eq!(PendingLeaderLog::of(&partition).is_current, check_reason.is_none());
        }
    }

    #[test]
    fn checks_an_added_partition_when_the_bucket_may_have_it() {
        let reasons =
            [true, false].map(|has_remote| opened(&[], 0).remote_check_reason(&term(0), has_remote, true));
        assert_eq!(reasons, [Some(RemoteCheckReason::Unchecked), None]);
    }

    #[test]
    fn requires_remote_check_when_log_may_be_behind() {
        let log = || opened(&[(2, 0)], 9);
        let loss = Some(LogLoss::End);
        assert_eq!(log().check_reason(&term(3)), Some(RemoteCheckReason::Unchecked));
        assert_eq!(log().check_reason(&term(2)), Some(RemoteCheckReason::Loss), "the metadata is old");
        assert_eq!(log().after_restart(true, None).check_reason(&term(3)), Some(RemoteCheckReason::Loss));
        assert_eq!(log().after_restart(false, loss).check_reason(&term(3)), Some(RemoteCheckReason::Loss));
        assert_eq!(
            opened(&[], 0).check_reason(&term(1000)),
            Some(RemoteCheckReason::Loss),
            "the topic is undeleted"
        );
    }

    #[test]
    fn keeps_old_log_start_when_first_files_are_lost() {
        let epochs = LeaderEpochs::new([(2, 0)]);
        let partition =
            Partition::new(1, PartitionSettings::default(), (10, 20), 20, epochs, Default::default());
        let mut partition = partition.after_restart(true, Some(LogLoss::Start { former_start: 3 }));
        on(&mut partition, Event::BecomePendingLeader { leader_epoch: 4, recovering: false });
        assert_eq!(partition.lineage().log_start, 3);
    }

    #[test]
    fn stays_pending_when_the_metadata_changes() {
        let mut partition = opened(&[], 0);
        on(&mut partition, Event::BecomePendingLeader { leader_epoch: 0, recovering: false });
        assert_eq!(partition.check_reason(&term(0)), Some(RemoteCheckReason::Unchecked));
        assert_eq!((partition.leads(), partition.follows()), (None, None));
    }

    #[test]
    fn refuses_consumers_when_leader_is_pending() {
        let mut partition = opened(&[], 0);
        on(&mut partition, Event::BecomePendingLeader { leader_epoch: 4, recovering: false });
        let position =
            FetchPosition { from: 50, current_leader_epoch: 4, last_fetched_epoch: -1, leader_only: false };
        let checked = PartitionView::of(&partition).check_fetch(&position, || None);
        assert_eq!(checked, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    }

    #[test]
    fn replaces_log_only_when_leader_is_pending() {
        let prefix =
            RemotePrefix { local_start: 50, epochs: LeaderEpochs::new([(2, 0)]), ..Default::default() };
        let behind = Event::BehindRemote(Box::new(prefix));
        let mut partition = opened(&[], 0);
        on(&mut partition, Event::BecomePendingLeader { leader_epoch: 4, recovering: false });
        assert!(on(&mut partition, behind.clone()).start_from.is_some());
        on(&mut partition, Event::Lead(term(4)));
        assert_eq!(on(&mut partition, behind), Effects::default());
    }
}
