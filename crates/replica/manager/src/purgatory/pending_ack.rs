//! Pending acknowledgements. An append with acks=all may have to wait for replication, for a sync, or for
//! both. The request holds a [`PendingAck`], and the threads that finish these steps count them down on the
//! shared [`AckState`].

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, AtomicU8, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures::task::AtomicWaker;
use ottla_types::ErrorCode;

const PENDING: i32 = i32::MIN;

/// An append that is not acknowledged yet. Any thread can complete it.
#[derive(Debug)]
pub(crate) struct AckState {
    /// [`PENDING`], or the error code of the response.
    result: AtomicI32,
    /// Number of steps left: replication, sync.
    remaining: AtomicU8,
    /// True if only the sync is left.
    replicated: AtomicBool,
    waker: AtomicWaker,
}

impl AckState {
    pub(crate) fn new(remaining: u8) -> Arc<Self> {
        Arc::new(Self {
            result: AtomicI32::new(PENDING),
            remaining: AtomicU8::new(remaining),
            replicated: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        })
    }

    /// Records that all in-sync replicas have the append.
    pub(crate) fn set_replicated(&self) {
        self.replicated.store(true, Ordering::Release);
    }

    /// Completes one step. After the last one, the append is acknowledged.
    pub(crate) fn complete_step(&self) {
        if self.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.complete_with(ErrorCode::NONE);
        }
    }

    /// Completes the acknowledgement with this code. Only the first result counts.
    pub(crate) fn complete_with(&self, code: ErrorCode) {
        let done =
            self.result.compare_exchange(PENDING, i32::from(code.0), Ordering::AcqRel, Ordering::Acquire);
        if done.is_ok() {
            self.waker.wake();
        }
    }

    fn result(&self) -> Option<ErrorCode> {
        match self.result.load(Ordering::Acquire) {
            PENDING => None,
            code => Some(ErrorCode(code as i16)),
        }
    }
}

/// A pending acknowledgement, which becomes ready when the append may be acknowledged or has failed.
#[derive(Debug)]
#[must_use = "acks=all may be answered only when its pending acknowledgement is ready"]
pub struct PendingAck(pub(crate) Option<Arc<AckState>>);

impl PendingAck {
    /// An acknowledgement that has already succeeded.
    pub const DONE: Self = Self(None);

    pub(crate) fn failed(code: ErrorCode) -> Self {
        let pending = AckState::new(1);
        pending.complete_with(code);
        Self(Some(pending))
    }

    /// Returns the result: [`ErrorCode::NONE`] or an error. `None` if the append still waits.
    #[must_use]
    pub fn ready(&self) -> Option<ErrorCode> {
        self.0.as_ref().map_or(Some(ErrorCode::NONE), |pending| pending.result())
    }

    /// True if the append waits for no follower, but at most for this broker's disk.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.0.as_ref().is_none_or(|pending| pending.replicated.load(Ordering::Acquire))
    }

    /// Waits for the result without a timeout. The future can be dropped and created again.
    pub async fn done(&self) -> ErrorCode {
        let Some(pending) = &self.0 else { return ErrorCode::NONE };
        poll_fn(|cx| {
            if let Some(code) = pending.result() {
                return Poll::Ready(code);
            }
            pending.waker.register(cx.waker());
            // The result may have been set before the waker was registered.
            pending.result().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for all `pending_acks`, and returns their results. An append that is not replicated within
    /// `timeout` gets `REQUEST_TIMED_OUT`. As in Kafka, the timeout does not apply to this broker's own disk.
    ///
    /// The acknowledgements of one partition complete in order, so the last one is awaited first, and the
    /// task wakes only once.
    pub async fn wait_all(pending_acks: &[Self], timeout: Duration) -> Vec<ErrorCode> {
        // A single node never needs the timer, whose lock all workers share.
        if pending_acks
            .iter()
            .any(|pending_ack| pending_ack.ready().is_none() && !pending_ack.is_replicated())
        {
            let all = async {
                for pending_ack in pending_acks.iter().rev() {
                    pending_ack.done().await;
                }
            };
            let _ = tokio::time::timeout(timeout, all).await;
        }
        // These appends wait at most for the local sync, which has no timeout.
        for pending_ack in pending_acks.iter().rev().filter(|pending_ack| pending_ack.is_replicated()) {
            pending_ack.done().await;
        }
        pending_acks
            .iter()
            .map(|pending_ack| pending_ack.ready().unwrap_or(ErrorCode::REQUEST_TIMED_OUT))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timeout_limits_replication_but_not_the_disk() {
        let syncing = AckState::new(1);
        let replicating = AckState::new(1);
        syncing.set_replicated();
        let pending_acks = [PendingAck(Some(Arc::clone(&syncing))), PendingAck(Some(replicating))];
        let sync = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            syncing.complete_step();
        };
        let (results, ()) = tokio::join!(PendingAck::wait_all(&pending_acks, Duration::ZERO), sync);
        assert_eq!(results, [ErrorCode::NONE, ErrorCode::REQUEST_TIMED_OUT]);
    }
}
