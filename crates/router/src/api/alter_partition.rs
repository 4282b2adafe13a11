//! AlterPartition (56), versions 2–3 (KIP-497, KIP-704, KIP-903).
//!
//! The leader of a partition reports a change of the ISR. Version 3 adds the broker epochs of the in-sync
//! replicas.

use ottla_membership::controller::NodeRequest;

use crate::prelude::*;

impl ControllerRequest for AlterPartitionRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> AlterPartitionResponse {
        AlterPartitionResponse::default().with_error_code(error.code.0)
    }
}
