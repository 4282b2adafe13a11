//! Passes a client's request for the controller, such as CreateTopics, from a broker to the active controller
//! (KIP-590).
//!
//! [`Forwarded`] is the broker's handler for such an API. It hands the request to [`ActiveController`], which
//! finds the active controller, retries after NOT_CONTROLLER, and makes each attempt in one of two ways:
//!
//! - `submit_local`: if this node is the active controller, the controller's handler is called directly.
//! - `send_remote`: otherwise the request is sent in an Envelope, together with the client's principal and
//!   address. The Envelope is signed, which proves that it comes from a node (ADR 0071).
//!
//! In both cases it is the controller's handler that authorizes the request. The broker decodes both the
//! request and the response instead of passing bytes through, because it may serve some parts of a request
//! itself, as it does for AlterConfigs.
//!
//! To avoid compiling the retry logic once per API, a [`TypedRequest`] is hidden behind the trait object
//! [`AnyRequest`], and [`restore_type`] converts the response back to the type of its API.

use std::{any::Any, net::IpAddr};

use bytes::{Buf, Bytes};
use futures::{
    FutureExt, TryFutureExt,
    future::{BoxFuture, ready},
};
use ottla_codec::{DecodeError, EncodeError, Request, decode_response, encode_request, header};
use ottla_membership::controller::{ActiveController, ActiveControllerCall, Channel, has_not_controller};
use ottla_net::peer::{Peer, PeerError};
use ottla_security_core::relay::{self, RelaySender};
use tracing::warn;

use super::ControllerForwarder;
use crate::{
    controller_request::{CommandRequest, OnController, PendingChange},
    erased::{AnyResponse, erase},
    handler::serve,
    prelude::*,
};

/// Correlation id of every request in an Envelope. Only the controller sees it.
const CORRELATION_ID: i32 = 0;
/// Length in bytes of a frame's length prefix.
const PREFIX: usize = 4;
/// Maximum bytes of an Envelope's frame besides its fields and the client id in its header.
const ENVELOPE_BYTES: usize = 40;

/// Serves an API of the active controller on a broker.
///
/// If this node is the active controller, `H` serves the request. Otherwise the request is forwarded.
pub(crate) struct Forwarded<H> {
    controllers: Arc<ControllerForwarder>,
    local_handler: Option<Arc<H>>,
}

impl<H> Forwarded<H> {
    /// `local_handler` creates the handler that serves requests while this node is the active controller.
    pub(crate) fn new(
        controllers: Arc<ControllerForwarder>,
        local_handler: impl FnOnce(Arc<dyn Quorum>) -> H,
    ) -> Self {
        let local_handler =
            controllers.active.access().quorum.clone().map(|quorum| Arc::new(local_handler(quorum)));
        Self { controllers, local_handler }
    }
}

impl<H: Handler<Request = R, Response = R::Response>, R: ControllerRequest> Handler for Forwarded<H> {
    type Request = R;
    type Response = R::Response;
    const VERSIONS: RangeInclusive<i16> = H::VERSIONS;

    /// Not `WorkClass::Long`, because such requests run with limited concurrency, and waiting for that limit
    /// could delay opening the connection to the controller, which all forwarded requests share.
    fn work(&self, _: RawRequest<'_>) -> WorkClass {
        WorkClass::Large
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: R) -> Reply<R::Response> {
        if let Some(refused) = request.check_on_arrival(ctx) {
            return refused;
        }
        let typed = TypedRequest { local_handler: self.local_handler.clone(), request: request.clone() };
        let result = self.controllers.forward(ctx.clone(), Box::new(typed));
        let result = result.map(|result| result.map(restore_type).map_err(ApiError::from));
        PendingChange::new(result).reply_to(request, ctx.api_version)
    }
}

impl ControllerForwarder {
    /// Sends a request on behalf of a client that has only caused it implicitly, such as the auto-creation of
    /// a topic. The controller applies the client's permissions and quotas.
    pub(crate) fn send_for<R: CommandRequest>(
        &self,
        client: &RequestContext,
        request: R,
    ) -> impl Future<Output = Result<R::Response, ErrorCode>> + Send + use<R> {
        let local_handler =
            self.active.access().quorum.clone().map(|quorum| Arc::new(OnController::<R>::new(quorum)));
        let ctx = RequestContext { api_key: R::KEY, api_version: *R::SUPPORTED.end(), ..client.clone() };
        self.forward(ctx, Box::new(TypedRequest { local_handler, request })).map_ok(restore_type)
    }

