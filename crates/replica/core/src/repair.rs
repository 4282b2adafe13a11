//! The state machine that repairs a replica with corrupt batches (docs/adr/0027).
//!
//! The replica manager (the *driver*) creates a [`Repair`] when it finds corruption, and performs each
//! [`Step`] that [`Repair::next`] returns. The replica first tries to overwrite the corrupt batches with
//! copies from other replicas. That is impossible if their bytes differ, as in compacted logs. It must then
//! *resync*: discard its log and replicate it again from the leader. Because its other records may be the
//! last intact copy, it first reads the whole log of that *source* to verify it.
//!
//! To give up leadership, and during a resync, the replica makes itself *ineligible*
//! ([`Repair::must_leave_isr`]): it tells the controller that its log is offline, which removes it from the
//! ISR and prevents its election. The request has taken effect once the metadata shows it
//! ([`ReplicaStatus::is_ineligible`]).
//!
//! A repair passes through these stages:
//!
//! 1. `Found`: a leader that another replica can replace continues with `Resigning`, any other replica with
//!    `Copying`.
//! 2. `Resigning`: the leader has asked to become ineligible. It waits for the metadata, and then copies as
//!    in the next stage.
//! 3. `Copying`: copies the batches. Success leads to `Done`, and differing bytes to `Unrepairable`.
//! 4. `Unrepairable`: verifies the possible sources in turn. A healthy one leads to `BecomingIneligible`, or
//!    directly to `Leaving` if the replica has already asked to become ineligible.
//! 5. `BecomingIneligible`: lasts for one step, and checks that the metadata does not still show the replica
//!    as ineligible from an earlier attempt, which would be mistaken for the confirmation.
//! 6. `Leaving`: waits until the metadata shows the replica as ineligible. If the verified source leads and
//!    enough replicas remain in sync, the resync begins. If another broker leads, its log is verified first.
//! 7. `Resyncing`: waits until the replica has caught up.
//! 8. `Done`: the replica becomes eligible again.
//!
//! If there is no copy, no healthy source, or a wait times out, the attempt fails: the replica becomes
//! eligible again, and returns to `Copying` after a backoff.

mod source;

use ottla_metadata::{Partition, directory};
use ottla_storage_core::RepairResult;
use ottla_types::{Backoff, Millis, NO_LEADER, NodeId};

pub use source::{SourceResponse, SourceVerification, is_candidate, sources};

/// Longest wait in ms for the controller to make the replica ineligible. After that, a resigning leader
/// copies the batches anyway, whereas an attempt to resync fails.
const CONTROLLER_MS: i64 = 5_000;

/// Longest wait in ms for another ineligible replica to rejoin the ISR. After that, this replica's attempt
/// fails, which makes it eligible again.
const OTHER_REPLICA_WAIT_MS: i64 = 2_000;

/// Interval in ms at which the metadata is polled.
const POLL_MS: i64 = 20;

/// Longest pause after a failed attempt, in ms.
const MAX_PAUSE_MS: i64 = 30_000;
const BACKOFF: Backoff = Backoff::from_millis(1_000, MAX_PAUSE_MS);

/// The state of a corrupt replica and its partition, on which each step of a repair is based.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaStatus<'a> {
    /// Broker of the corrupt replica.
    pub node: NodeId,
    /// The leader in the metadata; [`NO_LEADER`] if there is none.
    pub leader: NodeId,
    /// All replicas, in the order in which they are elected.
    pub replicas: &'a [NodeId],
    /// The in-sync replicas in the metadata.
    pub isr: &'a [NodeId],
    /// `min.insync.replicas`.
    pub min_isr: usize,
    /// True if the metadata shows that the replica has made itself ineligible.
    pub is_ineligible: bool,
    /// True if the replica lacks records that it had synced to disk
    /// ([`LogLoss`](ottla_storage_core::recovery::LogLoss)). This also holds during a resync, until it has
    /// caught up.
    pub has_loss: bool,
    /// True if the log still has known corruption. Deleting records can remove it.
    pub has_corruption: bool,
}

impl<'a> ReplicaStatus<'a> {
    /// Returns the state of the replica on `node`, from the metadata of its partition.
    pub fn of(
        node: NodeId,
        partition: &'a Partition,
        min_isr: usize,
        has_loss: bool,
        has_corruption: bool,
    ) -> Self {
        let Partition { leader, replicas, isr, .. } = partition;
        let is_ineligible = partition.directory_of(node) == Some(directory::INELIGIBLE);
        Self { node, leader: *leader, replicas, isr, min_isr, is_ineligible, has_loss, has_corruption }
    }

