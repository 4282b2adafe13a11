//! Static members (KIP-345) that rejoin without a member id, typically after a restart. Such a member gets a
//! new member id and replaces the member with the same instance id, without a rebalance if the group is
//! stable and keeps its protocol.
//!
//! The replacement takes effect in memory before the group's record with the new member id is appended. If
//! the log refuses that record, the coordinator calls `on_record_refused`, which puts the old member back.

use std::sync::Arc;

use ottla_state_machine::RequestToken;
use ottla_types::ErrorCode;

use super::{ClassicGroup, Member};
use crate::{ClassicGroupState, ClassicTimer, GroupResponse, JoinGroup, turn::DecisionContext};

/// The previous state of a replaced static member. It is restored if the log refuses the record with the new
/// member id.
#[derive(Clone, Debug)]
pub(super) struct ReplacedStaticMember {
    member: Member,
    was_leader: bool,
    had_to_sync: bool,
    new_id: Arc<str>,
}

impl ClassicGroup {
    /// Replaces the member `old_id` by `new_id`, which has the same instance id.
    pub(super) fn replace_static(
        &mut self,
        context: &mut DecisionContext<'_>,
        from: RequestToken,
        old_id: &Arc<str>,
        new_id: Arc<str>,
        join: JoinGroup,
    ) {
        let previous_leader = self.leader();
        let replaced = self.members.get(old_id).map(|member| ReplacedStaticMember {
            member: member.clone(),
            was_leader: self.is_leader(old_id),
            had_to_sync: self.pending_syncs.contains(old_id),
            new_id: new_id.clone(),
        });
        let may_skip = join.supports_skipping_assignment;
        self.rename_static(context, old_id, &new_id);
        self.update_member(context, &new_id, from, join);
        self.restart_session(context, &new_id);
        match self.state {
            ClassicGroupState::Stable if self.protocol == self.choose_protocol() => {
                self.replaced = replaced;
                if self.is_converted {
                    // The group's record from the downgrade had no subscription for this member.
                    self.subscribed = self.read_subscriptions();
                }
                self.resume_static(context, from, &new_id, &previous_leader, may_skip);
            }
            ClassicGroupState::Stable => {
                self.rebalance(context, "a static member rejoined with other protocols")
            }
            // The leader may be computing an assignment with the old id, so the rebalance starts again.
            ClassicGroupState::CompletingRebalance => {
                self.prepare_rebalance(context, "a static member rejoined during the sync phase")
            }
            ClassicGroupState::PreparingRebalance => self.complete_join_if_all_joined(context),
            ClassicGroupState::Empty => unreachable!("an empty group has no members, static or not"),
        }
    }

    /// Responds with the current generation and writes the new member id to the log. Other members are not
    /// affected.
    fn resume_static(
        &mut self,
        context: &mut DecisionContext<'_>,
        from: RequestToken,
        new_id: &Arc<str>,
        previous_leader: &Arc<str>,
        may_skip: bool,
    ) {
        let member = self.members.get_mut(new_id).expect("the member has just been renamed");
        member.join = None;
        self.joining -= 1;
        let mut response = self.generation_for(new_id);
        if !may_skip {
            // An old client cannot be told to skip the assignment (KIP-814). Naming the old leader id makes
            // it act as a follower, which only fetches its existing assignment.
            response.leader = previous_leader.clone();
        } else if self.is_leader(new_id) {
            response.skip_assignment = true;
            response.members = self.members_for_leader();
        }
        context.records.push(self.record());
        context.respond(from, GroupResponse::Join(response));
    }

    /// Called when the log has accepted the group's record. Drops the previous state of a replaced static
    /// member, which is no longer needed.
    pub(crate) fn on_record_accepted(&mut self) {
        self.replaced = None;
    }

    /// Undoes the change whose record the log refused: restores the old state of a replaced static member, or
    /// cancels the new generation.
    pub(crate) fn on_record_refused(&mut self, context: &mut DecisionContext<'_>) {
        match self.replaced.take() {
            Some(former) => self.restore_replaced(context, former),
            None => self.cancel_generation(context),
        }
    }

    /// Removes the member with the new id, and puts the replaced member back.
    fn restore_replaced(&mut self, context: &mut DecisionContext<'_>, former: ReplacedStaticMember) {
        let id = former.member.id.clone();
        // The error response must not contain the new member id, which no longer exists.
        for (_, response) in &mut context.responses {
            if let GroupResponse::Join(join) = response
                && join.member_id == former.new_id
            {
                join.member_id = Arc::from("");
            }
        }
        self.take_member(&former.new_id);
        context.timers.cancel(&self.timer(ClassicTimer::Session(former.new_id)));
        self.insert_member(former.member);
        if former.was_leader {
            self.leader = Some(id.clone());
        }
        if former.had_to_sync {
            self.pending_syncs.insert(id.clone());
        }
        self.restart_session(context, &id);
    }

    /// Gives a static member its new member id. Pending requests with the old id fail with
    /// `FENCED_INSTANCE_ID`.
    fn rename_static(&mut self, context: &mut DecisionContext<'_>, old_id: &Arc<str>, new_id: &Arc<str>) {
        let was_leader = self.is_leader(old_id);
        let mut member = self.take_member(old_id).expect("an instance id stands for a member");
        context.timers.cancel(&self.timer(ClassicTimer::Session(old_id.clone())));
        if let Some(waiting) = member.join.take() {
            context.refuse_join(waiting, old_id, ErrorCode::FENCED_INSTANCE_ID);
        }
        if let Some(waiting) = member.sync.take() {
            context.refuse_sync(waiting, ErrorCode::FENCED_INSTANCE_ID);
        }
        member.id = new_id.clone();
        member.is_new = false;
        self.insert_member(member);
        if was_leader {
            self.leader = Some(new_id.clone());
        }
    }
}
