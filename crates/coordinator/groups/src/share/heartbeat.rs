//! Handles ShareGroupHeartbeat (KIP-932).
//!
//! A heartbeat updates the member's subscription, bumps the group epoch if the subscription or the topics
//! have changed, computes a new target assignment if one is due, and returns the member's partitions.
//! Partitions of a share group may have many owners, so no member waits for another to revoke them.
//!
//! However, a partition can only be assigned once its share coordinator has initialized its state, which the
//! group requests in a background *job*. So that a joining member need not wait a whole heartbeat interval
//! for its partitions, the response to a join is delayed:
//!
//! 1. `join_must_wait` finds that partitions are not initialized yet, that their offsets are being reset, or
//!    that the assignment is being computed in the background.
//! 2. `hold` stores the request in `delayed_joins`.
//! 3. `answer_joins` checks again whenever a job or a computation ends, and responds in any case after
//!    [`MAX_JOIN_DELAY_MS`].

use std::{collections::BTreeSet, mem, sync::Arc};

use ottla_metadata::Image;
use ottla_state_machine::RequestToken;
use ottla_types::{ApiError, ErrorCode, TopicPartitionId};

use super::{Share, ShareGroup, ShareHeartbeat};
use crate::{
    GroupResponse,
    consumer::is_too_large,
    modern::{GroupTypeRules, LEAVE_EPOCH, ModernTimer},
    turn::DecisionContext,
};

/// Maximum time in milliseconds that the response to a join is delayed for its partitions, after which it is
/// sent without them. It must be short, because librdkafka uses the last heartbeat interval, often one
/// second, as its request timeout.
const MAX_JOIN_DELAY_MS: i64 = 800;

impl ShareHeartbeat {
    /// Performs the checks that do not depend on the state of the group.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        // `true`: the member id is required.
        self.member.check_names(true)?;
        let problem = if self.member.joins() && self.topics.as_ref().is_none_or(|it| it.is_empty()) {
            "SubscribedTopicNames must be set in first request."
        } else if self.member.member_epoch < LEAVE_EPOCH {
            "MemberEpoch is invalid."
        } else if self.topics.as_deref().is_some_and(is_too_large) {
            "SubscribedTopicNames is larger than 1 MiB."
        } else {
            return Ok(());
        };
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, problem))
    }
}