    /// Returns the other in-sync replicas.
    fn other_isr_members(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas.iter().copied().filter(|node| *node != self.node && self.isr.contains(node))
    }

    /// True if the partition has a leader and enough in-sync replicas without this one.
    fn can_spare_replica(&self) -> bool {
        // `min.insync.replicas`, but at most the number of other replicas, and at least one.
        let needed = self.min_isr.min(self.replicas.len().saturating_sub(1)).max(1);
        self.leader != NO_LEADER && self.other_isr_members().count() >= needed
    }

    /// True if the partition has a leader, and this replica comes first in the assignment among several that
    /// are not in sync. This breaks the tie when two corrupt replicas want to resync at once.
    fn has_precedence(&self) -> bool {
        let mut absent = self.replicas.iter().filter(|node| !self.isr.contains(node));
        self.leader != NO_LEADER && absent.next() == Some(&self.node) && absent.next().is_some()
    }

    /// Returns the next broker that may have an intact log, after `tried` others had none. A follower tries
    /// only its leader. A leader tries all in-sync replicas, because its corruption blocks consumers and new
    /// followers.
    fn source(&self, tried: usize) -> Option<NodeId> {
        match self.leader == self.node {
            true => self.other_isr_members().nth(tried),
            false => (tried == 0 && self.can_spare_replica()).then_some(self.leader),
        }
    }
}

/// An action for the driver. Before each one, the driver makes the replica ineligible or eligible, according
/// to [`Repair::must_leave_isr`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Call [`Repair::next`] again at this time.
    Wait(Millis),
    /// Copy the corrupt batches from other replicas. Then call [`Repair::on_copy_result`].
    Copy,
    /// Verify the whole log of the given broker, using a [`SourceVerification`]. Then call
    /// [`Repair::on_source_verified`].
    VerifySource(NodeId),
    /// Apply [`Event::Resync`](crate::Event::Resync).
    Resync,
    /// The repair is complete.
    Done,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Found,
    /// The replica waits for its leadership to move, until this time at most.
    Resigning(Millis),
    /// The next copy is due at this time.
    Copying(Millis),
    /// The batches cannot be repaired in place, so only a resync can help.
    Unrepairable,
    /// The replica has just begun to make itself ineligible, in order to resync from this healthy broker.
    BecomingIneligible(NodeId),
    /// Since this time, the replica has been waiting to leave the ISR, in order to resync from this healthy
    /// broker.
    Leaving(NodeId, Millis),
    /// The replica fetches its log again.
    Resyncing,
    Done,
}

/// One repair of a replica, from the detection of corruption until the replica is eligible again.
#[derive(Clone, Debug, Default)]
pub struct Repair {
    stage: Stage,
    must_leave_isr: bool,
    has_resigned: bool,
    failures: u32,
    /// Number of sources that this attempt has found unhealthy.
    unhealthy_sources: usize,
    /// The leader at the last step, if the replica was ineligible then.
    last_leader: Option<NodeId>,
    /// Time at which the log of an unhealthy leader is verified again.
    reverify_at: Millis,
    /// Time until which this replica waits for another one to become eligible again.
    other_replica_deadline: Option<Millis>,
}

impl Repair {
    /// True while the replica must be out of the ISR and ineligible for leadership.
    pub fn must_leave_isr(&self) -> bool {
        self.must_leave_isr
    }

