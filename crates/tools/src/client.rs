//! Requests to a cluster, with the retries and timeouts of Kafka's admin client.

mod security;
mod settings;

use std::{
    io,
    ops::RangeInclusive,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use ottla_cluster::connections::{Address, Connections};
use ottla_net::peer::{Peer, PeerError};
use ottla_protocol::{
    Request, api,
    messages::{DescribeClusterRequest, DescribeClusterResponse},
};
use ottla_types::{ErrorCode, NodeId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) use settings::{Settings, config};

use crate::{console, exception::Exception};

/// Bytes of buffers for large responses that are kept for reuse.
const KEPT_BUFFERS: usize = 64 << 20;
/// First wait before a request is sent again. The wait doubles each time, up to [`MAX_BACKOFF`].
const BACKOFF: Duration = Duration::from_millis(100);
/// Longest wait before a request is sent again.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// A connection to a cluster.
#[derive(Debug)]
pub(crate) struct Client {
    connections: Connections<NodeId>,
    /// The servers of `bootstrap.servers` or `bootstrap.controllers`. As in Kafka, their ids are -1, -2 and
    /// so on.
    bootstrap: Vec<Address>,
    /// True if the client connects to controllers only.
    controllers: bool,
    /// Number of bootstrap servers that have failed.
    failed: AtomicUsize,
    /// Nodes of the cluster, as far as they are known.
    nodes: Mutex<Vec<Node>>,
    /// Timeout of a call with all its attempts (`default.api.timeout.ms`).
    timeout: Duration,
    /// Timeout of one request (`request.timeout.ms`).
    request_timeout: Duration,
}

/// A node that the cluster announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// Node id.
    pub id: NodeId,
    /// Host and port for clients.
    pub address: Address,
    /// Rack of the broker.
    pub rack: Option<String>,
    /// True for a registered broker that is not running.
    pub fenced: bool,
}

/// Receiver of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum To<'a> {
    /// Any node. Brokers pass requests on that only the active controller can serve.
    Any,
    /// The active controller, if the client is connected to controllers. Otherwise any broker.
    Controller,
    /// The coordinator of the group with this id.
    Group(&'a str),
    /// The broker with this id. A client of controllers asks the active one instead.
    Broker(NodeId),
    /// The node with this id.
    Node(NodeId),
}

/// The cluster as DescribeCluster shows it.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    /// Id of the cluster.
    pub id: String,
    /// The active controller, or for clients of brokers, a broker that forwards to it. -1 if there is none.
    pub controller: NodeId,
    /// Brokers, or controllers for clients of controllers.
    pub nodes: Vec<Node>,
}

impl Client {
    /// Creates a client. It connects with the first request.
    ///
    /// # Errors
    /// The settings are wrong, or no server's name can be resolved.
    pub(crate) fn new(settings: &Settings) -> Result<Self, Exception> {
        let failed = |cause| {
            Exception::new("org.apache.kafka.common.KafkaException", "Failed to create new KafkaAdminClient")
                .caused_by(cause)
        };
        Self::create(settings).map_err(failed)
    }

    fn create(settings: &Settings) -> Result<Self, Exception> {
        let (controllers, bootstrap) = settings.bootstrap()?;
        let options = settings.peer_options()?;
        Ok(Self {
            bootstrap,
            controllers,
            request_timeout: options.request_timeout,
            timeout: settings.millis("default.api.timeout.ms", 60_000)?,
            connections: Connections::new(options, KEPT_BUFFERS),
            failed: AtomicUsize::new(0),
            nodes: Mutex::default(),
        })
    }

