//! SaslHandshake (17), versions 0–1 (KIP-43, KIP-152).
//!
//! Clients send this request if they are configured with a SASL mechanism. This handler rejects it on a
//! listener without SASL, so that the client can report the misconfiguration. On listeners with SASL,
//! `authentication.rs` intercepts the request before it gets here.

use crate::prelude::*;

pub(crate) struct SaslHandshake;

impl Handler for SaslHandshake {
    type Request = SaslHandshakeRequest;
    type Response = SaslHandshakeResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const IS_LINEAR: bool = true;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::Open
    }

    fn handle(&self, _: &RequestContext, _: Self::Request) -> Reply<Self::Response> {
        Reply::Now(SaslHandshakeResponse::default().with_error_code(ErrorCode::ILLEGAL_SASL_STATE.0))
    }
}
