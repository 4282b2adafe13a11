//! DescribeProducers (61), version 0 (KIP-664).
//!
//! Returns the idempotent producers of partitions. Every replica answers, not only the leader.

use std::collections::{HashMap, HashSet};

use ottla_codec::messages::{
    describe_producers_request::TopicRequest,
    describe_producers_response::{PartitionResponse, ProducerState as WireState, TopicResponse},
};
use ottla_controller_core::check_topic_name;
use ottla_storage_core::ProducerState;

use crate::{access::denied::denied, prelude::*, topics::topic_ref::not_hosted_error};

pub(crate) struct DescribeProducers {
    pub(crate) replicas: Arc<ReplicaManager>,
}

impl DescribeProducers {
    fn describe(&self, topic: &str, partition: i32) -> Result<Vec<WireState>, ApiError> {
        let invalid = |message| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message);
        check_topic_name(topic).map_err(invalid)?;
        let image = self.replicas.image();
        let Some(image_topic) = image.topic(topic) else {
            let message = "This server does not host this topic-partition.";
            return Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message));
        };
        let hosted = self.replicas.topic(topic);
        let Some(replica) = hosted.as_ref().and_then(|hosted| hosted.partition(partition)) else {
            return Err(not_hosted_error(image_topic, partition).into());
        };
        if replica.is_offline() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR.into());
        }
        Ok(replica.producers().iter().map(|(id, state)| wire_state(id, &state)).collect())
    }
}

impl Handler for DescribeProducers {
    type Request = DescribeProducersRequest;
    type Response = DescribeProducersResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let topics = &mut request.topics;
        let taken = ctx.take_denied(Operation::Read, topics, |topic| Resource::topic(&topic.name));
        Authorization::without(taken, |response: &mut DescribeProducersResponse, topics| {
            let error = denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
            response.topics.extend(topics.iter().map(|topic| topic_response(topic, |_| Err(error.clone()))));
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        // Describe each partition once, so that a small request cannot cause a huge response.
        let mut seen: HashMap<_, HashSet<i32>> = HashMap::new();
        let topics = request.topics.into_iter().map(|mut topic| {
            let seen = seen.entry(topic.name.clone()).or_default();
            topic.partition_indexes.retain(|partition| seen.insert(*partition));
            topic_response(&topic, |partition| self.describe(&topic.name, partition))
        });
        Reply::Now(DescribeProducersResponse::default().with_topics(topics.collect()))
    }
}

fn topic_response(
    topic: &TopicRequest,
    describe: impl Fn(i32) -> Result<Vec<WireState>, ApiError>,
) -> TopicResponse {
    let partitions = topic.partition_indexes.iter().map(|partition| {
        let described = PartitionResponse::default().with_partition_index(*partition);
        match describe(*partition) {
            Ok(producers) => described.with_active_producers(producers),
            Err(error) => described.with_error_code(error.code.0).with_error_message(message(&error)),
        }
    });
    TopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
}

fn wire_state(id: i64, state: &ProducerState) -> WireState {
    WireState::default()
        .with_producer_id(ProducerId(id))
        // A transaction that began in remote storage may have an unknown epoch (-1). Tools abort a hanging
        // transaction with the epoch in this response, and WriteTxnMarkers refuses a negative one.
        .with_producer_epoch(state.epoch().max(0).into())
        .with_last_sequence(state.last_sequence())
        .with_last_timestamp(state.last_timestamp().0)
        .with_coordinator_epoch(state.coordinator_epoch())
        .with_current_txn_start_offset(state.transaction_start().unwrap_or(-1))
}

#[cfg(test)]
mod tests {
    use ottla_storage_core::{AbortedTransaction, ProducerTable};

    use super::wire_state;

    #[test]
    fn reports_epoch_that_can_abort_when_the_transaction_began_in_remote_storage() {
        let aborted =
            AbortedTransaction { producer_id: 7, first_offset: 68, last_offset: 88, last_stable_offset: 89 };
        let producers = ProducerTable::default().at_local_start(75, &[aborted]);
        let described = wire_state(7, &producers.get(7).expect("the transaction is open"));
        assert_eq!((described.producer_epoch, described.current_txn_start_offset), (0, 68));
    }
}
