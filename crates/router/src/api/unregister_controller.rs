//! UnregisterController (94), version 0.
//!
//! Removes the registration of a stopped controller, on an operator's request.

use crate::prelude::*;

impl ControllerRequest for UnregisterControllerRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;

    fn refuse(&self, _: i16, error: &ApiError) -> UnregisterControllerResponse {
        UnregisterControllerResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(message(error))
    }
}
