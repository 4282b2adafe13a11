//! JoinGroup: adds new members, and either starts a rebalance for a known member or returns the current
//! generation to it.

use std::sync::Arc;

use ottla_state_machine::RequestToken;
use ottla_types::ErrorCode;

use super::{ClassicGroup, Member};
use crate::{ClassicGroupState, ClassicTimer, GroupResponse, JoinGroup, JoinResult, turn::DecisionContext};

/// Time in milliseconds after which the first JoinGroup of a new member fails. Kafka has no setting for it.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 300_000;

impl ClassicGroup {
    /// Handles a JoinGroup. The caller has checked the limits of the session timeout.
    pub(crate) fn join(&mut self, context: &mut DecisionContext<'_>, from: RequestToken, join: JoinGroup) {
        if !self.has_capacity_for(&join.member_id, context.config.max_size) {
            self.remove_member(context, &join.member_id);
            self.complete_join_if_all_joined(context);
            context.refuse_join(from, &Arc::from(""), ErrorCode::GROUP_MAX_SIZE_REACHED);
        } else if !self.supports_protocols(&join.protocol_type, &join.protocols) {
            context.refuse_join(from, &join.member_id, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        } else if !join.is_encodable() {
            context.refuse_join(from, &join.member_id, ErrorCode::UNKNOWN_SERVER_ERROR);
        } else if join.member_id.is_empty() {
            self.join_without_id(context, from, join);
        } else if self.pending_member_ids.contains(&join.member_id) && join.group_instance_id.is_none() {
            let member_id = join.member_id.clone();
            self.add_member(context, from, member_id, join);
        } else {
            match self.validate_member(&join.member_id, join.group_instance_id.as_ref()) {
                Ok(()) => self.join_again(context, from, join),
                Err(error) => context.refuse_join(from, &join.member_id, error),
            }
        }
    }

    /// True if `group.max.size` allows this member.
    ///
    /// During the join phase, only the members that have already rejoined count. If the group is over the
    /// limit, it therefore shrinks by refusing the members that rejoin last.
    fn has_capacity_for(&self, member_id: &str, max_size: usize) -> bool {
        match self.state {
            ClassicGroupState::Empty => true,
            ClassicGroupState::PreparingRebalance => {
                self.members.get(member_id).is_some_and(|member| member.join.is_some())
                    || self.joining < max_size
            }
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.members.contains_key(member_id) || self.members.len() < max_size
            }
        }
    }

    /// Handles a JoinGroup without a member id. A static member is added, or replaces its predecessor. A
    /// dynamic member is first only given an id, if its client supports that.
    fn join_without_id(&mut self, context: &mut DecisionContext<'_>, from: RequestToken, join: JoinGroup) {
        let Some(instance_id) = join.group_instance_id.clone() else {
            let member_id = context.new_member_id(&join.client_id);
            if !join.requires_known_member_id {
                return self.add_member(context, from, member_id, join);
            }
            // KIP-394: only hand out an id for now. If the client never receives this response, it leaves
            // behind an unused id instead of a member.
            let timer = self.timer(ClassicTimer::Session(member_id.clone()));
            context.set_timer(timer, join.session_timeout_ms.into());
            context.refuse_join(from, &member_id, ErrorCode::MEMBER_ID_REQUIRED);
            self.pending_member_ids.insert(member_id);
            return;
        };
        let member_id = context.new_member_id(&instance_id);
        match self.static_members.get(&instance_id).cloned() {
            Some(old_id) => self.replace_static(context, from, &old_id, member_id, join),
            None => self.add_member(context, from, member_id, join),
        }
    }

    fn add_member(
        &mut self,
        context: &mut DecisionContext<'_>,
        from: RequestToken,
        member_id: Arc<str>,
        join: JoinGroup,
    ) {
        if let Some(delay) = self.initial_delay.as_mut() {
            delay.member_joined = true;
        }
        if self.members.is_empty() {
            self.protocol_type = Some(join.protocol_type.clone());
        }
        let reason = "a new member joins";
        // A new member sends no heartbeats until its JoinGroup completes. This timer removes the member if
        // its client goes away in the meantime.
        context.set_timer(self.timer(ClassicTimer::Session(member_id.clone())), NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.insert_member(Member::joining(member_id, join, from));
        self.rebalance(context, reason);
    }

    /// Handles the JoinGroup of a known member.
    fn join_again(&mut self, context: &mut DecisionContext<'_>, from: RequestToken, join: JoinGroup) {
        let member = &self.members[&join.member_id];
        let changed = member.protocols != join.protocols;
        let id = join.member_id.clone();
        let needs_generation = match self.state {
            ClassicGroupState::PreparingRebalance => true,
            // Without a change, the member is retrying a JoinGroup whose response was lost.
            ClassicGroupState::CompletingRebalance => changed,
            // The leader joins again to trigger a rebalance, for example because the topic has new
            // partitions.
            ClassicGroupState::Stable => changed || self.is_leader(&id),
            ClassicGroupState::Empty => return context.refuse_join(from, &id, ErrorCode::UNKNOWN_MEMBER_ID),
        };
        if !needs_generation {
            return self.answer_generation(context, from, &id);
        }
        self.update_member(context, &id, from, join);
        self.rebalance(context, "a member joins again");
    }

    /// Stores the protocols and timeouts of a new JoinGroup. If an older JoinGroup of this member is still
    /// pending, the older one fails.
    pub(super) fn update_member(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &Arc<str>,
        from: RequestToken,
        join: JoinGroup,
    ) {
        let member = self.members.get_mut(id).expect("the caller has looked the member up");
        let old_protocols = std::mem::replace(&mut member.protocols, join.protocols);
        let new_protocols = member.protocols.clone();
        member.rebalance_timeout_ms = join.rebalance_timeout_ms;
        member.session_timeout_ms = join.session_timeout_ms;
        match member.join.replace(from) {
            Some(older) => context.refuse_join(older, id, ErrorCode::REBALANCE_IN_PROGRESS),
            None => self.joining += 1,
        }
        // Subtract the old protocols from the counts, and add the new ones.
        self.update_protocol_support(&old_protocols, false);
        self.update_protocol_support(&new_protocols, true);
    }

    /// Responds to a JoinGroup with the current generation.
    pub(super) fn answer_generation(
        &self,
        context: &mut DecisionContext<'_>,
        to: RequestToken,
        member_id: &Arc<str>,
    ) {
        context.respond(to, GroupResponse::Join(self.generation_for(member_id)));
    }

    /// Returns the JoinGroup response for the current generation. Only the leader gets the list of members,
    /// and only while the group waits for its assignment.
    pub(super) fn generation_for(&self, member_id: &Arc<str>) -> JoinResult {
        let leads = self.is_leader(member_id) && self.state == ClassicGroupState::CompletingRebalance;
        JoinResult {
            error: ErrorCode::NONE,
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader(),
            skip_assignment: false,
            member_id: member_id.clone(),
            members: if leads { self.members_for_leader() } else { Vec::new() },
        }
    }
}
