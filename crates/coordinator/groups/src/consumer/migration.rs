//! Converts the members of a group between the classic protocol and the consumer protocol, for the online
//! migration of KIP-848. `group/migration.rs` decides when to convert, and writes the records.
//!
//! A classic group stores each member's subscription and assignment as opaque bytes, in the consumers'
//! embedded protocol. An upgrade decodes these bytes, makes each assignment both the target and the current
//! assignment of the member, and turns the generation into the epoch. A downgrade encodes the partitions that
//! each member owns into the same format.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_types::{CollectTree, TopicPartitionId};

use super::{
    ClassicDetails, Consumer, ConsumerGroup, Subscription,
    embedded::{ClassicSubscription, NO_TOPICS, read_assignment, write_assignment},
};
use crate::{
    Member, MemberSnapshot,
    classic::ClassicGroup,
    modern::{
        CurrentAssignment, GroupEpoch, GroupState, MemberMetadata, MemberState, MemberView, ModernRecord,
        TargetEpoch,
    },
    turn::DecisionContext,
};

impl ConsumerGroup {
    /// True if the group may be downgraded to a classic group once the members `leaving` (sorted) have left
    /// and `added` classic members have joined. `added` is 1 if a static classic member replaces the leaving
    /// one, and 0 otherwise. All of these conditions must hold:
    ///
    /// - The migration policy allows downgrades.
    /// - The log has not refused the previous attempt (`skips_downgrade`).
    /// - If a member is being replaced, it used the consumer protocol.
    /// - The group fits `group.max.size`.
    /// - All remaining members are classic.
    pub(crate) fn may_downgrade_without(
        &self,
        context: &DecisionContext<'_>,
        leaving: &[Arc<str>],
        added: usize,
    ) -> bool {
        let is_classic =
            |id: &Arc<str>| self.member_metadata.get(id).is_some_and(|it| it.details.classic.is_some());
        context.config.consumer.allows_downgrade
            && !self.type_state.skips_downgrade
            && (added == 0 || !leaving.iter().all(is_classic))
            && if added == 0 {
                self.len().saturating_sub(leaving.len()) <= context.config.max_size
            } else {
                self.len() < context.config.max_size
            }
            && self.member_metadata.keys().all(|id| is_classic(id) || leaving.binary_search(id).is_ok())
    }

    /// True if every member owns exactly its target assignment. A static member that has left temporarily
    /// counts if it still owns its target.
    pub(crate) fn is_settled(&self) -> bool {
        let has_target = |member: &MemberView<Consumer>| {
            member.current.state == MemberState::Stable
                && (member.current.epoch == self.target_epoch() || member.metadata.details.classic.is_none())
                && member.current.assigned.keys().eq(member.target.iter())
        };
        self.state() != GroupState::Assigning && self.members().iter().all(has_target)
    }
}

/// Converts a member for the record of the downgraded classic group.
pub(crate) fn downgraded(
    member: &MemberView<Consumer>,
    protocol: &str,
    session_ms: i32,
    image: &Image,
) -> MemberSnapshot {
    let metadata = &member.metadata;
    let classic = member.metadata.details.classic.as_ref();
    let offer = classic.and_then(|classic| classic.protocols.iter().find(|offer| &*offer.name == protocol));
    let subscription = offer.map_or(NO_TOPICS, |offer| offer.metadata.clone());
    // Include the partitions that are pending revocation, because a later upgrade must know that the member
    // still owns them.
    let partitions = member.current.assigned.keys().chain(member.current.revoking.keys());
    MemberSnapshot {
        member_id: member.id.clone(),
        group_instance_id: metadata.instance_id.clone(),
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        session_timeout_ms: classic.map_or(session_ms, |classic| classic.session_timeout_ms),
        assignment: write_assignment(partitions, &subscription, image),
        subscription,
    }
}

/// Converts a classic group and its members to a consumer group. The error says why that is not possible.
pub(crate) fn upgraded(
    classic: &ClassicGroup,
    context: &mut DecisionContext<'_>,
) -> Result<ConsumerGroup, &'static str> {
    if !context.config.consumer.allows_upgrade {
        return Err("online upgrade is disabled");
    } else if !classic.has_consumers() {
        return Err("the group does not use the consumer embedded protocol");
    } else if classic.members.len() > context.config.consumer.modern.max_size.unsigned_abs() as usize {
        return Err("the group size exceeds the consumer group maximum size");
    }
    let members =
        classic.members.values().map(|member| upgraded_member(classic, member, &context.cluster.image));
    let mut members = members.collect::<Result<Vec<_>, _>>()?;
    // Give each partition to one member only, because Kafka cannot load a group in which two members own the
    // same partition.
    let mut taken = HashSet::new();
    let is_stable = classic.state == crate::ClassicGroupState::Stable;
    for member in &mut members {
        member.partitions.retain(|partition| taken.insert(*partition));
    }
    // A rebalance may have cleared the assignments while cooperative members continue to consume, so also use
    // the partitions that they reported as owned.
    if !is_stable {
        for member in members.iter_mut() {
            member.partitions.extend(member.claimed.iter().filter(|partition| taken.insert(**partition)));
        }
    }
    let mut group = ConsumerGroup::new(classic.id.clone());
    let epoch = classic.generation;
    for (id, UpgradedMember { profile, partitions, .. }) in classic.members.keys().zip(members) {
        let assigned = partitions.iter().map(|partition| (*partition, epoch)).collect_tree();
        let current =
            CurrentAssignment { epoch, previous_epoch: epoch, assigned, ..CurrentAssignment::default() };
        group.apply(ModernRecord::Member(id.clone(), Some(Arc::new(profile))));
        group.apply(ModernRecord::Target(id.clone(), Some(Arc::new(partitions))));
        group.apply(ModernRecord::Current(id.clone(), Some(Arc::new(current))));
    }
    // If the classic group's assignment is incomplete, store a hash that does not match. That bumps the group
    // epoch, and the new target assignment covers all partitions.
    let topics = group.type_state.existing_topics(&context.cluster.image);
    let is_complete = is_stable
        && topics.values().all(|topic| {
            topic
                .iter()
                .all(|(partition, _)| taken.contains(&TopicPartitionId { topic: topic.id, partition }))
        });
    let topics_hash = if is_complete { context.cluster.hash(topics.keys()) } else { 0 };
    // A member must never get epoch 0, which in a heartbeat means that it is joining.
    let epoch = epoch.max(1);
    group.apply(ModernRecord::Epoch(Some(GroupEpoch { epoch, topics_hash, metadata: () })));
    group.apply(ModernRecord::TargetEpoch(Some(TargetEpoch { epoch, computed_at_ms: 0 })));
    Ok(group)
}

/// A member of a classic group, converted for the consumer group.
struct UpgradedMember {
    profile: MemberMetadata<Consumer>,
    /// The assignment from the leader.
    partitions: BTreeSet<TopicPartitionId>,
    /// The partitions that the member reported as owned in its last JoinGroup.
    claimed: BTreeSet<TopicPartitionId>,
}

/// Converts a classic member by decoding its subscription and assignment. Fails if either is malformed, or if
/// the assignment has user data, which indicates a custom assignor.
fn upgraded_member(
    classic: &ClassicGroup,
    member: &Member,
    image: &Image,
) -> Result<UpgradedMember, &'static str> {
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
    let profile = MemberMetadata {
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
    Ok(UpgradedMember { profile, partitions, claimed: subscription.owned })
}
