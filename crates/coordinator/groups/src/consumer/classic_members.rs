//! Members of a consumer group (KIP-848) that still use the classic protocol, as during an online migration.
//!
//! The coordinator computes the assignment, so such a member is always told that it is a follower, and its
//! generation is its member epoch. The classic requests are mapped onto the member's reconciliation, which
//! moves it toward its target assignment:
//!
//! 1. Heartbeat returns `REBALANCE_IN_PROGRESS` when the member can take its next step, which makes it
//!    rejoin.
//! 2. JoinGroup reports the partitions that the member still owns, and performs that step.
//! 3. SyncGroup returns the partitions that the member may now use.
//!
//! Between steps, a member is `Unrevoked` if it has yet to give up partitions, `Unreleased` if it waits for
//! other members to give up theirs, and otherwise `Stable`.

use std::{collections::HashMap, sync::Arc};

use ottla_types::{ApiError, ErrorCode};

use super::{
    ClassicDetails, ConsumerGroup,
    embedded::{ClassicSubscription, write_assignment},
};
use crate::{
    Heartbeat, JoinGroup, JoinResult, Protocol, SyncGroup, SyncResult,
    classic::CONSUMER,
    modern::{JoinProtocol, MemberHeartbeat, MemberState},
    turn::DecisionContext,
};

impl JoinGroup {
    /// True if the response only hands out a member id (KIP-394), in which case the subscription is ignored.
    pub(crate) fn only_asks_for_id(&self) -> bool {
        self.member_id.is_empty() && self.group_instance_id.is_none() && self.requires_known_member_id
    }
}

impl ConsumerGroup {
    /// Returns the first of `protocols` that all classic members support.
    pub(crate) fn shared_protocol(&self, protocols: &[Protocol]) -> Option<Arc<str>> {
        // For each protocol, count the members that support it. A count advances only while it equals the
        // number of members visited so far, so a member that lists a protocol twice counts once.
        let mut counts: HashMap<&str, usize> = protocols.iter().map(|it| (&*it.name, 0)).collect();
        let mut members = 0;
        for classic in self.member_metadata.values().filter_map(|metadata| metadata.details.classic.as_ref())
        {
            for offer in &classic.protocols {
                if let Some(count) = counts.get_mut(&*offer.name).filter(|count| **count == members) {
                    *count += 1;
                }
            }
            members += 1;
        }
        protocols.iter().map(|it| &it.name).find(|name| counts[&***name] == members).cloned()
    }

    /// Handles the JoinGroup of a classic member like a full ConsumerGroupHeartbeat: stores its subscription,
    /// updates the target assignment and reconciles the member. Unlike in a classic group, the response does
    /// not wait for other members.
    pub(crate) fn classic_join(
        &mut self,
        context: &mut DecisionContext<'_>,
        join: JoinGroup,
        subscription: &ClassicSubscription,
    ) -> Result<JoinResult, ApiError> {
        let only_asks_for_id = join.only_asks_for_id();
        let is_new = join.member_id.is_empty();
        let is_static = join.group_instance_id.is_some();
        let prefix = join.group_instance_id.as_ref().unwrap_or(&join.client_id);
        let member = MemberHeartbeat {
            member_id: if is_new { context.new_member_id(prefix) } else { join.member_id },
            group_id: join.group_id,
            member_epoch: 0,
            instance_id: join.group_instance_id,
            rack_id: subscription.rack_id.clone(),
            rebalance_timeout_ms: Some(join.rebalance_timeout_ms),
            client_id: join.client_id,
            client_host: join.client_host,
        };
        let id = &member.member_id;
        if is_static && !is_new {
            self.check_member(id, member.instance_id.as_ref())?;
        }
        self.prepare_join(context, &member, JoinProtocol::Classic)?;
        if only_asks_for_id {
            return Ok(JoinResult::refusal(id, ErrorCode::MEMBER_ID_REQUIRED));
        }
        let protocol_name = join.protocols.first().map(|protocol| protocol.name.clone());
        let classic =
            ClassicDetails { session_timeout_ms: join.session_timeout_ms, protocols: join.protocols };
        let resubscribed = self.subscribe(context, &member, |details| {
            details.topics = subscription.topics.clone();
            details.regex = Arc::default();
            details.classic = Some(Arc::new(classic));
        });
        self.assign(context);
        self.reconcile(context, id, Some(&subscription.owned), resubscribed);
        self.restart_session(context, id);
        // Restart the rebalance timer, which now limits the wait for the member's SyncGroup.
        self.cancel_rebalance_timer(context, id);
        self.start_rebalance_timer(context, id);
        let generation_id = self.current(id).epoch;
        let protocol_type = Some(CONSUMER.into());
        Ok(JoinResult {
            generation_id,
            protocol_type,
            protocol_name,
            ..JoinResult::refusal(id, ErrorCode::NONE)
        })
    }

