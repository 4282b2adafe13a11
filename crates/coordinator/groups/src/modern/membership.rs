//! Members that join, send heartbeats, leave or time out.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::{ApiError, ErrorCode};

use super::{
    CurrentAssignment, GroupTypeRules, JOIN_EPOCH, LEAVE_EPOCH, MemberHeartbeat, MemberHeartbeatResult,
    MemberMetadata, ModernGroup, ModernRecord, STATIC_LEAVE_EPOCH, TargetEpoch,
};
use crate::{GroupType, turn::DecisionContext};

/// The way in which a member joins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinProtocol {
    /// By a heartbeat. A static member must wait until its instance id is released.
    Heartbeat,
    /// By JoinGroup. A static member fences its predecessor.
    Classic,
}

impl MemberHeartbeat {
    /// Checks that the ids in the request are not blank. This applies to all group types.
    pub(crate) fn check_names(&self, needs_member_id: bool) -> Result<(), ApiError> {
        // Kafka uses Java's `trim`, which also removes control characters.
        let is_blank = |text: &str| text.chars().all(|char| char <= ' ');
        let problem = if needs_member_id && is_blank(&self.member_id) {
            "MemberId can't be empty."
        } else if is_blank(&self.group_id) {
            "GroupId can't be empty."
        } else if self.instance_id.as_deref().is_some_and(is_blank) {
            "InstanceId can't be empty."
        } else if self.rack_id.as_deref().is_some_and(is_blank) {
            "RackId can't be empty."
        } else {
            return Ok(());
        };
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, problem))
    }

    /// Checks the fields that consumer groups and Streams groups have.
    pub(crate) fn check(&self, needs_member_id: bool) -> Result<(), ApiError> {
        self.check_names(needs_member_id)?;
        let problem = if self.joins() && self.rebalance_timeout_ms.is_none() {
            "RebalanceTimeoutMs must be provided in first request."
        } else if self.member_epoch == STATIC_LEAVE_EPOCH && self.instance_id.is_none() {
            "InstanceId can't be null."
        } else {
            return Ok(());
        };
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, problem))
    }

    pub(crate) fn joins(&self) -> bool {
        self.member_epoch == JOIN_EPOCH
    }

    pub(crate) fn leaves(&self) -> bool {
        matches!(self.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH)
    }

    /// Returns the response to a heartbeat with which the member leaves the group.
    pub(crate) fn leave_response<K: GroupTypeRules>(&self) -> MemberHeartbeatResult<K> {
        let member_id = self.member_id.clone();
        let member_epoch = self.member_epoch;
        MemberHeartbeatResult { member_id, member_epoch, heartbeat_interval_ms: 0, assignment: None }
    }
}

impl<K: GroupTypeRules> ModernGroup<K> {
    /// Returns the member of an instance id.
    pub(crate) fn static_member(&self, instance_id: Option<&Arc<str>>) -> Option<&Arc<str>> {
        self.static_members.get(instance_id?)
    }

    /// Returns a member's metadata. With an instance id, `member_id` must be the member of that instance.
    pub(crate) fn check_member(
        &self,
        member_id: &str,
        instance_id: Option<&Arc<str>>,
    ) -> Result<&MemberMetadata<K>, ErrorCode> {
        match (instance_id, self.static_member(instance_id)) {
            (Some(_), None) => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            (_, Some(owner)) if **owner != *member_id => Err(ErrorCode::FENCED_INSTANCE_ID),
            _ => self
                .member_metadata
                .get(member_id)
                .map(|member_metadata| &**member_metadata)
                .ok_or(ErrorCode::UNKNOWN_MEMBER_ID),
        }
    }

    /// Runs [`check_member`](Self::check_member) for a heartbeat, and adds the error message for its
    /// response.
    fn check_heartbeat_member(&self, member: &MemberHeartbeat) -> Result<(), ApiError> {
        let id = &member.member_id;
        let instance_id = member.instance_id.as_ref();
        let Err(code) = self.check_member(id, instance_id) else { return Ok(()) };
        let message = match (instance_id, self.static_member(instance_id)) {
            (Some(instance), Some(owner)) => {
                format!("Static member {id} with instance id {instance} was fenced by member {owner}.")
            }
            (Some(instance), None) => format!("Instance id {instance} is unknown."),
            (None, _) => format!("Member {id} is not a member of group {}.", self.id),
        };
        Err(ApiError::new(code, message))
    }

