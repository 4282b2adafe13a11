//! UnregisterController (94), version 0.
//!
//! Removes the registration of a stopped controller, on an operator's request.

use std::ops::RangeInclusive;

use ottla_codec::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_types::ApiError;

use crate::{
    controller_request::{CommandRequest, ControllerRequest, OnController},
    text::message,
};

pub(crate) type UnregisterController = OnController<UnregisterControllerRequest>;

impl ControllerRequest for UnregisterControllerRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> UnregisterControllerResponse {
        UnregisterControllerResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(message(error))
    }
}

impl CommandRequest for UnregisterControllerRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;
}
