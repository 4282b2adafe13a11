//! ListPartitionReassignments (46), version 0 (KIP-455).
//!
//! Lists the partitions whose replicas are being moved.

use crate::prelude::*;

impl ControllerRequest for ListPartitionReassignmentsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;
    const REQUIRED_OPERATION: Operation = Operation::Describe;
    fn refuse(&self, _: i16, error: &ApiError) -> ListPartitionReassignmentsResponse {
        ListPartitionReassignmentsResponse::default().with_error_code(error.code.0)
    }
}
