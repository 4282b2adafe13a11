//! DescribeDelegationToken (41), versions 1–3 (KIP-48, KIP-373).
//!
//! Lists delegation tokens with their HMACs, with which others can authenticate. Versions: 2 is flexible; 3
//! names the client that requested a token.

use std::collections::HashSet;

use ottla_codec::{
    messages::{
        describe_delegation_token_request::DescribeDelegationTokenOwner,
        describe_delegation_token_response::{DescribedDelegationToken, DescribedDelegationTokenRenewer},
    },
    persisted::metadata::DelegationTokenRecord,
    text::wire,
};
use ottla_security_core::token;

use crate::{prelude::*, tokens::may_use_tokens};

pub(crate) struct DescribeDelegationToken {
    image: Arc<ImageCell>,
    /// `delegation.token.secret.key`. `None` if delegation tokens are disabled.
    secret: Option<String>,
}

impl DescribeDelegationToken {
    pub(crate) fn new(image: Arc<ImageCell>, secret: Option<&str>) -> Self {
        Self { image, secret: secret.filter(|secret| !secret.is_empty()).map(str::to_owned) }
    }
}

impl Handler for DescribeDelegationToken {
    type Request = DescribeDelegationTokenRequest;
    type Response = DescribeDelegationTokenResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=3;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let refuse =
            |code: ErrorCode| Reply::Now(DescribeDelegationTokenResponse::default().with_error_code(code.0));
        if !may_use_tokens(ctx) {
            return refuse(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
        }
        let Some(secret) = &self.secret else { return refuse(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED) };
        let name = |owner: DescribeDelegationTokenOwner| {
            format!("{}:{}", owner.principal_type.as_str(), owner.principal_name.as_str())
        };
        // Null stands for all tokens, and an empty list for none.
        let owners = request.owners.map(|owners| owners.into_iter().map(name).collect::<HashSet<_>>());
        let is_wanted = |one: &&DelegationTokenRecord| {
            owners
                .as_ref()
                .is_none_or(|owners| token::involves_principal(one, |principal| owners.contains(principal)))
        };
        let is_visible = |one: &&DelegationTokenRecord| {
            token::involves_principal(one, |principal| principal == ctx.principal.as_str())
                || ctx.would_allow(Operation::Describe, Resource::delegation_token(&one.token_id))
                || ctx.would_allow(Operation::DescribeTokens, Resource::user(&one.owner))
        };
        let image = self.image.load();
        let tokens = image.security.tokens.values().filter(is_visible).filter(is_wanted);
        let tokens = tokens.map(|one| describe(one, secret, names_requester(ctx.api_version)));
        Reply::Now(DescribeDelegationTokenResponse::default().with_tokens(tokens.collect()))
    }
}

fn describe(one: &DelegationTokenRecord, secret: &str, with_requester: bool) -> DescribedDelegationToken {
    let owner = token::principal(&one.owner);
    let renewers = one.renewers.iter().map(|renewer| {
        let renewer = token::principal(renewer);
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(wire(renewer.kind()))
            .with_principal_name(wire(renewer.name()))
    });
    let described = DescribedDelegationToken::default()
        .with_principal_type(wire(owner.kind()))
        .with_principal_name(wire(owner.name()))
        .with_issue_timestamp(one.issue_timestamp)
        .with_expiry_timestamp(one.expiration_timestamp)
        .with_max_timestamp(one.max_timestamp)
        .with_token_id(one.token_id.clone())
        .with_hmac(token::hmac(secret, &one.token_id).into())
        .with_renewers(renewers.collect());
    if !with_requester {
        return described;
    }
    let requester = token::principal(&one.requester);
    described
        .with_token_requester_principal_type(wire(requester.kind()))
        .with_token_requester_principal_name(wire(requester.name()))
}

/// True if the response names the client that requested a token.
fn names_requester(version: i16) -> bool {
    version >= 3
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{Image, MetadataEntry};
    use ottla_net::SecurityProtocol;
    use ottla_security_core::Principal;

    use super::*;
    use crate::testing::{answer, context, only};

    /// Each principal must be looked up only once. If it were compared with every requested owner, this test
    /// would take several minutes.
    #[tokio::test]
    async fn answers_requests_with_many_owners() {
        let mut image = Image::new();
        let names = |range: std::ops::Range<u32>| range.map(|number| format!("User:{number}").into());
        for token in 0..100 {
            let token = DelegationTokenRecord::default()
                .with_token_id(token.to_string().into())
                .with_renewers(names(0..1000).collect());
            image.apply(&MetadataEntry::at_level(token, i16::MAX));
        }
        let node = DescribeDelegationToken::new(Arc::new(ImageCell::new(Arc::new(image))), Some("secret"));
        let ctx = RequestContext { protocol: Some(SecurityProtocol::SaslSsl), ..context(41, 3) };
        let owner = |name| DescribeDelegationTokenOwner::default().with_principal_name(name);
        let owners = names(1000..200_000).map(owner).collect();
        let request = DescribeDelegationTokenRequest::default().with_owners(Some(owners));
        assert!(answer(node.handle(&ctx, request)).await.tokens.is_empty());
    }

    #[tokio::test]
    async fn lists_only_tokens_that_the_client_may_describe() {
        let mut image = Image::new();
        for (id, owner, renewer) in [("a", "User:ann", "User:ben"), ("b", "User:ben", "User:cat")] {
            let token = DelegationTokenRecord::default()
                .with_token_id(id.into())
                .with_owner(owner.into())
                .with_requester("User:bot".into())
                .with_renewers(vec![renewer.into()]);
            image.apply(&MetadataEntry::at_level(token, i16::MAX));
        }
        let node = DescribeDelegationToken::new(Arc::new(ImageCell::new(Arc::new(image))), Some("secret"));
        let list = async |client: &str, owners: Option<&[&'static str]>| {
            let ctx = RequestContext {
                protocol: Some(SecurityProtocol::SaslSsl),
                principal: Principal::user(client),
                authorizer: only("User:root"),
                ..context(41, 3)
            };
            let owner = |name: &&'static str| {
                DescribeDelegationTokenOwner::default()
                    .with_principal_type("User".into())
                    .with_principal_name((*name).into())
            };
            let owners = owners.map(|names| names.iter().map(owner).collect());
            let request = DescribeDelegationTokenRequest::default().with_owners(owners);
            let listed = answer(node.handle(&ctx, request)).await;
            assert_eq!(listed.error_code, 0);
            listed.tokens.iter().map(|token| token.token_id.to_string()).collect::<String>()
        };
        let cases = [("ann", "a"), ("ben", "ab"), ("cat", "b"), ("dan", ""), ("root", "ab"), ("bot", "ab")];
        for (client, tokens) in cases {
            assert_eq!(list(client, None).await, tokens, "{client}");
        }
        assert_eq!(list("root", Some(&["cat", "dan"])).await, "b");
        assert_eq!(list("root", Some(&["bot"])).await, "ab");
        assert_eq!(list("root", Some(&[])).await, "");
        assert_eq!(list("ann", Some(&["cat"])).await, "");
    }
}
