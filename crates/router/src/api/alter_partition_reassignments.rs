//! AlterPartitionReassignments (45), versions 0–1 (KIP-455, KIP-860).
//!
//! Moves partitions to other brokers, or cancels such moves. Version 1 can forbid a change of the replication
//! factor.

use std::{ops::RangeInclusive, time::Duration};

use ottla_codec::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    alter_partition_reassignments_response::{ReassignablePartitionResponse, ReassignableTopicResponse},
};
use ottla_types::{ApiError, millis};

use crate::{
    controller_request::{CommandRequest, ControllerRequest, OnController},
    text::message,
};

pub(crate) type AlterPartitionReassignments = OnController<AlterPartitionReassignmentsRequest>;

impl ControllerRequest for AlterPartitionReassignmentsRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> AlterPartitionReassignmentsResponse {
        let partition = |partition: &ReassignablePartition| {
            ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error.code.0)
                .with_error_message(message(error))
        };
        let topic = |topic: &ReassignableTopic| {
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(topic.partitions.iter().map(partition).collect())
        };
        AlterPartitionReassignmentsResponse::default()
            .with_allow_replication_factor_change(self.allow_replication_factor_change)
            .with_error_code(error.code.0)
            .with_error_message(message(error))
            .with_responses(self.topics.iter().map(topic).collect())
    }

    fn time_limit(&self) -> Option<Duration> {
        // An empty request has nothing to wait for.
        (!self.topics.is_empty()).then(|| millis(self.timeout_ms))
    }
}

impl CommandRequest for AlterPartitionReassignmentsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=1;
}
