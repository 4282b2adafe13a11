//! Requests to a cluster, with the retries and timeouts of Kafka's admin client.

use std::{
    io,
    ops::RangeInclusive,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{ErrorCodes, Request, api};
use ottla_net::peer::{Address, AnyRequest, AnyResponse, Connections, Peer, PeerError, PeerId, PeerOptions};
use ottla_types::NodeId;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    Error, Node,
    retries::{NOTICE_AFTER, Retries, waiting_message},
};

/// APIs whose responses even a healthy node delays, because it waits for records or for other members of a
/// group.
const LONG_POLLS: [i16; 4] = [api::FETCH, api::SHARE_FETCH, api::JOIN_GROUP, api::SYNC_GROUP];

/// The first version of Produce and of Fetch that names topics by id.
pub(crate) const TOPIC_ID_VERSION: i16 = 13;

/// Maximum bytes of large response buffers that are kept for reuse.
const KEPT_BUFFERS: usize = 64 << 20;

/// A response with its sender.
type Response = (Peer, AnyResponse);

/// Settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Bootstrap servers. If the list is empty, all requests fail.
    pub bootstrap: Vec<Address>,
    /// True if these nodes are controllers (KIP-919). The client then connects to controllers only.
    pub controllers: bool,
    /// Settings of all connections, with the timeout of one request.
    pub peers: PeerOptions,
    /// Timeout of a call with all its attempts.
    pub timeout: Duration,
    /// Callback for progress messages to the user, each a single line without a line break. It is called when
    /// a node is unreachable, once for each call that has been retried for 3 s, and for the first request
    /// (other than a long poll) that has waited 3 s for its response.
    pub notice: Option<fn(&str)>,
}

/// Returns the current address of a broker.
pub type AddressBook = Box<dyn Fn(NodeId) -> Result<Address, Error> + Send + Sync>;

/// A connection to a cluster.
pub struct Client {
    connections: Connections<NodeId>,
    /// `None` if the client gets addresses from the cluster's metadata.
    addresses: Option<AddressBook>,
    /// The servers of `bootstrap.servers` or `bootstrap.controllers`. As in Kafka, their ids are -1, -2 and
    /// so on.
    pub(crate) bootstrap: Vec<Address>,
    /// True if the client connects to controllers only.
    pub(crate) controllers: bool,
    /// Number of requests that got no response.
    unanswered_requests: AtomicUsize,
    /// True once a slow request has been reported. Only the first is reported, because many can be waiting at
    /// once.
    was_slow: AtomicBool,
    /// Round-robin counter that selects the node for [`Destination::Any`]. It advances when that node is
    /// unreachable.
    round_robin: AtomicUsize,
    /// Nodes of the cluster, as far as they are known.
    pub(crate) nodes: Mutex<Vec<Node>>,
    /// Timeout of a call with all its attempts (`default.api.timeout.ms`).
    pub(crate) timeout: Duration,
    /// Timeout of one request (`request.timeout.ms`).
    pub(crate) request_timeout: Duration,
    notice: Option<fn(&str)>,
}

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination<'a> {
    /// Any node. Brokers forward the requests that only the active controller can serve.
    Any,
    /// The active controller, if the client is connected to controllers. Otherwise any broker.
    Controller,
    /// The coordinator of the group with this id.
    Group(&'a str),
    /// The broker with this id. A client connected to controllers uses the active controller instead.
    Broker(NodeId),
    /// The node with this id.
    Node(NodeId),
}

impl Destination<'_> {
    /// Returns the id of the destination, if the caller has chosen a specific node.
    fn id(self) -> Option<NodeId> {
        match self {
            Self::Broker(id) | Self::Node(id) => Some(id),
            Self::Any | Self::Controller | Self::Group(_) => None,
        }
    }
}

impl Client {
    /// Creates a client. It connects when the first request is sent.
    pub fn new(options: ClientOptions) -> Self {
        Self::build(options, None)
    }

    /// Creates a client for use inside a node, which looks up addresses in its own metadata. Each request
    /// must name its destination by id. These clients keep no response buffers, because a node has many of
    /// them.
    pub fn with_addresses(peers: PeerOptions, addresses: AddressBook) -> Self {
        let timeout = peers.request_timeout;
        let options = ClientOptions { bootstrap: vec![], controllers: false, peers, timeout, notice: None };
        Self::build(options, Some(addresses))
    }

