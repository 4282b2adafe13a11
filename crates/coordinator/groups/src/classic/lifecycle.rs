//! Starts and stops a classic group when it is loaded, or converted to or from another group type.

use std::{mem, sync::Arc};

use ottla_state_machine::TimerQueue;
use ottla_types::ErrorCode;

use super::ClassicGroup;
use crate::{ClassicGroupState, ClassicTimer, GroupSnapshot, Timer, turn::DecisionContext};

impl ClassicGroup {
    /// Returns the stable classic group that results from downgrading a consumer group.
    pub(crate) fn converted(id: Arc<str>, snapshot: &GroupSnapshot) -> Self {
        Self { is_converted: true, ..Self::restore(id, snapshot) }
    }

    /// Starts a rebalance without these members.
    pub(crate) fn rebalance_without(&mut self, context: &mut DecisionContext<'_>, members: &[Arc<str>]) {
        for member_id in members {
            self.remove_member(context, member_id);
        }
        self.rebalance(context, "the group has changed to the classic protocol");
    }

    /// Starts the session timers of all members, and the timer of the current rebalance phase.
    pub(crate) fn start_timers(&self, context: &mut DecisionContext<'_>) {
        for member_id in self.members.keys() {
            self.restart_session(context, member_id);
        }
        let phase = match self.state {
            ClassicGroupState::PreparingRebalance => ClassicTimer::Join,
            _ if !self.pending_syncs.is_empty() || self.state == ClassicGroupState::CompletingRebalance => {
                ClassicTimer::Sync
            }
            _ => return,
        };
        context.set_timer(self.timer(phase), self.rebalance_timeout_ms());
    }

    pub(crate) fn cancel_timers(&self, timers: &mut TimerQueue<Timer>) {
        let sessions =
            self.members.keys().chain(&self.pending_member_ids).cloned().map(ClassicTimer::Session);
        for timer in sessions.chain([ClassicTimer::Join, ClassicTimer::Sync]) {
            timers.cancel(&self.timer(timer));
        }
    }

    /// Cancels all timers, and fails pending requests with `REBALANCE_IN_PROGRESS` so that their members
    /// rejoin.
    pub(crate) fn stop(&mut self, context: &mut DecisionContext<'_>) {
        self.cancel_timers(context.timers);
        self.pending_member_ids.clear();
        self.joining = 0;
        for member in self.members.values_mut() {
            if let Some(waiting) = mem::take(&mut member.join) {
                context.refuse_join(waiting, &member.id, ErrorCode::REBALANCE_IN_PROGRESS);
            }
            if let Some(waiting) = mem::take(&mut member.sync) {
                context.refuse_sync(waiting, ErrorCode::REBALANCE_IN_PROGRESS);
                self.pending_syncs.insert(member.id.clone());
            }
        }
    }

    pub(crate) fn on_timer(&mut self, context: &mut DecisionContext<'_>, timer: &ClassicTimer) {
        match timer {
            ClassicTimer::Session(member_id) => self.on_session_timeout(context, member_id),
            ClassicTimer::Join => self.on_join_timeout(context),
            ClassicTimer::Sync => self.on_sync_timeout(context),
        }
    }
}
