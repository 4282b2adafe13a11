//! Requests that only the active controller can serve, and their handler on a controller.
//!
//! [`OnController`] serves any API whose request maps to a single controller command. A controller that is
//! not active responds with NOT_CONTROLLER, so that the sender tries another one. On brokers,
//! [`Forwarded`](crate::controllers::Forwarded) wraps the same handler and finds the active controller.

use std::{
    future::{pending, poll_fn},
    marker::PhantomData,
    task::Poll,
};

use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{ErrorCodes, Request};
use ottla_controller_core::{Controller, Metered, RequestSender, WithSender};
use ottla_membership::quorum;
use ottla_state_machine::CoreRequest;

use crate::{Throttled, access::denied::denied, prelude::*};

/// A request that only the active controller can answer. Brokers forward such requests (KIP-590).
pub(crate) trait ControllerRequest:
    Request<Response: ErrorCodes + Throttled + Send + Sync + 'static> + Clone + Send + Sync + 'static
{
    /// The supported versions.
    const SUPPORTED: RangeInclusive<i16>;
    /// First version whose clients know THROTTLING_QUOTA_EXCEEDED. `None` if the request neither creates nor
    /// deletes partitions (KIP-599).
    const QUOTA_ERRORS_FROM: Option<i16> = None;
    /// False if the metadata image does not show the request's effect. If true, a broker sends the response
    /// only after its own image has the change.
    const CHANGES_METADATA: bool = true;
    /// The operation on the cluster resource that the client must be authorized for.
    const REQUIRED_OPERATION: Operation = Operation::Alter;

    /// Authorizes the request against the cluster. Requests about individual resources override this to
    /// authorize those instead.
    fn authorize(&mut self, ctx: &RequestContext) -> Authorization<Self::Response> {
        Authorization::require(ctx, Self::REQUIRED_OPERATION, Resource::CLUSTER, |code| {
            self.refuse(ctx.api_version, &denied(code))
        })
    }

    /// Returns a reply if the node that receives the request must neither forward nor execute it. The
    /// controller repeats this check.
    fn check_on_arrival(&self, _: &RequestContext) -> Option<Reply<Self::Response>> {
        None
    }

    /// Returns an error if [`OnController`] must reject the request instead of submitting it.
    fn precheck(&self, _: &RequestContext) -> Option<ApiError> {
        // Kafka's controller does not start a request whose timeout has already expired.
        (self.time_limit() == Some(Duration::ZERO)).then(|| ErrorCode::REQUEST_TIMED_OUT.into())
    }

    /// Returns the response that refuses the whole request.
    fn refuse(&self, version: i16, error: &ApiError) -> Self::Response;

    /// Returns the time after which the client gets REQUEST_TIMED_OUT. The controller may still make the
    /// change.
    fn time_limit(&self) -> Option<Duration> {
        None
    }
}

/// A [`ControllerRequest`] that maps to a single controller command.
pub(crate) trait CommandRequest:
    ControllerRequest + CoreRequest<Controller, Output = <Self as Request>::Response>
{
}

impl<R: ControllerRequest + CoreRequest<Controller, Output = <R as Request>::Response>> CommandRequest for R {}

/// A pending decision of the controller or its quorum.
///
/// The only reply that a handler can make from a pending change is one that delays the connection's next
/// request, which guarantees that the client's next request sees the change. Kafka gives the same guarantee,
/// because it serves one request per connection at a time (ADR 0017).
pub(crate) struct PendingChange<T>(BoxFuture<'static, Result<T, ApiError>>);

impl<T: Send + 'static> PendingChange<T> {
    pub(crate) fn new(result: impl Future<Output = Result<T, ApiError>> + Send + 'static) -> Self {
        Self(result.boxed())
    }

    /// Calls `callback` with the result when it arrives.
    pub(crate) fn inspect(self, callback: impl FnOnce(&Result<T, ApiError>) + Send + 'static) -> Self {
        Self(self.0.inspect(callback).boxed())
    }

    /// Returns a reply whose response `respond` builds from the result. The connection's next request waits
    /// for this response.
    pub(crate) fn reply<R: Send + 'static>(
        self,
        respond: impl FnOnce(Result<T, ApiError>) -> R + Send + 'static,
    ) -> Reply<R> {
        Reply::later(self.0.map(respond)).before_next_request()
    }

    /// Returns the reply to `request`: the controller's response, or an error response if the change fails or
    /// the request times out.
    pub(crate) fn reply_to<R: ControllerRequest<Response = T>>(self, request: R, version: i16) -> Reply<T> {
        let mut decision = self.0;
        let mut timer = timer(request.time_limit());
        let response = poll_fn(move |cx| {
            let result = match decision.poll_unpin(cx) {
                Poll::Pending => timer.poll_unpin(cx).map(Err),
                decided => decided,
            };
            result.map(|result| result.unwrap_or_else(|error| request.refuse(version, &error)))
        });
        Reply::later(response).before_next_request()
    }
}

/// Resolves to REQUEST_TIMED_OUT after `limit`. Unlike Tokio's generic `timeout`, it is compiled only once
/// for all APIs.
fn timer(limit: Option<Duration>) -> BoxFuture<'static, ApiError> {
    let Some(limit) = limit else { return pending().boxed() };
    Box::pin(async move {
        tokio::time::sleep(limit).await;
        ErrorCode::REQUEST_TIMED_OUT.into()
    })
}

/// Returns the sender of a request, for the audit log.
pub(crate) fn request_sender(ctx: &RequestContext) -> Arc<RequestSender> {
    let address = ctx.peer.ip().to_canonical();
    let client_id = ctx.client_id().to_owned();
    Arc::new(RequestSender {
        principal: ctx.principal.clone(),
        address,
        client_id,
        relays: ctx.relays.clone(),
    })
}

/// Submits a client's request to this node's controller. See [`quorum::submit`].
pub(crate) fn submit<Q: CoreRequest<Controller>>(
    quorum: &dyn Quorum,
    ctx: &RequestContext,
    request: Q,
) -> PendingChange<Q::Output> {
    PendingChange::new(quorum::submit(quorum, WithSender { request, sender: request_sender(ctx) }))
}

/// Serves an API by submitting its request to this node's controller as a single command.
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
    const HAS_QUOTAS: bool = !matches!(R::REQUIRED_OPERATION, Operation::ClusterAction);

    fn authorize(&self, ctx: &RequestContext, request: &mut R) -> Authorization<R::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, ctx: &RequestContext, request: R) -> Reply<R::Response> {
        if let Some(refused) = request.check_on_arrival(ctx) {
            return refused;
        }
        if let Some(error) = request.precheck(ctx) {
            return Reply::Now(request.refuse(ctx.api_version, &error));
        }
        let supports_quota_error = R::QUOTA_ERRORS_FROM.map(|version| ctx.api_version >= version);
        let client = supports_quota_error.and_then(|knows| ctx.requester(knows));
        submit(&*self.quorum, ctx, Metered { request: request.clone(), client })
            .reply_to(request, ctx.api_version)
    }
}
