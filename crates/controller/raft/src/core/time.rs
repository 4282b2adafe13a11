//! The timers of a member of the metadata quorum: drives the clock of raft-rs, and decides when to start an
//! election (to *campaign*).
//!
//! Raft-rs has no clock, but counts *ticks*, which this module derives from the time that the driver passes
//! to `Core::process`. One such call is a *round*. A single voter without learners needs no ticks. A voter
//! campaigns in three cases:
//!
//! - Its leader has been silent for about `controller.quorum.fetch.timeout.ms`.
//! - It has known no leader for the election timeout, which is shorter.
//! - It has learned that the leader is gone, for example from a closed connection. It then makes a few *early
//!   campaigns* without waiting for a timeout.
//!
//! If the thread is stalled, for example by a slow disk or a paused process, the silence of the other members
//! proves nothing. Missed ticks are therefore mostly skipped. To detect a stall, each round records when the
//! next one is due (the *alarm*). If that round is late, the state machine (the controller) is told for how
//! long it could not receive requests.
//!
//! A *rejoining* member, whose raft state is new or incomplete, never campaigns. It uses its ticks to ask the
//! other voters how far it has to catch up.

use ottla_state_machine::{Ctx, StateMachine};
use ottla_types::{Millis, NodeId};
use raft::StateRole;

use super::Core;
use crate::{Options, RaftError, ids::node_of};

/// Number of ticks after which a voter that knows no leader starts an election. Raft adds a smaller random
/// number of ticks.
const ELECTION_TICKS: usize = 8;
/// Ticks between two heartbeats of a leader.
pub(super) const HEARTBEAT_TICKS: usize = 2;
/// Maximum number of missed ticks to make up for. Two are enough for a leader's heartbeat.
const MAX_CATCH_UP_TICKS: i64 = 2;
/// Maximum random delay before an early campaign, in milliseconds. The other voters need this time to notice
/// the loss of the leader, too.
const EARLY_CAMPAIGN_MS: u64 = 40;
/// Number of early campaigns. If none succeeds, the normal election timeout applies.
const EARLY_CAMPAIGNS: u8 = 4;

/// State of raft's timers.
pub(super) struct Timers {
    tick_ms: i64,
    next_tick: Millis,
    /// A clock that advances only with the ticks, and thus excludes time in which this thread was stalled.
    pub(super) awake: Millis,
    /// Latest time at which the next round should run. A later round shows that this thread was stalled.
    alarm: Option<Millis>,
    /// Longest silence of the leader before an election, in milliseconds.
    pub(super) fetch_timeout_ms: i64,
    /// Number of ticks for which a follower waits for a silent leader, not including its random delay.
    pub(super) leader_ticks: usize,
    /// `leader_ticks` plus the random delay, in ticks.
    election_timeout: usize,
    /// Term and role for which `election_timeout` was drawn.
    drawn_for: Option<(u64, StateRole)>,
    /// Time of the next early campaign, and the number of attempts that are left.
    early_campaign: Option<(Millis, u8)>,
}

impl Timers {
    pub(super) fn new(options: &Options, ctx: &Ctx<'_>) -> Self {
        let tick_ms = (options.election_ms / i64::try_from(ELECTION_TICKS).expect("a few ticks")).max(1);
        let fetch_timeout_ms = options.fetch_timeout_ms.max(2 * options.election_ms);
        let leader_ticks = usize::try_from((fetch_timeout_ms - options.election_ms) / tick_ms).unwrap_or(0);
        Self {
            tick_ms,
            next_tick: ctx.now,
            awake: Millis(0),
            alarm: Some(ctx.now),
            fetch_timeout_ms,
            leader_ticks: leader_ticks.max(ELECTION_TICKS),
            election_timeout: 0,
            drawn_for: None,
            early_campaign: None,
        }
    }

    /// Returns the time in milliseconds for which followers wait for a silent leader.
    pub(super) fn leader_timeout_ms(&self) -> i64 {
        self.tick_ms * i64::try_from(self.leader_ticks).expect("the ticks come from a time")
    }
}

