//! ExpireDelegationToken (40), versions 1–2 (KIP-48).
//!
//! Shortens the lifetime of a delegation token, or removes it. Version 2 is flexible.

use crate::{
    prelude::*,
    tokens::{NO_TIME, NOT_ALLOWED, TokenRequest, may_use_tokens},
};

impl ControllerRequest for ExpireDelegationTokenRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=2;

    fn check_on_arrival(&self, ctx: &RequestContext) -> Option<Reply<ExpireDelegationTokenResponse>> {
        let refused = self.refuse(ctx.api_version, &NOT_ALLOWED.into()).with_expiry_timestamp_ms(NO_TIME);
        (!may_use_tokens(ctx)).then_some(Reply::Now(refused))
    }

    fn refuse(&self, _: i16, error: &ApiError) -> ExpireDelegationTokenResponse {
        ExpireDelegationTokenResponse::default().with_error_code(error.code.0)
    }
}

impl TokenRequest for ExpireDelegationTokenRequest {}
