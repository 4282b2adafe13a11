//! SaslAuthenticate (36), versions 0–2 (KIP-152, KIP-368).
//!
//! This handler only rejects the request. It is reached on a listener without SASL, or if the client has
//! already authenticated. In all other cases, `authentication.rs` serves the request.

use crate::prelude::*;

pub(crate) struct SaslAuthenticate;

/// True if the response has the lifetime of the session (KIP-368).
pub(crate) fn has_lifetime(version: i16) -> bool {
    version >= 1
}

impl Handler for SaslAuthenticate {
    type Request = SaslAuthenticateRequest;
    type Response = SaslAuthenticateResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const IS_LINEAR: bool = true;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::Open
    }

    fn handle(&self, _: &RequestContext, _: Self::Request) -> Reply<Self::Response> {
        let message = "SaslAuthenticate request received after successful authentication";
        let response = SaslAuthenticateResponse::default()
            .with_error_code(ErrorCode::ILLEGAL_SASL_STATE.0)
            .with_error_message(Some(StrBytes::from_static_str(message)));
        Reply::Now(response)
    }
}