    /// Handles the SyncGroup of a classic member.
    pub(crate) fn classic_sync(
        &self,
        context: &mut DecisionContext<'_>,
        sync: SyncGroup,
    ) -> Result<SyncResult, ErrorCode> {
        let SyncGroup { member_id: id, protocol_type, protocol_name, .. } = sync;
        let protocol = self.check_classic(&id, sync.group_instance_id.as_ref(), sync.generation_id)?;
        if protocol_type.as_deref().is_some_and(|it| it != CONSUMER) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let current = self.current(&id);
        if protocol_name.as_ref().is_some_and(|name| *name != protocol.name) {
            // Before an upgrade, the classic group may have chosen another of the member's protocols.
            let offers =
                self.member_metadata[&id].details.classic.iter().flat_map(|classic| &classic.protocols);
            if offers.into_iter().all(|offer| Some(&offer.name) != protocol_name.as_ref()) {
                return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            }
        }
        // The target assignment has changed since the member's JoinGroup, so it must rejoin. A member with
        // partitions to revoke gets its assignment anyway, because it cannot advance before it has revoked
        // them.
        if current.epoch < self.target_epoch() && current.state != MemberState::Unrevoked {
            self.start_rebalance_timer(context, &id);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        self.cancel_rebalance_timer(context, &id);
        self.restart_session(context, &id);
        let assignment =
            write_assignment(current.assigned.keys(), &protocol.metadata, &context.cluster.image);
        Ok(SyncResult { error: ErrorCode::NONE, protocol_type, protocol_name, assignment })
    }

    /// Handles the heartbeat of a classic member.
    pub(crate) fn classic_heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        heartbeat: &Heartbeat,
    ) -> ErrorCode {
        let id = &heartbeat.member_id;
        if let Err(error) =
            self.check_classic(id, heartbeat.group_instance_id.as_ref(), heartbeat.generation_id)
        {
            return error;
        }
        self.restart_session(context, id);
        // If the group was loaded from a corrupt log with contradictory assignments, it must not change until
        // the affected members have been removed (the *expulsion*). Report success in the meantime, because
        // classic clients do not expect `COORDINATOR_LOAD_IN_PROGRESS` in a heartbeat response.
        if self.check_no_expulsion(context).is_err() {
            return ErrorCode::NONE;
        }
        // Classic heartbeats must also drive the assignment, because a group that cannot be downgraded may
        // have only classic members.
        self.bump_epoch_if_needed(context, false);
        self.assign(context);
        let current = self.current(id);
        // The member must rejoin if it is behind the target epoch, has partitions to revoke, or can now get
        // the partitions that it was waiting for.
        let must_rejoin = match current.state {
            _ if current.epoch < self.target_epoch() => true,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => !self.is_blocked(id),
            MemberState::Stable => false,
        };
        if !must_rejoin {
            return ErrorCode::NONE;
        }
        // If the log refuses this heartbeat's records, the rebalance is undone and the member is never told
        // to rejoin. The rebalance timer therefore starts only with a heartbeat that writes nothing.
        if context.records.is_empty() {
            self.start_rebalance_timer(context, id);
        }
        ErrorCode::REBALANCE_IN_PROGRESS
    }

    /// Checks the sender of a classic request. Returns its preferred protocol.
    fn check_classic(
        &self,
        id: &str,
        instance_id: Option<&Arc<str>>,
        generation: i32,
    ) -> Result<&Protocol, ErrorCode> {
        let classic = self.check_member(id, instance_id)?.details.classic.as_ref();
        let protocol =
            classic.and_then(|classic| classic.protocols.first()).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if self.current(id).epoch == generation { Ok(protocol) } else { Err(ErrorCode::ILLEGAL_GENERATION) }
    }
}
