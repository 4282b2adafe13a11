//! State that the connections of a listener share, and the threads for their long calls (docs/adr/0029).

use std::{sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture, future::poll_fn};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::JoinHandle,
    time::sleep,
};

use crate::{
    Frame, Limits, Outcome, Work,
    any_session::{AnySession, OpenSession},
    blocking::{block_in_place, block_in_place_if},
    memory::Memory,
    response_memory::ResponseMemory,
};

/// Maximum number of calls of one kind that run at the same time on a listener. Further ones wait, and use no
/// thread meanwhile. Large work gets one per worker, if that is more.
pub(crate) const BLOCKING_MAX: usize = 4;
/// Time after which a large or long call no longer counts against that maximum. It may wait for a hung disk.
const TURN: Duration = Duration::from_secs(1);

/// Gets the id of each connection that has ended.
pub(crate) type OnClose = Arc<dyn Fn(u64) + Send + Sync>;

pub(crate) struct ServerState {
    pub(crate) open_session: OpenSession,
    pub(crate) on_close: OnClose,
    pub(crate) limits: Limits,
    pub(crate) memory: Arc<Memory>,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) turns: Turns,
    /// True once the shutdown has begun. A notification with the value false ends the waiting requests. One
    /// channel serves both, so that a waiting request registers only once.
    pub(crate) draining: watch::Receiver<bool>,
}

/// Permits for calls that leave the workers. Each kind of work has its own, so that it never waits for
/// another.
pub(crate) struct Turns {
    /// For steps of TLS handshakes that may verify certificates.
    pub(crate) handshakes: Arc<Semaphore>,
    logins: Arc<Semaphore>,
    large: Arc<Semaphore>,
    cluster: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

impl Turns {
    pub(crate) fn new() -> Self {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let permits = |count: usize| Arc::new(Semaphore::new(count.max(BLOCKING_MAX)));
        Self {
            handshakes: permits(workers),
            logins: permits(0),
            large: permits(workers),
            cluster: permits(workers),
            long: permits(0),
        }
    }
}

impl ServerState {
    /// Waits until a call may begin. The call keeps the result until it ends.
    pub(crate) async fn turn(&self, work: Work) -> Turn {
        match work {
            Work::Quick | Work::Query => Turn::Free,
            Work::Login => Turn::Held { _permit: self.turns.logins.clone().acquire_owned().await.ok() },
            Work::Large => turn(&self.turns.large, None).await,
            Work::Cluster => turn(&self.turns.cluster, None).await,
            Work::Long => turn(&self.turns.long, Some(&self.responses)).await,
        }
    }

    /// Calls the service. Unless the work is quick, other connections move to another thread.
    pub(crate) fn call(&self, session: &mut dyn AnySession, frame: Bytes, work: Work) -> Outcome {
        let outcome = block_in_place_if(!work.is_quick(), || session.call(frame));
        match work {
            Work::Quick | Work::Query | Work::Login => outcome,
            Work::Large | Work::Cluster => outcome.map_later(|mut answer| {
                poll_fn(move |context| block_in_place(|| answer.poll_unpin(context))).boxed()
            }),
            Work::Long => outcome.map_later(|answer| {
                finish_in_turns(answer, self.turns.long.clone(), self.responses.clone()).boxed()
            }),
        }
    }
}

/// Waits for a permit, and for room in `responses`. The permit is returned with the result, or after
/// [`TURN`].
async fn turn(turns: &Arc<Semaphore>, responses: Option<&ResponseMemory>) -> Turn {
    let permit = turns.clone().acquire_owned().await;
    if let Some(responses) = responses {
        responses.room().await;
    }
    Turn::Limited(tokio::spawn(async move {
        sleep(TURN).await;
        drop(permit);
    }))
}

/// The right to run a call.
pub(crate) enum Turn {
    /// The call needs no permit.
    Free,
    /// The call has a permit until it ends.
    Held { _permit: Option<OwnedSemaphorePermit> },
    /// This task holds the permit, at most for [`TURN`].
    Limited(JoinHandle<()>),
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Self::Limited(task) = self {
            task.abort();
        }
    }
}

/// Finishes the response to a long request. Each step needs a turn, because any step may build it.
async fn finish_in_turns(
    mut answer: BoxFuture<'static, Option<Frame>>,
    turns: Arc<Semaphore>,
    responses: Arc<ResponseMemory>,
) -> Option<Frame> {
    loop {
        let turn = turn(&turns, Some(&responses)).await;
        let step = poll_fn(|context| Poll::Ready(block_in_place(|| answer.poll_unpin(context)))).await;
        drop(turn);
        if let Poll::Ready(frame) = step {
            return frame;
        }
        // The response's future has registered this task's waker.
        futures::pending!();
    }
}

/// Returns when the shutdown begins.
pub(crate) async fn drain_begins(draining: &mut watch::Receiver<bool>) {
    let _ = draining.wait_for(|draining| *draining).await;
}

/// Returns true when the shutdown has begun, or false when the waiting requests must end.
pub(crate) async fn interruption(draining: &mut watch::Receiver<bool>) -> bool {
    let has_begun = *draining.borrow();
    has_begun || draining.changed().await.is_err() || *draining.borrow()
}
