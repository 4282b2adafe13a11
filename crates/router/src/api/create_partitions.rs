//! CreatePartitions (37), versions 0–3 (KIP-195).
//!
//! Versions: 2 is flexible; 3 may return THROTTLING_QUOTA_EXCEEDED (KIP-599).

use ottla_codec::messages::{
    create_partitions_request::CreatePartitionsTopic, create_partitions_response::CreatePartitionsTopicResult,
};

use crate::prelude::*;

impl ControllerRequest for CreatePartitionsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=3;
    const QUOTA_ERRORS_FROM: Option<i16> = Some(3);

    fn authorize(&mut self, ctx: &RequestContext) -> Authorization<CreatePartitionsResponse> {
        let version = ctx.api_version;
        let denied =
            ctx.take_denied(Operation::Alter, &mut self.topics, |topic| Resource::topic(&topic.name));
        Authorization::without(denied, move |response: &mut CreatePartitionsResponse, denied| {
            let error = ErrorCode::TOPIC_AUTHORIZATION_FAILED.into();
            response.results.extend(Self::default().with_topics(denied).refuse(version, &error).results);
        })
    }

    fn refuse(&self, _: i16, error: &ApiError) -> CreatePartitionsResponse {
        let failed = |topic: &CreatePartitionsTopic| {
            CreatePartitionsTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_code(error.code.0)
                .with_error_message(message(error))
        };
        CreatePartitionsResponse::default().with_results(self.topics.iter().map(failed).collect())
    }

    fn time_limit(&self) -> Option<Duration> {
        Some(millis(self.timeout_ms))
    }
}
