//! The context in which the group coordinator handles one command.
//!
//! The coordinator does no I/O. For each request or timer it makes a *decision*: the records to append to
//! `__consumer_offsets`, and the responses to send once these records are durable. Its caller, the *driver*,
//! carries out the decision. Every handler receives a [`DecisionContext`], from which it reads the time, the
//! configuration and the cluster metadata, and to which it adds records, responses, timers and background
//! work.
//!
//! Handlers change the members in memory immediately, although the log may still refuse the records. With
//! each change they therefore register an [`Undo`] step, which the coordinator keeps in its undo journal
//! until the next decision.

use std::sync::Arc;

use ottla_state_machine::{Ctx, Decision, RequestToken, TimerQueue};
use ottla_types::{ErrorCode, Millis};

use crate::{GroupResponse, GroupsConfig, JoinResult, Record, SyncResult, Timer, Work, cluster::ClusterView};

/// The state that all groups of one `__consumer_offsets` partition share.
#[derive(Clone, Debug)]
pub(crate) struct GroupsContext {
    pub(crate) config: Arc<GroupsConfig>,
    pub(crate) cluster: ClusterView,
    pub(crate) timers: TimerQueue<Timer>,
    /// Log lines for operators. The driver takes them after every decision.
    pub(crate) log_lines: Vec<String>,
    pub(crate) work: Vec<Work>,
}

impl GroupsContext {
    /// Begins a decision.
    pub(crate) fn begin_decision<'a>(&'a mut self, ctx: &'a mut Ctx<'_>) -> DecisionContext<'a> {
        let Self { config, cluster, timers, log_lines, work } = self;
        let ctx = Ctx { now: ctx.now, wall: ctx.wall, earliest: ctx.earliest, rng: &mut *ctx.rng };
        DecisionContext {
            config,
            cluster,
            timers,
            log_lines,
            work,
            ctx,
            records: vec![],
            responses: vec![],
            undo: vec![],
        }
    }
}

/// Reverts one change to a group if the log refuses its records.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    /// Applies this record, which holds the previous value of a key.
    Apply(Record),
    /// Restores the members that the group had before its type changed, which the journal has saved.
    Restore,
    /// Removes the group, which did not exist before.
    Remove,
}

/// One decision in progress.
pub(crate) struct DecisionContext<'a> {
    pub(crate) config: &'a GroupsConfig,
    pub(crate) cluster: &'a mut ClusterView,
    pub(crate) timers: &'a mut TimerQueue<Timer>,
    pub(crate) log_lines: &'a mut Vec<String>,
    pub(crate) work: &'a mut Vec<Work>,
    pub(crate) ctx: Ctx<'a>,
    pub(crate) records: Vec<Record>,
    pub(crate) responses: Vec<(RequestToken, GroupResponse)>,
    /// How to undo the changes that were applied before the log accepted their records, each with the index
    /// of its first record in `records`.
    pub(crate) undo: Vec<(usize, Undo)>,
}

impl DecisionContext<'_> {
    /// Ends a decision that has nothing to undo.
    pub(crate) fn finish(self) -> Decision<Record, GroupResponse> {
        Decision { records: self.records, responses: self.responses }
    }

    /// Registers how to undo a change if the log refuses the next record.
    pub(crate) fn register_undo(&mut self, undo: Undo) {
        self.undo.push((self.records.len(), undo));
    }

    /// Returns the wall clock time for timestamps in records, in milliseconds since the epoch.
    pub(crate) fn wall_ms(&self) -> i64 {
        self.ctx.wall.0
    }

    /// Returns the earliest wall clock time that could be correct, in milliseconds since the epoch. It lags
    /// behind the wall clock while the nodes' clocks are unconfirmed or disagree. Expiry uses it, so that a
    /// clock that is ahead cannot delete fresh offsets.
    pub(crate) fn earliest_ms(&self) -> i64 {
        self.ctx.earliest.0
    }

    /// Returns the monotonic time `ms` milliseconds from now. Negative values count as 0.
    pub(crate) fn deadline_in(&self, ms: i64) -> Millis {
        self.ctx.now.plus(ms.max(0))
    }

    /// Sets or restarts a timer, which fires `ms` milliseconds from now.
    pub(crate) fn set_timer(&mut self, timer: Timer, ms: i64) {
        self.timers.set(timer, self.deadline_in(ms));
    }

    /// Adds a line for the broker's log.
    pub(crate) fn log(&mut self, line: String) {
        self.log_lines.push(line);
    }

    pub(crate) fn respond(&mut self, to: RequestToken, response: GroupResponse) {
        self.responses.push((to, response));
    }

    pub(crate) fn refuse_join(&mut self, to: RequestToken, member_id: &Arc<str>, error: ErrorCode) {
        self.respond(to, GroupResponse::Join(JoinResult::refusal(member_id, error)));
    }

    pub(crate) fn refuse_sync(&mut self, to: RequestToken, error: ErrorCode) {
        self.respond(to, GroupResponse::Sync(SyncResult::refusal(error)));
    }

    /// Returns a new member id: the client's prefix and a random part that cannot be guessed.
    pub(crate) fn new_member_id(&mut self, prefix: &str) -> Arc<str> {
        let random = uuid::Builder::from_random_bytes(self.ctx.random_u128().to_be_bytes()).into_uuid();
        format!("{prefix}-{random}").into()
    }

    /// Schedules the next expiry check in at most `in_ms`, but not before the minimum check interval.
    pub(crate) fn check_expiry_within(&mut self, group: &Arc<str>, in_ms: i64) {
        let at = self.deadline_in(in_ms.max(self.config.offsets_retention_check_interval_ms));
        let timer = Timer::Expiry(group.clone());
        if self.timers.get(&timer).is_none_or(|set| set > at) {
            self.timers.set(timer, at);
        }
    }
}
