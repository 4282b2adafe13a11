//! ControllerRegistration (70), version 0 (KIP-919).
//!
//! A controller reports its listeners and supported features when it starts.

use ottla_membership::controller::NodeRequest;

use crate::prelude::*;

impl ControllerRequest for ControllerRegistrationRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> ControllerRegistrationResponse {
        ControllerRegistrationResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(Some(message(error).unwrap_or_default()))
    }
}