    /// Returns this client with another [`ClientOptions::timeout`] and [`ClientOptions::notice`].
    #[must_use]
    pub fn with_timeout(self, timeout: Duration, notice: fn(&str)) -> Self {
        Self { timeout, notice: Some(notice), ..self }
    }

    fn build(options: ClientOptions, addresses: Option<AddressBook>) -> Self {
        let ClientOptions { bootstrap, controllers, peers, timeout, notice } = options;
        let keeps_buffers =
            addresses.is_none() && peers.response_memory.is_none() && peers.response_check.is_none();
        Self {
            bootstrap,
            controllers,
            timeout,
            notice,
            request_timeout: peers.request_timeout,
            connections: Connections::new(peers, if keeps_buffers { KEPT_BUFFERS } else { 0 }),
            addresses,
            unanswered_requests: AtomicUsize::new(0),
            was_slow: AtomicBool::new(false),
            round_robin: AtomicUsize::new(0),
            nodes: Mutex::default(),
        }
    }

    /// Sends a request and evaluates its response, with retries. `request` and `on_response` receive the API
    /// version, which is the newest that both sides support. `name` is the name of the call in Kafka's admin
    /// client, and appears in error messages.
    ///
    /// # Errors
    /// The error of `on_response`, or the reason why there is no response. Retriable errors are only returned
    /// after [`ClientOptions::timeout`].
    pub async fn call<R: Request<Response: ErrorCodes>, T>(
        &self,
        name: &str,
        to: Destination<'_>,
        request: impl Fn(i16) -> R + Sync,
        mut on_response: impl FnMut(i16, R::Response) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut retries = Retries::new(name, self.timeout, self.notice);
        loop {
            if let Some(response) = self.attempt(&mut retries, to, AnyRequest::new(&request)).await? {
                let (version, response) = self.decode::<R>(name, response)?;
                match on_response(version, response) {
                    Ok(value) => return Ok(value),
                    Err(error) => retries.on_error(error)?,
                }
            }
        }
    }

    /// Like [`call`](Self::call), for a request that is the same in all versions. It is repeated while the
    /// first error code of the response says that it must go to another node, or that the node is loading.
    ///
    /// # Errors
    /// The reason why there is no response. The caller must still check the response's error codes.
    pub async fn send<R: Request<Response: ErrorCodes> + Clone + Sync>(
        &self,
        name: &str,
        to: Destination<'_>,
        request: R,
    ) -> Result<R::Response, Error> {
        let mut retries = Retries::new(name, self.timeout, self.notice);
        loop {
            if let Some(response) =
                self.attempt(&mut retries, to, AnyRequest::new(|_| request.clone())).await?
            {
                let (version, response) = self.decode::<R>(name, response)?;
                if first_error(&response, version).is_none_or(|error| retries.on_error(error).is_err()) {
                    return Ok(response);
                }
            }
        }
    }

