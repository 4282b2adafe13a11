//! ConsumerGroupHeartbeat (68), versions 0–1 (KIP-848).
//!
//! With this request, a member joins or leaves a consumer group, reports the partitions that it owns, and
//! receives its assignment. The handler checks the ACLs and the subscription's regular expression, and leaves
//! the rest to the group coordinator.
//!
//! Versions: 1 adds regular expressions, and the client must choose its member id (KIP-1082).

use std::collections::BTreeSet;

use ottla_codec::messages::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response,
    consumer_group_heartbeat_response::{Assignment, TopicPartitions},
};
use ottla_config::Pattern;
use ottla_coordinator_manager::groups::{
    consumer::{Consumer, ConsumerHeartbeat, ConsumerHeartbeatResult, TopicFilter},
    modern::{CurrentAssignment, JOIN_EPOCH},
};
use ottla_net::blocking::ComputationLimiter;
use regex_syntax::ast::parse::Parser;

use crate::{
    coordinators::{
        groups::ask_as_client,
        modern::{
            LARGE_GROUP_RESPONSES, MAX_INLINE_ASSIGNMENT, ModernGroups, flatten, grouped, may_describe,
            member_heartbeat,
        },
    },
    prelude::*,
};

/// Runs the compilation of regular expressions, which may take 30 ms each.
static PATTERNS: ComputationLimiter = ComputationLimiter::new();

/// Maximum length in bytes of a pattern, as in [`Pattern`]. A longer one is refused without parsing.
const MAX_PATTERN_BYTES: usize = 4096;

pub(crate) struct ConsumerGroupHeartbeat(pub(crate) ModernGroups);

impl Handler for ConsumerGroupHeartbeat {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const IS_LINEAR: bool = true;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        if let Err(code) = self.0.check(ctx, Operation::Read, &request.group_id) {
            return Reply::Now(refusal(&code.into()));
        }
        if !may_describe(ctx, request.subscribed_topic_names.iter().flatten().map(|name| name.as_str())) {
            return Reply::Now(refusal(&ErrorCode::TOPIC_AUTHORIZATION_FAILED.into()));
        }
        let reply = ask_as_client(ctx, &self.0.coordinators, &request.group_id, heartbeat(ctx, &request));
        // The coordinator has its own copy of the data, so the request's frame can be freed.
        reply.map(|outcome| flatten(outcome).map_or_else(|error| refusal(&error), response)).holding(0)
    }
}

/// True if the coordinator chooses the id of a member that joins without one.
fn may_lack_member_id(version: i16) -> bool {
    version == 0
}

fn heartbeat(ctx: &RequestContext, request: &Request) -> ConsumerHeartbeat {
    let regex = request.subscribed_topic_regex.as_ref().map(shared);
    let pattern = regex.as_deref().filter(|regex| !regex.is_empty());
    let topics = request.subscribed_topic_names.as_ref();
    ConsumerHeartbeat {
        member: member_heartbeat!(ctx, request),
        may_lack_member_id: may_lack_member_id(ctx.api_version),
        topics: topics.map(|names| Arc::new(names.iter().map(|name| shared(name)).collect())),
        regex_error: pattern.and_then(|pattern| PATTERNS.run(|| regex_error(pattern))),
        regex,
        assignor: request.server_assignor.as_ref().map(shared),
        owned: owned_partitions(request),
        may_describe: topic_filter(ctx),
    }
}

/// Returns the reason why a pattern is invalid, or `None` if it is valid.
fn regex_error(pattern: &str) -> Option<Arc<str>> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Some(format!("it is longer than {MAX_PATTERN_BYTES} bytes").into());
    }
    Pattern::new(pattern).is_none().then(|| match Parser::new().parse(pattern) {
        Err(error) => error.kind().to_string().into(),
        Ok(_) => "it is too complex, or uses an unsupported character class or flag".into(),
    })
}

/// Returns the partitions that the member reports as its own. `None` if the request has no list.
fn owned_partitions(request: &Request) -> Option<BTreeSet<TopicPartitionId>> {
    let topics = request.topic_partitions.as_ref()?;
    // A joining member must not list any owned topic, even one without partitions. Returning `None` gives it
    // the same error as a null list.
    if request.member_epoch == JOIN_EPOCH && !topics.is_empty() {
        return None;
    }
    let partitions = topics.iter().flat_map(|owned| {
        let topic = TopicId(owned.topic_id);
        owned.partitions.iter().map(move |&partition| TopicPartitionId { topic, partition })
    });
    Some(partitions.collect())
}

