//! Tracks which controller is active across the retries of one request.
//!
//! This code does not depend on the request type, so all types share it.

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use ottla_net::peer::Peer;
use ottla_raft::Status;
use ottla_types::{ErrorCode, NodeId};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::{
    Channel, ControllerAddress,
    active::{Inner, RETRY},
};
use crate::quorum::Quorum;

/// How long a deposed controller may still respond to a client's request. After that, the request is sent to
/// the successor although it may already have taken effect, as Kafka does after a lost connection.
const DEPOSED_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// The destination of the next attempt.
pub(super) enum Target<'a> {
    /// This node is the active controller.
    Here(&'a dyn Quorum),
    /// Another node is the active controller.
    Peer(ControllerAddress, Peer),
    /// No active controller is known.
    Unknown,
}

/// The retry state of one request.
pub(super) struct RetryState<'a> {
    inner: &'a Inner,
    channel: Channel,
    /// Deadline for all attempts.
    pub(super) deadline: Instant,
    leader: watch::Receiver<Option<ControllerAddress>>,
    status: Option<watch::Receiver<Status>>,
}

impl<'a> RetryState<'a> {
    pub(super) fn new(inner: &'a Inner, channel: Channel) -> Self {
        let deadline = Instant::now() + channel.timeout();
        let status = inner.access.quorum.as_ref().map(|quorum| quorum.status());
        Self { inner, channel, deadline, leader: inner.access.leader.clone(), status }
    }

    /// Returns the destination of the next attempt, or `NOT_CONTROLLER` if no attempt can succeed any more.
    pub(super) fn target(&mut self) -> Result<Target<'a>, ErrorCode> {
        let address = self.leader.borrow_and_update().clone();
        if let Some(status) = &mut self.status {
            status.borrow_and_update();
        }
        if let Some(quorum) = self.inner.active_quorum() {
            // Fail if the quorum's driver has stopped, because its status will never change again.
            quorum.status().has_changed().map_err(|_| ErrorCode::NOT_CONTROLLER)?;
            return Ok(Target::Here(&**quorum));
        }
        let Some(address) = address.filter(|address| address.id != self.inner.access.node_id) else {
            return Ok(Target::Unknown);
        };
        let peer = self.inner.connection(self.channel, &address);
        Ok(Target::Peer(address, peer))
    }

    /// Completes when a controller other than `target` is active. A period without an active controller does
    /// not count, because `target` may win the election.
    pub(super) fn wait_until_replaced(&mut self, target: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            while self.leader.borrow_and_update().as_ref().is_none_or(|leader| leader.id == target)
                && self.inner.active_quorum().is_none()
            {
                tokio::select! {
                    Ok(()) = self.leader.changed() => {}
                    Some(Ok(())) = changed(self.status.as_mut()) => {}
                    else => std::future::pending().await,
                }
            }
            if self.channel == Channel::Clients {
                sleep(DEPOSED_GRACE_PERIOD).await;
            }
        })
    }

    /// Waits until the next attempt is due. Returns `NOT_CONTROLLER` at the deadline.
    pub(super) fn pause(&mut self) -> BoxFuture<'_, Result<(), ErrorCode>> {
        let Self { leader, status, deadline, .. } = self;
        let next_attempt = async move {
            tokio::select! {
                // After an error, the sender is gone and only the timer is left.
                Ok(()) = leader.changed() => {}
                Some(Ok(())) = changed(status.as_mut()) => {}
                () = sleep(RETRY) => {}
            }
        };
        timeout_at(*deadline, next_attempt).map(|ended| ended.map_err(|_| ErrorCode::NOT_CONTROLLER)).boxed()
    }
}

async fn changed<T>(watch: Option<&mut watch::Receiver<T>>) -> Option<Result<(), watch::error::RecvError>> {
    Some(watch?.changed().await)
}
