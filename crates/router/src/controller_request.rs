//! Requests for the active controller, and how a controller answers them.
//!
//! [`OnController`] serves an API that is one command for the controller. A controller that is not active
//! answers NOT_CONTROLLER, and the sender tries another one. On brokers,
//! [`Forwarded`](crate::controllers::Forwarded) wraps the same handler and finds the active controller.

use std::{
    future::{pending, poll_fn},
    marker::PhantomData,
    ops::RangeInclusive,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{ErrorCodes, Request};
use ottla_controller_core::{Asker, Controller, Metered, Requested};
use ottla_membership::quorum;
use ottla_security_core::acl::{Operation, Resource};
use ottla_state_machine::Ask;
use ottla_types::{ApiError, ErrorCode};

use crate::{Authorization, Handler, Quorum, Reply, RequestContext, Throttled, access::denied::denied};

/// A request that only the active controller can answer. Brokers forward such requests (KIP-590).
pub trait ControllerRequest:
    Request<Response: ErrorCodes + Throttled + Send + Sync + 'static> + Clone + Send + Sync + 'static
{
    /// False if the metadata image does not show the request's effect. If true, a broker sends the response
    /// only after its own image has the change.
    const CHANGES_METADATA: bool = true;
    /// Operation on the cluster that the client must be allowed to do.
    const NEEDS: Operation = Operation::Alter;

    /// Checks what the client may do. Requests about single resources check these instead of the cluster.
    fn authorize(&mut self, ctx: &RequestContext) -> Authorization<Self::Response> {
        Authorization::require(ctx, Self::NEEDS, Resource::CLUSTER, |code| {
            self.refuse(ctx.api_version, &denied(code))
        })
    }

    /// Returns the reason if Kafka cannot read the request, and closes the connection.
    fn malformed(&self) -> Option<&'static str> {
        None
    }

    /// Returns the response that refuses the whole request.
    fn refuse(&self, version: i16, error: &ApiError) -> Self::Response;

    /// Returns the time after which the client gets REQUEST_TIMED_OUT. The controller may still make the
    /// change.
    fn time_limit(&self) -> Option<Duration> {
        None
    }
}

/// A [`ControllerRequest`] that is one command for the controller.
pub trait CommandRequest: ControllerRequest + Ask<Controller, Answer = <Self as Request>::Response> {
    /// The supported versions.
    const SUPPORTED: RangeInclusive<i16>;
    /// First version whose clients know THROTTLING_QUOTA_EXCEEDED. `None` if the request neither creates nor
    /// deletes partitions (KIP-599).
    const QUOTA_ERRORS_FROM: Option<i16> = None;

    /// Returns the reason why the request is refused before the controller gets it.
    fn problem(&self, _: &RequestContext) -> Option<ApiError> {
        // Kafka's controller does not start a request whose time is over.
        (self.time_limit() == Some(Duration::ZERO)).then(|| ErrorCode::REQUEST_TIMED_OUT.into())
    }
}

/// A pending decision of the controller or its quorum.
///
/// A handler can turn a pending change only into a reply that delays the connection's next request. So the
/// client's next request sees the change. Kafka gives the same guarantee, because it serves one request of a
/// connection at a time (ADR 0017).
pub(crate) struct PendingChange<T>(BoxFuture<'static, Result<T, ApiError>>);

impl<T: Send + 'static> PendingChange<T> {
    pub(crate) fn new(answer: impl Future<Output = Result<T, ApiError>> + Send + 'static) -> Self {
        Self(answer.boxed())
    }

    /// Calls `look` with the answer when it comes.
    pub(crate) fn inspect(self, look: impl FnOnce(&Result<T, ApiError>) + Send + 'static) -> Self {
        Self(self.0.inspect(look).boxed())
    }

    /// Returns a reply with the response that `answer` makes. The connection's next request waits for this
    /// response.
    pub(crate) fn reply<R: Send + 'static>(
        self,
        answer: impl FnOnce(Result<T, ApiError>) -> R + Send + 'static,
    ) -> Reply<R> {
        Reply::later(self.0.map(answer)).before_next_request()
    }

    /// Returns the reply to `request`: the response, or a refusal if there is an error or the time limit is
    /// over.
    pub(crate) fn reply_to<R: ControllerRequest<Response = T>>(self, request: R, version: i16) -> Reply<T> {
        let mut decision = self.0;
        let mut timer = timer(request.time_limit());
        let response = poll_fn(move |cx| {
            let answer = match decision.poll_unpin(cx) {
                Poll::Pending => timer.poll_unpin(cx).map(Err),
                decided => decided,
            };
            answer.map(|answer| answer.unwrap_or_else(|error| request.refuse(version, &error)))
        });
        Reply::later(response).before_next_request()
    }
}

/// Ends with REQUEST_TIMED_OUT after the limit. Unlike tokio's `timeout`, it is compiled once for all APIs.
fn timer(limit: Option<Duration>) -> BoxFuture<'static, ApiError> {
    let Some(limit) = limit else { return pending().boxed() };
    Box::pin(async move {
        tokio::time::sleep(limit).await;
        ErrorCode::REQUEST_TIMED_OUT.into()
    })
}

/// Returns the sender of a request, for the audit log.
pub(crate) fn asker(ctx: &RequestContext) -> Arc<Asker> {
    let address = ctx.peer.ip().to_canonical();
    let client_id = ctx.client_id().to_owned();
    Arc::new(Asker { principal: ctx.principal.clone(), address, client_id, relays: ctx.relays.clone() })
}

/// Submits a client's question to this node's controller. See [`quorum::submit`].
pub(crate) fn submit<Q: Ask<Controller>>(
    quorum: &dyn Quorum,
    ctx: &RequestContext,
    question: Q,
) -> PendingChange<Q::Answer> {
    PendingChange::new(quorum::submit(quorum, Requested { question, asker: asker(ctx) }))
}

/// Serves an API whose request is one command for this node's controller.
pub(crate) struct OnController<R> {
    quorum: Arc<dyn Quorum>,
    request: PhantomData<fn(R)>,
}

impl<R> OnController<R> {
    pub(crate) fn new(quorum: Arc<dyn Quorum>) -> Self {
        Self { quorum, request: PhantomData }
    }
}

impl<R: CommandRequest> Handler for OnController<R> {
    type Request = R;
    type Response = R::Response;
    const VERSIONS: RangeInclusive<i16> = R::SUPPORTED;
    const HAS_QUOTAS: bool = !matches!(R::NEEDS, Operation::ClusterAction);

    fn authorize(&self, ctx: &RequestContext, request: &mut R) -> Authorization<R::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, ctx: &RequestContext, request: R) -> Reply<R::Response> {
        if let Some(reason) = request.malformed() {
            return Reply::Close(reason.into());
        }
        if let Some(error) = request.problem(ctx) {
            return Reply::Now(request.refuse(ctx.api_version, &error));
        }
        let knows_refusals = R::QUOTA_ERRORS_FROM.map(|version| ctx.api_version >= version);
        let client = knows_refusals.and_then(|knows| ctx.requester(knows));
        submit(&*self.quorum, ctx, Metered { question: request.clone(), client })
            .reply_to(request, ctx.api_version)
    }
}