    /// True once an attempt has failed.
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Returns the next step.
    pub fn next(&mut self, now: Millis, status: &ReplicaStatus<'_>) -> Step {
        self.watch_leader(now, status);
        let poll = Step::Wait(now.plus(POLL_MS));
        match self.stage {
            Stage::Copying(at) if now < at => Step::Wait(at),
            // Resign only once, because otherwise two corrupt replicas would hand leadership back and forth.
            Stage::Found | Stage::Copying(_) if !self.has_resigned && self.should_resign(status) => {
                self.must_leave_isr = true;
                self.has_resigned = true;
                self.stage = Stage::Resigning(now.plus(CONTROLLER_MS));
                Step::Wait(now)
            }
            Stage::Found => {
                self.stage = Stage::Copying(now);
                Step::Wait(now)
            }
            Stage::Resigning(until) if !status.is_ineligible && now < until => poll,
            Stage::Resigning(_) | Stage::Copying(_) => Step::Copy,
            // An intact log is never discarded, because the other replicas may have become corrupt since the
            // source was verified.
            Stage::Unrepairable | Stage::BecomingIneligible(_) | Stage::Leaving(..)
                if !status.has_corruption =>
            {
                self.stage = Stage::Done;
                Step::Wait(now)
            }
            // If the metadata still shows the replica as ineligible from an earlier attempt, that must not be
            // taken as the confirmation of the next request.
            Stage::Unrepairable => match status.source(self.unhealthy_sources) {
                Some(source) if self.must_leave_isr || !status.is_ineligible => Step::VerifySource(source),
                _ => self.fail_attempt(now),
            },
            // It is too early for the controller to have processed this attempt's request, so the metadata
            // reflects an earlier attempt, whose request to become eligible again may still be in flight.
            Stage::BecomingIneligible(_) if status.is_ineligible => self.fail_attempt(now),
            Stage::BecomingIneligible(source) => {
                self.stage = Stage::Leaving(source, now);
                poll
            }
            Stage::Leaving(_, since) if !status.is_ineligible && now.since(since) < CONTROLLER_MS => poll,
            // The leader is not the verified source. If its log is corrupt, it will resign at its next repair
            // attempt.
            Stage::Leaving(source, since)
                if status.is_ineligible
                    && status.leader != source
                    && status.can_spare_replica()
                    && now.since(since) < 2 * MAX_PAUSE_MS =>
            {
                if now < self.reverify_at {
                    poll
                } else {
                    Step::VerifySource(status.leader)
                }
            }
            // The replica is ineligible, the verified source leads, and enough replicas remain in sync.
            Stage::Leaving(source, _)
                if status.is_ineligible && status.leader == source && status.can_spare_replica() =>
            {
                self.stage = Stage::Resyncing;
                Step::Resync
            }
            // Two corrupt replicas have left the ISR, and too few remain for either to resync. If both
            // rejoined, every later attempt would end the same way, so the first one stays out and waits for
            // the other to rejoin.
            Stage::Leaving(..)
                if self.has_failed() && status.has_precedence() && !status.can_spare_replica() =>
            {
                let until = *self.other_replica_deadline.get_or_insert(now.plus(OTHER_REPLICA_WAIT_MS));
                self.reverify_at = now;
                if now < until { poll } else { self.fail_attempt(now) }
            }
            Stage::Leaving(..) => self.fail_attempt(now),
            Stage::Resyncing if status.has_loss => poll,
            Stage::Resyncing | Stage::Done => {
                self.must_leave_isr = false;
                Step::Done
            }
        }
    }

    /// True if this replica leads, and another one should. After a failed attempt, it resigns even if that
    /// pauses writes, because the corruption blocks consumers and the followers that must be in sync for a
    /// resync.
    fn should_resign(&self, status: &ReplicaStatus<'_>) -> bool {
        let has_successor = status.other_isr_members().next().is_some();
        status.leader == status.node && (status.can_spare_replica() || (self.has_failed() && has_successor))
    }

    /// Restarts the timeout of `Leaving` whenever the leader changes, because the new leader may be corrupt
    /// too, and needs time to resign. If this replica gave up and became eligible earlier, it could be
    /// elected again before any healthy one.
    fn watch_leader(&mut self, now: Millis, status: &ReplicaStatus<'_>) {
        let last = std::mem::replace(&mut self.last_leader, status.is_ineligible.then_some(status.leader));
        if let Stage::Leaving(_, since) = &mut self.stage
            && last.is_some_and(|last| last != status.leader)
        {
            *since = now;
        }
    }

    /// Records the result of [`Step::Copy`].
    pub fn on_copy_result(&mut self, now: Millis, copied: RepairResult) {
        self.unhealthy_sources = 0;
        match copied {
            RepairResult::All => self.stage = Stage::Done,
            RepairResult::ContentDiffers => self.stage = Stage::Unrepairable,
            RepairResult::NoCopy => drop(self.fail_attempt(now)),
        }
    }

    /// Records the result of [`Step::VerifySource`]. Without a healthy source, the replica keeps its records.
    pub fn on_source_verified(&mut self, now: Millis, source: NodeId, is_healthy: bool) {
        if is_healthy {
            self.stage = if self.must_leave_isr {
                Stage::Leaving(source, now)
            } else {
                Stage::BecomingIneligible(source)
            };
            self.must_leave_isr = true;
        } else if matches!(self.stage, Stage::Leaving(..)) {
            self.reverify_at = self.record_failure(now);
        } else {
            self.unhealthy_sources += 1;
        }
    }

    /// Counts a failure, and returns the time of the next attempt.
    fn record_failure(&mut self, now: Millis) -> Millis {
        let pause = BACKOFF.wait_ms(self.failures);
        self.failures = self.failures.saturating_add(1);
        now.plus(pause)
    }

