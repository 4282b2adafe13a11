//! ListPartitionReassignments (46), version 0 (KIP-455).
//!
//! Lists the partitions whose replicas are being moved.

use std::ops::RangeInclusive;

use ottla_codec::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use ottla_security_core::acl::Operation;
use ottla_types::ApiError;

use crate::controller_request::{CommandRequest, ControllerRequest, OnController};

pub(crate) type ListPartitionReassignments = OnController<ListPartitionReassignmentsRequest>;

impl ControllerRequest for ListPartitionReassignmentsRequest {
    const REQUIRED_OPERATION: Operation = Operation::Describe;
    fn refuse(&self, _: i16, error: &ApiError) -> ListPartitionReassignmentsResponse {
        ListPartitionReassignmentsResponse::default().with_error_code(error.code.0)
    }
}

impl CommandRequest for ListPartitionReassignmentsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;
}
