//! ExpireDelegationToken (40), versions 1–2 (KIP-48).
//!
//! Shortens the lifetime of a delegation token, or removes it. Version 2 is flexible.

use std::ops::RangeInclusive;

use ottla_codec::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use ottla_security_core::Principal;
use ottla_types::{ApiError, ErrorCode};

use crate::{
    controller_request::ControllerRequest,
    tokens::{NO_TIME, TokenRequest},
};

impl ControllerRequest for ExpireDelegationTokenRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> ExpireDelegationTokenResponse {
        ExpireDelegationTokenResponse::default().with_error_code(error.code.0)
    }
}

impl TokenRequest for ExpireDelegationTokenRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=2;

    fn refuse_client(&self, _: &Principal, code: ErrorCode) -> ExpireDelegationTokenResponse {
        ExpireDelegationTokenResponse::default().with_error_code(code.0).with_expiry_timestamp_ms(NO_TIME)
    }
}
