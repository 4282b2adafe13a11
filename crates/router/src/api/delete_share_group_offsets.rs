//! DeleteShareGroupOffsets (92), version 0 (KIP-932).
//!
//! Deletes a share group's state for the given topics. The group must have no members.

use std::collections::{BTreeMap, HashSet};

use ottla_codec::messages::{
    DeleteShareGroupOffsetsRequest as Request, DeleteShareGroupOffsetsResponse as Response,
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as NamedTopic,
    delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic,
};
use ottla_coordinator_manager::groups::share::DeleteShareOffsets;

use crate::{
    coordinators::{
        groups::ask,
        modern::{LARGE_GROUP_RESPONSES, ModernGroups, flatten},
    },
    prelude::*,
    text::explanation,
};

pub(crate) struct DeleteShareGroupOffsets(pub(crate) ModernGroups);

impl Handler for DeleteShareGroupOffsets {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        if let Err(code) = self.0.check(ctx, Operation::Delete, &request.group_id) {
            return Reply::Now(refusal(&code.into()));
        }
        if request.group_id.is_empty() {
            return Reply::Now(refusal(&ErrorCode::INVALID_GROUP_ID.into()));
        }
        let results = check(ctx, &self.0.image.get(), &request.topics);
        let topics =
            results.iter().filter(|topic| topic.error_code == 0).map(|topic| TopicId(topic.topic_id));
        let command = DeleteShareOffsets { group_id: shared(&request.group_id), topics: topics.collect() };
        ask(&self.0.coordinators, &request.group_id, command).map(move |outcome| match flatten(outcome) {
            Ok(failed) => LARGE_GROUP_RESPONSES.run(|| response(results, &failed)),
            Err(error) => refusal(&error),
        })
    }
}

/// Returns a result for each distinct topic: its id, or an error.
fn check(ctx: &RequestContext, image: &Image, topics: &[NamedTopic]) -> Vec<Topic> {
    let mut seen = HashSet::new();
    let names = topics.iter().map(|topic| &topic.topic_name).filter(|name| seen.insert(name.as_str()));
    let results = names.map(|name| {
        let mut result = Topic::default().with_topic_name(name.clone());
        match (ctx.allows(Operation::Read, Resource::topic(name)), image.topic(name)) {
            (false, _) => fail(&mut result, &ErrorCode::TOPIC_AUTHORIZATION_FAILED.into()),
            (true, None) => fail(&mut result, &ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into()),
            (true, Some(topic)) => result.topic_id = topic.id.0,
        }
        result
    });
    results.collect()
}

fn fail(topic: &mut Topic, error: &ApiError) {
    topic.error_code = error.code.0;
    topic.error_message = explanation(error);
    // Kafka omits the topic id if the group has no offsets for the topic.
    if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        topic.topic_id = TopicId::default().0;
    }
}

fn refusal(error: &ApiError) -> Response {
    Response::default().with_error_code(error.code.0).with_error_message(explanation(error))
}

/// Adds the coordinator's errors to the results. Kafka's order is: denied topics, deleted ones, other errors.
fn response(mut results: Vec<Topic>, failed: &BTreeMap<TopicId, ApiError>) -> Response {
    for topic in &mut results {
        if let Some(error) = failed.get(&TopicId(topic.topic_id)) {
            fail(topic, error);
        }
    }
    results.sort_by_key(|it| (it.error_code != ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, it.error_code != 0));
    Response::default().with_responses(results)
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::TopicName;

    use super::*;
    use crate::{
        testing::{allowing, context, image_with_topics, topic_partition},
        text::wire,
    };

    /// Returns name, id and error of each result. The group has no offsets for the topic `unread`.
    fn results(ctx: &RequestContext, names: &[&str]) -> Vec<String> {
        let named = |name: &&str| NamedTopic::default().with_topic_name(TopicName(wire(name)));
        let topics: Vec<NamedTopic> = names.iter().map(named).collect();
        let checked = check(ctx, &image_with_topics(&["t", "unread"], 1), &topics);
        let failed = [(topic_partition(2, 0).topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into())].into();
        let show =
            |it: Topic| format!("{} {} {}", it.topic_name.as_str(), it.topic_id.as_u128(), it.error_code);
        response(checked, &failed).responses.into_iter().map(show).collect()
    }

    #[test]
    fn lists_each_topic_once_and_errors_last() {
        assert_eq!(
            results(&context(92, 0), &["none", "unread", "t", "t"]),
            ["t 1 0", "none 0 3", "unread 0 3"]
        );
    }

    #[test]
    fn hides_topics_when_client_may_not_read_them() {
        let ctx = RequestContext { authorizer: allowing(Operation::Read, "t"), ..context(92, 0) };
        assert_eq!(results(&ctx, &["t", "none", "unread"]), ["none 0 29", "unread 0 29", "t 1 0"]);
    }
}