    /// Sends a request and evaluates its response. `request` and `answer` get the version, which is the
    /// newest that both sides support. `name` is the name of Kafka's call for error texts.
    ///
    /// # Errors
    /// The error of `answer`, or the reason why there is no response. Retriable errors are only returned
    /// after `default.api.timeout.ms`.
    pub(crate) async fn call<R: Request, T>(
        &self,
        name: &str,
        to: To<'_>,
        request: impl Fn(i16) -> R,
        mut answer: impl FnMut(i16, R::Response) -> Result<T, Exception>,
    ) -> Result<T, Exception> {
        let attempt = async |left| {
            let (version, response) = self.once(name, to, left, &request).await?;
            answer(version, response)
        };
        self.retry(attempt).await
    }

    /// Repeats an attempt until it succeeds or fails for good. The attempt gets the remaining time.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub(crate) async fn retry<T>(
        &self,
        mut attempt: impl AsyncFnMut(Duration) -> Result<T, Exception>,
    ) -> Result<T, Exception> {
        let deadline = Instant::now() + self.timeout;
        let mut backoff = BACKOFF;
        loop {
            match attempt(deadline.saturating_duration_since(Instant::now())).await {
                Err(exception) if exception.retriable && Instant::now() + backoff < deadline => {}
                done => return done,
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Sends a request once. Returns the version and the response.
    ///
    /// # Errors
    /// The reason why there is no response. Unless the node does not know the API, the error is retriable.
    pub(crate) async fn once<R: Request>(
        &self,
        name: &str,
        to: To<'_>,
        left: Duration,
        request: impl Fn(i16) -> R,
    ) -> Result<(i16, R::Response), Exception> {
        let unreachable = || {
            let text = format!("Timed out waiting for a node assignment. Call: {name}");
            Exception::from_code(ErrorCode::REQUEST_TIMED_OUT, Some(&text)).retriable_as_in_java()
        };
        let peer = self.peer(to).await?.ok_or_else(unreachable)?;
        let error = match peer.ask_within(left.min(self.request_timeout), versions(R::KEY), request).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        match error {
            PeerError::Connect(fault) if fault.kind() == io::ErrorKind::InvalidData => {
                let cause = Exception::new("javax.net.ssl.SSLHandshakeException", fault.to_string());
                let class = "org.apache.kafka.common.errors.SslAuthenticationException";
                Err(Exception::new(class, "SSL handshake failed").caused_by(cause))
            }
            PeerError::Connect(_) | PeerError::Disconnected | PeerError::TimedOut => {
                let (host, port) = peer.address();
                if self.failed.fetch_add(1, Ordering::Relaxed) < self.bootstrap.len() {
                    console::error(&format!("WARN {host}:{port}: {error}. Trying again.\n"));
                }
                Err(unreachable())
            }
            PeerError::Unsupported { api } => {
                let name = api::by_key(api).map_or("the request", |api| api.name);
                let text = format!("The node does not support {name}");
                Err(Exception::from_code(ErrorCode::UNSUPPORTED_VERSION, Some(&text)))
            }
            PeerError::Refused(text) => {
                Err(Exception::new("org.apache.kafka.common.errors.SaslAuthenticationException", text))
            }
            PeerError::Corrupt(_) | PeerError::Encode(_) => Err(Exception::new(
                "org.apache.kafka.common.protocol.types.SchemaException",
                error.to_string(),
            )),
        }
    }

    /// Closes the connection to a node, so that the next request does not wait for the answers to earlier
    /// ones.
    pub(crate) async fn disconnect(&self, to: To<'_>) {
        if let Ok(Some(peer)) = self.peer(to).await {
            peer.close();
        }
    }

    /// Returns the connection to a node. `None` if its address is unknown.
    async fn peer(&self, to: To<'_>) -> Result<Option<Peer>, Exception> {
        let id = match to {
            To::Controller | To::Broker(_) if self.controllers => Box::pin(self.cluster()).await?.controller,
            To::Any | To::Controller => {
                let index = self.failed.load(Ordering::Relaxed) % self.bootstrap.len();
                let (host, port) = &self.bootstrap[index];
                let id = -1 - NodeId::try_from(index).unwrap_or(0);
                return Ok(Some(self.connections.at(id, host, *port)));
            }
            To::Group(group) => {
                let (host, port) = Box::pin(self.coordinator(group)).await?.address;
                // Kafka's clients have a separate connection for the coordinator, too.
                return Ok(Some(self.connections.at(NodeId::MIN, &host, port)));
            }
            To::Broker(id) | To::Node(id) => id,
        };
        let known = |id| self.nodes.lock().iter().find(|node| node.id == id).map(|node| node.address.clone());
        let address = match known(id) {
            Some(address) => Some(address),
            None => {
                Box::pin(self.cluster()).await?;
                known(id)
            }
        };
        Ok(address.map(|(host, port)| self.connections.at(id, &host, port)))
    }

    /// Asks for the cluster's nodes (DescribeCluster).
    ///
    /// # Errors
    /// The cluster's error.
    pub(crate) async fn cluster(&self) -> Result<Cluster, Exception> {
        let request = |version| self.describe_cluster(version, false);
        let cluster = self.call("describeCluster", To::Any, request, |_, answer| cluster(answer)).await?;
        self.nodes.lock().clone_from(&cluster.nodes);
        Ok(cluster)
    }

    /// Same as [`cluster`](Self::cluster), also with brokers that are not running.
    ///
    /// # Errors
    /// The cluster's error.
    pub(crate) async fn cluster_with_fenced(&self) -> Result<Cluster, Exception> {
        let request = |version| self.describe_cluster(version, true);
        self.call("describeCluster", To::Any, request, |_, answer| cluster(answer)).await
    }

    /// Same as [`cluster`](Self::cluster), but asks each bootstrap server only once.
    ///
    /// # Errors
    /// No server has answered, or the cluster's error.
    pub(crate) async fn cluster_at_once(&self) -> Result<Cluster, Exception> {
        let request = |version| self.describe_cluster(version, false);
        let mut left = self.bootstrap.len();
        loop {
            left -= 1;
            match self.once("describeCluster", To::Any, self.request_timeout, request).await {
                Err(_) if left > 0 => {}
                answer => {
                    let cluster = cluster(answer?.1)?;
                    self.nodes.lock().clone_from(&cluster.nodes);
                    return Ok(cluster);
                }
            }
        }
    }

    fn describe_cluster(&self, version: i16, fenced: bool) -> DescribeClusterRequest {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(fenced && version >= 2);
        if version == 0 { request } else { request.with_endpoint_type(if self.controllers { 2 } else { 1 }) }
    }
}

/// Returns the versions of an API that tools use. Some of the newest versions have topic ids in place of
/// names. Some of the oldest have other fields. Kafka 3.3 has all first versions of this list.
fn versions(key: i16) -> RangeInclusive<i16> {
    let (oldest, newest) = match key {
        api::PRODUCE | api::FETCH => (0, 12),
        api::OFFSET_COMMIT => (0, 9),
        api::OFFSET_FETCH => (8, 9),
        api::FIND_COORDINATOR => (4, i16::MAX),
        api::DELETE_TOPICS => (6, i16::MAX),
        api::UPDATE_FEATURES => (1, i16::MAX),
        _ => (0, i16::MAX),
    };
    api::by_key(key).map_or(0..=0, |api| api.min.max(oldest)..=api.max_stable().min(newest))
}

fn cluster(answer: DescribeClusterResponse) -> Result<Cluster, Exception> {
    Exception::check(answer.error_code, answer.error_message.as_deref())?;
    let node = |node: &ottla_protocol::messages::describe_cluster_response::DescribeClusterBroker| Node {
        id: node.broker_id.0,
        address: (node.host.as_str().into(), u16::try_from(node.port).unwrap_or(0)),
        rack: node.rack.as_ref().map(ToString::to_string),
        fenced: node.is_fenced,
    };
    let id = answer.cluster_id.to_string();
    Ok(Cluster { id, controller: answer.controller_id.0, nodes: answer.brokers.iter().map(node).collect() })
}