/// Returns the ACL filter for the topics that match a subscription's regular expression. The filter keeps
/// neither the request's frame nor the connection alive.
fn topic_filter(ctx: &RequestContext) -> Option<TopicFilter> {
    let authorizer = ctx.authorizer.clone()?;
    let principal = ctx.principal.clone();
    let host = ctx.peer.ip();
    Some(TopicFilter(Arc::new(move |topic: &str| {
        authorizer.decide(&principal, host, Operation::Describe, Resource::topic(topic)).allowed
    })))
}

fn refusal(error: &ApiError) -> Response {
    Response::default().with_error_code(error.code.0).with_error_message(message(error))
}

fn response(result: ConsumerHeartbeatResult) -> Response {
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

fn assignment(current: &CurrentAssignment<Consumer>) -> Assignment {
    let topics = grouped(current.assigned.keys().map(|tp| (tp.topic, tp.partition))).into_iter();
    let topics =
        topics.map(|(id, list)| TopicPartitions::default().with_topic_id(id.0).with_partitions(list));
    Assignment::default().with_topic_partitions(topics.collect())
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::consumer_group_heartbeat_request::TopicPartitions as Owned;
    use uuid::Uuid;

    use super::*;
    use crate::testing::{allowing, context};

    fn tp(topic: u128, partition: i32) -> TopicPartitionId {
        TopicPartitionId { topic: TopicId(Uuid::from_u128(topic)), partition }
    }

    #[test]
    fn leaves_fields_unchanged_when_they_are_null() {
        let sent = heartbeat(&context(68, 1), &Request::default().with_member_epoch(3));
        assert_eq!((sent.member.member_epoch, sent.member.rebalance_timeout_ms), (3, None));
        assert!(sent.topics.is_none() && sent.regex.is_none() && sent.owned.is_none());
        assert!(sent.may_describe.is_none() && !sent.may_lack_member_id);
        assert!(heartbeat(&context(68, 0), &Request::default()).may_lack_member_id);
    }

    #[test]
    fn marks_regex_when_it_does_not_compile() {
        let is_invalid = |regex: &str| {
            let request = Request::default().with_subscribed_topic_regex(Some(wire(regex)));
            heartbeat(&context(68, 1), &request).regex_error.is_some()
        };
        assert_eq!(["", "orders.*", "("].map(is_invalid), [false, false, true]);
    }

    #[test]
    fn drops_owned_partitions_when_member_joins() {
        let topic = Owned::default().with_topic_id(Uuid::from_u128(5)).with_partitions(vec![2, 0, 2]);
        let join = Request::default().with_topic_partitions(Some(vec![topic]));
        assert_eq!(owned_partitions(&join), None);
        assert_eq!(owned_partitions(&join.with_member_epoch(1)), Some([tp(5, 0), tp(5, 2)].into()));
        assert_eq!(
            owned_partitions(&Request::default().with_topic_partitions(Some(Vec::new()))),
            Some(BTreeSet::new())
        );
    }

    #[test]
    fn filters_topics_when_there_are_acls() {
        let ctx = RequestContext { authorizer: allowing(Operation::Read, "mine"), ..context(68, 1) };
        let TopicFilter(allows) = topic_filter(&ctx).expect("a filter");
        assert!(allows("mine") && !allows("other"));
    }

    #[test]
    fn omits_partitions_when_member_must_give_them_up() {
        let current = CurrentAssignment::<Consumer> {
            assigned: [(tp(5, 1), 2), (tp(6, 0), 2), (tp(5, 0), 3)].into(),
            revoking: [(tp(5, 2), 2)].into(),
            ..CurrentAssignment::default()
        };
        let topics = assignment(&current).topic_partitions.into_iter();
        let topics: Vec<_> = topics.map(|topic| (topic.topic_id.as_u128(), topic.partitions)).collect();
        assert_eq!(topics, [(5, vec![0, 1]), (6, vec![0])]);
    }
}
