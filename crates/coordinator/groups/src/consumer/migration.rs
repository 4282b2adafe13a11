//! Groups that change between the classic protocol and the consumer protocol while they have members.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_state_machine::Token;
use ottla_types::{ApiError, ErrorCode, TopicPartitionId};

use super::{
    ClassicDetails, Consumer, ConsumerGroup, Subscription,
    embedded::{ClassicSubscription, NO_TOPICS, read_assignment, write_assignment},
};
use crate::{
    GroupSnapshot, JoinGroup, Member, MemberSnapshot,
    classic::{CONSUMER, ClassicGroup},
    group::{Group, Members},
    modern::{
        Current, Fact, GroupEpoch, GroupState, MemberState, MemberView, ModernTimer, Profile, TargetEpoch,
    },
    turn::Turn,
};

impl Group {
    /// Turns a classic group with members into a consumer group. Does nothing for other types.
    pub(super) fn upgrade(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), ApiError> {
        let Members::Classic(classic) = &self.members else { return Ok(()) };
        let group = upgraded(classic, turn).map_err(|reason| {
            let message =
                format!("Cannot upgrade classic group {} to consumer group because {reason}.", self.id);
            ApiError::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
        })?;
        turn.notes.push(format!("Upgrading classic group {} to a consumer group", self.id));
        self.change_type(turn, Members::Consumer(Box::new(group)));
        Ok(())
    }

    pub(crate) fn on_consumer_timer(&mut self, turn: &mut Turn<'_, '_>, timer: &ModernTimer) {
        if let Members::Consumer(group) = &self.members
            && let Some((id, reason)) = group.overdue(timer)
        {
            self.remove_consumers(turn, &[id], reason);
        }
    }

    /// Removes members of a consumer group; `ids` are sorted. If only classic members stay, the group becomes
    /// a classic group.
    pub(super) fn remove_consumers(&mut self, turn: &mut Turn<'_, '_>, ids: &[Arc<str>], reason: &str) {
        let Members::Consumer(group) = &mut self.members else { return };
        let stayer = group.profiles.iter().find(|(id, _)| ids.binary_search(id).is_err());
        let classic = stayer.and_then(|(_, profile)| profile.details.classic.as_ref());
        let protocol = classic
            .filter(|_| group.may_downgrade_without(turn, ids, 0))
            .and_then(|classic| group.shared_protocol(&classic.protocols));
        let Some(protocol) = protocol else {
            group.own.skips_downgrade = false;
            return group.remove(turn, ids, reason);
        };
        // The record still has the leaving members. After a change of coordinator, their sessions expire and
        // start the rebalance again.
        if let Some(classic) = self.downgrade(turn, &protocol) {
            classic.rebalance_without(turn, ids);
        }
    }

    /// Handles a static classic member that replaces the last member of the consumer protocol.
    pub(super) fn downgrade_for_static_member(
        &mut self,
        turn: &mut Turn<'_, '_>,
        from: Token,
        join: JoinGroup,
        protocol: &Arc<str>,
        is_settled: bool,
    ) {
        let Some(classic) = self.downgrade(turn, protocol) else { return };
        classic.join(turn, from, join);
        // KAFKA-20273: nothing else would bring the assignment up to date.
        if !is_settled {
            classic.rebalance_without(turn, &[]);
        }
    }

    fn downgrade(&mut self, turn: &mut Turn<'_, '_>, protocol: &Arc<str>) -> Option<&mut ClassicGroup> {
        let Members::Consumer(group) = &mut self.members else { return None };
        // An undo restores this flag with the group. So a refused downgrade is not repeated for ever.
        group.own.skips_downgrade = true;
        let members = group.members();
        let session_ms = group.session_timeout_ms(turn);
        let snapshot = GroupSnapshot {
            protocol_type: CONSUMER.into(),
            generation: group.group_epoch(),
            protocol: Some(protocol.clone()),
            leader: members.iter().find(|it| it.profile.details.classic.is_some()).map(|it| it.id.clone()),
            state_since_ms: Some(turn.wall_ms()),
            members: members
                .iter()
                .map(|it| downgraded(it, protocol, session_ms, &turn.catalog.image))
                .collect(),
        };
        turn.notes.push(format!("Downgrading consumer group {} to a classic group", self.id));
        self.change_type(
            turn,
            Members::Classic(Box::new(ClassicGroup::converted(self.id.clone(), &snapshot))),
        );
        if let Members::Classic(classic) = &mut self.members { Some(classic) } else { None }
    }
}

impl ConsumerGroup {
    /// True if the group may become a classic group, when the members `gone` go and `added` classic ones
    /// come.
    pub(super) fn may_downgrade_without(&self, turn: &Turn<'_, '_>, gone: &[Arc<str>], added: usize) -> bool {
        let is_classic = |id: &Arc<str>| self.profiles.get(id).is_some_and(|it| it.details.classic.is_some());
        turn.config.consumer.migration_policy.downgrade
            && !self.own.skips_downgrade
            && (added == 0 || !gone.iter().all(is_classic))
            && if added == 0 {
                self.len().saturating_sub(gone.len()) <= turn.config.max_size
            } else {
                self.len() < turn.config.max_size
            }
            && self.profiles.keys().all(|id| is_classic(id) || gone.binary_search(id).is_ok())
    }

