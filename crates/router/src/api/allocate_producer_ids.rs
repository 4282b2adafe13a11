//! AllocateProducerIds (67), version 0 (KIP-730).
//!
//! A broker has used up its block of producer ids and requests the next one.

use std::ops::RangeInclusive;

use ottla_codec::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use ottla_membership::controller::NodeRequest;
use ottla_security_core::acl::Operation;
use ottla_types::ApiError;

use crate::controller_request::{CommandRequest, ControllerRequest, OnController};

pub(crate) type AllocateProducerIds = OnController<AllocateProducerIdsRequest>;

impl ControllerRequest for AllocateProducerIdsRequest {
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> AllocateProducerIdsResponse {
        AllocateProducerIdsResponse::default().with_error_code(error.code.0)
    }
}

impl CommandRequest for AllocateProducerIdsRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
}
