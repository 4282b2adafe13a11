//! Sends requests to the active controller, on this node or another one.
//!
//! If this node is the active controller, a request needs no connection. Otherwise the request goes to the
//! active controller's listener. A client's request is sent in an Envelope (KIP-590), a request of this node
//! without one. If the controller is not active any more, this node tries the next one until the time limit.
//!
//! Clients get the response to a change when the change is committed and this node's image has it. So clients
//! can use a topic as soon as its creation is answered.

mod auto_create;
mod catch_up;
mod forward;
mod search;

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use ottla_cluster::{connections::Connections, controller::ControllerAddress};
use ottla_coordinator::InternalTopic;
use ottla_metadata::ImageCell;
use ottla_metrics::Metrics;
use ottla_net::peer::{Peer, PeerError, PeerOptions};
use ottla_types::{ErrorCode, NodeId};
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout_at};
use tracing::{debug, warn};

use crate::{
    Quorum,
    controller_request::{Channel, CommandRequest, submit},
    log_once::LogOnce,
};
pub(crate) use forward::Forwarded;
use search::{Search, Target};

/// Parts that [`Controllers`] needs to find the active controller.
pub struct ControllerAccess {
    /// Id of this node.
    pub node_id: NodeId,
    /// The metadata quorum, if this node is a controller.
    pub quorum: Option<Arc<dyn Quorum>>,
    /// Address of the active controller, if that is another node.
    pub leader: watch::Receiver<Option<ControllerAddress>>,
    /// Settings for connections.
    pub peers: PeerOptions,
    /// `socket.request.max.bytes` of this node. Requests whose Envelope is longer are not forwarded.
    pub request_max_bytes: usize,
    /// The metadata image that this node has applied.
    pub image: Arc<ImageCell>,
    /// Returns the level of `kraft.version`.
    pub kraft_version: KRaftVersion,
    /// Counters of this node.
    pub metrics: Arc<Metrics>,
}

/// Returns the level of `kraft.version` that this node knows. The level is part of raft's state, not of the
/// metadata image.
pub type KRaftVersion = Arc<dyn Fn() -> i16 + Send + Sync>;

/// Sends requests to the active controller.
pub struct Controllers {
    inner: Arc<Inner>,
    /// Topics that are created with settings of their own.
    internal_topics: Vec<InternalTopic>,
    /// Names of topics that [`create_later`](Self::create_later) is creating.
    being_created: Mutex<HashSet<Arc<str>>>,
    /// Warnings about topics that cannot be created. Clients retry many times per second.
    warnings: LogOnce,
}

struct Inner {
    access: ControllerAccess,
    connections: Connections<Channel>,
}

/// Longest time to try registrations and heartbeats. After that, the caller sends a new request.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time to try any other request. Requests of clients have limits of their own, usually shorter.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Wait before the next attempt, unless another controller becomes active sooner.
const RETRY: Duration = Duration::from_millis(20);
/// Maximum size of the buffers that are kept for later large responses, in bytes. Further buffers are freed.
const KEPT_BUFFERS: usize = 4 << 20;

impl Channel {
    /// Returns the time limit of all attempts together.
    fn timeout(self) -> Duration {
        if self == Self::Membership { MEMBERSHIP_TIMEOUT } else { TIMEOUT }
    }

    /// Returns the time limit of one attempt. The attempt for a client may use the time of all attempts,
    /// because a repeated request could take effect twice. After the limit, the connection is closed.
    /// Otherwise later requests would wait behind the unanswered one.
    fn attempt_timeout(self) -> Duration {
        match self {
            Self::Membership => self.timeout() * 3 / 4,
            Self::Partitions => self.timeout() / 3,
            Self::Clients | Self::Topics => self.timeout(),
        }
    }
}

/// A request for the active controller. After the answer `NOT_CONTROLLER`, the request is sent again.
trait Question: Send + Sync + 'static {
    type Answer: Send + 'static;

    /// The connection that the request uses.
    fn channel(&self) -> Channel;

    /// True if the response waits until this node's image has the change.
    fn changes_metadata(&self) -> bool;

    /// Asks this node's controller, which gets the request before this method returns.
    fn ask_here(&self, quorum: &dyn Quorum) -> BoxFuture<'static, Result<Self::Answer, ErrorCode>>;

    /// Asks the controller on another node. The inner error is the controller's.
    fn ask_peer(
        &self,
        peer: &Peer,
    ) -> impl Future<Output = Result<Result<Self::Answer, ErrorCode>, PeerError>> + Send;
}

