//! ConsumerGroupDescribe (69), versions 0–1 (KIP-848).
//!
//! Describes the members of consumer groups, with their current and target assignments. The client needs
//! Describe on the group and on the assigned topics.
//!
//! Versions: 1 adds the protocol of each member (KIP-1099).

use ottla_codec::messages::{
    ConsumerGroupDescribeRequest as Request, ConsumerGroupDescribeResponse as Response,
    consumer_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions},
};
use ottla_coordinator_manager::groups::{
    consumer::{Consumer, DescribeConsumerGroup, DescribedConsumerGroup},
    modern::MemberView,
};

use crate::{
    coordinators::modern::{GroupResult, LARGE_GROUP_RESPONSES, ModernGroups, check_described, grouped},
    prelude::*,
    text::wire_option,
};

/// Type of a member that uses JoinGroup and SyncGroup.
const CLASSIC_MEMBER: i8 = 0;
/// Type of a member that uses ConsumerGroupHeartbeat.
const CONSUMER_MEMBER: i8 = 1;

pub(crate) struct ConsumerGroupDescribe(pub(crate) ModernGroups);

impl Handler for ConsumerGroupDescribe {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        let results = self.0.describe(ctx, &request.group_ids, DescribeConsumerGroup);
        let ctx = ctx.clone();
        let image = self.0.image.clone();
        let with_operations = request.include_authorized_operations;
        results.map(move |results| {
            let describer = GroupDescriber { ctx: &ctx, image: &image.get(), with_operations };
            let groups = LARGE_GROUP_RESPONSES
                .run(|| results.into_iter().map(|one| describer.describe(one)).collect());
            Response::default().with_groups(groups)
        })
    }
}

/// Builds group descriptions according to the permissions of one client.
struct GroupDescriber<'a> {
    ctx: &'a RequestContext,
    image: &'a Image,
    with_operations: bool,
}

