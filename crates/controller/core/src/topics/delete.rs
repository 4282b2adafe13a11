//! DeleteTopics (KIP-4, KIP-516): deletes topics by name or by id, and refuses topics that the request lists
//! more than once.

use ottla_codec::messages::{
    delete_topics_request::DeleteTopicState, delete_topics_response::DeletableTopicResult,
};

use super::protected::check_deletion;
use crate::prelude::*;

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
        let (name, id, topic) = match named {
            TopicNameOrId::Name(name) => {
                (Some(TopicName(wire(name))), TopicId::ZERO, self.image().topic(name))
            }
            TopicNameOrId::Id(id) => (None, *id, self.image().topic_by_id(*id)),
        };
        let is_by_name = name.is_some();
        if counts.get(named).is_some_and(|count| *count > 1) {
            let what = if is_by_name { "Duplicate topic name." } else { "Duplicate topic id." };
            return failed(name, id, invalid_request(what));
        }
        let Some(topic) = topic.cloned() else {
            let (code, message) = match is_by_name {
                true => {
                    (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "This server does not host this topic-partition.")
                }
                false => (ErrorCode::UNKNOWN_TOPIC_ID, "This server does not host this topic ID."),
            };
            return failed(name, id, ApiError::new(code, message));
        };
        let name = Some(TopicName(wire(&topic.name)));
        if is_by_name && counts.contains_key(&TopicNameOrId::Id(topic.id)) {
            let message = "The provided topic name maps to an ID that was already supplied.";
            return failed(name, topic.id, invalid_request(message));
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
    let invalid = |message: &'static str| Err(invalid_request(message));
    match (&state.name, TopicId(state.topic_id)) {
        (Some(_), id) if !id.is_zero() => invalid("You may not specify both topic name and topic id."),
        (Some(name), _) => Ok(TopicNameOrId::Name(name.to_string())),
        (None, id) if id.is_zero() => invalid("Neither topic name nor id were specified."),
        (None, id) => Ok(TopicNameOrId::Id(id)),
    }
}

fn failed(name: Option<TopicName>, id: TopicId, error: ApiError) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(name)
        .with_topic_id(id.0)
        .with_error_code(error.code.0)
        .with_error_message(error.message.as_deref().map(wire))
}
