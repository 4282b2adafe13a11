//! UnregisterBroker (64), version 0 (KIP-631).
//!
//! Removes a broker from the cluster, on an operator's request.

use std::ops::RangeInclusive;

use ottla_codec::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_types::ApiError;

use crate::{
    controller_request::{CommandRequest, ControllerRequest, OnController},
    text::message,
};

pub(crate) type UnregisterBroker = OnController<UnregisterBrokerRequest>;

impl ControllerRequest for UnregisterBrokerRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> UnregisterBrokerResponse {
        UnregisterBrokerResponse::default().with_error_code(error.code.0).with_error_message(message(error))
    }
}

impl CommandRequest for UnregisterBrokerRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;
}
