//! ElectLeaders (43), versions 0–2 (KIP-183, KIP-460).
//!
//! Elects leaders for the named partitions, or for all partitions. A preferred election picks the preferred
//! replica, and an unclean election any live replica. Version 1 adds unclean elections and a top-level error.

use ottla_codec::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};

use crate::prelude::*;

impl ControllerRequest for ElectLeadersRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=2;

    fn refuse(&self, version: i16, error: &ApiError) -> ElectLeadersResponse {
        let failed = |index: &i32| {
            PartitionResult::default()
                .with_partition_id(*index)
                .with_error_code(error.code.0)
                .with_error_message(message(error))
        };
        let topics = self.topic_partitions.iter().flatten().map(|topic| {
            ReplicaElectionResult::default()
                .with_topic(topic.topic.clone())
                .with_partition_result(topic.partitions.iter().map(failed).collect())
        });
        ElectLeadersResponse::default()
            .with_error_code(if has_top_level_error(version) { error.code.0 } else { ErrorCode::NONE.0 })
            .with_replica_election_results(topics.collect())
    }

    fn time_limit(&self) -> Option<Duration> {
        // An empty request has nothing to wait for.
        let is_empty = self.topic_partitions.as_ref().is_some_and(Vec::is_empty);
        (!is_empty).then(|| millis(self.timeout_ms))
    }
}

/// True if the version has a top-level error.
fn has_top_level_error(version: i16) -> bool {
    version >= 1
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        api,
        messages::{TopicName, elect_leaders_request::TopicPartitions},
    };
    use ottla_membership::controller::has_not_controller;

    use crate::controller_request::OnController;

    use super::*;
    use crate::testing::{FakeQuorum, ask, body};

    #[tokio::test]
    async fn names_the_active_controller_when_it_is_another_one() {
        let handler = OnController::new(FakeQuorum::new(false));
        let topic = TopicPartitions::default().with_topic(TopicName("foo".into())).with_partitions(vec![0]);
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
        let text = "5468652061637469766520636f6e74726f6c6c6572206170706561727320746f206265206e6f646520312e";
        let answer = ask(&handler, 0, request.clone()).await;
        assert!(has_not_controller(&answer));
        assert_eq!(
            body(api::ELECT_LEADERS, 0, answer),
            format!("00000000000000010003666f6f00000001000000000029002b{text}")
        );
        assert_eq!(
            body(api::ELECT_LEADERS, 2, ask(&handler, 2, request).await),
            format!("0000000000290204666f6f020000000000292c{text}000000")
        );
    }
}
