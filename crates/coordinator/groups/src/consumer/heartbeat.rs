//! ConsumerGroupHeartbeat (KIP-848): validates the request, stores the member's subscription, bumps the group
//! epoch if a new target assignment is needed, and moves the member toward its target.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::{ApiError, ErrorCode, TopicId};

use super::{ConsumerGroup, ConsumerHeartbeat, ConsumerHeartbeatResult, Subscription};
use crate::{
    GroupsConfig,
    modern::{LEAVE_EPOCH, MemberHeartbeat, STATIC_LEAVE_EPOCH},
    turn::DecisionContext,
};

/// True if the topic names total more than 1 MiB, in which case the member's record would not fit into a
/// batch.
pub(crate) fn is_too_large(topics: &BTreeSet<Arc<str>>) -> bool {
    let mut bytes = 0;
    topics.iter().any(|name| {
        bytes += name.len() + 1;
        bytes > 1 << 20
    })
}

impl ConsumerHeartbeat {
    /// Performs the checks that do not depend on the state of the group.
    pub(crate) fn check(&self, config: &GroupsConfig) -> Result<(), ApiError> {
        let joins = self.member.joins();
        let epoch = self.member.member_epoch;
        // The argument says whether a member id is required. Version 0 requires one only from a member that
        // has an epoch or is leaving.
        self.member.check(!self.may_lack_member_id || epoch > 0 || epoch == LEAVE_EPOCH)?;
        let invalid = |message| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        if joins && !self.owned.as_ref().is_some_and(BTreeSet::is_empty) {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        } else if joins && self.topics.is_none() && self.regex.is_none() {
            return invalid(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            );
        } else if epoch < STATIC_LEAVE_EPOCH {
            return invalid("MemberEpoch is invalid.");
        } else if self.topics.as_deref().is_some_and(is_too_large) {
            return invalid("SubscribedTopicNames is larger than 1 MiB. Use a regular expression.");
        }
        let names = &config.consumer.assignors;
        match self.assignor.as_deref().filter(|requested| names.iter().all(|name| name != requested)) {
            Some(requested) => {
                let names = names.join(", ");
                let message =
                    format!("ServerAssignor {requested} is not supported. Supported assignors: {names}.");
                Err(ApiError::new(ErrorCode::UNSUPPORTED_ASSIGNOR, message))
            }
            None => Ok(()),
        }
    }

    /// True if the request has all fields. A client sends a full request after an error, so it may have
    /// missed a response and needs its assignment again.
    fn is_full(&self) -> bool {
        self.member.rebalance_timeout_ms.is_some()
            && (self.topics.is_some() || self.regex.is_some())
            && self.owned.is_some()
    }
}

impl ConsumerGroup {
    /// Handles the heartbeat of a member that joins or stays. A member without an id is given a random one.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        mut heartbeat: ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatResult, ApiError> {
        if heartbeat.member.member_id.is_empty() {
            heartbeat.member.member_id =
                TopicId(uuid::Uuid::from_u128(context.ctx.random_u128())).to_string().into();
        }
        self.admit(context, &heartbeat.member, heartbeat.owned.as_ref())?;
        if let Some(regex) = heartbeat.regex.as_ref()
            && let Some(error) = &heartbeat.regex_error
        {
            let message = format!(
                "SubscribedTopicRegex `{}` is not a valid regular expression: {error}.",
                &regex[..regex.floor_char_boundary(1024)]
            );
            return Err(ApiError::new(ErrorCode::INVALID_REGULAR_EXPRESSION, message));
        }
        let resubscribed = self.subscribe(context, &heartbeat.member, |subscription| {
            if let Some(topics) = &heartbeat.topics {
                subscription.topics = topics.clone();
            }
            if let Some(regex) = &heartbeat.regex {
                subscription.regex = regex.clone();
            }
            subscription.assignor = heartbeat.assignor.clone().or(subscription.assignor.take());
            subscription.classic = None;
        });
        self.resolve_regexes(context, heartbeat.may_describe.as_ref());
        self.assign(context);
        let id = &heartbeat.member.member_id;
        let changed = self.reconcile(context, id, heartbeat.owned.as_ref(), resubscribed);
        // Send the assignment only if it has changed, or if the member may have missed a response.
        Ok(self.complete_heartbeat(context, id, changed || heartbeat.is_full()))
    }

    /// Stores a member's data, and bumps the group epoch if its subscription or the topic metadata has
    /// changed. Returns true if the subscription has changed.
    pub(super) fn subscribe(
        &mut self,
        context: &mut DecisionContext<'_>,
        member: &MemberHeartbeat,
        change: impl FnOnce(&mut Subscription),
    ) -> bool {
        let assignor = self.type_state.assignor(context.config);
        // `None` means that the member's data is unchanged, so only changed topic metadata can bump the
        // epoch.
        let Some(former) = self.update_member_metadata(context, member, change) else {
            self.bump_epoch_if_needed(context, false);
            return false;
        };
        let old = &former.details;
        let new = Arc::clone(&self.member_metadata[&member.member_id]);
        let topics_changed = old.topics != new.details.topics;
        let regex_changed = old.regex != new.details.regex;
        if regex_changed {
            self.drop_unused_regexes(context);
        }
        // For a new regular expression, the epoch is bumped only once the expression is resolved.
        let is_resolved =
            new.details.regex.is_empty() || self.type_state.resolved.contains_key(&new.details.regex);
        let assignor_changed = assignor != self.type_state.assignor(context.config);
        self.bump_epoch_if_needed(
            context,
            topics_changed || (regex_changed && is_resolved) || assignor_changed,
        );
        topics_changed || regex_changed
    }

    /// Bumps the group epoch if `needs_epoch` is true, or if the metadata of the subscribed topics has
    /// changed.
    pub(super) fn bump_epoch_if_needed(&mut self, context: &mut DecisionContext<'_>, needs_epoch: bool) {
        let version = Some(context.cluster.topics_version);
        // Avoid computing the hash if no topic has changed since the last call.
        if std::mem::replace(&mut self.topics_version, version) == version && !needs_epoch {
            return;
        }
        let hash = self.type_state.hash(context);
        if needs_epoch || hash != self.topics_hash() {
            self.bump_epoch(context, hash, ());
            // The offsets of topics that are no longer subscribed can now expire.
            context.check_expiry_within(&self.id, 0);
        }
    }
}
