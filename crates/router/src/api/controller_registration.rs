//! ControllerRegistration (70), version 0 (KIP-919).
//!
//! A controller reports its listeners and supported features when it starts.

use std::ops::RangeInclusive;

use ottla_codec::messages::{ControllerRegistrationRequest, ControllerRegistrationResponse};
use ottla_membership::controller::NodeRequest;
use ottla_security_core::acl::Operation;
use ottla_types::ApiError;

use crate::{
    controller_request::{CommandRequest, ControllerRequest, OnController},
    text::message,
};

pub(crate) type ControllerRegistration = OnController<ControllerRegistrationRequest>;

impl ControllerRequest for ControllerRegistrationRequest {
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> ControllerRegistrationResponse {
        ControllerRegistrationResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(Some(message(error).unwrap_or_default()))
    }
}

impl CommandRequest for ControllerRegistrationRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
}
