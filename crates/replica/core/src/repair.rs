//! The state machine that repairs a replica with corrupt batches (docs/adr/0027).
//!
//! The replica first tries to overwrite the corrupt batches with copies from other replicas. That is
//! impossible if their bytes differ, as in compacted logs. The replica then verifies that the leader's whole
//! log is intact, and only after that resyncs from it. A failed attempt is retried with a backoff.
//!
//! To hand over leadership, and during a resync, the replica makes itself *ineligible*
//! ([`Repair::withdraws`]): it tells the controller that its log is offline, which removes it from the ISR
//! and prevents its election.

mod source;

use ottla_metadata::{Partition, directory};
use ottla_storage_core::Copied;
use ottla_types::{Backoff, Millis, NO_LEADER, NodeId};

pub use source::{Served, SourceRead, is_candidate, sources};

/// Longest wait in ms for the controller to make the replica ineligible. The repair then continues without
/// that.
const CONTROLLER_MS: i64 = 5_000;

/// Longest wait in ms for another ineligible replica to become eligible again. After that, this replica does
/// so itself.
const RIVAL_MS: i64 = 2_000;

/// Interval in ms at which the metadata is polled.
const POLL_MS: i64 = 20;

/// Longest pause after a failed attempt, in ms.
const MAX_PAUSE_MS: i64 = 30_000;
const BACKOFF: Backoff = Backoff::from_millis(1_000, MAX_PAUSE_MS);

/// The state of a corrupt replica and its partition, on which each step of a repair is based.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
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
    pub is_withdrawn: bool,
    /// True if the replica has a [`Loss`](ottla_storage_core::recovery::Loss).
    pub has_loss: bool,
    /// True if the log still has known corruption. Deleting records can remove it.
    pub has_damage: bool,
}

impl<'a> Facts<'a> {
    /// Returns the state of the replica on `node`, from the metadata of its partition.
    pub fn of(
        node: NodeId,
        partition: &'a Partition,
        min_isr: usize,
        has_loss: bool,
        has_damage: bool,
    ) -> Self {
        let Partition { leader, replicas, isr, .. } = partition;
        let is_withdrawn = partition.directory_of(node) == Some(directory::WITHDRAWN);
        Self { node, leader: *leader, replicas, isr, min_isr, is_withdrawn, has_loss, has_damage }
    }

    /// Returns the other in-sync replicas.
    fn others(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas.iter().copied().filter(|node| *node != self.node && self.isr.contains(node))
    }

    /// True if the partition has a leader and enough in-sync replicas without this one.
    fn can_spare(&self) -> bool {
        let needed = self.min_isr.min(self.replicas.len().saturating_sub(1)).max(1);
        self.leader != NO_LEADER && self.others().count() >= needed
    }

    /// True if the partition has a leader, and this replica is the first of several that are not in sync.
    fn has_precedence(&self) -> bool {
        let mut absent = self.replicas.iter().filter(|node| !self.isr.contains(node));
        self.leader != NO_LEADER && absent.next() == Some(&self.node) && absent.next().is_some()
    }

    /// Returns the next broker that may have an intact log, after `tried` others had none. A follower tries
    /// only its leader. A leader tries all in-sync replicas, because its corruption blocks consumers and new
    /// followers.
    fn source(&self, tried: usize) -> Option<NodeId> {
        match self.leader == self.node {
            true => self.others().nth(tried),
            false => (tried == 0 && self.can_spare()).then_some(self.leader),
        }
    }
}

/// An action for the driver. Before each one, the driver makes the replica ineligible or eligible, according
/// to [`Repair::withdraws`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Call [`Repair::next`] again at this time.
    Wait(Millis),
    /// Copy the corrupt batches from other replicas. Then call [`Repair::copied`].
    Copy,
    /// Verify the whole log of the given broker, using a [`SourceRead`]. Then call [`Repair::source_read`].
    ReadSource(NodeId),
    /// Apply [`Event::StartOver`](crate::Event::StartOver).
    StartOver,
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
    Withdrawing(NodeId),
    /// Since this time, the replica has been waiting to leave the ISR, in order to resync from this healthy
    /// broker.
    Leaving(NodeId, Millis),
    /// The replica fetches its log again.
    Refilling,
    Done,
}

/// One repair of a replica, from the detection of corruption until the replica is eligible again.
#[derive(Clone, Debug, Default)]
pub struct Repair {
    stage: Stage,
    withdraws: bool,
    has_resigned: bool,
    failures: u32,
    /// Number of sources that this attempt has found unhealthy.
    tried: usize,
    /// The leader at the last step, if the replica was ineligible then.
    last_leader: Option<NodeId>,
    /// Time at which the log of an unhealthy leader is verified again.
    reread: Millis,
    /// Time until which this replica waits for another one to become eligible again.
    rival_until: Option<Millis>,
}