    /// Ends a failed attempt. The replica may rejoin the ISR until the next one, because the partition needs
    /// its intact records.
    fn fail_attempt(&mut self, now: Millis) -> Step {
        let at = self.record_failure(now);
        self.stage = Stage::Copying(at);
        self.must_leave_isr = false;
        self.other_replica_deadline = None;
        Step::Wait(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(0);
    const LEADS: ReplicaStatus<'static> = ReplicaStatus {
        node: 1,
        leader: 1,
        replicas: &[1, 2, 3],
        isr: &[1, 2, 3],
        min_isr: 2,
        is_ineligible: false,
        has_loss: false,
        has_corruption: true,
    };
    const INELIGIBLE: ReplicaStatus<'static> =
        ReplicaStatus { leader: 2, isr: &[2, 3], is_ineligible: true, ..LEADS };

    /// Returns a repair that has found that the other replicas store different bytes.
    fn with_other_bytes(status: &ReplicaStatus<'_>) -> Repair {
        let mut repair = Repair::default();
        repair.next(NOW, status);
        repair.on_copy_result(NOW, RepairResult::ContentDiffers);
        repair
    }

    #[test]
    fn leader_is_ineligible_until_it_has_copied() {
        let mut repair = Repair::default();
        repair.next(NOW, &LEADS);
        assert_eq!((repair.next(NOW, &LEADS), repair.must_leave_isr()), (Step::Wait(Millis(POLL_MS)), true));
        assert_eq!(repair.next(NOW, &INELIGIBLE), Step::Copy);
        repair.on_copy_result(NOW, RepairResult::All);
        assert_eq!((repair.next(NOW, &INELIGIBLE), repair.must_leave_isr()), (Step::Done, false));
    }

    #[test]
    fn resigns_when_it_becomes_leader_during_the_repair() {
        let mut repair = Repair::default();
        repair.next(NOW, &ReplicaStatus { leader: 2, ..LEADS });
        repair.on_copy_result(NOW, RepairResult::NoCopy);
        repair.next(Millis(1000), &LEADS);
        assert_eq!((repair.next(Millis(1000), &INELIGIBLE), repair.must_leave_isr()), (Step::Copy, true));
    }

    #[test]
    fn leader_stays_when_writes_need_it() {
        let mut repair = Repair::default();
        let needed = ReplicaStatus { isr: &[1, 2], ..LEADS };
        repair.next(NOW, &needed);
        assert_eq!((repair.next(NOW, &needed), repair.must_leave_isr()), (Step::Copy, false));
    }

    #[test]
    fn needed_leader_resigns_once_when_its_repair_has_failed() {
        let needed = ReplicaStatus { isr: &[1, 2], ..LEADS };
        let ineligible = ReplicaStatus { isr: &[2], ..INELIGIBLE };
        let later = Millis(1000);
        let mut repair = Repair::default();
        repair.next(NOW, &needed);
        repair.on_copy_result(NOW, RepairResult::NoCopy);
        repair.next(later, &needed);
        assert_eq!((repair.next(later, &ineligible), repair.must_leave_isr()), (Step::Copy, true));
        repair.on_copy_result(later, RepairResult::ContentDiffers);
        repair.next(later, &ineligible);
        assert!(!repair.must_leave_isr(), "writes need this replica as a follower");
        assert_eq!((repair.next(Millis(60_000), &needed), repair.must_leave_isr()), (Step::Copy, false));
    }

    #[test]
    fn returns_and_retries_when_there_is_no_copy() {
        let mut repair = Repair::default();
        repair.next(NOW, &LEADS);
        repair.on_copy_result(NOW, RepairResult::NoCopy);
        assert_eq!((repair.next(NOW, &LEADS), repair.must_leave_isr()), (Step::Wait(Millis(1000)), false));
        assert_eq!((repair.next(Millis(1000), &LEADS), repair.must_leave_isr()), (Step::Copy, false));
    }

    #[test]
    fn resyncs_only_after_it_has_become_ineligible() {
        let follows = ReplicaStatus { leader: 2, ..LEADS };
        let mut repair = with_other_bytes(&follows);
        assert_eq!((repair.next(NOW, &follows), repair.must_leave_isr()), (Step::VerifySource(2), false));
        repair.on_source_verified(NOW, 2, true);
        assert_eq!(repair.next(NOW, &follows), Step::Wait(Millis(POLL_MS)));
        assert_eq!(repair.next(NOW, &INELIGIBLE), Step::Resync);
        repair.next(NOW, &ReplicaStatus { has_loss: true, ..INELIGIBLE });
        assert!(repair.must_leave_isr());
        assert_eq!((repair.next(NOW, &INELIGIBLE), repair.must_leave_isr()), (Step::Done, false));
    }

    #[test]
    fn keeps_its_log_when_its_corruption_is_deleted_meanwhile() {
        let follows = ReplicaStatus { leader: 2, ..LEADS };
        let mut repair = with_other_bytes(&follows);
        repair.on_source_verified(NOW, 2, true);
        repair.next(NOW, &follows);
        let whole = ReplicaStatus { has_corruption: false, ..INELIGIBLE };
        assert_eq!(repair.next(NOW, &whole), Step::Wait(NOW));
        assert_eq!((repair.next(NOW, &whole), repair.must_leave_isr()), (Step::Done, false));
    }

    #[test]
    fn keeps_its_log_when_it_is_ineligible_from_an_earlier_request() {
        let follows = ReplicaStatus { leader: 2, ..LEADS };
        let mut repair = with_other_bytes(&follows);
        assert_eq!(repair.next(NOW, &follows), Step::VerifySource(2));
        repair.on_source_verified(NOW, 2, true);
        assert_eq!(
            (repair.next(NOW, &INELIGIBLE), repair.must_leave_isr()),
            (Step::Wait(Millis(1000)), false)
        );
    }

    #[test]
    fn keeps_its_log_when_the_leader_is_not_proven_healthy() {
        for (is_healthy, leader) in [(false, 2), (true, 3)] {
            let mut repair = with_other_bytes(&LEADS);
            repair.on_source_verified(NOW, 2, is_healthy);
            let step = repair
                .next(Millis(if is_healthy { 60_000 } else { 0 }), &ReplicaStatus { leader, ..INELIGIBLE });
            assert!(matches!(step, Step::Wait(_)) && !repair.must_leave_isr());
        }
    }

    #[test]
    fn leader_tries_all_sources_before_it_pauses() {
        let mut repair = with_other_bytes(&LEADS);
        for source in [2, 3] {
            assert_eq!(repair.next(NOW, &LEADS), Step::VerifySource(source));
            repair.on_source_verified(NOW, source, false);
        }
        assert_eq!(repair.next(NOW, &LEADS), Step::Wait(Millis(1000)));
    }

    #[test]
    fn stays_ineligible_while_corrupt_leaders_hand_over() {
        let mut repair = with_other_bytes(&LEADS);
        repair.on_source_verified(NOW, 4, true);
        let stays = [(0, 2), (30_000, 3), (89_000, 3), (90_000, 3)].map(|(ms, leader)| {
            repair.next(Millis(ms), &ReplicaStatus { leader, ..INELIGIBLE });
            repair.must_leave_isr()
        });
        assert_eq!(stays, [true, true, true, false]);
    }

    #[test]
    fn leader_hands_over_but_keeps_a_log_that_writes_need() {
        let needed = ReplicaStatus { isr: &[1, 2], ..LEADS };
        let mut repair = with_other_bytes(&needed);
        assert_eq!(repair.next(NOW, &needed), Step::VerifySource(2));
        repair.on_source_verified(NOW, 2, true);
        assert!(repair.must_leave_isr());
        assert_eq!(repair.next(NOW, &ReplicaStatus { isr: &[2], ..INELIGIBLE }), Step::Wait(Millis(1000)));
        assert!(!repair.must_leave_isr());
    }

    #[test]
    fn lets_only_one_become_eligible_when_two_replicas_are_ineligible() {
        let alone = |node| ReplicaStatus {
            node,
            leader: 3,
            replicas: &[1, 2, 3],
            isr: &[3],
            min_isr: 2,
            is_ineligible: true,
            has_loss: false,
            has_corruption: true,
        };
        let [mut first, second] = [1, 2].map(|node| {
            let stage = Stage::Leaving(3, Millis(0));
            let mut repair = Repair { stage, must_leave_isr: true, failures: 1, ..Repair::default() };
            repair.next(Millis(0), &alone(node));
            repair
        });
        assert!(first.must_leave_isr() && !second.must_leave_isr());
        assert_eq!(
            first.clone().next(Millis(100), &ReplicaStatus { isr: &[2, 3], ..alone(1) }),
            Step::Resync
        );
        first.next(Millis(OTHER_REPLICA_WAIT_MS), &alone(1));
        assert!(!first.must_leave_isr(), "the other replica stays away, so this one is needed");
    }
}