    /// True if every member has its target. A static member that is away counts, if it has its target.
    pub(super) fn is_settled(&self) -> bool {
        let has_target = |it: &MemberView<Consumer>| {
            it.current.state == MemberState::Stable
                && (it.current.epoch == self.target_epoch() || it.profile.details.classic.is_none())
                && it.current.assigned.keys().eq(it.target.iter())
        };
        self.state() != GroupState::Assigning && self.members().iter().all(has_target)
    }
}

/// Returns a member as the record of a classic group has it.
fn downgraded(
    member: &MemberView<Consumer>,
    protocol: &str,
    session_ms: i32,
    image: &Image,
) -> MemberSnapshot {
    let profile = &member.profile;
    let classic = member.profile.details.classic.as_ref();
    let offer = classic.and_then(|classic| classic.protocols.iter().find(|offer| &*offer.name == protocol));
    let subscription = offer.map_or(NO_TOPICS, |offer| offer.metadata.clone());
    // A later upgrade must know the partitions that the member has not given up yet.
    let partitions = member.current.assigned.keys().chain(member.current.revoking.keys());
    MemberSnapshot {
        member_id: member.id.clone(),
        group_instance_id: profile.instance_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        session_timeout_ms: classic.map_or(session_ms, |classic| classic.session_timeout_ms),
        assignment: write_assignment(partitions, &subscription, image),
        subscription,
    }
}

/// Returns the consumer group with the members of a classic group. The error is the reason against it.
fn upgraded(classic: &ClassicGroup, turn: &mut Turn<'_, '_>) -> Result<ConsumerGroup, &'static str> {
    if !turn.config.consumer.migration_policy.upgrade {
        return Err("online upgrade is disabled");
    } else if !classic.has_consumers() {
        return Err("the group does not use the consumer embedded protocol");
    } else if classic.members.len() > turn.config.consumer.modern.max_size {
        return Err("the group size exceeds the consumer group maximum size");
    }
    let members =
        classic.members.values().map(|member| upgraded_member(classic, member, &turn.catalog.image));
    let mut members = members.collect::<Result<Vec<_>, _>>()?;
    // Kafka cannot load a group in which two members have one partition.
    let mut taken = HashSet::new();
    let is_stable = classic.state == crate::State::Stable;
    for member in &mut members {
        member.partitions.retain(|partition| taken.insert(*partition));
    }
    // A rebalance may have cleared the assignments, while cooperative members go on reading.
    for member in members.iter_mut().filter(|_| !is_stable) {
        member.partitions.extend(member.claimed.iter().filter(|partition| taken.insert(**partition)));
    }
    let mut group = ConsumerGroup::new(classic.id.clone());
    let epoch = classic.generation;
    for (id, Upgraded { profile, partitions, .. }) in classic.members.keys().zip(members) {
        let assigned = partitions.iter().map(|partition| (*partition, epoch)).collect();
        let current = Current { epoch, previous_epoch: epoch, assigned, ..Current::default() };
        group.apply(Fact::Member(id.clone(), Some(Arc::new(profile))));
        group.apply(Fact::Target(id.clone(), Some(Arc::new(partitions))));
        group.apply(Fact::Current(id.clone(), Some(Arc::new(current))));
    }
    // With another hash, a new epoch follows. That completes an assignment that the classic group has not.
    let topics = group.own.existing_topics(&turn.catalog.image);
    let is_complete = is_stable
        && topics.values().all(|it| {
            it.iter().all(|(partition, _)| taken.contains(&TopicPartitionId { topic: it.id, partition }))
        });
    let topics_hash = if is_complete { turn.catalog.hash(topics.keys()) } else { 0 };
    // A member must never get epoch 0, which means a join.
    let epoch = epoch.max(1);
    group.apply(Fact::Epoch(Some(GroupEpoch { epoch, topics_hash, metadata: () })));
    group.apply(Fact::TargetEpoch(Some(TargetEpoch { epoch, computed_at_ms: 0 })));
    Ok(group)
}

/// A member of a classic group, as a consumer group will have it.
struct Upgraded {
    profile: Profile<Consumer>,
    /// The assignment from the leader.
    partitions: BTreeSet<TopicPartitionId>,
    /// The partitions that the member had at its last join.
    claimed: BTreeSet<TopicPartitionId>,
}

fn upgraded_member(classic: &ClassicGroup, member: &Member, image: &Image) -> Result<Upgraded, &'static str> {
    const MALFORMED: &str = "the embedded consumer protocol is malformed";
    let (partitions, user_data) = read_assignment(member.assignment.clone(), image).ok_or(MALFORMED)?;
    if !user_data.is_empty() {
        return Err(
            "an unsupported custom assignor is in use. Please refer to the documentation or switch to a \
                    default assignor before re-attempting the upgrade",
        );
    }
    // The group has no protocol before its first generation.
    let chosen = classic.protocol.as_ref().and_then(|protocol| member.metadata(protocol));
    let metadata = chosen.or_else(|| Some(member.protocols.first()?.metadata.clone()));
    let subscription = metadata.and_then(|it| ClassicSubscription::read(it, image)).ok_or(MALFORMED)?;
    let details =
        ClassicDetails { session_timeout_ms: member.session_timeout_ms, protocols: member.protocols.clone() };
    let profile = Profile {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        details: Subscription {
            topics: subscription.topics,
            classic: Some(Arc::new(details)),
            ..Default::default()
        },
    };
    Ok(Upgraded { profile, partitions, claimed: subscription.owned })
}