impl Controllers {
    /// Creates the sender. `internal_topics` has the settings of internal topics that it creates.
    #[must_use]
    pub fn new(access: ControllerAccess, internal_topics: Vec<InternalTopic>) -> Self {
        let connections = Connections::new(access.peers.clone(), KEPT_BUFFERS);
        Self {
            inner: Arc::new(Inner { access, connections }),
            internal_topics,
            being_created: Mutex::default(),
            warnings: LogOnce::default(),
        }
    }

    /// Returns the active controller, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.inner.access.quorum {
            Some(quorum) => quorum.status().borrow().leader,
            None => self.inner.access.leader.borrow().as_ref().map(|leader| leader.id),
        }
    }

    /// Returns a function that reads the current level of `kraft.version`.
    #[must_use]
    pub fn kraft_version(&self) -> KRaftVersion {
        self.inner.access.kraft_version.clone()
    }

    /// Sends a request of this node itself.
    ///
    /// # Errors
    /// `NOT_CONTROLLER` if no active controller was found in time. `REQUEST_TIMED_OUT` if the controller did
    /// not answer. `UNSUPPORTED_VERSION` if the controller does not support the request.
    pub fn send<R: CommandRequest>(
        &self,
        request: R,
    ) -> impl Future<Output = Result<R::Response, ErrorCode>> + Send + use<R> {
        self.find_answer(Own(request))
    }

    /// Closes the connections to other controllers. The active controller then knows that this broker has
    /// stopped.
    pub fn close(&self) {
        self.inner.connections.retain(|_| false);
    }

    /// Asks until an active controller answers. If this node is the active controller, it gets the request
    /// before this method returns. So requests keep the order of the calls.
    fn find_answer<Q: Question>(
        &self,
        question: Q,
    ) -> impl Future<Output = Result<Q::Answer, ErrorCode>> + Send + use<Q> {
        let inner = self.inner.clone();
        let here = inner.active_quorum().map(|quorum| question.ask_here(&**quorum));
        async move {
            match here {
                Some(here) => match here.await {
                    Err(ErrorCode::NOT_CONTROLLER) => inner.search(&question).await,
                    answer => answer,
                },
                None => inner.search(&question).await,
            }
        }
    }
}

impl Inner {
    /// Returns the quorum if this node is the active controller.
    fn active_quorum(&self) -> Option<&Arc<dyn Quorum>> {
        self.access.quorum.as_ref().filter(|quorum| quorum.status().borrow().is_active)
    }

    async fn search<Q: Question>(&self, question: &Q) -> Result<Q::Answer, ErrorCode> {
        let mut search = Search::new(self, question.channel());
        loop {
            let answer = match search.target()? {
                Target::Here(quorum) => question.ask_here(quorum).await,
                Target::Peer(address, peer) => {
                    let answer = timeout_at(search.deadline, question.ask_peer(&peer)).await;
                    let answer = answer.map_err(|_| ErrorCode::REQUEST_TIMED_OUT)?;
                    answer.unwrap_or_else(|error| Err(code_of(&address, &error)))
                }
                Target::Unknown => Err(ErrorCode::NOT_CONTROLLER),
            };
            if answer.is_ok() && question.changes_metadata() {
                self.catch_up().await;
            }
            if !matches!(answer, Err(ErrorCode::NOT_CONTROLLER)) {
                return answer;
            }
            search.pause().await?;
        }
    }
}

/// Returns the code for a request without a response. `NOT_CONTROLLER` means that another attempt may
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

/// A request of this node itself.
struct Own<R>(R);

impl<R: CommandRequest> Question for Own<R> {
    type Answer = R::Response;

    fn channel(&self) -> Channel {
        R::CHANNEL
    }

    fn changes_metadata(&self) -> bool {
        matches!(R::CHANNEL, Channel::Clients | Channel::Topics)
    }

    fn ask_here(&self, quorum: &dyn Quorum) -> BoxFuture<'static, Result<R::Response, ErrorCode>> {
        submit(quorum, self.0.clone()).code_only()
    }

    async fn ask_peer(&self, peer: &Peer) -> Result<Result<R::Response, ErrorCode>, PeerError> {
        let limit = R::CHANNEL.attempt_timeout();
        let (_, response) = peer.ask_within::<R>(limit, R::SUPPORTED, |_| self.0.clone()).await?;
        let elsewhere = R::is_not_controller(&response);
        Ok(if elsewhere { Err(ErrorCode::NOT_CONTROLLER) } else { Ok(response) })
    }
}
