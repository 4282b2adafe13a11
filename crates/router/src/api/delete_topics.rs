//! DeleteTopics (20), versions 1–6 (KIP-4, KIP-516).
//!
//! The controller deletes the topics. This file authorizes each topic first, and chooses the errors so that a
//! client without Describe cannot learn whether a topic exists or which name an id has.
//!
//! Versions: 3 returns TOPIC_DELETION_DISABLED if `delete.topic.enable` is false, older ones INVALID_REQUEST;
//! 5 may return THROTTLING_QUOTA_EXCEEDED (KIP-599); 6 names topics by name or id.

use ottla_codec::messages::delete_topics_response::DeletableTopicResult;
use uuid::Uuid;

use crate::{access::denied::denied, controller_request::OnController, prelude::*};

const UNKNOWN_NAME: &str = "This server does not host this topic-partition.";
const UNKNOWN_ID: &str = "This server does not host this topic ID.";

pub(crate) struct DeleteTopics {
    controller: OnController<DeleteTopicsRequest>,
    enabled: bool,
    image: Arc<ImageCell>,
}

impl DeleteTopics {
    /// `enabled` is `delete.topic.enable`.
    pub(crate) fn new(quorum: Arc<dyn Quorum>, enabled: bool, image: Arc<ImageCell>) -> Self {
        Self { controller: OnController::new(quorum), enabled, image }
    }
}

impl Handler for DeleteTopics {
    type Request = DeleteTopicsRequest;
    type Response = DeleteTopicsResponse;
    const VERSIONS: RangeInclusive<i16> = DeleteTopicsRequest::SUPPORTED;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if !self.enabled || ctx.would_allow(Operation::Delete, Resource::CLUSTER) {
            return Authorization::Pass;
        }
        let image = self.image.load();
        if image.position.offset < 0 {
            // Right after startup, a controller can be active before the handlers have an image with the
            // topics. This error makes the sender retry.
            return Authorization::refuse(request.refuse(ctx.api_version, &ErrorCode::NOT_CONTROLLER.into()));
        }
        let mut refused = Vec::new();
        request.topic_names.retain(|name| {
            let error = denial(ctx, &image, name);
            refused.extend(error.as_ref().map(|error| failed(Some(name), Uuid::nil(), error)));
            error.is_none()
        });
        request.topics.retain(|topic| {
            let by_id = if topic.name.is_none() { image.topic_by_id(TopicId(topic.topic_id)) } else { None };
            let error = match (&topic.name, by_id) {
                (Some(name), _) => denial(ctx, &image, name),
                (None, Some(image_topic)) => denial(ctx, &image, &image_topic.name),
                // The controller refuses topics without name and id.
                (None, None) if topic.topic_id.is_nil() => None,
                (None, None) => Some(ApiError::new(ErrorCode::UNKNOWN_TOPIC_ID, UNKNOWN_ID)),
            };
            let Some(error) = error else { return true };
            // Reveal the name behind a topic id only to clients that may describe the topic.
            let describable = by_id.filter(|image_topic| {
                ctx.would_allow(Operation::Describe, Resource::topic(&image_topic.name))
            });
            let name = topic
                .name
                .clone()
                .or_else(|| describable.map(|image_topic| TopicName(wire(&image_topic.name))));
            refused.push(failed(name.as_ref(), topic.topic_id, &error));
            false
        });
        Authorization::without(refused, |response: &mut DeleteTopicsResponse, refused| {
            response.responses.extend(refused);
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if self.enabled {
            return self.controller.handle(ctx, request);
        }
        let code = if has_deletion_disabled(ctx.api_version) {
            ErrorCode::TOPIC_DELETION_DISABLED
        } else {
            ErrorCode::INVALID_REQUEST
        };
        Reply::Now(request.refuse(ctx.api_version, &code.into()))
    }
}

/// Returns an error if the client may not delete the topic. Such a topic is never passed to the controller,
/// even if it does not exist in this image, because the controller's state may be newer and already contain
/// it.
fn denial(ctx: &RequestContext, image: &Image, name: &str) -> Option<ApiError> {
    if ctx.allows(Operation::Delete, Resource::topic(name)) {
        return None;
    }
    // Only a client with Describe on the name may learn that the topic does not exist.
    let is_absent =
        image.topic(name).is_none() && ctx.would_allow(Operation::Describe, Resource::topic(name));
    Some(match is_absent {
        true => ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_NAME),
        false => denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    })
}