    fn forward(
        &self,
        ctx: RequestContext,
        request: Box<dyn AnyRequest>,
    ) -> BoxFuture<'static, ForwardResult> {
        let max_bytes = self.envelope_max_bytes();
        self.active
            .send_with_retries(ForwardedRequest { ctx, request, max_bytes, sender: self.active.clone() })
            .boxed()
    }

    /// Returns the maximum size of an Envelope's fields in bytes.
    fn envelope_max_bytes(&self) -> usize {
        self.request_max_bytes.saturating_sub(ENVELOPE_BYTES + self.active.access().peers.client_id.len())
    }
}

/// The active controller's response, or the reason why there is none.
type ForwardResult = Result<Box<dyn AnyResponse>, ErrorCode>;

fn restore_type<R: 'static>(response: Box<dyn AnyResponse>) -> R {
    *(response as Box<dyn Any>).downcast().expect("a request gets the response of its own API")
}

/// The steps of forwarding that depend on the API. All other steps are compiled only once.
trait AnyRequest: Send + Sync {
    fn changes_metadata(&self) -> bool;

    /// Returns `None` if this node is not a controller.
    fn serve_locally(&self, ctx: &RequestContext) -> Option<Reply<ForwardResult>>;

    fn to_envelope(&self, ctx: &RequestContext) -> Result<EnvelopeRequest, EncodeError>;

    fn decode_response(&self, version: i16, body: Bytes) -> Result<ForwardResult, DecodeError>;
}

/// A request, and the handler that serves it while this node is the active controller.
struct TypedRequest<H: Handler> {
    local_handler: Option<Arc<H>>,
    request: H::Request,
}

impl<H: Handler<Request = R, Response = R::Response>, R: ControllerRequest> AnyRequest for TypedRequest<H> {
    fn changes_metadata(&self) -> bool {
        R::CHANGES_METADATA
    }

    fn serve_locally(&self, ctx: &RequestContext) -> Option<Reply<ForwardResult>> {
        Some(serve(self.local_handler.as_deref()?, ctx, self.request.clone()).map(reject_not_controller::<R>))
    }

    fn to_envelope(&self, ctx: &RequestContext) -> Result<EnvelopeRequest, EncodeError> {
        envelope(ctx, &self.request)
    }

    fn decode_response(&self, version: i16, body: Bytes) -> Result<ForwardResult, DecodeError> {
        decode_inner_response::<R>(version, body).map(reject_not_controller::<R>)
    }
}

/// A client's request in the form that [`ActiveController`] can send and retry.
struct ForwardedRequest {
    ctx: RequestContext,
    request: Box<dyn AnyRequest>,
    /// Maximum size of the Envelope's fields in bytes.
    max_bytes: usize,
    sender: ActiveController,
}

impl ActiveControllerCall for ForwardedRequest {
    type Response = Box<dyn AnyResponse>;

    fn channel(&self) -> Channel {
        Channel::Clients
    }

    fn changes_metadata(&self) -> bool {
        self.request.changes_metadata()
    }

