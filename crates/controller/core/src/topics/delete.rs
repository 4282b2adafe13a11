//! DeleteTopics (KIP-4, KIP-516): deletes topics by name or by id, and refuses topics that the request lists
//! more than once.

use std::collections::BTreeMap;

use ottla_codec::{
    messages::{
        DeleteTopicsRequest, DeleteTopicsResponse, TopicName, delete_topics_request::DeleteTopicState,
        delete_topics_response::DeletableTopicResult,
    },
    persisted::metadata::RemoveTopicRecord,
    text::wire,
};
use ottla_types::{ApiError, ErrorCode, TopicId};

use super::protected::check_deletion;
use crate::DecisionBuilder;

/// Topic of one entry of the request, by name or by id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TopicNameOrId {
    Name(String),
    Id(TopicId),
}

impl DecisionBuilder<'_, '_> {
    /// Deletes topics. Requests up to version 5 name the topics in `topic_names`, later ones in `topics`.
    pub(crate) fn delete_topics(&mut self, request: &DeleteTopicsRequest) -> DeleteTopicsResponse {
        let by_name =
            request.topic_names.iter().map(|name| DeleteTopicState::default().with_name(Some(name.clone())));
        let states: Vec<DeleteTopicState> = request.topics.iter().cloned().chain(by_name).collect();
        let mut counts: BTreeMap<TopicNameOrId, usize> = BTreeMap::new();
        for named in states.iter().filter_map(|state| named(state).ok()) {
            *counts.entry(named).or_default() += 1;
        }
        let mut seen = std::collections::BTreeSet::new();
        let mut response = DeleteTopicsResponse::default();
        for state in &states {
            let result = match named(state) {
                Err(error) => failed(state.name.clone(), TopicId(state.topic_id), error),
                // A topic named twice gets one error. If it is named both by id and by name, the entry by
                // name carries the error.
                Ok(named) if !seen.insert(named.clone()) || self.also_by_name(&named, &counts) => continue,
                Ok(named) => self.delete(&named, &counts),
            };
            response.responses.push(result);
        }
        response
    }

    /// True if `named` is an id, and the request also names the same topic by name.
    fn also_by_name(&self, named: &TopicNameOrId, counts: &BTreeMap<TopicNameOrId, usize>) -> bool {
        let TopicNameOrId::Id(id) = named else { return false };
        self.image()
            .topic_by_id(*id)
            .is_some_and(|topic| counts.contains_key(&TopicNameOrId::Name(topic.name.to_string())))
    }

    /// Deletes one topic, or returns why not. One record removes the topic with its partitions and
    /// configuration.
    fn delete(
        &mut self,
        named: &TopicNameOrId,
        counts: &BTreeMap<TopicNameOrId, usize>,
    ) -> DeletableTopicResult {
        let invalid = |message: &'static str| ApiError::new(ErrorCode::INVALID_REQUEST, message);
        let twice = counts.get(named).is_some_and(|counts| *counts > 1);
        let (topic, unknown) = match named {
            TopicNameOrId::Name(name) => (self.image().topic(name), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            TopicNameOrId::Id(id) => (self.image().topic_by_id(*id), ErrorCode::UNKNOWN_TOPIC_ID),
        };
        let topic = topic.cloned();
        let given = |named: &TopicNameOrId| match named {
            TopicNameOrId::Name(name) => (Some(TopicName(wire(name))), TopicId::ZERO),
            TopicNameOrId::Id(id) => (None, *id),
        };
        let refuse = |error| {
            let (name, id) = given(named);
            failed(name, id, error)
        };
        if twice {
            let what = if matches!(named, TopicNameOrId::Name(_)) {
                "Duplicate topic name."
            } else {
                "Duplicate topic id."
            };
            return refuse(invalid(what));
        }
        let Some(topic) = topic else {
            let message = match named {
                TopicNameOrId::Name(_) => "This server does not host this topic-partition.",
                TopicNameOrId::Id(_) => "This server does not host this topic ID.",
            };
            return refuse(ApiError::new(unknown, message));
        };
        let name = Some(TopicName(wire(&topic.name)));
        if matches!(named, TopicNameOrId::Name(_)) && counts.contains_key(&TopicNameOrId::Id(topic.id)) {
            let message = "The provided topic name maps to an ID that was already supplied.";
            return failed(name, topic.id, invalid(message));
        }
        if let Err(error) =
            check_deletion(&topic.name).and_then(|()| self.charge_mutation_quota(topic.partitions.len()))
        {
            return failed(name, topic.id, error);
        }
        self.add(RemoveTopicRecord { topic_id: topic.id.0, ..Default::default() });
        DeletableTopicResult::default().with_error_message(None).with_name(name).with_topic_id(topic.id.0)
    }
}

/// Returns the topic of an entry, which must have a name or an id, but not both.
fn named(state: &DeleteTopicState) -> Result<TopicNameOrId, ApiError> {
    let invalid = |message: &'static str| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    match (&state.name, TopicId(state.topic_id)) {
        (Some(_), id) if !id.is_zero() => invalid("You may not specify both topic name and topic id."),
        (Some(name), _) => Ok(TopicNameOrId::Name(name.to_string())),
        (None, id) if id.is_zero() => invalid("Neither topic name nor id were specified."),
        (None, id) => Ok(TopicNameOrId::Id(id)),
    }
}

fn failed(name: Option<TopicName>, id: TopicId, error: ApiError) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_error_message(None)
        .with_name(name)
        .with_topic_id(id.0)
        .with_error_code(error.code.0)
        .with_error_message(error.message.as_deref().map(wire))
}