fn failed(name: Option<&TopicName>, id: Uuid, error: &ApiError) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(name.cloned())
        .with_topic_id(id)
        .with_error_code(error.code.0)
        .with_error_message(message(error))
}

/// True if clients of the version know TOPIC_DELETION_DISABLED.
fn has_deletion_disabled(version: i16) -> bool {
    version >= 3
}

impl ControllerRequest for DeleteTopicsRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=6;
    const QUOTA_ERRORS_FROM: Option<i16> = Some(5);

    fn refuse(&self, _: i16, error: &ApiError) -> DeleteTopicsResponse {
        let topics = self.topics.iter().map(|topic| failed(topic.name.as_ref(), topic.topic_id, error));
        let by_name = self.topic_names.iter().map(|name| failed(Some(name), Uuid::nil(), error));
        DeleteTopicsResponse::default().with_responses(topics.chain(by_name).collect())
    }

    fn time_limit(&self) -> Option<Duration> {
        Some(millis(self.timeout_ms))
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        StrBytes, api, encode_response, messages::delete_topics_request::DeleteTopicState,
        persisted::metadata::TopicRecord,
    };
    use ottla_controller_core::Command;
    use ottla_metadata::MetadataEntry;
    use ottla_types::TopicId;

    use super::*;
    use crate::{
        handler::serve,
        testing::{FakeQuorum, allowing, answer, context},
    };

    const SECRET: Uuid = Uuid::from_u128(7);

    /// Requests the deletion of a topic, once by name and once by id. Returns the errors, and the number of
    /// topics that reached the controller.
    async fn delete(
        image: &Image,
        operation: Operation,
        name: &str,
        id: Uuid,
    ) -> (Vec<(i16, Option<StrBytes>)>, usize) {
        let quorum = FakeQuorum::new(true);
        let handler =
            DeleteTopics::new(quorum.clone(), true, Arc::new(ImageCell::new(Arc::new(image.clone()))));
        let ctx = RequestContext { authorizer: allowing(operation, name), ..context(20, 6) };
        let by_name = DeleteTopicState::default().with_name(Some(TopicName(wire(name))));
        let by_id = DeleteTopicState::default().with_name(None).with_topic_id(id);
        let mut errors = Vec::new();
        for topic in [by_name, by_id] {
            let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
            let response = answer(serve(&handler, &ctx, request)).await;
            errors
                .extend(response.responses.into_iter().map(|topic| (topic.error_code, topic.error_message)));
        }
        let topics = |command: &Command| match command {
            Command::DeleteTopics(request) => request.topics.len(),
            _ => panic!("another command"),
        };
        let passed = quorum.asked.lock().iter().map(topics).sum();
        (errors, passed)
    }

    #[tokio::test]
    async fn controller_gets_only_topics_that_client_may_delete() {
        let mut image = Image::new();
        let text = |text: &'static str| Some(StrBytes::from_static_str(text));
        // The controller may have topics that this image lacks.
        let not_loaded = (vec![(ErrorCode::NOT_CONTROLLER.0, None); 2], 0);
        assert_eq!(delete(&image, Operation::Describe, "secret", SECRET).await, not_loaded);
        image.position.offset = 5;
        let absent = vec![(3, text(UNKNOWN_NAME)), (100, text(UNKNOWN_ID))];
        assert_eq!(delete(&image, Operation::Describe, "secret", SECRET).await, (absent, 0));
        let topic = TopicRecord::default().with_name("secret".into()).with_topic_id(SECRET);
        image.apply(&MetadataEntry::at_level(topic, 33));
        let forbidden = vec![(29, text("Topic authorization failed.")); 2];
        assert_eq!(delete(&image, Operation::Describe, "secret", SECRET).await, (forbidden, 0));
        assert_eq!(delete(&image, Operation::Delete, "secret", SECRET).await.1, 2);
    }

    #[test]
    fn encodes_every_answer_in_every_version() {
        let topic = DeleteTopicState::default()
            .with_name(Some(TopicName::default()))
            .with_topic_id(TopicId::METADATA.0);
        let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
        for version in DeleteTopicsRequest::SUPPORTED {
            let response = request.refuse(version, &ErrorCode::NONE.into());
            encode_response(api::DELETE_TOPICS, version, 1, &response).expect("encodes");
        }
    }
}
