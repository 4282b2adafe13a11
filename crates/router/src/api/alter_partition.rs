//! AlterPartition (56), versions 2–3 (KIP-497, KIP-704, KIP-903).
//!
//! The leader of a partition reports a change of the ISR. Version 3 adds the broker epochs of the in-sync
//! replicas.

use std::ops::RangeInclusive;

use ottla_codec::messages::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_membership::controller::NodeRequest;
use ottla_security_core::acl::Operation;
use ottla_types::ApiError;

use crate::controller_request::{CommandRequest, ControllerRequest, OnController};

pub(crate) type AlterPartition = OnController<AlterPartitionRequest>;

impl ControllerRequest for AlterPartitionRequest {
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> AlterPartitionResponse {
        AlterPartitionResponse::default().with_error_code(error.code.0)
    }
}

impl CommandRequest for AlterPartitionRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
}
