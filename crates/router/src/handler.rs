//! The trait that each API implements, and the replies of its handler.

use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{Encodable, EncodeError, ErrorCodes, Request};
use ottla_net::{Frame, NextRequest, WorkClass, blocking::ComputationLimiter};

use crate::{Authorization, RawRequest, RequestContext, Throttled, work::MAX_INLINE_ENTRIES};

/// Size in bytes from which a response is encoded off the Tokio worker threads.
const LARGE_RESPONSE: usize = 1 << 20;

/// Limits how many large responses are encoded concurrently.
static LARGE_RESPONSES: ComputationLimiter = ComputationLimiter::new();

/// The reply to a request.
///
/// A reply has two stages. The first one ends when [`Handler::handle`] returns. By then, the order of the
/// request's effects is fixed. The second stage may overlap with later requests of the connection, unless
/// [`before_next_request`] prevents that. Responses are always sent in the order of the requests (ADR 0003).
///
/// [`before_next_request`]: Self::before_next_request
pub enum Reply<R> {
    /// The response is ready.
    Now(R),
    /// The response is not ready yet.
    Later {
        /// The future response.
        answer: BoxFuture<'static, R>,
        /// Memory in bytes that the reply holds meanwhile. `None` if it keeps slices of the request's frame.
        holds: Option<usize>,
        /// Time at which the next request of the connection is served.
        next: NextRequest,
    },
    /// No response (acks=0).
    None,
    /// No response, but the effects come later. The connection's next request waits for them. If the future
    /// returns a reason, the connection is closed.
    NoneLater(BoxFuture<'static, Result<(), String>>),
    /// No response. The connection is closed, and this reason is logged.
    Close(String),
}

impl<R: 'static> Reply<R> {
    /// Returns a reply with a future response. The future may keep slices of the request's frame.
    pub fn later(answer: impl Future<Output = R> + Send + 'static) -> Self {
        Self::Later { answer: answer.boxed(), holds: None, next: NextRequest::AtOnce }
    }

    /// Declares that the reply keeps no slice of the request's frame, so that the frame can be freed, and
    /// that it holds `bytes` of memory instead.
    #[must_use]
    pub fn holding(self, bytes: usize) -> Self {
        match self {
            Self::Later { answer, next, .. } => Self::Later { answer, holds: Some(bytes), next },
            now => now,
        }
    }

    /// Delays the connection's next request until this response has been sent, so that it sees the effects of
    /// this request. Earlier requests are not affected.
    #[must_use]
    pub fn before_next_request(self) -> Self {
        self.with_next(NextRequest::WhenAnswered)
    }

    /// Sets when the next request of the connection is served. Has no effect on a ready response.
    pub(crate) fn with_next(self, next: NextRequest) -> Self {
        match self {
            Self::Later { answer, holds, .. } => Self::Later { answer, holds, next },
            now => now,
        }
    }

    /// Converts the response with `then`.
    pub(crate) fn map<T: 'static>(self, then: impl FnOnce(R) -> T + Send + 'static) -> Reply<T> {
        match self {
            Self::Now(answer) => Reply::Now(then(answer)),
            Self::Later { answer, holds, next } => {
                Reply::Later { answer: answer.map(then).boxed(), holds, next }
            }
            Self::None => Reply::None,
            Self::NoneLater(done) => Reply::NoneLater(done),
            Self::Close(reason) => Reply::Close(reason),
        }
    }
}

/// The handler of one API. Its line in the dispatch table constructs it with all its dependencies.
pub trait Handler: Send + Sync + 'static {
    /// The request. One type covers all versions.
    type Request: Request;
    /// The response. One type covers all versions.
    type Response: IntoFrame + Throttled + Send + 'static;
    /// The supported versions.
    const VERSIONS: RangeInclusive<i16>;
    /// The lowest version in ApiVersions. As in Kafka, some APIs advertise versions that they do not support,
    /// because some clients expect them.
    const ADVERTISED_FROM: i16 = *Self::VERSIONS.start();
    /// False if client quotas do not apply to the API, because its requests coordinate the cluster or set up
    /// a connection.
    const HAS_QUOTAS: bool = true;
    /// True if the work grows only with the size of the request, and not with the node's state. Small
    /// requests of such APIs are served directly on the Tokio worker threads, and never queue behind long
    /// ones. This is the default for APIs without quotas, because requests that coordinate the cluster must
    /// not be delayed.
    const IS_LINEAR: bool = !Self::HAS_QUOTAS;

    /// Returns the work that a request may cause.
    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        if Self::IS_LINEAR { request.work_by_entries(MAX_INLINE_ENTRIES) } else { WorkClass::Long }
    }

    /// Checks what the client may do, before [`handle`](Self::handle) gets the request. Only called if there
    /// is an authorizer.
    ///
    /// Removes the parts of the request that the client is not authorized for. Their errors must not reveal
    /// whether a resource exists if the client may not describe it.
    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response>;

    /// Handles a request. May lock a partition and write to its log, but never waits for other nodes or
    /// clients.
    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response>;
}

/// The reason for closing a connection if the authorization has removed a part of a request with acks=0.
const PARTLY_REFUSED: &str = "a topic is unknown or not authorized, and acks=0 allows no response";

/// Authorizes a request, then handles what is left.
pub(crate) fn serve<H: Handler>(
    handler: &H,
    ctx: &RequestContext,
    mut request: H::Request,
) -> Reply<H::Response> {
    if ctx.authorizer.is_none() {
        return handler.handle(ctx, request);
    }
    match handler.authorize(ctx, &mut request) {
        Authorization::Open | Authorization::InHandler | Authorization::Pass => handler.handle(ctx, request),
        Authorization::Refuse(reply) => reply,
        Authorization::Partial(add) => match handler.handle(ctx, request) {
            // There is no other way to report an error to a client that expects no response (acks=0).
            Reply::None => Reply::Close(PARTLY_REFUSED.into()),
            Reply::NoneLater(done) => Reply::NoneLater(done.map(|_| Err(PARTLY_REFUSED.into())).boxed()),
            reply => reply.map(add),
        },
    }
}

/// A response that can be encoded. Its error codes are counted before encoding.
pub trait IntoFrame: ErrorCodes {
    /// Encodes the whole frame, with length prefix and response header.
    ///
    /// # Errors
    /// If the version cannot encode a field of the response.
    fn into_frame(self, key: i16, version: i16, correlation_id: i32) -> Result<Frame, EncodeError>;
}

impl<T: Encodable + ErrorCodes> IntoFrame for T {
    fn into_frame(self, key: i16, version: i16, correlation_id: i32) -> Result<Frame, EncodeError> {
        let is_large = self.compute_size(version).is_ok_and(|size| size >= LARGE_RESPONSE);
        encode_off_worker_if(is_large, &|| ottla_codec::encode_response(key, version, correlation_id, &self))
    }
}

/// Encodes a response. A large one is encoded off the Tokio worker thread, so that it does not delay other
/// connections.
fn encode_off_worker_if(
    is_large: bool,
    encode: &dyn Fn() -> Result<Bytes, EncodeError>,
) -> Result<Frame, EncodeError> {
    let bytes = if is_large { LARGE_RESPONSES.run(encode) } else { encode() };
    bytes.map(Frame::from)
}