    /// Validates the member id and epoch of a heartbeat, or prepares the join of a member. `owned` has the
    /// partitions that the member reports as its own, if it sent any report.
    pub(crate) fn admit(
        &mut self,
        context: &mut DecisionContext<'_>,
        member: &MemberHeartbeat,
        owned: Option<&BTreeSet<K::Assignable>>,
    ) -> Result<(), ApiError> {
        self.check_no_expulsion(context)?;
        // Epoch 0 is accepted in every state (KAFKA-19233).
        if member.joins() {
            return self.prepare_join(context, member, JoinProtocol::Heartbeat);
        }
        self.check_heartbeat_member(member)?;
        let current = self.current(&member.member_id);
        let sent_epoch = member.member_epoch;
        // Accept the previous epoch, because the response with the new epoch may have been lost.
        let has_missed_response = sent_epoch == current.previous_epoch
            && sent_epoch < current.epoch
            && owned.is_some_and(|owned| owned.iter().all(|item| current.assigned.contains_key(item)));
        if sent_epoch == current.epoch || has_missed_response {
            return Ok(());
        }
        let previous = match K::TYPE == GroupType::Share && sent_epoch < current.epoch {
            true => format!(", and it does not match the previous member epoch ({})", current.previous_epoch),
            false => String::new(),
        };
        let message = format!(
            "The {} group member has a {} member epoch ({sent_epoch}) than the one known by the group coordinator \
             ({}){previous}. The member must abandon all its partitions and rejoin.",
            K::TYPE.name(),
            if sent_epoch > current.epoch { "greater" } else { "smaller" },
            current.epoch
        );
        Err(ApiError::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
    }

    /// Checks that the group may have one more member.
    fn check_size(&self, context: &DecisionContext<'_>, member: &MemberHeartbeat) -> Result<(), ApiError> {
        let max = K::config(context.config).max_size.unsigned_abs() as usize;
        let is_known = self.member_metadata.contains_key(&member.member_id)
            || self.static_member(member.instance_id.as_ref()).is_some();
        if is_known || self.len() < max {
            return Ok(());
        }
        let message =
            format!("The {} group has reached its maximum capacity of {max} members.", K::TYPE.name());
        Err(ApiError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }

    /// Prepares a join. A static member takes over the assignment of its predecessor.
    pub(crate) fn prepare_join(
        &mut self,
        context: &mut DecisionContext<'_>,
        member: &MemberHeartbeat,
        protocol: JoinProtocol,
    ) -> Result<(), ApiError> {
        self.check_size(context, member)?;
        let new_id = &member.member_id;
        let old_id = self.static_member(member.instance_id.as_ref()).filter(|old_id| *old_id != new_id);
        let Some((old_id, member_metadata)) =
            old_id.and_then(|old_id| self.member_metadata.get_key_value(old_id))
        else {
            return Ok(());
        };
        let current = self.current(old_id);
        let old_id = old_id.clone();
        let member_metadata = member_metadata.clone();
        // The instance id is free if its member has left temporarily. A member that uses the classic protocol
        // may be replaced at any time.
        let is_released =
            current.epoch == STATIC_LEAVE_EPOCH || K::classic_session_ms(&member_metadata).is_some();
        if !is_released && protocol == JoinProtocol::Heartbeat {
            let message = format!(
                "Static member {new_id} with instance id {} cannot join the group because the instance id is owned by \
                 {old_id} member.",
                member.instance_id.as_deref().unwrap_or_default()
            );
            return Err(ApiError::new(ErrorCode::UNRELEASED_INSTANCE_ID, message));
        }
        if self.member_metadata.contains_key(new_id) {
            self.remove(context, std::slice::from_ref(new_id), "it has joined with another instance id");
        }
        context.log(format!("Static member {new_id} replaces member {old_id} in group {}", self.id));
        let target = self.targets.get(&old_id).cloned().unwrap_or_default();
        let current = CurrentAssignment {
            epoch: JOIN_EPOCH,
            previous_epoch: JOIN_EPOCH,
            ..CurrentAssignment::clone(&current)
        };
        self.erase_member(context, &old_id);
        // The new member id inherits all three records of the old one.
        self.write_record(context, ModernRecord::Member(new_id.clone(), Some(member_metadata)));
        self.write_record(context, ModernRecord::Target(new_id.clone(), Some(target)));
        self.write_record(context, ModernRecord::Current(new_id.clone(), Some(Arc::new(current))));
        // Check whether the log has lost the record of the target that the new member inherits. The
        // consistency check after loading misses this for a static member that has left temporarily, because
        // its epoch is -2 and it therefore never counts as reconciled.
        self.replace_lost_target(context, new_id);
        // A running assignment computation still uses the old member id.
        self.is_job_stale = true;
        Ok(())
    }

    /// Updates the member's metadata from a heartbeat; `change` updates the type-specific part. If the
    /// metadata has changed, returns the previous value, which is empty for a new member.
    pub(crate) fn update_member_metadata(
        &mut self,
        context: &mut DecisionContext<'_>,
        member: &MemberHeartbeat,
        change: impl FnOnce(&mut K::Details),
    ) -> Option<Arc<MemberMetadata<K>>> {
        let former = self.member_metadata.get(&member.member_id).cloned();
        let mut member_metadata = former.as_deref().cloned().unwrap_or_default();
        member_metadata.instance_id = member.instance_id.clone().or(member_metadata.instance_id);
        member_metadata.rack_id = member.rack_id.clone().or(member_metadata.rack_id);
        member_metadata.rebalance_timeout_ms =
            member.rebalance_timeout_ms.unwrap_or(member_metadata.rebalance_timeout_ms);
        member_metadata.client_id = member.client_id.clone();
        member_metadata.client_host = member.client_host.clone();
        change(&mut member_metadata.details);
        if former.as_deref() == Some(&member_metadata) {
            return None;
        }
        if former.is_none() {
            context.log(format!(
                "Member {} joins the {} group {}",
                member.member_id,
                K::TYPE.name(),
                self.id
            ));
        }
        self.write_record(
            context,
            ModernRecord::Member(member.member_id.clone(), Some(Arc::new(member_metadata))),
        );
        Some(former.unwrap_or_default())
    }

    /// Restarts the member's session, and returns the response to its heartbeat.
    pub(crate) fn complete_heartbeat(
        &self,
        context: &mut DecisionContext<'_>,
        id: &Arc<str>,
        include_assignment: bool,
    ) -> MemberHeartbeatResult<K> {
        self.restart_session(context, id);
        let current = self.current(id);
        let interval_override = context.cluster.group_value(&self.id, K::KEYS.heartbeat_interval);
        MemberHeartbeatResult {
            member_id: id.clone(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: K::config(context.config)
                .heartbeat_interval_ms
                .with_override(interval_override),
            assignment: include_assignment.then_some(current),
        }
    }

    /// Handles a heartbeat with which the member leaves. Returns true if the caller must remove the member. A
    /// static member that leaves temporarily keeps its assignment until its session expires.
    pub(crate) fn leave(
        &mut self,
        context: &mut DecisionContext<'_>,
        member: &MemberHeartbeat,
    ) -> Result<bool, ApiError> {
        let id = &member.member_id;
        self.check_no_expulsion(context)?;
        self.check_heartbeat_member(member)?;
        if member.member_epoch != STATIC_LEAVE_EPOCH {
            return Ok(true);
        }
        let mut current =
            CurrentAssignment { epoch: STATIC_LEAVE_EPOCH, ..CurrentAssignment::clone(&self.current(id)) };
        current.revoking.clear();
        // The successor starts with epoch 0 and must be able to commit these partitions, so reset their
        // assignment epochs.
        current.assigned.values_mut().for_each(|epoch| *epoch = JOIN_EPOCH);
        context.log(format!("Static member {id} has temporarily left group {}", self.id));
        self.write_record(context, ModernRecord::Current(id.clone(), Some(Arc::new(current))));
        Ok(false)
    }

    /// Removes members, and bumps the group epoch.
    pub(crate) fn remove(&mut self, context: &mut DecisionContext<'_>, ids: &[Arc<str>], reason: &str) {
        for id in ids {
            context.log(format!("Removing member {id} from group {}, because {reason}", self.id));
            self.erase_member(context, id);
        }
        let topics_hash = K::clean_up(self, context, ids);
        let metadata = self.epoch.as_ref().map(|epoch| epoch.metadata.clone()).unwrap_or_default();
        self.bump_epoch(context, topics_hash, metadata);
        // An empty group needs no assignor run, so its empty target assignment takes the new epoch at once.
        if self.is_empty() {
            self.write_record(
                context,
                ModernRecord::TargetEpoch(Some(TargetEpoch { epoch: self.group_epoch(), computed_at_ms: 0 })),
            );
            self.is_job_stale = true;
        }
        context.check_expiry_within(&self.id, 0);
    }

    /// Writes a member's tombstones and cancels its timers, without bumping the group epoch.
    fn erase_member(&mut self, context: &mut DecisionContext<'_>, id: &Arc<str>) {
        Self::member_tombstones(id).into_iter().for_each(|tombstone| self.write_record(context, tombstone));
        self.cancel_timers(context, id);
    }
}