impl Repair {
    /// True while the replica must be out of the ISR and ineligible for leadership.
    pub fn withdraws(&self) -> bool {
        self.withdraws
    }

    /// True once an attempt has failed.
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Returns the next step.
    pub fn next(&mut self, now: Millis, facts: &Facts<'_>) -> Step {
        self.watch_leader(now, facts);
        let poll = Step::Wait(now.plus(POLL_MS));
        match self.stage {
            Stage::Copying(at) if now < at => Step::Wait(at),
            // Resign only once, because otherwise two corrupt replicas would hand leadership back and forth.
            Stage::Found | Stage::Copying(_) if !self.has_resigned && self.should_resign(facts) => {
                self.withdraws = true;
                self.has_resigned = true;
                self.stage = Stage::Resigning(now.plus(CONTROLLER_MS));
                Step::Wait(now)
            }
            Stage::Found => {
                self.stage = Stage::Copying(now);
                Step::Wait(now)
            }
            Stage::Resigning(until) if !facts.is_withdrawn && now < until => poll,
            Stage::Resigning(_) | Stage::Copying(_) => Step::Copy,
            // An intact log is never discarded, because the other replicas may have become corrupt since the
            // source was verified.
            Stage::Unrepairable | Stage::Withdrawing(_) | Stage::Leaving(..) if !facts.has_damage => {
                self.stage = Stage::Done;
                Step::Wait(now)
            }
            // If the metadata still shows the replica as ineligible from an earlier attempt, that must not be
            // taken as the confirmation of the next request.
            Stage::Unrepairable => match facts.source(self.tried) {
                Some(source) if self.withdraws || !facts.is_withdrawn => Step::ReadSource(source),
                _ => self.fail(now),
            },
            // The metadata reflects an earlier attempt, and the request to become eligible again may still be
            // in flight.
            Stage::Withdrawing(_) if facts.is_withdrawn => self.fail(now),
            Stage::Withdrawing(source) => {
                self.stage = Stage::Leaving(source, now);
                poll
            }
            Stage::Leaving(_, since) if !facts.is_withdrawn && now.since(since) < CONTROLLER_MS => poll,
            // The leader is not the verified source. If its log is corrupt, it will resign at its next repair
            // attempt.
            Stage::Leaving(source, since)
                if facts.is_withdrawn
                    && facts.leader != source
                    && facts.can_spare()
                    && now.since(since) < 2 * MAX_PAUSE_MS =>
            {
                if now < self.reread {
                    poll
                } else {
                    Step::ReadSource(facts.leader)
                }
            }
            Stage::Leaving(source, _)
                if facts.is_withdrawn && facts.leader == source && facts.can_spare() =>
            {
                self.stage = Stage::Refilling;
                Step::StartOver
            }
            // Two corrupt replicas have left the ISR, and too few remain. If both rejoined, every later
            // attempt would end the same way, so the first one waits for the other.
            Stage::Leaving(..) if self.has_failed() && facts.has_precedence() && !facts.can_spare() => {
                let until = *self.rival_until.get_or_insert(now.plus(RIVAL_MS));
                self.reread = now;
                if now < until { poll } else { self.fail(now) }
            }
            Stage::Leaving(..) => self.fail(now),
            Stage::Refilling if facts.has_loss => poll,
            Stage::Refilling | Stage::Done => {
                self.withdraws = false;
                Step::Done
            }
        }
    }

    /// True if this replica leads, and another one should. After a failed attempt, it resigns even if that
    /// pauses writes, because the corruption blocks consumers and the followers that must be in sync for a
    /// resync.
    fn should_resign(&self, facts: &Facts<'_>) -> bool {
        let has_successor = facts.others().next().is_some();
        facts.leader == facts.node && (facts.can_spare() || (self.has_failed() && has_successor))
    }

    /// Restarts the timeout whenever the leader changes, so that each new leader has the full time to hand
    /// over. If a corrupt replica became eligible earlier, it could be elected again before any healthy one.
    fn watch_leader(&mut self, now: Millis, facts: &Facts<'_>) {
        let last = std::mem::replace(&mut self.last_leader, facts.is_withdrawn.then_some(facts.leader));
        if let Stage::Leaving(_, since) = &mut self.stage
            && last.is_some_and(|last| last != facts.leader)
        {
            *since = now;
        }
    }