impl ShareGroup {
    /// Responds to a heartbeat, or delays the response to a join. On an error, the caller must respond.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        from: RequestToken,
        heartbeat: &ShareHeartbeat,
    ) -> Result<(), ApiError> {
        let member = &heartbeat.member;
        let id = &heartbeat.member.member_id;
        if member.leaves() {
            self.leave(context, member)?;
            self.remove(context, std::slice::from_ref(id), "it has left");
            context.respond(from, GroupResponse::ShareHeartbeat(Ok(member.leave_response())));
            return Ok(());
        }
        // The heartbeat of a share group reports no owned partitions. Passing an empty set makes `admit`
        // always accept the previous member epoch, which a member sends if it has missed a response.
        self.admit(context, member, Some(&BTreeSet::new()))?;
        let former = self.update_member_metadata(context, member, |topics| {
            if let Some(new) = &heartbeat.topics {
                *topics = new.clone();
            }
        });
        let resubscribed = former.is_some_and(|former| former.details != self.member_metadata[id].details);
        self.bump_epoch_if_needed(context, resubscribed);
        if member.joins() && self.join_must_wait(context, id) {
            self.hold(context, from, id);
        } else {
            // If the member sends an old epoch, it has missed the response with its current assignment, for
            // example because the client had already abandoned that request, so send the assignment again.
            let has_missed_response = member.member_epoch != self.current(id).epoch;
            self.answer_member(context, from, id, heartbeat.topics.is_some() || has_missed_response);
        }
        Ok(())
    }

    /// Bumps the group epoch if `needs_epoch` is true, or if the metadata of the subscribed topics has
    /// changed. Also starts initializing the state of new partitions.
    fn bump_epoch_if_needed(&mut self, context: &mut DecisionContext<'_>, needs_epoch: bool) {
        let version = Some(context.cluster.topics_version);
        let checked_version = mem::replace(&mut self.topics_version, version);
        if checked_version == version && !needs_epoch {
            return;
        }
        let hash = self.type_state.subscribed_topics_hash(context);
        // `checked_version` is `None` at the first check after the group was created, loaded or rolled back.
        if needs_epoch
            || hash != self.topics_hash()
            || (checked_version.is_none() && self.has_unassigned_partitions(&context.cluster.image))
        {
            self.bump_epoch(context, hash, ());
        }
        self.start_own_job(context);
    }

    /// True if the latest target assignment lacks partitions whose state is initialized. A log that Kafka
    /// wrote can be in this state, because Kafka records such partitions first and bumps the epoch only with
    /// a later heartbeat.
    fn has_unassigned_partitions(&self, image: &Image) -> bool {
        let members = self.members();
        let state = self.type_state.state_partitions();
        let assigned: BTreeSet<TopicPartitionId> =
            members.iter().flat_map(|it| &*it.target).copied().collect();
        let topics = self.type_state.existing_topics(image);
        self.group_epoch() == self.target_epoch()
            && topics.iter().flat_map(|topic| state.usable(topic)).any(|tp| !assigned.contains(&tp))
    }

    /// Computes a target assignment if one is needed. A member without partitions does not wait for the
    /// assignment interval, unless the interval was configured explicitly.
    fn assign_for(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        if self.type_state.is_altering() {
            // Assign nothing while AlterShareGroupOffsets is running, because it replaces the state of the
            // partitions, including that of any records which the member would acquire meanwhile.
            return;
        }
        let is_urgent = self.current(id).assigned.is_empty()
            && !context.config.share.is_assignment_interval_set
            && context.cluster.group_value::<i32>(&self.id, Share::KEYS.assignment_interval).is_none();
        if is_urgent {
            self.assign_now(context);
        } else {
            self.assign(context);
        }
    }

    /// True if the response to a join should be delayed, because the member is about to get more partitions.
    /// Starts the assignment if the state of all its partitions is initialized.
    fn join_must_wait(&mut self, context: &mut DecisionContext<'_>, id: &str) -> bool {
        let Some(metadata) = self.member_metadata.get(id) else { return false };
        let state = self.type_state.state_partitions();
        let mut topics = metadata.details.iter().filter_map(|name| context.cluster.image.topic(name));
        if self.type_state.is_altering() || topics.any(|topic| state.missing(topic).next().is_some()) {
            return true;
        }
        self.assign_for(context, id);
        self.is_assigning()
    }

    /// Delays the response to a join. If an earlier join of the member is still delayed, that one gets its
    /// response now.
    fn hold(&mut self, context: &mut DecisionContext<'_>, from: RequestToken, id: &Arc<str>) {
        self.restart_session(context, id);
        let timer = self.timer(ModernTimer::DelayedJoins);
        if context.timers.get(&timer).is_none() {
            context.set_timer(timer, MAX_JOIN_DELAY_MS);
        }
        if let Some(earlier) = self.type_state.delayed_joins.insert(id.clone(), from) {
            // `true`: the response to a join always contains the assignment.
            self.answer_member(context, earlier, id, true);
        }
    }

    /// Completes the delayed joins whose partitions are ready, or all of them if `is_late` is true.
    pub(crate) fn answer_joins(&mut self, context: &mut DecisionContext<'_>, is_late: bool) {
        for (id, from) in mem::take(&mut self.type_state.delayed_joins) {
            if !self.member_metadata.contains_key(&id) {
                context
                    .respond(from, GroupResponse::ShareHeartbeat(Err(ErrorCode::UNKNOWN_MEMBER_ID.into())));
            } else if !is_late && self.join_must_wait(context, &id) {
                self.type_state.delayed_joins.insert(id, from);
            } else {
                self.answer_member(context, from, &id, true);
            }
        }
        if self.type_state.delayed_joins.is_empty() {
            context.timers.cancel(&self.timer(ModernTimer::DelayedJoins));
        }
    }

    /// Reconciles the member and sends the response. If `must_send_assignment` is true, the response contains
    /// the assignment even if it is unchanged.
    fn answer_member(
        &mut self,
        context: &mut DecisionContext<'_>,
        to: RequestToken,
        id: &Arc<str>,
        must_send_assignment: bool,
    ) {
        self.assign_for(context, id);
        // A deleted topic is removed from the member's assignment even while the next target assignment is
        // delayed.
        let may_lose_topics = must_send_assignment || self.target_epoch() < self.group_epoch();
        let changed = self.reconcile(context, id, Some(&BTreeSet::new()), may_lose_topics);
        let result = self.complete_heartbeat(context, id, changed || must_send_assignment);
        context.respond(to, GroupResponse::ShareHeartbeat(Ok(result)));
    }
}
