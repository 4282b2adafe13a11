//! AllocateProducerIds (67), version 0 (KIP-730).
//!
//! A broker has used up its block of producer ids and requests the next one.

use ottla_membership::controller::NodeRequest;

use crate::prelude::*;

impl ControllerRequest for AllocateProducerIdsRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> AllocateProducerIdsResponse {
        AllocateProducerIdsResponse::default().with_error_code(error.code.0)
    }
}