    /// Records the result of [`Step::Copy`].
    pub fn copied(&mut self, now: Millis, copied: Copied) {
        self.tried = 0;
        match copied {
            Copied::All => self.stage = Stage::Done,
            Copied::OtherBytes => self.stage = Stage::Unrepairable,
            Copied::NoCopy => drop(self.fail(now)),
        }
    }

    /// Records the result of [`Step::ReadSource`]. Without a healthy source, the replica keeps its records.
    pub fn source_read(&mut self, now: Millis, source: NodeId, is_healthy: bool) {
        if is_healthy {
            self.stage =
                if self.withdraws { Stage::Leaving(source, now) } else { Stage::Withdrawing(source) };
            self.withdraws = true;
        } else if matches!(self.stage, Stage::Leaving(..)) {
            self.reread = self.after_pause(now);
        } else {
            self.tried += 1;
        }
    }

    /// Counts a failure, and returns the time of the next attempt.
    fn after_pause(&mut self, now: Millis) -> Millis {
        let pause = BACKOFF.wait_ms(self.failures);
        self.failures = self.failures.saturating_add(1);
        now.plus(pause)
    }

    /// Ends a failed attempt. The replica may rejoin the ISR until the next one, because the partition needs
    /// its intact records.
    fn fail(&mut self, now: Millis) -> Step {
        let at = self.after_pause(now);
        self.stage = Stage::Copying(at);
        self.withdraws = false;
        self.rival_until = None;
        Step::Wait(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(0);
    const LEADS: Facts<'static> = Facts {
        node: 1,
        leader: 1,
        replicas: &[1, 2, 3],
        isr: &[1, 2, 3],
        min_isr: 2,
        is_withdrawn: false,
        has_loss: false,
        has_damage: true,
    };
    const WITHDRAWN: Facts<'static> = Facts { leader: 2, isr: &[2, 3], is_withdrawn: true, ..LEADS };

    /// Returns a repair that has found that the other replicas store different bytes.
    fn with_other_bytes(facts: &Facts<'_>) -> Repair {
        let mut repair = Repair::default();
        repair.next(NOW, facts);
        repair.copied(NOW, Copied::OtherBytes);
        repair
    }

    #[test]
    fn leader_withdraws_until_it_has_copied() {
        let mut repair = Repair::default();
        repair.next(NOW, &LEADS);
        assert_eq!((repair.next(NOW, &LEADS), repair.withdraws()), (Step::Wait(Millis(POLL_MS)), true));
        assert_eq!(repair.next(NOW, &WITHDRAWN), Step::Copy);
        repair.copied(NOW, Copied::All);
        assert_eq!((repair.next(NOW, &WITHDRAWN), repair.withdraws()), (Step::Done, false));
    }

    #[test]
    fn resigns_when_it_becomes_leader_during_the_repair() {
        let mut repair = Repair::default();
        repair.next(NOW, &Facts { leader: 2, ..LEADS });
        repair.copied(NOW, Copied::NoCopy);
        repair.next(Millis(1000), &LEADS);
        assert_eq!((repair.next(Millis(1000), &WITHDRAWN), repair.withdraws()), (Step::Copy, true));
    }

    #[test]
    fn leader_stays_when_writes_need_it() {
        let mut repair = Repair::default();
        let needed = Facts { isr: &[1, 2], ..LEADS };
        repair.next(NOW, &needed);
        assert_eq!((repair.next(NOW, &needed), repair.withdraws()), (Step::Copy, false));
    }

    #[test]
    fn needed_leader_resigns_once_when_its_repair_has_failed() {
        let needed = Facts { isr: &[1, 2], ..LEADS };
        let withdrawn = Facts { isr: &[2], ..WITHDRAWN };
        let later = Millis(1000);
        let mut repair = Repair::default();
        repair.next(NOW, &needed);
        repair.copied(NOW, Copied::NoCopy);
        repair.next(later, &needed);
        assert_eq!((repair.next(later, &withdrawn), repair.withdraws()), (Step::Copy, true));
        repair.copied(later, Copied::OtherBytes);
        repair.next(later, &withdrawn);
        assert!(!repair.withdraws(), "writes need this replica as a follower");
        assert_eq!((repair.next(Millis(60_000), &needed), repair.withdraws()), (Step::Copy, false));
    }

    #[test]
    fn returns_and_retries_when_there_is_no_copy() {
        let mut repair = Repair::default();
        repair.next(NOW, &LEADS);
        repair.copied(NOW, Copied::NoCopy);
        assert_eq!((repair.next(NOW, &LEADS), repair.withdraws()), (Step::Wait(Millis(1000)), false));
        assert_eq!((repair.next(Millis(1000), &LEADS), repair.withdraws()), (Step::Copy, false));
    }

    #[test]
    fn starts_over_only_after_its_withdrawal() {
        let follows = Facts { leader: 2, ..LEADS };
        let mut repair = with_other_bytes(&follows);
        assert_eq!((repair.next(NOW, &follows), repair.withdraws()), (Step::ReadSource(2), false));
        repair.source_read(NOW, 2, true);
        assert_eq!(repair.next(NOW, &follows), Step::Wait(Millis(POLL_MS)));
        assert_eq!(repair.next(NOW, &WITHDRAWN), Step::StartOver);
        repair.next(NOW, &Facts { has_loss: true, ..WITHDRAWN });
        assert!(repair.withdraws());
        assert_eq!((repair.next(NOW, &WITHDRAWN), repair.withdraws()), (Step::Done, false));
    }

    #[test]
    fn keeps_its_log_when_its_damage_is_deleted_meanwhile() {
        let follows = Facts { leader: 2, ..LEADS };
        let mut repair = with_other_bytes(&follows);
        repair.source_read(NOW, 2, true);
        repair.next(NOW, &follows);
        let whole = Facts { has_damage: false, ..WITHDRAWN };
        assert_eq!(repair.next(NOW, &whole), Step::Wait(NOW));
        assert_eq!((repair.next(NOW, &whole), repair.withdraws()), (Step::Done, false));
    }

    #[test]
    fn keeps_its_log_when_the_withdrawal_is_an_older_one() {
        let follows = Facts { leader: 2, ..LEADS };
        let mut repair = with_other_bytes(&follows);
        assert_eq!(repair.next(NOW, &follows), Step::ReadSource(2));
        repair.source_read(NOW, 2, true);
        assert_eq!((repair.next(NOW, &WITHDRAWN), repair.withdraws()), (Step::Wait(Millis(1000)), false));
    }

    #[test]
    fn keeps_its_log_when_the_leader_is_not_proven_healthy() {
        for (is_healthy, leader) in [(false, 2), (true, 3)] {
            let mut repair = with_other_bytes(&LEADS);
            repair.source_read(NOW, 2, is_healthy);
            let step =
                repair.next(Millis(if is_healthy { 60_000 } else { 0 }), &Facts { leader, ..WITHDRAWN });
            assert!(matches!(step, Step::Wait(_)) && !repair.withdraws());
        }
    }

    #[test]
    fn leader_tries_all_sources_before_it_pauses() {
        let mut repair = with_other_bytes(&LEADS);
        for source in [2, 3] {
            assert_eq!(repair.next(NOW, &LEADS), Step::ReadSource(source));
            repair.source_read(NOW, source, false);
        }
        assert_eq!(repair.next(NOW, &LEADS), Step::Wait(Millis(1000)));
    }

    #[test]
    fn stays_withdrawn_while_damaged_leaders_hand_over() {
        let mut repair = with_other_bytes(&LEADS);
        repair.source_read(NOW, 4, true);
        let stays = [(0, 2), (30_000, 3), (89_000, 3), (90_000, 3)].map(|(ms, leader)| {
            repair.next(Millis(ms), &Facts { leader, ..WITHDRAWN });
            repair.withdraws()
        });
        assert_eq!(stays, [true, true, true, false]);
    }

    #[test]
    fn leader_hands_over_but_keeps_a_log_that_writes_need() {
        let needed = Facts { isr: &[1, 2], ..LEADS };
        let mut repair = with_other_bytes(&needed);
        assert_eq!(repair.next(NOW, &needed), Step::ReadSource(2));
        repair.source_read(NOW, 2, true);
        assert!(repair.withdraws());
        assert_eq!(repair.next(NOW, &Facts { isr: &[2], ..WITHDRAWN }), Step::Wait(Millis(1000)));
        assert!(!repair.withdraws());
    }

    #[test]
    fn lets_only_one_return_when_two_replicas_withdraw() {
        let alone = |node| Facts {
            node,
            leader: 3,
            replicas: &[1, 2, 3],
            isr: &[3],
            min_isr: 2,
            is_withdrawn: true,
            has_loss: false,
            has_damage: true,
        };
        let [mut first, second] = [1, 2].map(|node| {
            let stage = Stage::Leaving(3, Millis(0));
            let mut repair = Repair { stage, withdraws: true, failures: 1, ..Repair::default() };
            repair.next(Millis(0), &alone(node));
            repair
        });
        assert!(first.withdraws() && !second.withdraws());
        assert_eq!(first.clone().next(Millis(100), &Facts { isr: &[2, 3], ..alone(1) }), Step::StartOver);
        first.next(Millis(RIVAL_MS), &alone(1));
        assert!(!first.withdraws(), "the other replica stays away, so this one is needed");
    }
}
