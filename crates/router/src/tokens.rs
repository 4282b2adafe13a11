//! Requests that change delegation tokens. The controller must know which client sent them.

use std::marker::PhantomData;

use futures::TryFutureExt;
use ottla_controller_core::{Controller, WithPrincipal, WithSender};
use ottla_membership::quorum::submit;
use ottla_net::SecurityProtocol;
use ottla_security_core::Principal;
use ottla_state_machine::CoreRequest;

use crate::{
    controller_request::{PendingChange, request_sender},
    prelude::*,
};

/// The timestamp in a response that rejects the client.
pub(crate) const NO_TIME: i64 = -1;

/// The error for a client that fails [`may_use_tokens`].
pub(crate) const NOT_ALLOWED: ErrorCode = ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED;

/// A request that changes delegation tokens.
pub(crate) trait TokenRequest: ControllerRequest {
    /// Removes the fields that the version does not have.
    fn strip_for_version(response: Self::Response, _version: i16) -> Self::Response {
        response
    }
}

/// Serves a [`TokenRequest`] on this node's controller.
pub(crate) struct TokensOnController<R> {
    quorum: Arc<dyn Quorum>,
    request: PhantomData<fn(R)>,
}

impl<R> TokensOnController<R> {
    pub(crate) fn new(quorum: Arc<dyn Quorum>) -> Self {
        Self { quorum, request: PhantomData }
    }
}

impl<R: TokenRequest> Handler for TokensOnController<R>
where
    WithPrincipal<R>: CoreRequest<Controller, Output = R::Response>,
{
    type Request = R;
    type Response = R::Response;
    const VERSIONS: RangeInclusive<i16> = R::SUPPORTED;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: R) -> Reply<R::Response> {
        if let Some(refused) = request.check_on_arrival(ctx) {
            return refused;
        }
        let command = WithPrincipal { request: request.clone(), client: ctx.principal.clone() };
        let command = WithSender { request: command, sender: request_sender(ctx) };
        let response_future = submit(&*self.quorum, command);
        let version = ctx.api_version;
        PendingChange::new(response_future.map_ok(move |response| R::strip_for_version(response, version)))
            .reply_to(request, version)
    }
}

/// True if the client has authenticated by some means other than a delegation token. Only such clients may
/// use the token APIs.
pub(crate) fn may_use_tokens(ctx: &RequestContext) -> bool {
    let is_authenticated = match ctx.protocol {
        Some(SecurityProtocol::Plaintext) => false,
        Some(SecurityProtocol::Ssl) => ctx.principal != Principal::anonymous(),
        // The forwarding node has checked the connection.
        Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) | None => true,
    };
    is_authenticated && !ctx.principal.has_token
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::{
        CreateDelegationTokenRequest, CreateDelegationTokenResponse, RenewDelegationTokenRequest,
        create_delegation_token_request::CreatableRenewers,
    };
    use ottla_controller_core::{Command, CommandResponse};

    use super::*;
    use crate::testing::{FakeQuorum, answer, context, only};

    fn sasl(client: &str) -> RequestContext {
        let protocol = Some(SecurityProtocol::SaslPlaintext);
        RequestContext { protocol, principal: Principal::user(client), ..context(38, 3) }
    }

    #[test]
    fn only_proven_clients_without_token_may_use_tokens() {
        let may = |protocol, client: &str, has_token| {
            let mut principal = Principal::user(client);
            principal.has_token = has_token;
            may_use_tokens(&RequestContext { protocol, principal, ..context(38, 3) })
        };
        assert!(may(Some(SecurityProtocol::SaslSsl), "ann", false));
        assert!(may(Some(SecurityProtocol::Ssl), "CN=ann", false));
        assert!(may(None, "ann", false));
        assert!(!may(Some(SecurityProtocol::SaslSsl), "ann", true));
        assert!(!may(Some(SecurityProtocol::Ssl), "ANONYMOUS", false));
        assert!(!may(Some(SecurityProtocol::Plaintext), "ANONYMOUS", false));
        assert!(!may(None, "ann", true));
    }

    #[tokio::test]
    async fn hands_requests_with_their_client_to_the_controller() {
        let quorum = FakeQuorum::new(true);
        let created = CreateDelegationTokenResponse::default()
            .with_token_id("t".into())
            .with_token_requester_principal_name("ann".into());
        quorum.answers.lock().extend([1, 2].map(|_| Ok(CommandResponse::CreateToken(created.clone()))));
        let node = TokensOnController::<CreateDelegationTokenRequest>::new(quorum.clone());
        let request = CreateDelegationTokenRequest::default().with_max_lifetime_ms(5);
        assert_eq!(answer(node.handle(&sasl("ann"), request.clone())).await, created);
        let asked = quorum.asked.lock().pop();
        assert_eq!(asked, Some(Command::CreateToken(request.clone(), Principal::user("ann"))));
        let old = answer(node.handle(&RequestContext { api_version: 2, ..sasl("ann") }, request)).await;
        assert_eq!(old.token_requester_principal_name.as_str(), "", "version 2 does not have this field");
    }

    #[tokio::test]
    async fn refuses_clients_before_the_controller_is_asked() {
        let quorum = FakeQuorum::new(true);
        let node = TokensOnController::<CreateDelegationTokenRequest>::new(quorum.clone());
        let ask = async |ctx: &RequestContext, owner: Option<&'static str>, renewer: &'static str| {
            let renewer = CreatableRenewers::default().with_principal_type(renewer.into());
            let request = CreateDelegationTokenRequest::default()
                .with_owner_principal_type(owner.map(|_| "User".into()))
                .with_owner_principal_name(owner.map(Into::into))
                .with_renewers(vec![renewer]);
            let refused = answer(node.handle(ctx, request)).await;
            (ErrorCode(refused.error_code), refused.principal_name.to_string(), refused.max_timestamp_ms)
        };
        let plaintext = context(38, 3);
        let code = ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED;
        assert_eq!(ask(&plaintext, None, "Group").await, (code, "ANONYMOUS".into(), -1));
        let denied = RequestContext { authorizer: only("User:root"), ..sasl("ann") };
        let code = ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED;
        assert_eq!(ask(&denied, Some("ben"), "User").await, (code, "ben".into(), -1));
        let code = ErrorCode::INVALID_PRINCIPAL_TYPE;
        assert_eq!(ask(&denied, Some("ann"), "Group").await, (code, "ann".into(), -1));
        assert!(quorum.asked.lock().is_empty());
        let node = TokensOnController::<RenewDelegationTokenRequest>::new(quorum.clone());
        let refused = answer(node.handle(&plaintext, RenewDelegationTokenRequest::default())).await;
        assert_eq!((refused.error_code, refused.expiry_timestamp_ms), (64, -1));
    }
}