    /// Sends a request when its next attempt is due. Returns `None` if the caller must try again.
    fn attempt<'a>(
        &'a self,
        retries: &'a mut Retries<'_>,
        to: Destination<'a>,
        request: AnyRequest<'a>,
    ) -> BoxFuture<'a, Result<Option<Response>, Error>> {
        Box::pin(async move {
            retries.pause().await;
            match self.exchange(versions(request.key), retries.name, to, retries.left(), request).await {
                Ok(response) => Ok(Some(response)),
                Err(error) => retries.on_error(error).map(|()| None),
            }
        })
    }

    /// Repeats `attempt` until it succeeds or fails permanently. Each attempt receives the remaining time.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub async fn retry<T>(
        &self,
        mut attempt: impl AsyncFnMut(Duration) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut retries = Retries::new("the cluster", self.timeout, self.notice);
        loop {
            match attempt(retries.left()).await {
                Ok(value) => return Ok(value),
                Err(error) => retries.on_error(error)?,
            }
            retries.pause().await;
        }
    }

    /// Sends a request once. Returns the version and the response.
    ///
    /// # Errors
    /// The reason why there is no response. The error is retriable if the node is unknown or unreachable.
    pub async fn once<R: Request<Response: ErrorCodes>>(
        &self,
        name: &str,
        to: Destination<'_>,
        left: Duration,
        request: impl FnOnce(i16) -> R + Send,
    ) -> Result<(i16, R::Response), Error> {
        let response = self.exchange(versions(R::KEY), name, to, left, AnyRequest::new(request)).await?;
        self.decode::<R>(name, response)
    }

    /// Same as [`once`](Self::once), in one of these versions, and within the timeout of one request.
    ///
    /// # Errors
    /// Those of `once`.
    pub async fn once_in_versions<R: Request<Response: ErrorCodes>>(
        &self,
        versions: RangeInclusive<i16>,
        to: Destination<'_>,
        request: impl FnOnce(i16) -> R + Send,
    ) -> Result<(i16, R::Response), Error> {
        let name = api::by_key(R::KEY).map_or("the request", |api| api.name);
        let response =
            self.exchange(versions, name, to, self.request_timeout, AnyRequest::new(request)).await?;
        self.decode::<R>(name, response)
    }

    /// Sends a request in a fixed version, and retries until it succeeds or fails with a non-retriable error.
    pub(crate) async fn call_in_version<R: Request<Response: ErrorCodes> + Clone + Send + Sync>(
        &self,
        version: i16,
        to: Destination<'_>,
        request: R,
    ) -> Result<R::Response, Error> {
        Box::pin(self.retry(async |_| {
            let (_, response) = self.once_in_versions(version..=version, to, |_| request.clone()).await?;
            first_error(&response, version).map_or(Ok(response), Err)
        }))
        .await
    }

    pub(crate) fn decode<R: Request<Response: ErrorCodes>>(
        &self,
        name: &str,
        (peer, response): Response,
    ) -> Result<(i16, R::Response), Error> {
        peer.decode::<R>(response).map_err(|error| self.convert_peer_error(name, &peer, error))
    }

    /// Sends a request once, in one of these versions.
    pub(crate) fn exchange<'a>(
        &'a self,
        versions: RangeInclusive<i16>,
        name: &'a str,
        to: Destination<'a>,
        left: Duration,
        request: AnyRequest<'a>,
    ) -> BoxFuture<'a, Result<Response, Error>> {
        Box::pin(async move {
            let key = request.key;
            let round_robin = self.round_robin.load(Ordering::Relaxed);
            let peer = self.peer(to).await?;
            let peer = peer.ok_or_else(|| Error::UnknownNode { call: name.to_owned(), id: to.id() })?;
            let mut pending = peer.exchange(left.min(self.request_timeout), versions, request);
            let result = if self.notice.is_none() || LONG_POLLS.contains(&key) {
                pending.await
            } else if let Ok(result) = timeout(NOTICE_AFTER, &mut pending).await {
                result
            } else {
                self.report_slow(name, &peer, left.saturating_sub(NOTICE_AFTER));
                pending.await
            };
            let response =
                result.map_err(|error| self.convert_peer_error(name, &peer, error)).inspect_err(|error| {
                    // Move on to the next node even if this one was addressed by id, because a self-fenced
                    // broker refuses records and its metadata is stale.
                    let is_round_robin_node = matches!(to, Destination::Any | Destination::Controller)
                        || self.any_peer().is_some_and(|any| any.address() == peer.address());
                    if matches!(error, Error::Unreachable { .. }) && is_round_robin_node {
                        self.round_robin.fetch_max(round_robin + 1, Ordering::Relaxed);
                    }
                })?;
            Ok((peer.clone(), response))
        })
    }

    /// Tells the user that a request is still waiting for its response, and that the call times out after
    /// `left`.
    fn report_slow(&self, name: &str, peer: &Peer, left: Duration) {
        if let Some(notice) = self.notice
            && !self.was_slow.swap(true, Ordering::Relaxed)
        {
            let (host, port) = peer.address();
            notice(&waiting_message(name, left, &format!("{host}:{port} has not answered yet")));
        }
    }

    /// Returns the error for a request without a response.
    fn convert_peer_error(&self, name: &str, peer: &Peer, error: PeerError) -> Error {
        let (host, port) = peer.address();
        let address = format!("{host}:{port}");
        match error {
            PeerError::Connect(cause) if cause.kind() == io::ErrorKind::InvalidData => {
                Error::Handshake { address, reason: cause.to_string() }
            }
            PeerError::Connect(_)
            | PeerError::WrongNode(_)
            | PeerError::Disconnected
            | PeerError::TimedOut => {
                if self.unanswered_requests.fetch_add(1, Ordering::Relaxed) < self.bootstrap.len()
                    && let Some(notice) = self.notice
                {
                    notice(&format!("{address}: {error}. Trying again."));
                }
                Error::Unreachable { call: name.to_owned(), address, reason: error.to_string() }
            }
            PeerError::Unsupported { api, .. } => {
                Error::Unsupported { address, api: api::by_key(api).map_or("the request", |api| api.name) }
            }
            PeerError::TooLong(bytes, head) => Error::TooLong { bytes, head },
            PeerError::AuthenticationFailed(reason) => Error::Authentication { address, reason },
            PeerError::Corrupt(_) | PeerError::Encode(_) => {
                Error::Malformed { address, reason: error.to_string() }
            }
        }
    }

    /// Closes the connection to a node, so that the next request does not queue behind the responses to
    /// earlier ones.
    pub async fn disconnect(&self, to: Destination<'_>) {
        if let Ok(Some(peer)) = self.peer(to).await {
            peer.close();
        }
    }

    /// Returns the connection to a node. `None` if its address is unknown.
    ///
    /// The future is boxed, because finding an address needs further requests.
    pub fn peer<'a>(&'a self, to: Destination<'a>) -> BoxFuture<'a, Result<Option<Peer>, Error>> {
        self.find_peer(to).boxed()
    }

    /// Returns a new connection that no other request uses.
    pub(crate) fn separate(&self, (host, port): &Address) -> Peer {
        self.connections.separate(None, host, *port)
    }

    /// Returns the current node in round-robin order: first the bootstrap servers, then the other known
    /// nodes.
    fn any_peer(&self) -> Option<Peer> {
        let nodes = self.nodes.lock();
        let known = nodes.iter().filter(|node| !node.fenced).map(|node| &node.address);
        let addresses = self.bootstrap.iter().chain(known.filter(|known| !self.bootstrap.contains(known)));
        let index = self.round_robin.load(Ordering::Relaxed).checked_rem(addresses.clone().count())?;
        let (id, (host, port)) = (1..).zip(addresses).nth(index)?;
        Some(self.connections.at(-id, host, *port))
    }

    /// Resolves a destination to a connection. Looks up the coordinator, or refreshes the list of nodes, if
    /// necessary.
    async fn find_peer(&self, to: Destination<'_>) -> Result<Option<Peer>, Error> {
        let id = match to {
            Destination::Controller | Destination::Broker(_) if self.controllers => {
                self.cluster().await?.controller
            }
            Destination::Any | Destination::Controller => return Ok(self.any_peer()),
            Destination::Group(group) => {
                let Node { id, address: (host, port), .. } = self.coordinator(group).await?;
                // Kafka's clients have a separate connection for the coordinator, too.
                return Ok(Some(self.connections.to(NodeId::MIN, PeerId::Broker(id), &host, port)));
            }
            Destination::Broker(id) | Destination::Node(id) => id,
        };
        let expected = if self.controllers { PeerId::Controller(id) } else { PeerId::Broker(id) };
        if let Some(addresses) = &self.addresses {
            return addresses(id).map(|(host, port)| Some(self.connections.to(id, expected, &host, port)));
        }
        let cached_address =
            |id| self.nodes.lock().iter().find(|node| node.id == id).map(|node| node.address.clone());
        let address = match cached_address(id) {
            Some(address) => Some(address),
            None => {
                self.cluster().await?;
                cached_address(id)
            }
        };
        Ok(address.map(|(host, port)| self.connections.to(id, expected, &host, port)))
    }
}

fn first_error(response: &dyn ErrorCodes, version: i16) -> Option<Error> {
    let mut error = 0;
    response.error_codes(version, &mut |code| error = if error == 0 { code } else { error });
    Error::check(error, None).err()
}

/// Returns the versions of an API that this client sends. It avoids some of the newest versions because they
/// use topic ids instead of names, and some of the oldest because their fields differ. Kafka 3.3 supports
/// every minimum version in this list.
fn versions(key: i16) -> RangeInclusive<i16> {
    let (oldest, newest) = match key {
        api::OFFSET_COMMIT => (0, 9),
        api::OFFSET_FETCH => (8, 9),
        api::FIND_COORDINATOR => (4, i16::MAX),
        api::DELETE_TOPICS => (6, i16::MAX),
        api::UPDATE_FEATURES => (1, i16::MAX),
        _ => (0, i16::MAX),
    };
    api::by_key(key).map_or(0..=0, |api| api.min.max(oldest)..=api.max.min(newest))
}
