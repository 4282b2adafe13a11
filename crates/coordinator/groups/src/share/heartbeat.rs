//! ShareGroupHeartbeat.

use std::{collections::BTreeSet, mem, sync::Arc};

use ottla_metadata::Image;
use ottla_state_machine::Token;
use ottla_types::{ApiError, ErrorCode, TopicPartitionId};

use super::{Share, ShareGroup, ShareHeartbeat};
use crate::{
    Answer,
    consumer::is_too_large,
    modern::{LEAVE_EPOCH, ModernTimer, Rules},
    turn::Turn,
};

/// Longest time in milliseconds that a join waits for its partitions. Then it is answered without them.
/// librdkafka takes the last heartbeat interval, often a second, as the timeout.
const HOLD_MS: i64 = 800;

impl ShareHeartbeat {
    /// Checks the request by itself.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        self.member.check_names(true)?;
        let problem = if self.member.joins() && self.topics.as_ref().is_none_or(|it| it.is_empty()) {
            "SubscribedTopicNames must be set in first request."
        } else if self.member.member_epoch < LEAVE_EPOCH {
            "MemberEpoch is invalid."
        } else if self.topics.as_deref().is_some_and(is_too_large) {
            "SubscribedTopicNames has more than 1 MiB."
        } else {
            return Ok(());
        };
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, problem))
    }
}

impl ShareGroup {
    /// Answers a heartbeat, or holds it. The caller answers after an error.
    pub(crate) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_, '_>,
        from: Token,
        beat: &ShareHeartbeat,
    ) -> Result<(), ApiError> {
        let member = &beat.member;
        let id = &beat.member.member_id;
        if member.leaves() {
            self.leave(turn, member)?;
            self.remove(turn, std::slice::from_ref(id), "it has left");
            turn.answer(from, Answer::ShareHeartbeat(Ok(member.farewell())));
            return Ok(());
        }
        // Members report no partitions, so the previous epoch is always valid.
        self.admit(turn, member, Some(&BTreeSet::new()))?;
        let former = self.update(turn, member, |topics| {
            if let Some(new) = &beat.topics {
                *topics = new.clone();
            }
        });
        let resubscribed = former.is_some_and(|former| former.details != self.profiles[id].details);
        self.follow_topics(turn, resubscribed);
        if member.joins() && self.join_must_wait(turn, id) {
            self.hold(turn, from, id);
        } else {
            // A late request, whose answer nobody reads, may have got the assignment of the present epoch.
            let is_behind = member.member_epoch != self.current(id).epoch;
            self.answer_member(turn, from, id, beat.topics.is_some() || is_behind);
        }
        Ok(())
    }

    /// Starts a new epoch if `needs_epoch` is true, or if the group's topics have changed in the cluster.
    /// Creates the state of new partitions.
    fn follow_topics(&mut self, turn: &mut Turn<'_, '_>, needs_epoch: bool) {
        let version = Some(turn.cluster.topics_version);
        let seen = mem::replace(&mut self.topics_version, version);
        if seen == version && !needs_epoch {
            return;
        }
        let hash = self.own.hash(turn);
        if needs_epoch
            || hash != self.topics_hash()
            || (seen.is_none() && self.has_unassigned_partitions(&turn.cluster.image))
        {
            self.next_epoch(turn, hash, ());
        }
        self.start_own_job(turn);
    }

    /// True if the newest target assignment lacks partitions that have state. Kafka logs such partitions, and
    /// starts their epoch only with a later heartbeat.
    fn has_unassigned_partitions(&self, image: &Image) -> bool {
        let members = self.members();
        let state = self.own.state_partitions();
        let assigned: BTreeSet<TopicPartitionId> =
            members.iter().flat_map(|it| &*it.target).copied().collect();
        let topics = self.own.existing_topics(image);
        self.group_epoch() == self.target_epoch()
            && topics.iter().flat_map(|topic| state.usable(topic)).any(|tp| !assigned.contains(&tp))
    }

    /// Computes a target assignment if one is needed. A member without partitions need not wait for the
    /// default interval.
    fn assign_for(&mut self, turn: &mut Turn<'_, '_>, id: &str) {
        if self.own.is_altering() {
            // The new offsets would take back records that the member has acquired.
            return;
        }
        let is_urgent = self.current(id).assigned.is_empty()
            && turn.config.share.assigns_at_once
            && turn.cluster.group_value::<i32>(&self.id, Share::KEYS.assignment_interval).is_none();
        if is_urgent {
            self.assign_now(turn);
        } else {
            self.assign(turn);
        }
    }

    /// Assigns if the member's partitions have state. True if the member would get more partitions soon.
    fn join_must_wait(&mut self, turn: &mut Turn<'_, '_>, id: &str) -> bool {
        let Some(profile) = self.profiles.get(id) else { return false };
        let state = self.own.state_partitions();
        let mut topics = profile.details.iter().filter_map(|name| turn.cluster.image.topic(name));
        if self.own.is_altering() || topics.any(|topic| state.missing(topic).next().is_some()) {
            return true;
        }
        self.assign_for(turn, id);
        self.is_assigning()
    }

    fn hold(&mut self, turn: &mut Turn<'_, '_>, from: Token, id: &Arc<str>) {
        self.restart_session(turn, id);
        let timer = self.timer(ModernTimer::HeldJoins);
        if turn.timers.get(&timer).is_none() {
            turn.timers.set(timer, turn.after(HOLD_MS));
        }
        if let Some(earlier) = self.own.joins.insert(id.clone(), from) {
            self.answer_member(turn, earlier, id, true);
        }
    }

    /// Answers the joins that have their partitions, or all if `is_late` is true.
    pub(crate) fn answer_joins(&mut self, turn: &mut Turn<'_, '_>, is_late: bool) {
        for (id, from) in mem::take(&mut self.own.joins) {
            if !self.profiles.contains_key(&id) {
                turn.answer(from, Answer::ShareHeartbeat(Err(ErrorCode::UNKNOWN_MEMBER_ID.into())));
            } else if !is_late && self.join_must_wait(turn, &id) {
                self.own.joins.insert(id, from);
            } else {
                self.answer_member(turn, from, &id, true);
            }
        }
        if self.own.joins.is_empty() {
            turn.timers.cancel(&self.timer(ModernTimer::HeldJoins));
        }
    }

    /// Gives the member its target, and answers. `is_full` is true if the member needs its assignment.
    fn answer_member(&mut self, turn: &mut Turn<'_, '_>, to: Token, id: &Arc<str>, is_full: bool) {
        self.assign_for(turn, id);
        // A deleted topic leaves the member's assignment even while the next target must wait.
        let may_lose_topics = is_full || self.target_epoch() < self.group_epoch();
        let changed = self.reconcile(turn, id, Some(&BTreeSet::new()), may_lose_topics);
        let answer = self.confirm(turn, id, changed || is_full);
        turn.answer(to, Answer::ShareHeartbeat(Ok(answer)));
    }
}
