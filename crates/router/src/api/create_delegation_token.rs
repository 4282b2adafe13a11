//! CreateDelegationToken (38), versions 1–3 (KIP-48, KIP-373).
//!
//! Creates a token, with which others can authenticate as the client. Versions: 2 is flexible; 3 can create a
//! token for another user.

use std::ops::RangeInclusive;

use ottla_codec::{
    StrBytes,
    messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse},
    text::wire,
};
use ottla_security_core::{
    Principal,
    acl::{Operation, Resource},
    token,
};
use ottla_types::{ApiError, ErrorCode};

use crate::{
    RequestContext,
    controller_request::ControllerRequest,
    tokens::{NO_TIME, TokenRequest},
};

impl ControllerRequest for CreateDelegationTokenRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> CreateDelegationTokenResponse {
        refused(&Principal::anonymous(), error.code)
    }
}

impl TokenRequest for CreateDelegationTokenRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=3;

    fn refuse_client(&self, client: &Principal, code: ErrorCode) -> CreateDelegationTokenResponse {
        refused(&token::owner(self, client), code)
            .with_token_requester_principal_type(wire(client.kind()))
            .with_token_requester_principal_name(wire(client.name()))
    }

    fn precheck(&self, ctx: &RequestContext) -> Option<ErrorCode> {
        let owner = token::owner(self, &ctx.principal);
        let is_own = owner.as_str() == ctx.principal.as_str();
        if !is_own && !ctx.allows(Operation::CreateTokens, Resource::user(owner.as_str())) {
            return Some(ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED);
        }
        (!token::renewers_are_users(self)).then_some(ErrorCode::INVALID_PRINCIPAL_TYPE)
    }

    fn strip_for_version(
        response: CreateDelegationTokenResponse,
        version: i16,
    ) -> CreateDelegationTokenResponse {
        if names_requester(version) {
            return response;
        }
        response
            .with_token_requester_principal_type(StrBytes::default())
            .with_token_requester_principal_name(StrBytes::default())
    }
}

fn refused(owner: &Principal, code: ErrorCode) -> CreateDelegationTokenResponse {
    CreateDelegationTokenResponse::default()
        .with_error_code(code.0)
        .with_principal_type(wire(owner.kind()))
        .with_principal_name(wire(owner.name()))
        .with_issue_timestamp_ms(NO_TIME)
        .with_expiry_timestamp_ms(NO_TIME)
        .with_max_timestamp_ms(NO_TIME)
}

/// True if the response names the client that requested the token.
fn names_requester(version: i16) -> bool {
    version >= 3
}