impl<M: StateMachine> Core<M> {
    /// Returns the time at which [`process`](Self::process) has work even if no event comes.
    pub fn deadline(&self) -> Option<Millis> {
        let early_campaign = self.timers.early_campaign.map(|(at, _)| at);
        [self.machine.deadline(), self.timers.alarm, early_campaign, self.snapshot_due(), self.change_due()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Schedules the next round for the next tick. A member without ticks instead wakes once ahead of the
    /// machine's deadline, so that it notices a pause of the process before that deadline expires.
    pub(super) fn set_alarm(&mut self, now: Millis) {
        let wake_time_for = |deadline: Millis| {
            let early = deadline.plus(-self.timers.fetch_timeout_ms);
            if early > now { early } else { deadline.max(now) }
        };
        self.timers.alarm = if self.needs_no_ticks() {
            self.machine.deadline().map(wake_time_for)
        } else {
            Some(self.timers.next_tick)
        };
    }

    /// Advances raft's clock to the current time.
    pub(super) fn tick(&mut self, ctx: &mut Ctx<'_>) {
        self.notice_pause(ctx.now);
        if self.needs_no_ticks() {
            self.timers.next_tick = ctx.now;
            return;
        }
        let Timers { tick_ms, .. } = self.timers;
        // While this thread did not run, it could not read messages either. Counting that time as silence of
        // the leader would make every voter campaign after a pause of the whole machine.
        let skipped_ms = ctx.now.since(self.timers.next_tick) - MAX_CATCH_UP_TICKS * tick_ms;
        self.timers.next_tick = self.timers.next_tick.plus(skipped_ms.max(0));
        while ctx.now >= self.timers.next_tick {
            self.timers.next_tick = self.timers.next_tick.plus(tick_ms);
            self.timers.awake = self.timers.awake.plus(tick_ms);
            if self.is_rejoining() {
                // Only count the tick, because passing it to raft-rs could start an election.
                self.raw_node.raft.election_elapsed += 1;
                self.ask_for_reports(ctx.now);
            } else if !self.is_resigning || self.is_leader() {
                self.tick_raft(ctx);
            }
        }
        self.forget_silent_leader();
        self.campaign_early(ctx);
        self.reseed_jitter(ctx);
    }

    /// Passes one tick to raft-rs, after checking whether this member should remain the leader.
    fn tick_raft(&mut self, ctx: &mut Ctx<'_>) {
        self.resign_if_unreachable();
        self.reseed_jitter(ctx);
        let raft = &mut self.raw_node.raft;
        if raft.leader_id == raft::INVALID_ID {
            // raft-rs has only one election timeout. Without a leader, skip all but its last ticks, so that
            // the shorter timeout applies.
            raft.election_elapsed = raft.election_elapsed.max(self.timers.leader_ticks - ELECTION_TICKS);
        }
        self.raw_node.tick();
    }

    /// Tells the machine if this thread was stalled. After a long pause, a leader resigns, because the other
    /// voters may have replaced it.
    fn notice_pause(&mut self, now: Millis) {
        let late = self.timers.alarm.take().map_or(0, |alarm| now.since(alarm));
        if late > self.options.election_ms {
            self.machine.on_paused(now, late);
        }
        if late > self.timers.fetch_timeout_ms && self.is_leader() && !self.is_sole_voter() {
            tracing::info!(
                "[RaftManager id={}] Resigning as leader: the quorum's thread was stalled for {late} ms. \
                 The process was paused, or the disk of the metadata log was slow",
                self.options.node_id
            );
            self.forget_leader();
        }
    }

    fn may_campaign(&self) -> bool {
        self.raw_node.raft.promotable() && !self.is_rejoining()
    }

    /// Forgets a leader that has been silent for the fetch timeout. This applies only to members that cannot
    /// campaign, for which no election would do so.
    ///
    /// It is necessary because the next leader may not know such a member's address, and the member announces
    /// itself only while it knows no leader.
    fn forget_silent_leader(&mut self) {
        let may_campaign = self.may_campaign();
        let raft = &self.raw_node.raft;
        let silent = raft.election_elapsed > self.timers.leader_ticks + ELECTION_TICKS;
        if may_campaign || raft.leader_id == raft::INVALID_ID || !silent {
            return;
        }
        tracing::info!(
            "[RaftManager id={}] The leader, node {}, has been silent for controller.quorum.fetch.timeout.ms",
            self.options.node_id,
            node_of(raft.leader_id).unwrap_or(-1)
        );
        self.forget_leader();
    }

    /// Replaces the random election timeout of raft-rs by one from the caller's random numbers. Draws a new
    /// one for every term and role.
    ///
    /// The number of draws must not depend on raft-rs. Otherwise a simulation could not be replayed.
    pub(super) fn reseed_jitter(&mut self, ctx: &mut Ctx<'_>) {
        let term_and_role = (self.raw_node.raft.term, self.raw_node.raft.state);
        if self.timers.drawn_for != Some(term_and_role) {
            let jitter = usize::try_from((ctx.rng)() % ELECTION_TICKS as u64).expect("a few ticks");
            self.timers.election_timeout = self.timers.leader_ticks + jitter;
            self.timers.drawn_for = Some(term_and_role);
        }
        self.raw_node.raft.set_randomized_election_timeout(self.timers.election_timeout);
    }

    /// Reports that a node's process has probably exited. If that node was the leader, this member forgets
    /// it, and a voter also starts a pre-vote shortly. A false alarm is harmless, because voters that still
    /// hear from the leader reject the pre-vote.
    pub fn node_lost(&mut self, node: NodeId, ctx: &mut Ctx<'_>) {
        if self.is_leader() || self.leader() != Some(node) || self.is_resigning {
            return;
        }
        tracing::info!(
            "[RaftManager id={}] The connection to the leader, node {node}, was lost",
            self.options.node_id
        );
        self.replace_leader(ctx);
    }

    /// Forgets the leader. A voter also starts a pre-vote soon.
    pub(super) fn replace_leader(&mut self, ctx: &mut Ctx<'_>) {
        self.forget_leader();
        if !self.may_campaign() {
            return;
        }
        let wait = i64::try_from((ctx.rng)() % EARLY_CAMPAIGN_MS).expect("a short time");
        self.timers.early_campaign = Some((ctx.now.plus(1 + wait), EARLY_CAMPAIGNS));
        self.reseed_jitter(ctx);
    }

    /// Lets a sole voter campaign at once: it has no ticks that would start an election. Returns true if this
    /// member leads now.
    ///
    /// After a restart, raft-rs refuses the first campaign while a committed membership change has not
    /// been applied yet, and nothing else would start a second one.
    pub(super) fn campaign_alone(&mut self) -> Result<bool, RaftError> {
        let log = &self.raw_node.raft.raft_log;
        if self.is_leader() || self.is_resigning || !self.is_sole_voter() || log.applied < log.committed {
            return Ok(false);
        }
        self.raw_node.campaign()?;
        Ok(self.is_leader())
    }

    /// Campaigns early after the leader was lost. Stops once a leader is known.
    fn campaign_early(&mut self, ctx: &mut Ctx<'_>) {
        let Some((at, tries)) = self.timers.early_campaign else { return };
        if self.raw_node.raft.leader_id != raft::INVALID_ID || self.is_resigning || self.is_rejoining() {
            self.timers.early_campaign = None;
            return;
        }
        if ctx.now < at {
            return;
        }
        if let Err(error) = self.raw_node.campaign() {
            tracing::debug!("raft-rs rejected an early campaign: {error}");
        }
        let wait =
            i64::try_from(EARLY_CAMPAIGN_MS + (ctx.rng)() % (2 * EARLY_CAMPAIGN_MS)).expect("a short time");
        // Schedule another attempt in case this one fails, unless it was the last.
        self.timers.early_campaign = (tries > 1).then(|| (ctx.now.plus(wait), tries - 1));
    }
}
