//! Sends requests to the active controller, on this node or another one.
//!
//! If this node is the active controller, the request is submitted directly, without a connection. Otherwise
//! it is sent to the active controller's listener. If that controller is no longer active, the request is
//! retried on its successor until the channel's timeout expires.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use ottla_metadata::ImageCell;
use ottla_metrics::Metrics;
use ottla_net::peer::{Connections, Peer, PeerError, PeerId, PeerOptions};
use ottla_types::{ErrorCode, NodeId};
use tokio::{sync::watch, time::timeout_at};
use tracing::{debug, warn};

use super::{
    Channel, ControllerAddress,
    retry::{RetryState, Target},
};
use crate::quorum::Quorum;

/// Delay before a retry, unless another controller becomes active sooner.
pub(super) const RETRY: Duration = Duration::from_millis(20);
/// Maximum size in bytes of the buffers that are kept for reuse by large responses. The rest are freed.
const KEPT_BUFFERS: usize = 4 << 20;

/// The components that [`ActiveController`] needs to find the active controller.
pub struct ControllerAccess {
    /// Id of this node.
    pub node_id: NodeId,
    /// The metadata quorum, if this node is a controller.
    pub quorum: Option<Arc<dyn Quorum>>,
    /// Address of the active controller, if that is another node.
    pub leader: watch::Receiver<Option<ControllerAddress>>,
    /// Settings for connections.
    pub peers: PeerOptions,
    /// The metadata image that this node has applied.
    pub image: Arc<ImageCell>,
    /// The newest committed image that this node has, applied or not.
    pub newest: Arc<ImageCell>,
    /// Returns the level of `kraft.version`.
    pub kraft_version: KRaftVersion,
    /// Metrics of this node.
    pub metrics: Arc<Metrics>,
}

/// Returns the level of `kraft.version` that this node knows. The level is part of raft's state, not of the
/// metadata image.
pub type KRaftVersion = Arc<dyn Fn() -> i16 + Send + Sync>;

/// Sends requests to the active controller. Clones share the connections.
#[derive(Clone)]
pub struct ActiveController(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub(super) access: ControllerAccess,
    connections: Connections<Channel>,
}

/// A request for the active controller, which is retried if the response is `NOT_CONTROLLER`.
pub trait ActiveControllerCall: Send + Sync + 'static {
    /// The response.
    type Response: Send + 'static;

    /// The connection that the request uses.
    fn channel(&self) -> Channel;

    /// True if the response must be delayed until this node's image reflects the change.
    fn changes_metadata(&self) -> bool;

    /// Submits the request to this node's controller. It is queued before this method returns.
    fn submit_local(&self, quorum: &dyn Quorum) -> BoxFuture<'static, Result<Self::Response, ErrorCode>>;

    /// Sends the request to the controller on another node. The inner error comes from that controller.
    fn send_remote(
        &self,
        peer: &Peer,
    ) -> impl Future<Output = Result<Result<Self::Response, ErrorCode>, PeerError>> + Send;
}

impl ActiveController {
    /// Creates the sender. The first request opens a connection.
    #[must_use]
    pub fn new(access: ControllerAccess) -> Self {
        let connections = Connections::new(access.peers.clone(), KEPT_BUFFERS);
        Self(Arc::new(Inner { access, connections }))
    }

    /// Returns the components that this sender was created with.
    #[must_use]
    pub fn access(&self) -> &ControllerAccess {
        &self.0.access
    }

    /// Closes the connections to other controllers, which tells the active controller that this broker has
    /// stopped.
    pub fn close(&self) {
        self.0.connections.retain(|_| false);
    }

    /// Sends a request, and retries until an active controller responds.
    ///
    /// If this node is the active controller, the request is queued before this method returns, so that
    /// requests are processed in the order of the calls.
    ///
    /// # Errors
    /// `NOT_CONTROLLER` if no active controller was found in time. `REQUEST_TIMED_OUT` if the controller did
    /// not answer. `UNSUPPORTED_VERSION` if the controller does not support the request.
    pub fn send_with_retries<Q: ActiveControllerCall>(
        &self,
        call: Q,
    ) -> impl Future<Output = Result<Q::Response, ErrorCode>> + Send + use<Q> {
        let inner = self.0.clone();
        let local_response = inner.active_quorum().map(|quorum| call.submit_local(&**quorum));
        async move {
            match local_response {
                Some(local_response) => match local_response.await {
                    Err(ErrorCode::NOT_CONTROLLER) => inner.retry_until_answered(&call).await,
                    Ok(response) if call.changes_metadata() => {
                        inner.apply_newest().await;
                        Ok(response)
                    }
                    response => response,
                },
                None => inner.retry_until_answered(&call).await,
            }
        }
    }
}

impl Inner {
    /// Returns the quorum if this node is the active controller.
    pub(super) fn active_quorum(&self) -> Option<&Arc<dyn Quorum>> {
        self.access.quorum.as_ref().filter(|quorum| quorum.status().borrow().is_active)
    }

    /// Returns a channel's connection to a controller.
    pub(super) fn connection(&self, channel: Channel, at: &ControllerAddress) -> Peer {
        self.connections.to(channel, PeerId::Controller(at.id), &at.host, at.port)
    }

    /// Sends the request to whichever controller is active, and retries on `NOT_CONTROLLER` until the
    /// channel's timeout expires.
    async fn retry_until_answered<Q: ActiveControllerCall>(
        &self,
        call: &Q,
    ) -> Result<Q::Response, ErrorCode> {
        let mut retry = RetryState::new(self, call.channel());
        loop {
            let response = match retry.target()? {
                Target::Here(quorum) => call.submit_local(quorum).await,
                Target::Peer(address, peer) => {
                    let response = tokio::select! {
                        biased;
                        response = timeout_at(retry.deadline, call.send_remote(&peer)) => response,
                        () = retry.wait_until_replaced(address.id) => {
                            // Close the connection, so that later requests do not queue up behind this one.
                            peer.close();
                            continue;
                        }
                    };
                    let response = response.map_err(|_| ErrorCode::REQUEST_TIMED_OUT)?;
                    response.unwrap_or_else(|error| Err(code_of(&address, &error)))
                }
                Target::Unknown => Err(ErrorCode::NOT_CONTROLLER),
            };
            if response.is_ok() && call.changes_metadata() {
                self.catch_up().await;
            }
            if !matches!(response, Err(ErrorCode::NOT_CONTROLLER)) {
                return response;
            }
            retry.pause().await?;
        }
    }
}

/// Returns the error code for a request that got no response. `NOT_CONTROLLER` means that a retry may
/// succeed.
fn code_of(address: &ControllerAddress, error: &PeerError) -> ErrorCode {
    let ControllerAddress { id, host, port } = address;
    if matches!(error, PeerError::Unsupported { .. } | PeerError::Encode(_)) {
        warn!("The active controller, node {id} at {host}:{port}, does not support a request: {error}");
        return ErrorCode::UNSUPPORTED_VERSION;
    }
    debug!("The active controller, node {id} at {host}:{port}, did not answer: {error}");
    ErrorCode::NOT_CONTROLLER
}
