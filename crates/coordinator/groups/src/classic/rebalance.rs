//! The join phase of a rebalance, which collects the members' JoinGroup requests and ends with a new
//! generation.

use std::sync::Arc;

use ottla_types::ErrorCode;

use super::ClassicGroup;
use crate::{ClassicGroupState, ClassicTimer, turn::DecisionContext};

/// Delay of the first rebalance of an empty group, so that more members can join (KIP-134). The delay is
/// extended by another round as long as new members keep joining, up to the rebalance timeout.
#[derive(Clone, Debug)]
pub(super) struct InitialDelay {
    /// Length of the current round.
    round_ms: i64,
    /// Maximum total length of the later rounds.
    remaining_ms: i64,
    /// A member joined in this round, so another round follows.
    pub(super) member_joined: bool,
}

impl ClassicGroup {
    /// Starts a rebalance after a change that needs a new generation.
    pub(super) fn rebalance(&mut self, context: &mut DecisionContext<'_>, reason: &str) {
        match self.state {
            ClassicGroupState::PreparingRebalance => self.complete_join_if_all_joined(context),
            _ => self.prepare_rebalance(context, reason),
        }
    }

    /// Starts the join phase.
    pub(super) fn prepare_rebalance(&mut self, context: &mut DecisionContext<'_>, reason: &str) {
        context.log(format!(
            "Preparing to rebalance group {} in state {} with old generation {} (reason: {reason})",
            self.id,
            self.state.name(),
            self.generation
        ));
        if self.state == ClassicGroupState::CompletingRebalance {
            self.fail_syncs(context, ErrorCode::REBALANCE_IN_PROGRESS);
        }
        context.timers.cancel(&self.timer(ClassicTimer::Sync));
        let initial = self.state == ClassicGroupState::Empty;
        self.enter_state(ClassicGroupState::PreparingRebalance, context.wall_ms());
        if initial {
            let delay_ms = i64::from(context.config.initial_rebalance_delay_ms);
            let remaining_ms = (self.rebalance_timeout_ms() - delay_ms).max(0);
            self.initial_delay =
                Some(InitialDelay { round_ms: delay_ms, remaining_ms, member_joined: false });
            context.set_timer(self.timer(ClassicTimer::Join), delay_ms);
        } else if self.all_have_joined() || self.members.is_empty() {
            // A group without members does not wait for clients that only got a member id.
            self.complete_join(context);
        } else {
            self.wait_for_joins(context);
        }
    }

    /// Ends the join phase when all known members have joined. The initial delay of an empty group is not cut
    /// short.
    pub(super) fn complete_join_if_all_joined(&mut self, context: &mut DecisionContext<'_>) {
        if self.state == ClassicGroupState::PreparingRebalance
            && self.initial_delay.is_none()
            && self.all_have_joined()
        {
            self.complete_join(context);
        }
    }

    /// Handles the timeout of the join phase.
    pub(crate) fn on_join_timeout(&mut self, context: &mut DecisionContext<'_>) {
        if self.state != ClassicGroupState::PreparingRebalance {
            return;
        }
        if let Some(delay) = self.initial_delay.as_mut()
            && delay.member_joined
            && delay.remaining_ms > 0
        {
            let next_ms = i64::from(context.config.initial_rebalance_delay_ms).min(delay.remaining_ms);
            delay.remaining_ms = (delay.remaining_ms - delay.round_ms).max(0);
            delay.round_ms = next_ms;
            delay.member_joined = false;
            context.set_timer(self.timer(ClassicTimer::Join), next_ms);
            return;
        }
        self.complete_join(context);
    }

    fn wait_for_joins(&mut self, context: &mut DecisionContext<'_>) {
        context.set_timer(self.timer(ClassicTimer::Join), self.rebalance_timeout_ms());
    }

    /// Ends the join phase with a new generation. Removes members that have not joined, except static ones.
    fn complete_join(&mut self, context: &mut DecisionContext<'_>) {
        context.timers.cancel(&self.timer(ClassicTimer::Join));
        self.initial_delay = None;
        self.remove_absent_members(context);
        if !self.members.is_empty() && !self.elect_joined_leader() {
            // Only static members are left, and none of them has rejoined. Keep waiting until one rejoins or
            // their sessions expire.
            return self.wait_for_joins(context);
        }
        self.generation = self.generation.wrapping_add(1).max(0);
        self.pending_syncs.clear();
        self.is_converted = false;
        self.protocol = self.choose_protocol();
        self.subscribed = self.read_subscriptions();
        if self.members.is_empty() {
            self.enter_state(ClassicGroupState::Empty, context.wall_ms());
            context.log(format!("Group {} with generation {} is now empty", self.id, self.generation));
            context.records.push(self.record());
            return;
        }
        self.enter_state(ClassicGroupState::CompletingRebalance, context.wall_ms());
        let id = &self.id;
        let generation = self.generation;
        let members = self.members.len();
        context.log(format!("Stabilized group {id} generation {generation} with {members} members"));
        self.answer_joins(context);
        context.set_timer(self.timer(ClassicTimer::Sync), self.rebalance_timeout_ms());
    }

    /// Removes the dynamic members that have not rejoined.
    fn remove_absent_members(&mut self, context: &mut DecisionContext<'_>) {
        let absent = |member: &&super::Member| member.join.is_none() && !member.is_static();
        let absent: Vec<Arc<str>> =
            self.members.values().filter(absent).map(|member| member.id.clone()).collect();
        for member_id in absent {
            self.remove_member(context, &member_id);
        }
    }

    /// Keeps the leader if it has rejoined, and otherwise picks a member that has. Returns false if none has.
    fn elect_joined_leader(&mut self) -> bool {
        let has_rejoined = |id: &Arc<str>| self.members.get(id).is_some_and(|member| member.join.is_some());
        if !self.leader.as_ref().is_some_and(has_rejoined) {
            let Some(next) = self.members.values().find(|member| member.join.is_some()) else { return false };
            self.leader = Some(next.id.clone());
        }
        true
    }

    /// Responds to all pending JoinGroup requests, restarts the sessions, and expects a SyncGroup from each
    /// member.
    fn answer_joins(&mut self, context: &mut DecisionContext<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in ids {
            let member = self.members.get_mut(&id).expect("nobody leaves while joins are answered");
            member.is_new = false;
            if let Some(waiting) = member.join.take() {
                self.joining -= 1;
                self.answer_generation(context, waiting, &id);
            }
            self.restart_session(context, &id);
            self.pending_syncs.insert(id);
        }
    }

    /// Removes a member with its timer, and fails its waiting requests.
    pub(super) fn remove_member(&mut self, context: &mut DecisionContext<'_>, member_id: &Arc<str>) {
        context.timers.cancel(&self.timer(ClassicTimer::Session(member_id.clone())));
        let Some(member) = self.take_member(member_id) else { return };
        // This error makes the client rejoin without a member id.
        if let Some(waiting) = member.join {
            context.refuse_join(waiting, &Arc::from(""), ErrorCode::UNKNOWN_MEMBER_ID);
        }
        if let Some(waiting) = member.sync {
            context.refuse_sync(waiting, ErrorCode::UNKNOWN_MEMBER_ID);
        }
    }

    /// Starts a rebalance if a loaded group is larger than `group.max.size`.
    pub(crate) fn shrink_if_too_large(&mut self, context: &mut DecisionContext<'_>) {
        if self.members.len() > context.config.max_size {
            self.rebalance(context, "the group is larger than group.max.size");
        }
    }
}
