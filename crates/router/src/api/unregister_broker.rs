//! UnregisterBroker (64), version 0 (KIP-631).
//!
//! Removes a broker from the cluster, on an operator's request.

use crate::prelude::*;

impl ControllerRequest for UnregisterBrokerRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;

    fn refuse(&self, _: i16, error: &ApiError) -> UnregisterBrokerResponse {
        UnregisterBrokerResponse::default().with_error_code(error.code.0).with_error_message(message(error))
    }
}
