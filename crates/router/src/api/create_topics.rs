//! CreateTopics (19), versions 2–7 (KIP-4, KIP-464, KIP-516, KIP-525).
//!
//! The controller creates the topics. This file authorizes the request: it removes the topics that the client
//! may not create, and hides the configs of those on which it lacks DescribeConfigs.
//!
//! Versions: 4 accepts -1 for the default partition count and replication factor; 5 returns partitions,
//! replication factor and all effective configurations; 6 may return THROTTLING_QUOTA_EXCEEDED (KIP-599); 7
//! returns the topic id. Encoding drops the fields that older versions lack.

use std::collections::HashSet;

use ottla_codec::{
    Undelete,
    messages::{create_topics_request::CreatableTopic, create_topics_response::CreatableTopicResult},
};
use ottla_membership::controller::NodeRequest;

use crate::prelude::*;

impl ControllerRequest for CreateTopicsRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
    const QUOTA_ERRORS_FROM: Option<i16> = Some(6);

    fn authorize(&mut self, ctx: &RequestContext) -> Authorization<CreateTopicsResponse> {
        // Undeleting a topic by its old id exposes its records under any name that the client chooses, so it
        // requires Alter on the cluster.
        if self.topics.iter().any(|topic| Undelete::of(topic).is_some())
            && let Err(code) = ctx.check(Operation::Alter, Resource::CLUSTER)
        {
            return Authorization::refuse(self.refuse(ctx.api_version, &code.into()));
        }
        let topic = |topic: &CreatableTopic| -> String { topic.name.to_string() };
        // ClusterAction is enough, because brokers create internal topics and auto-create topics on behalf of
        // clients.
        let may_create_all = ctx.would_allow(Operation::Create, Resource::CLUSTER)
            || ctx.would_allow(Operation::ClusterAction, Resource::CLUSTER);
        let refused = if may_create_all {
            Vec::new()
        } else {
            let topics =
                ctx.take_denied(Operation::Create, &mut self.topics, |topic| Resource::topic(&topic.name));
            let error = ApiError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, "Authorization failed.");
            Self::default().with_topics(topics).refuse(ctx.api_version, &error).topics
        };
        // The response includes the configs of the new topics, which require DescribeConfigs.
        let may_describe_configs = |topic: &&CreatableTopic| {
            ctx.would_allow(Operation::DescribeConfigs, Resource::topic(&topic.name))
        };
        let hidden: HashSet<String> =
            self.topics.iter().filter(|it| !may_describe_configs(it)).map(topic).collect();
        if refused.is_empty() && hidden.is_empty() {
            return Authorization::Pass;
        }
        Authorization::then(move |response: &mut CreateTopicsResponse| {
            let created = response.topics.iter_mut().filter(|topic| topic.error_code == ErrorCode::NONE.0);
            for topic in created.filter(|topic| hidden.contains(topic.name.as_str())) {
                topic.topic_config_error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
                topic.num_partitions = -1;
                topic.replication_factor = -1;
                topic.configs = Some(Vec::new());
            }
            response.topics.extend(refused);
        })
    }

    fn refuse(&self, _: i16, error: &ApiError) -> CreateTopicsResponse {
        let failed = |topic: &CreatableTopic| {
            CreatableTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_code(error.code.0)
                .with_error_message(message(error))
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_configs(Some(Vec::new()))
        };
        CreateTopicsResponse::default().with_topics(self.topics.iter().map(failed).collect())
    }

    fn time_limit(&self) -> Option<Duration> {
        Some(millis(self.timeout_ms))
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::{api, encode_response};
    use ottla_types::{ErrorCode, TopicId};

    use super::*;

    #[test]
    fn encodes_every_answer_in_every_version() {
        let topic = CreatableTopicResult::default()
            .with_topic_id(TopicId::METADATA.0)
            .with_error_message(None)
            .with_num_partitions(3)
            .with_replication_factor(1)
            .with_configs(Some(vec![Default::default()]));
        let response = CreateTopicsResponse::default().with_topics(vec![topic]);
        let request = CreateTopicsRequest::default().with_topics(vec![CreatableTopic::default()]);
        for version in CreateTopicsRequest::SUPPORTED {
            encode_response(api::CREATE_TOPICS, version, 1, &response).expect("encodes");
            let refused = request.refuse(version, &ErrorCode::NOT_CONTROLLER.into());
            encode_response(api::CREATE_TOPICS, version, 1, &refused).expect("encodes");
        }
    }
}