    fn submit_local(&self, _: &dyn Quorum) -> BoxFuture<'static, ForwardResult> {
        match self.request.serve_locally(&self.ctx) {
            Some(Reply::Now(answer)) => ready(answer).boxed(),
            Some(Reply::Later { answer, .. }) => answer,
            Some(Reply::None | Reply::NoneLater(_) | Reply::Close(_)) => {
                ready(Err(ErrorCode::UNKNOWN_SERVER_ERROR)).boxed()
            }
            None => ready(Err(ErrorCode::NOT_CONTROLLER)).boxed(),
        }
    }

    async fn send_remote(&self, peer: &Peer) -> Result<ForwardResult, PeerError> {
        let node = self.sender.access();
        let envelope =
            relay::sign_envelope(self.request.to_envelope(&self.ctx)?, &node.newest.get(), node.node_id);
        let senders = envelope.request_principal.iter().chain(envelope.unknown_tagged_fields.values());
        let fields = senders.chain([&envelope.request_data, &envelope.client_host_address]);
        if fields.map(Bytes::len).sum::<usize>() > self.max_bytes {
            // The controller would react to an oversized Envelope by closing the connection, which the
            // forwarded requests of all clients share, and it would do so again on every retry.
            return Ok(Err(ErrorCode::MESSAGE_TOO_LARGE));
        }
        let (_, response) = peer.request::<EnvelopeRequest>(0..=0, |_| envelope).await?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => {
                let body = response.response_data.unwrap_or_default();
                Ok(self.request.decode_response(self.ctx.api_version, body)?)
            }
            ErrorCode::NOT_CONTROLLER => Ok(Err(ErrorCode::NOT_CONTROLLER)),
            code => {
                let key = self.ctx.api_key;
                let version = self.ctx.api_version;
                warn!("{peer:?} refused a forwarded request, API key {key} version {version}: {code}");
                Ok(Err(code))
            }
        }
    }
}

/// Returns the response, or NOT_CONTROLLER if its sender was not the active controller.
fn reject_not_controller<R: ControllerRequest>(response: R::Response) -> ForwardResult {
    if has_not_controller(&response) { Err(ErrorCode::NOT_CONTROLLER) } else { Ok(erase(response)) }
}

/// Puts a client's request into an Envelope, in the version that the client used.
fn envelope<R: Request>(ctx: &RequestContext, request: &R) -> Result<EnvelopeRequest, EncodeError> {
    let client_id = ctx.client_id.as_ref().map(ottla_codec::StrBytes::as_str);
    Ok(envelope_around(ctx, encode_request(ctx.api_version, CORRELATION_ID, client_id, request)?))
}

/// Wraps an encoded request, without its length prefix, together with the identity of its client.
fn envelope_around(ctx: &RequestContext, mut frame: Bytes) -> EnvelopeRequest {
    frame.advance(PREFIX);
    let address = match ctx.peer.ip().to_canonical() {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    };
    EnvelopeRequest::default()
        .with_request_data(frame)
        .with_request_principal(Some(ctx.principal.encode()))
        .with_client_host_address(address)
        .with_unknown_tagged_fields(ctx.relays.iter().map(|node| (RelaySender::TAG, node.encode())).collect())
}

/// Takes the inner response out of an Envelope response.
fn decode_inner_response<R: Request>(version: i16, mut body: Bytes) -> Result<R::Response, DecodeError> {
    if header::parse_response(R::KEY, version, &mut body)? != CORRELATION_ID {
        return Err(DecodeError::Head("it answers another request"));
    }
    decode_response(R::KEY, version, &mut body)
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        decode, encode_response,
        messages::{CreateTopicsRequest, CreateTopicsResponse},
    };

    use super::*;
    use crate::testing::context;

    #[test]
    fn envelope_holds_request_principal_and_address() {
        let mut ctx = context(19, 5);
        ctx.client_id = Some("me".into());
        ctx.principal = ottla_security_core::Principal::user("ann");
        let request = CreateTopicsRequest::default().with_timeout_ms(5);
        let mut envelope = envelope(&ctx, &request).expect("it encodes");
        let head = header::parse(&mut envelope.request_data).expect("a head");
        assert_eq!((head.key, head.version, head.client_id.as_deref()), (19, 5, Some("me")));
        let inner: CreateTopicsRequest = decode(19, 5, &mut envelope.request_data).expect("a body");
        assert_eq!(inner.timeout_ms, 5);
        let bytes = b"\0\0\x05User\x04ann\0\0";
        assert_eq!(envelope.request_principal.as_deref(), Some(&bytes[..]));
        assert_eq!(*envelope.client_host_address, [127, 0, 0, 1]);
    }

    #[test]
    fn decodes_the_answer_in_the_clients_version() {
        let response = CreateTopicsResponse::default().with_throttle_time_ms(3);
        let frame = encode_response(19, 5, CORRELATION_ID, &response).expect("it encodes");
        let open = |from| decode_inner_response::<CreateTopicsRequest>(5, frame.slice(from..));
        assert_eq!(open(PREFIX).expect("it decodes"), response);
        assert!(open(PREFIX + 1).is_err());
    }
}
