//! Inputs and results of one decision.

use std::sync::Arc;

use ottla_state_machine::{Ctx, Decision, TimerQueue, Token};
use ottla_types::{ErrorCode, Millis};

use crate::{Answer, GroupsConfig, JoinAnswer, Record, SyncAnswer, Timer, Work, cluster::ClusterView};

/// The parts that all groups of a partition use.
#[derive(Clone, Debug)]
pub(crate) struct GroupsContext {
    pub(crate) config: Arc<GroupsConfig>,
    pub(crate) cluster: ClusterView,
    pub(crate) timers: TimerQueue<Timer>,
    /// Log lines for operators. The driver takes them after every decision.
    pub(crate) notes: Vec<String>,
    pub(crate) work: Vec<Work>,
}

impl GroupsContext {
    /// Begins a decision.
    pub(crate) fn turn<'a, 'c>(&'a mut self, ctx: &'a mut Ctx<'c>) -> Turn<'a, 'c> {
        let Self { config, cluster, timers, notes, work } = self;
        Turn { config, cluster, timers, notes, work, ctx, records: vec![], answers: vec![], undo: vec![] }
    }
}

/// The way back from one change of a group.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    /// Applies this record, which has the former value of a key.
    Apply(Record),
    /// Restores the members from before a change of type, which the journal keeps.
    Restore,
    /// Removes the group, which did not exist.
    Remove,
}

/// One decision in progress.
pub(crate) struct Turn<'a, 'c> {
    pub(crate) config: &'a GroupsConfig,
    pub(crate) cluster: &'a mut ClusterView,
    pub(crate) timers: &'a mut TimerQueue<Timer>,
    pub(crate) notes: &'a mut Vec<String>,
    pub(crate) work: &'a mut Vec<Work>,
    pub(crate) ctx: &'a mut Ctx<'c>,
    pub(crate) records: Vec<Record>,
    pub(crate) answers: Vec<(Token, Answer)>,
    /// Changes that took effect before the log has their records. The number is the index of the first
    /// record.
    pub(crate) undo: Vec<(usize, Undo)>,
}

impl Turn<'_, '_> {
    /// Ends a decision that has nothing to undo.
    pub(crate) fn finish(self) -> Decision<Record, Answer> {
        Decision { records: self.records, answers: self.answers }
    }

    /// Notes how to undo a change if the log refuses the next record.
    pub(crate) fn will_undo(&mut self, undo: Undo) {
        self.undo.push((self.records.len(), undo));
    }

    /// Returns the wall clock for records, in milliseconds since the epoch.
    pub(crate) fn wall_ms(&self) -> i64 {
        self.ctx.wall.0
    }

    /// Returns the wall clock for expiries, in milliseconds since the epoch.
    pub(crate) fn earliest_ms(&self) -> i64 {
        self.ctx.earliest.0
    }

    /// Returns the monotonic time in `ms` milliseconds. Negative values count as 0.
    pub(crate) fn after(&self, ms: i64) -> Millis {
        self.ctx.now.plus(ms.max(0))
    }

    pub(crate) fn answer(&mut self, to: Token, answer: Answer) {
        self.answers.push((to, answer));
    }

    pub(crate) fn refuse_join(&mut self, to: Token, member_id: &Arc<str>, error: ErrorCode) {
        self.answer(to, Answer::Join(JoinAnswer::refusal(member_id, error)));
    }

    pub(crate) fn refuse_sync(&mut self, to: Token, error: ErrorCode) {
        self.answer(to, Answer::Sync(SyncAnswer::refusal(error)));
    }

    /// Returns a new member id: the client's prefix and a random part that cannot be guessed.
    pub(crate) fn new_member_id(&mut self, prefix: &str) -> Arc<str> {
        let random = uuid::Builder::from_random_bytes(self.ctx.random_u128().to_be_bytes()).into_uuid();
        format!("{prefix}-{random}").into()
    }

    /// Schedules the next expiry check in at most `in_ms`, but not before the minimum check interval.
    pub(crate) fn check_expiry_within(&mut self, group: &Arc<str>, in_ms: i64) {
        let at = self.after(in_ms.max(self.config.offsets_retention_check_interval_ms));
        let timer = Timer::Expiry(group.clone());
        if self.timers.get(&timer).is_none_or(|set| set > at) {
            self.timers.set(timer, at);
        }
    }
}
