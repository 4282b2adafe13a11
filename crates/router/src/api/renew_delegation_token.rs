//! RenewDelegationToken (39), versions 1–2 (KIP-48).
//!
//! Extends the lifetime of a delegation token. Version 2 is flexible.

use std::ops::RangeInclusive;

use ottla_codec::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use ottla_security_core::Principal;
use ottla_types::{ApiError, ErrorCode};

use crate::{
    controller_request::ControllerRequest,
    tokens::{NO_TIME, TokenRequest},
};

impl ControllerRequest for RenewDelegationTokenRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> RenewDelegationTokenResponse {
        RenewDelegationTokenResponse::default().with_error_code(error.code.0)
    }
}

impl TokenRequest for RenewDelegationTokenRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=2;

    fn refuse_client(&self, _: &Principal, code: ErrorCode) -> RenewDelegationTokenResponse {
        RenewDelegationTokenResponse::default().with_error_code(code.0).with_expiry_timestamp_ms(NO_TIME)
    }
}
