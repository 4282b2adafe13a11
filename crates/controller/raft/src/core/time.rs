//! Timers: raft's ticks, early elections, and the next deadline.

use ottla_state_machine::{Ctx, Machine};
use ottla_types::{Millis, NodeId};
use raft::StateRole;

use super::Core;
use crate::{RaftError, ids::node_of};

/// Number of ticks without a message from the leader after which a voter starts an election. Raft adds a
/// smaller random number of ticks.
pub(super) const ELECTION_TICKS: usize = 8;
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
    election_timeout: usize,
    /// Term and role for which `election_timeout` was drawn.
    drawn_for: Option<(u64, StateRole)>,
    early_campaign: Option<(Millis, u8)>,
}

impl Timers {
    pub(super) fn new(election_ms: i64, ctx: &Ctx<'_>) -> Self {
        let ticks = i64::try_from(ELECTION_TICKS).expect("a few ticks");
        Self {
            tick_ms: (election_ms / ticks).max(1),
            next_tick: ctx.now,
            election_timeout: 0,
            drawn_for: None,
            early_campaign: None,
        }
    }
}

impl<M: Machine> Core<M> {
    /// Returns the time at which [`process`](Self::process) has work even if no event comes.
    pub fn deadline(&self) -> Option<Millis> {
        let tick = (!self.is_quiet()).then_some(self.timers.next_tick);
        let early_campaign = self.timers.early_campaign.map(|(at, _)| at);
        [self.machine.deadline(), tick, early_campaign, self.snapshot_due(), self.change_due()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Advances raft's clock to the current time.
    pub(super) fn tick(&mut self, ctx: &mut Ctx<'_>) {
        if self.is_quiet() {
            self.timers.next_tick = ctx.now;
            return;
        }
        let Timers { tick_ms, .. } = self.timers;
        let late = ctx.now.since(self.timers.next_tick);
        let max_pause = 2 * tick_ms * i64::try_from(ELECTION_TICKS).expect("a few ticks");
        if late > max_pause {
            // This process was suspended. The other members may have a new leader by now. Making up for all
            // missed ticks would start an election, although the leader is alive.
            self.timers.next_tick = ctx.now;
            if self.leads() && !self.is_sole_voter() {
                tracing::info!(
                    "[RaftManager id={}] Resigning as leader: this process was suspended for {late} ms",
                    self.options.node_id
                );
                let term = self.raw.raft.term;
                self.raw.raft.become_follower(term, raft::INVALID_ID);
            }
        }
        // While this thread did not run, it could not read messages either. Counting that time as silence of
        // the leader would make every voter campaign after a pause of the whole machine.
        let lost = ctx.now.since(self.timers.next_tick) - MAX_CATCH_UP_TICKS * tick_ms;
        self.timers.next_tick = self.timers.next_tick.plus(lost.max(0));
        while ctx.now >= self.timers.next_tick {
            if self.is_rejoining() {
                // A tick of raft-rs could start an election.
                self.raw.raft.election_elapsed += 1;
                self.ask_for_reports(ctx.now);
            } else if !self.leaving || self.leads() {
                self.raw.tick();
                self.reseed_jitter(ctx);
            }
            self.timers.next_tick = self.timers.next_tick.plus(tick_ms);
        }
        self.forget_silent_leader();
        self.campaign_early(ctx);
        self.reseed_jitter(ctx);
    }

    fn may_campaign(&self) -> bool {
        self.raw.raft.promotable() && !self.is_rejoining()
    }

    /// Forgets a leader that has been silent for two election timeouts. Only for members without a vote,
    /// which hold no elections.
    ///
    /// The next leader may not know the address of such a member. The member announces itself only while it
    /// knows no leader.
    fn forget_silent_leader(&mut self) {
        let may_campaign = self.may_campaign();
        let raft = &mut self.raw.raft;
        let silent = raft.election_elapsed > 2 * ELECTION_TICKS;
        if may_campaign || raft.leader_id == raft::INVALID_ID || !silent {
            return;
        }
        tracing::info!(
            "[RaftManager id={}] The leader, node {}, has been silent for two election timeouts",
            self.options.node_id,
            node_of(raft.leader_id).unwrap_or(-1)
        );
        let term = raft.term;
        raft.become_follower(term, raft::INVALID_ID);
    }

    /// Replaces the random election timeout of raft-rs by one from the caller's random numbers. Draws a new
    /// one for every term and role.
    ///
    /// The number of draws must not depend on raft-rs. Otherwise a simulation could not be replayed.
    pub(super) fn reseed_jitter(&mut self, ctx: &mut Ctx<'_>) {
        let standing = (self.raw.raft.term, self.raw.raft.state);
        if self.timers.drawn_for != Some(standing) {
            let jitter = usize::try_from((ctx.rng)() % ELECTION_TICKS as u64).expect("a few ticks");
            self.timers.election_timeout = ELECTION_TICKS + jitter;
            self.timers.drawn_for = Some(standing);
        }
        self.raw.raft.set_randomized_election_timeout(self.timers.election_timeout);
    }

    /// Reports that a node's process ended or is unreachable. If the node was the leader, this member forgets
    /// its leader. A voter also starts a pre-vote soon. Voters that still hear the leader refuse this
    /// pre-vote.
    pub fn node_lost(&mut self, node: NodeId, ctx: &mut Ctx<'_>) {
        if self.leads() || self.leader() != Some(node) || self.leaving {
            return;
        }
        tracing::info!(
            "[RaftManager id={}] The connection to the leader, node {node}, was lost",
            self.options.node_id
        );
        let term = self.raw.raft.term;
        self.raw.raft.become_follower(term, raft::INVALID_ID);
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
    /// After a power cut, raft-rs refuses the first campaign while a committed change of the members is not
    /// applied yet. Nothing else would start a second one.
    pub(super) fn campaign_alone(&mut self) -> Result<bool, RaftError> {
        let log = &self.raw.raft.raft_log;
        if self.leads() || self.leaving || !self.is_sole_voter() || log.applied < log.committed {
            return Ok(false);
        }
        self.raw.campaign()?;
        Ok(self.leads())
    }

    /// Campaigns early after the leader was lost. Stops once a leader is known.
    fn campaign_early(&mut self, ctx: &mut Ctx<'_>) {
        let Some((at, tries)) = self.timers.early_campaign else { return };
        if self.raw.raft.leader_id != raft::INVALID_ID || self.leaving || self.is_rejoining() {
            self.timers.early_campaign = None;
            return;
        }
        if ctx.now < at {
            return;
        }
        if let Err(error) = self.raw.campaign() {
            tracing::debug!("raft-rs rejected an early campaign: {error}");
        }
        let wait =
            i64::try_from(EARLY_CAMPAIGN_MS + (ctx.rng)() % (2 * EARLY_CAMPAIGN_MS)).expect("a short time");
        self.timers.early_campaign = (tries > 1).then(|| (ctx.now.plus(wait), tries - 1));
    }
}
