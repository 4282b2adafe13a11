//! CreateDelegationToken (38), versions 1–3 (KIP-48, KIP-373).
//!
//! Creates a token, with which others can authenticate as the client. Versions: 2 is flexible; 3 can create a
//! token for another user.

use ottla_codec::text::wire;
use ottla_security_core::{Principal, token};

use crate::{
    prelude::*,
    tokens::{NO_TIME, NOT_ALLOWED, TokenRequest, may_use_tokens},
};

impl ControllerRequest for CreateDelegationTokenRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=3;

    fn check_on_arrival(&self, ctx: &RequestContext) -> Option<Reply<CreateDelegationTokenResponse>> {
        let client = &ctx.principal;
        let owner = token::owner(self, client);
        let is_own = owner.as_str() == client.as_str();
        let code = if !may_use_tokens(ctx) {
            NOT_ALLOWED
        } else if !is_own && !ctx.allows(Operation::CreateTokens, Resource::user(owner.as_str())) {
            ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED
        } else if !token::renewers_are_users(self) {
            ErrorCode::INVALID_PRINCIPAL_TYPE
        } else {
            return None;
        };
        let refused = refused(&owner, code)
            .with_token_requester_principal_type(wire(client.kind()))
            .with_token_requester_principal_name(wire(client.name()));
        Some(Reply::Now(Self::strip_for_version(refused, ctx.api_version)))
    }

    fn refuse(&self, _: i16, error: &ApiError) -> CreateDelegationTokenResponse {
        refused(&Principal::anonymous(), error.code)
    }
}

impl TokenRequest for CreateDelegationTokenRequest {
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
