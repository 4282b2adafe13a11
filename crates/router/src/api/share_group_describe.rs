//! ShareGroupDescribe (77), version 1 (KIP-932).
//!
//! Partition leaders also use this API, to find out whether a member is still in its group. Therefore, unlike
//! in Kafka, a principal with ClusterAction on the cluster may describe any share group.

use ottla_codec::messages::{
    ShareGroupDescribeRequest as Request, ShareGroupDescribeResponse as Response,
    share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions},
};
use ottla_coordinator_manager::groups::{
    modern::MemberView,
    share::{ASSIGNOR, DescribeShareGroup, DescribedShareGroup, Share},
};

use crate::{
    coordinators::modern::{GroupResult, LARGE_GROUP_RESPONSES, ModernGroups, check_described, grouped},
    prelude::*,
    text::wire_option,
};

pub(crate) struct ShareGroupDescribe(pub(crate) ModernGroups);

impl Handler for ShareGroupDescribe {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 1..=1;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        let authorization_ctx = authorization_context(ctx);
        let image = self.0.image.clone();
        let results = self.0.describe(&authorization_ctx, &request.group_ids, DescribeShareGroup);
        let operations_of = request.include_authorized_operations.then(|| ctx.clone());
        results.map(move |results| {
            let describer = GroupDescriber {
                authorization_ctx: &authorization_ctx,
                image: &image.get(),
                operations_of: operations_of.as_ref(),
            };
            let groups = LARGE_GROUP_RESPONSES
                .run(|| results.into_iter().map(|one| describer.describe(one)).collect());
            Response::default().with_groups(groups)
        })
    }
}

/// Returns the context in which groups and topics are authorized. For a broker it has no authorizer, so that
/// every check passes.
pub(super) fn authorization_context(ctx: &RequestContext) -> RequestContext {
    let authorizer = if ctx.is_broker() { None } else { ctx.authorizer.clone() };
    RequestContext { authorizer, ..ctx.clone() }
}

/// Describes groups for one client.
struct GroupDescriber<'a> {
    authorization_ctx: &'a RequestContext,
    image: &'a Image,
    /// The client, if it asks for its authorized operations.
    operations_of: Option<&'a RequestContext>,
}

impl GroupDescriber<'_> {
    fn describe(&self, result: GroupResult<DescribedShareGroup>) -> DescribedGroup {
        let (id, group) = result;
        let described = group.and_then(|group| self.group(&id, &group)).unwrap_or_else(|error| {
            DescribedGroup::default().with_error_code(error.code.0).with_error_message(message(&error))
        });
        described.with_group_id(id)
    }

    fn group(&self, id: &str, described: &DescribedShareGroup) -> Result<DescribedGroup, ApiError> {
        let members: Vec<Member> = described.members.iter().map(|member| self.member(member)).collect();
        let topics = members.iter().flat_map(|member| &member.assignment.topic_partitions);
        check_described(self.authorization_ctx, topics.map(|topic| topic.topic_name.as_str()))?;
        let mut group = DescribedGroup::default()
            .with_group_state(wire(described.state.name()))
            .with_group_epoch(described.epoch)
            .with_assignment_epoch(described.target_epoch)
            .with_assignor_name(wire(ASSIGNOR))
            .with_members(members);
        if let Some(ctx) = self.operations_of {
            group.authorized_operations = ctx.authorized_operations(Resource::group(id));
        }
        Ok(group)
    }

    /// Describes a member, without the partitions of deleted topics.
    fn member(&self, member: &MemberView<Share>) -> Member {
        let MemberView { id, metadata, current, .. } = member;
        let topics = grouped(current.assigned.keys().map(|tp| (tp.topic, tp.partition))).into_iter();
        let topics = topics.filter_map(|(id, partitions)| {
            let name = TopicName(wire(&self.image.topic_by_id(id)?.name));
            let topic = TopicPartitions::default().with_topic_id(id.0).with_topic_name(name);
            Some(topic.with_partitions(partitions))
        });
        Member::default()
            .with_member_id(wire(id))
            .with_rack_id(wire_option(metadata.rack_id.as_ref()))
            .with_member_epoch(current.epoch)
            .with_client_id(wire(&metadata.client_id))
            .with_client_host(wire(&metadata.client_host))
            .with_subscribed_topic_names(metadata.details.iter().map(|name| TopicName(wire(name))).collect())
            .with_assignment(Assignment::default().with_topic_partitions(topics.collect()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_codec::{messages::GroupId, persisted::metadata::AccessControlEntryRecord};
    use ottla_coordinator_manager::groups::modern::{CurrentAssignment, DescribedModernGroup, GroupState};
    use ottla_security_core::acl::Operation;
    use ottla_security_core::acl::{Authorizer, AuthorizerOptions};
    use ottla_types::ErrorCode;

    use super::*;
    use crate::testing::{allowing, context, image_with_topics, topic_partition};

    /// Describes a group whose member has partitions of topic `t` and of a deleted topic.
    fn describe(authorizer: Option<Arc<Authorizer>>) -> DescribedGroup {
        let assigned = [(topic_partition(1, 1), 2), (topic_partition(2, 0), 2)].into();
        let member = MemberView {
            id: "m".into(),
            metadata: Arc::default(),
            current: Arc::new(CurrentAssignment::<Share> { assigned, ..CurrentAssignment::default() }),
            target: Arc::default(),
        };
        let group = DescribedModernGroup {
            state: GroupState::Stable,
            epoch: 3,
            target_epoch: 3,
            members: vec![member],
        };
        let ctx = RequestContext { authorizer, ..context(77, 1) };
        let image = image_with_topics(&["t"], 2);
        let authorization_ctx = authorization_context(&ctx);
        let describer = GroupDescriber {
            authorization_ctx: &authorization_ctx,
            image: &image,
            operations_of: Some(&ctx),
        };
        describer.describe((GroupId(wire("g")), Ok(group)))
    }

    #[test]
    fn hides_group_when_client_may_not_describe_a_topic() {
        let seen = describe(allowing(Operation::Describe, "t"));
        let topics = seen.members[0].assignment.topic_partitions.iter();
        let topics: Vec<_> =
            topics.map(|topic| (topic.topic_name.as_str(), topic.partitions.clone())).collect();
        assert_eq!(topics, [("t", vec![1])]);
        let hidden = describe(allowing(Operation::Describe, "other"));
        assert_eq!(
            (ErrorCode(hidden.error_code), hidden.members.len()),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 0)
        );
    }

    #[test]
    fn shows_group_when_a_broker_asks() {
        let acl = AccessControlEntryRecord::default()
            .with_resource_type(4)
            .with_resource_name("kafka-cluster".into())
            .with_pattern_type(3)
            .with_principal("User:*".into())
            .with_host("*".into())
            .with_operation(Operation::ClusterAction as i8)
            .with_permission_type(3);
        let seen =
            describe(Some(Arc::new(Authorizer::new(AuthorizerOptions::default(), std::iter::once(acl)))));
        assert_eq!((seen.error_code, seen.members.len(), seen.authorized_operations), (0, 1, 0));
    }
}
