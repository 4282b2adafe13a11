//! ShareGroupHeartbeat (76), version 1 (KIP-932).
//!
//! A member joins its share group, stays in it or leaves it, and receives its assignment. The handler checks
//! permissions and ids, and the group coordinator does the rest.

use ottla_codec::messages::{
    ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse as Response,
    share_group_heartbeat_response::{Assignment, TopicPartitions},
};
use ottla_coordinator_manager::groups::{
    modern::{CurrentAssignment, MemberHeartbeat},
    share::{Share, ShareHeartbeat, ShareHeartbeatResult},
};
use ottla_share_core::MAX_GROUP_ID_BYTES;

use crate::{
    coordinators::{
        groups::ask_as_client,
        modern::{
            LARGE_GROUP_RESPONSES, MAX_INLINE_ASSIGNMENT, ModernGroups, flatten, grouped, is_share_member_id,
            may_describe,
        },
    },
    prelude::*,
};

pub(crate) struct ShareGroupHeartbeat(pub(crate) ModernGroups);

impl Handler for ShareGroupHeartbeat {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 1..=1;
    const IS_LINEAR: bool = true;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        let allowed = self.0.check(ctx, Operation::Read, &request.group_id);
        if let Err(code) = allowed.and_then(|()| check(ctx, &request)) {
            return Reply::Now(refusal(&code.into()));
        }
        let reply = ask_as_client(ctx, &self.0.coordinators, &request.group_id, heartbeat(ctx, &request));
        // The coordinator has copies, so the request's frame can be freed.
        reply.map(|outcome| flatten(outcome).map_or_else(|error| refusal(&error), response)).holding(0)
    }
}

/// Makes the checks that come before those of the coordinator, in Kafka's order.
fn check(ctx: &RequestContext, request: &Request) -> Result<(), ErrorCode> {
    if !is_share_member_id(&request.member_id) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    if !may_describe(ctx, request.subscribed_topic_names.iter().flatten().map(|name| name.as_str())) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    if request.group_id.len() > MAX_GROUP_ID_BYTES {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    Ok(())
}

fn heartbeat(ctx: &RequestContext, request: &Request) -> ShareHeartbeat {
    let member = MemberHeartbeat {
        group_id: shared(&request.group_id),
        member_id: shared(&request.member_id),
        member_epoch: request.member_epoch,
        instance_id: None,
        rack_id: request.rack_id.as_ref().map(shared),
        rebalance_timeout_ms: None,
        client_id: ctx.client_id().into(),
        client_host: ctx.client_host().into(),
    };
    let topics = request.subscribed_topic_names.as_ref();
    ShareHeartbeat {
        member,
        topics: topics.map(|names| Arc::new(names.iter().map(|name| shared(name)).collect())),
    }
}

fn refusal(error: &ApiError) -> Response {
    Response::default().with_error_code(error.code.0).with_error_message(message(error))
}

fn response(result: ShareHeartbeatResult) -> Response {
    let assignment = result.assignment.map(|current| match current.assigned.len() > MAX_INLINE_ASSIGNMENT {
        true => LARGE_GROUP_RESPONSES.run(|| assignment(&current)),
        false => assignment(&current),
    });
    Response::default()
        .with_member_id(Some(wire(&result.member_id)))
        .with_member_epoch(result.member_epoch)
        .with_heartbeat_interval_ms(result.heartbeat_interval_ms)
        .with_assignment(assignment)
}

fn assignment(current: &CurrentAssignment<Share>) -> Assignment {
    let topics = grouped(current.assigned.keys().map(|tp| (tp.topic, tp.partition))).into_iter();
    let topics =
        topics.map(|(id, list)| TopicPartitions::default().with_topic_id(id.0).with_partitions(list));
    Assignment::default().with_topic_partitions(topics.collect())
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::{GroupId, TopicName};

    use super::*;
    use crate::testing::{allowing, context};

    #[test]
    fn refuses_long_ids_and_topics_without_permission() {
        let ctx = RequestContext { authorizer: allowing(Operation::Describe, "mine"), ..context(76, 1) };
        let verdict = |group_bytes: usize, member: &str, topic: &str| {
            let request = Request::default()
                .with_group_id(GroupId(wire(&"g".repeat(group_bytes))))
                .with_member_id(wire(member))
                .with_subscribed_topic_names(Some(vec![TopicName(wire(topic))]));
            check(&ctx, &request)
        };
        assert_eq!(verdict(MAX_GROUP_ID_BYTES, &"é".repeat(36), "mine"), Ok(()));
        assert_eq!(verdict(MAX_GROUP_ID_BYTES + 1, "m", "mine"), Err(ErrorCode::INVALID_GROUP_ID));
        assert_eq!(verdict(1, "m", "other"), Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        assert_eq!(verdict(1, "", "other"), Err(ErrorCode::INVALID_REQUEST));
        assert_eq!(verdict(1, &"m".repeat(37), "mine"), Err(ErrorCode::INVALID_REQUEST));
    }
}
