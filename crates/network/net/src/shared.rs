//! State that the connections of a listener share, and the scheduling of expensive calls (docs/adr/0029).
//!
//! A call hands one request frame to the service that handles Kafka's APIs, which first estimates its cost as
//! a [`WorkClass`]. An expensive call would delay every other connection on its Tokio worker, so it runs with
//! `block_in_place`. To limit the number of threads and the memory that such calls use, the connection first
//! gets a permit with [`ListenerState::acquire_permit`], and then makes the call with
//! [`ListenerState::call`]:
//!
//! - `Quick` and `Query` calls take milliseconds at most, so they run on the worker, without a permit.
//! - `Authentication` calls hold their permit until they end.
//! - `Large` calls (large client requests) and `Cluster` calls (the same from other nodes) hold it for at
//!   most [`PERMIT_HOLD_MAX`].
//! - `Long` calls, such as ListGroups, have the same time limit. Because their responses grow with the node's
//!   state, they also wait until the memory budget for unsent responses has free capacity.

use std::{sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture, future::poll_fn};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::JoinHandle,
    time::sleep,
};

use crate::{
    CallOutcome, Frame, Limits, WorkClass,
    any_session::{AnySession, OpenSession},
    blocking::{block_in_place, block_in_place_if},
    memory::RequestMemory,
    response_memory::ResponseMemory,
};

/// Maximum number of concurrent calls of one kind on a listener. Further calls wait without occupying a
/// thread. For TLS handshakes, `WorkClass::Large` and `WorkClass::Cluster`, the limit is the number of
/// workers if that is higher.
pub(crate) const BLOCKING_MAX: usize = 4;
/// Time after which a large or long call releases its permit even if it is still running. Otherwise a few
/// calls that wait for a hung disk would block all others.
const PERMIT_HOLD_MAX: Duration = Duration::from_secs(1);

/// Callback that is called with the id of each connection that has ended.
pub(crate) type OnClose = Arc<dyn Fn(u64) + Send + Sync>;

pub(crate) struct ListenerState {
    pub(crate) open_session: OpenSession,
    pub(crate) on_close: OnClose,
    pub(crate) limits: Limits,
    pub(crate) memory: Arc<RequestMemory>,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) permits: CallPermits,
    /// True once the listener is closing. A notification that leaves the value false comes from
    /// `Server::end_waiting_requests`, and closes only the connections with a request that waits for its
    /// response. One channel carries both signals, so that a waiting request has to register only one waker.
    pub(crate) draining: watch::Receiver<bool>,
}

/// Permits for calls that run off the worker threads. Each kind of work has its own semaphore, so that it
/// never waits behind another kind.
pub(crate) struct CallPermits {
    /// For steps of TLS handshakes that may verify certificates.
    pub(crate) handshakes: Arc<Semaphore>,
    authentications: Arc<Semaphore>,
    large: Arc<Semaphore>,
    cluster: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

impl CallPermits {
    pub(crate) fn new() -> Self {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let permits = |count: usize| Arc::new(Semaphore::new(count.max(BLOCKING_MAX)));
        Self {
            handshakes: permits(workers),
            // 0 selects the minimum, `BLOCKING_MAX`.
            authentications: permits(0),
            large: permits(workers),
            cluster: permits(workers),
            long: permits(0),
        }
    }
}

impl ListenerState {
    /// Waits until a call may start. The caller must keep the returned guard until the call ends.
    pub(crate) async fn acquire_permit(&self, work: WorkClass) -> CallPermit {
        match work {
            WorkClass::Quick | WorkClass::Query => CallPermit::Free,
            WorkClass::Authentication => {
                CallPermit::Held { _permit: self.permits.authentications.clone().acquire_owned().await.ok() }
            }
            WorkClass::Large => turn(&self.permits.large, None).await,
            WorkClass::Cluster => turn(&self.permits.cluster, None).await,
            WorkClass::Long => turn(&self.permits.long, Some(&self.responses)).await,
        }
    }

    /// Calls the service. Unless the work is quick, the worker's other tasks are first handed to another
    /// thread. For large and long requests, the same applies to each poll of the response's future.
    pub(crate) fn call(&self, session: &mut dyn AnySession, frame: Bytes, work: WorkClass) -> CallOutcome {
        let outcome = block_in_place_if(!work.is_quick(), || session.call(frame));
        match work {
            WorkClass::Quick | WorkClass::Query | WorkClass::Authentication => outcome,
            WorkClass::Large | WorkClass::Cluster => outcome.map_later(|mut response| {
                poll_fn(move |context| block_in_place(|| response.poll_unpin(context))).boxed()
            }),
            WorkClass::Long => outcome.map_later(|response| {
                finish_with_permits(response, self.permits.long.clone(), self.responses.clone()).boxed()
            }),
        }
    }
}

/// Waits for a permit, and then for free capacity in `responses`. The permit is released when the returned
/// guard is dropped, or after [`PERMIT_HOLD_MAX`] at the latest.
async fn turn(semaphore: &Arc<Semaphore>, responses: Option<&ResponseMemory>) -> CallPermit {
    let permit = semaphore.clone().acquire_owned().await;
    if let Some(responses) = responses {
        responses.wait_for_capacity().await;
    }
    CallPermit::Limited(tokio::spawn(async move {
        sleep(PERMIT_HOLD_MAX).await;
        drop(permit);
    }))
}

/// A guard that holds the permit of a running call.
pub(crate) enum CallPermit {
    /// The call needs no permit.
    Free,
    /// The call has a permit until it ends.
    Held { _permit: Option<OwnedSemaphorePermit> },
    /// This task holds the permit, at most for [`PERMIT_HOLD_MAX`].
    Limited(JoinHandle<()>),
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        if let Self::Limited(task) = self {
            task.abort();
        }
    }
}

/// Drives the response future of a long request to completion. Each poll needs a permit, because any of them
/// may be the one that builds the response.
async fn finish_with_permits(
    mut response: BoxFuture<'static, Option<Frame>>,
    semaphore: Arc<Semaphore>,
    responses: Arc<ResponseMemory>,
) -> Option<Frame> {
    loop {
        let permit = turn(&semaphore, Some(&responses)).await;
        let step = poll_fn(|context| Poll::Ready(block_in_place(|| response.poll_unpin(context)))).await;
        drop(permit);
        if let Poll::Ready(frame) = step {
            return frame;
        }
        // The poll above has registered this task's waker, so sleep without a permit until the response can
        // make progress.
        futures::pending!();
    }
}

/// Completes when shutdown begins.
pub(crate) async fn drain_begins(draining: &mut watch::Receiver<bool>) {
    let _ = draining.wait_for(|draining| *draining).await;
}

/// Waits until shutdown begins (returns true), or until the waiting requests must be canceled (returns
/// false).
pub(crate) async fn interruption(draining: &mut watch::Receiver<bool>) -> bool {
    let has_begun = *draining.borrow();
    has_begun || draining.changed().await.is_err() || *draining.borrow()
}