impl GroupDescriber<'_> {
    fn describe(&self, result: GroupResult<DescribedConsumerGroup>) -> DescribedGroup {
        let (id, group) = result;
        let described = group.and_then(|group| self.group(&id, &group)).unwrap_or_else(|error| {
            DescribedGroup::default().with_error_code(error.code.0).with_error_message(message(&error))
        });
        described.with_group_id(id)
    }

    fn group(&self, id: &str, described: &DescribedConsumerGroup) -> Result<DescribedGroup, ApiError> {
        let members: Vec<Member> = described.group.members.iter().map(|member| self.member(member)).collect();
        // As in Kafka, the client needs Describe on the assigned topics, but not on the subscribed ones.
        let assignments = members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
        let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
        check_described(self.ctx, topics.map(|topic| topic.topic_name.as_str()))?;
        let mut group = DescribedGroup::default()
            .with_group_state(wire(described.group.state.name()))
            .with_group_epoch(described.group.epoch)
            .with_assignment_epoch(described.group.target_epoch)
            .with_assignor_name(wire(described.assignor.name()))
            .with_members(members);
        if self.with_operations {
            group.authorized_operations = self.ctx.authorized_operations(Resource::group(id));
        }
        Ok(group)
    }

    fn member(&self, member: &MemberView<Consumer>) -> Member {
        let MemberView { id, metadata, current, target } = member;
        let subscription = &metadata.details;
        Member::default()
            .with_member_id(wire(id))
            .with_instance_id(wire_option(metadata.instance_id.as_ref()))
            .with_rack_id(wire_option(metadata.rack_id.as_ref()))
            .with_member_epoch(current.epoch)
            .with_client_id(wire(&metadata.client_id))
            .with_client_host(wire(&metadata.client_host))
            .with_subscribed_topic_names(
                subscription.topics.iter().map(|name| TopicName(wire(name))).collect(),
            )
            .with_subscribed_topic_regex(Some(wire(&subscription.regex)))
            // A member owns a partition until it acknowledges the revocation.
            .with_assignment(self.assignment(current.assigned.keys().chain(current.revoking.keys())))
            .with_target_assignment(self.assignment(target.iter()))
            .with_member_type(if subscription.classic.is_some() { CLASSIC_MEMBER } else { CONSUMER_MEMBER })
    }

    /// Returns the partitions by topic, without those of deleted topics.
    fn assignment<'u>(&self, tps: impl Iterator<Item = &'u TopicPartitionId>) -> Assignment {
        let topics = grouped(tps.map(|tp| (tp.topic, tp.partition))).into_iter();
        let topics = topics.filter_map(|(id, partitions)| {
            let name = TopicName(wire(&self.image.topic_by_id(id)?.name));
            Some(
                TopicPartitions::default()
                    .with_topic_id(id.0)
                    .with_topic_name(name)
                    .with_partitions(partitions),
            )
        });
        Assignment::default().with_topic_partitions(topics.collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_codec::{encode_response, messages::GroupId, persisted::metadata::TopicRecord};
    use ottla_coordinator_manager::groups::{
        consumer::Assignor,
        modern::{CurrentAssignment, DescribedModernGroup, GroupState},
    };
    use ottla_metadata::MetadataEntry;
    use ottla_security_core::acl::Operation;
    use ottla_types::{ErrorCode, TopicId};
    use uuid::Uuid;

    use super::*;
    use crate::testing::{allowing, context};

    /// Describes a group whose member has partitions of topic `t` and of a deleted topic.
    fn describe(ctx: &RequestContext) -> DescribedGroup {
        let tp = |topic, partition| TopicPartitionId { topic: TopicId(Uuid::from_u128(topic)), partition };
        let current = CurrentAssignment::<Consumer> {
            assigned: [(tp(5, 1), 2), (tp(6, 0), 2)].into(),
            revoking: [(tp(5, 0), 2)].into(),
            ..CurrentAssignment::default()
        };
        let member = MemberView {
            id: "m".into(),
            metadata: Arc::default(),
            current: Arc::new(current),
            target: Arc::new([tp(5, 1)].into()),
        };
        let group = DescribedModernGroup {
            state: GroupState::Reconciling,
            epoch: 3,
            target_epoch: 3,
            members: vec![member],
        };
        let result = DescribedConsumerGroup { group, assignor: Assignor::Uniform };
        let mut image = Image::new();
        let topic = TopicRecord::default().with_name("t".into()).with_topic_id(Uuid::from_u128(5));
        image.apply(&MetadataEntry::at_level(topic, 33));
        GroupDescriber { ctx, image: &image, with_operations: true }
            .describe((GroupId(wire("g")), Ok(result)))
    }

    #[test]
    fn lists_revoked_partitions_but_no_deleted_topics() {
        let group = describe(&context(69, 1));
        let lists = |of: &Assignment| -> Vec<_> {
            of.topic_partitions.iter().map(|topic| topic.partitions.clone()).collect()
        };
        let member = &group.members[0];
        assert_eq!(lists(&member.assignment), [[0, 1]]);
        assert_eq!(lists(&member.target_assignment), [[1]]);
        assert_eq!((member.member_type, group.authorized_operations), (CONSUMER_MEMBER, 0b1101_0100_1000));
        let response = Response::default().with_groups(vec![group]);
        for version in ConsumerGroupDescribe::VERSIONS {
            encode_response(69, version, 1, &response).expect("the version has every field");
        }
    }

    #[test]
    fn hides_group_when_client_may_not_describe_a_topic() {
        let seen = |topic: &str| {
            let authorizer = allowing(Operation::Describe, topic);
            let group = describe(&RequestContext { authorizer, ..context(69, 1) });
            assert_eq!(group.group_id.as_str(), "g");
            (ErrorCode(group.error_code), group.members.len(), group.group_epoch)
        };
        assert_eq!(seen("t"), (ErrorCode::NONE, 1, 3));
        assert_eq!(seen("other"), (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 0, 0));
    }
}
