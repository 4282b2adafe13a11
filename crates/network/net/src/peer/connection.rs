//! One outgoing TCP connection to a peer, which is another node. A `Peer` sends its requests over one such
//! connection, and opens a new one when [`PeerConnection::is_open`] turns false.
//!
//! `Setup` prepares the connection with `start`, `negotiate_versions` and `authenticate`, in this order.
//! After that, many callers can use `exchange` concurrently. The connection's task writes their requests in
//! queue order, and because Kafka's protocol keeps responses in that order, it hands each response to the
//! oldest waiting caller.
//!
//! The connection accepts no new requests in three cases:
//!
//! - It was closed or lost, which also fails all waiting callers.
//! - Its SASL session is about to expire (KIP-368).
//! - It seems to have reached the wrong node, for example after two nodes have swapped their addresses. The
//!   sign is that for several seconds it has received only refusals, which are errors such as
//!   `NOT_CONTROLLER`.
//!
//! In the last two cases the socket stays open, at least until the replacement has received its first
//! response.

use std::{
    collections::{HashMap, VecDeque},
    net::SocketAddr,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
};

use bytes::{Buf, Bytes};
use ottla_codec::{
    DecodeError, HeaderVersion, Request, api, encode_request,
    guard::{Limits, tag_section_len},
    messages::{ApiVersionsRequest, OttlaActAsRequest},
};
use ottla_metrics::ChannelCounts;
use ottla_service::Task;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::Instant,
};
use tracing::{debug, warn};

use super::{
    PRIVATE_KEYS, PeerError, PeerId, PeerOptions, ResponseCheck,
    security::Stream,
    socket::Meter,
    target::Target,
    versions::{IDENTITY_VERSION, negotiate},
    wrong_node::WrongNodeDetector,
};
use crate::{BufferPool, pool::POOLED_MIN};

/// Maximum number of requests that wait to be written. Beyond it, callers wait.
const QUEUE: usize = 64;
/// Maximum number of written requests without a response. Beyond it, no more requests are written.
const IN_FLIGHT: usize = 1024;
/// Size in bytes of the read buffer for small responses.
const READ: usize = 8 << 10;

/// Fraction of a connection's SASL session lifetime after which new requests use a new connection, because
/// the peer closes the old one when the session expires (KIP-368).
const RENEWAL: f64 = 0.8;

type ResponseResult = Result<Bytes, PeerError>;

/// A request of any API, as bytes.
pub(super) struct EncodedRequest {
    key: i16,
    frame: Bytes,
    correlation_id: i32,
    /// True if the header of the response has tagged fields (KIP-482).
    response_has_tags: bool,
}

/// A request that waits to be written.
struct Outgoing {
    frame: Bytes,
    pending: PendingRequest,
}

/// A caller that waits for a response.
struct PendingRequest {
    key: i16,
    correlation_id: i32,
    reply: oneshot::Sender<ResponseResult>,
}

/// Written requests without a response, oldest first.
#[derive(Default)]
struct InFlight(Mutex<VecDeque<PendingRequest>>);

/// An open connection, with the API versions that the peer supports.
pub(super) struct PeerConnection {
    /// The address that was reached.
    pub(super) socket: SocketAddr,
    pub(super) meter: Meter,
    /// The peer's broker epoch when the connection was made.
    pub(super) epoch: Option<i64>,
    /// True if the peer has confirmed that it has the expected cluster id and node id (KIP-1242). Refusals
    /// then do not make the connection suspect.
    pub(super) is_verified: bool,
    /// Tracks refusals, which are errors such as `NOT_CONTROLLER` that a wrong node would respond with.
    wrong_node_detector: Mutex<WrongNodeDetector>,
    /// True if new requests need another connection, because this one may have reached the wrong node.
    is_suspect: AtomicBool,
    outgoing: mpsc::Sender<Outgoing>,
    correlation_ids: AtomicI32,
    /// The lowest and highest version that the peer supports, by API key.
    versions: HashMap<i16, (i16, i16)>,
    /// The peer's name for the warning about an incompatible private API. The warning takes the value, so it
    /// is logged only once.
    name: Mutex<Option<String>>,
    /// Time from which new requests need another connection, because the peer limits its lifetime.
    renew_at: Option<Instant>,
    closed: watch::Sender<bool>,
    metrics: Arc<ChannelCounts>,
    /// The previous connection, which stays open until the first response arrives on this one. Until the peer
    /// has received a request on the new connection, it would interpret the close of the old one as the exit
    /// of this node.
    previous: Mutex<Option<Arc<Self>>>,
}

impl PeerConnection {
    /// Starts the connection's task. Sends nothing.
    pub(super) fn start(
        target: &Target,
        socket: SocketAddr,
        stream: Stream,
        meter: Meter,
        options: &PeerOptions,
        pool: Arc<BufferPool>,
    ) -> Self {
        let (outgoing, queue) = mpsc::channel(QUEUE);
        let (closed, closing) = watch::channel(false);
        let (read, write) = tokio::io::split(stream);
        let read = BufReader::with_capacity(READ, read);
        let memory = options.response_memory.clone();
        let check = options.response_check.clone();
        let reader =
            Reader { read, check, max_bytes: options.max_response_bytes, memory, pool, meter: meter.clone() };
        Task::start("peer-connection", run(target.to_string(), reader, write, queue, closing)).detach();
        Self {
            socket,
            meter,
            epoch: options.network.epoch_of(target.id),
            is_verified: false,
            wrong_node_detector: Mutex::default(),
            is_suspect: AtomicBool::new(false),
            outgoing,
            correlation_ids: AtomicI32::new(0),
            versions: HashMap::new(),
            name: Mutex::new(Some(target.to_string())),
            renew_at: None,
            closed,
            metrics: options.metrics.clone(),
            previous: Mutex::default(),
        }
    }

    /// Negotiates API versions, and lets the peer verify that it is the intended node.
    pub(super) async fn negotiate_versions(
        &mut self,
        target: &Target,
        options: &PeerOptions,
    ) -> Result<(), PeerError> {
        let expected = options.network.cluster_id.as_deref().zip(target.id.map(PeerId::node));
        let response = negotiate(self, &options.client_id, expected).await;
        if let Err(PeerError::WrongNode(socket)) = response {
            *target.suspect.lock() = Some(socket);
        }
        let apis = response?.api_keys;
        self.versions = apis.iter().map(|one| (one.api_key, (one.min_version, one.max_version))).collect();
        // A successful response proves the peer's identity only if the peer has checked it. KIP-1242 covers
        // only brokers, and on a SASL listener, Kafka answers this ApiVersions request in its authentication
        // code instead of its normal request handler.
        self.is_verified = matches!(target.id, Some(PeerId::Broker(_)))
            && options.security.auth.is_none()
            && self.common_version(api::API_VERSIONS, IDENTITY_VERSION..=i16::MAX).is_ok();
        Ok(())
    }

    /// Authenticates this node if the peer's listener uses SASL. If `options` names a user, it then asks the
    /// peer to treat the connection as that user's (ADR 0034).
    pub(super) async fn authenticate(
        &mut self,
        target: &Target,
        options: &PeerOptions,
    ) -> Result<(), PeerError> {
        if let Some(auth) = &options.security.auth {
            let lifetime = auth.authenticate(self, target, &options.client_id).await?;
            self.renew_at = lifetime.map(|lifetime| Instant::now() + lifetime.mul_f64(RENEWAL));
        }
        let Some(user) = &options.user else { return Ok(()) };
        let version = self.common_version(OttlaActAsRequest::KEY, 0..=0)?;
        if self.request(version, &options.client_id, &**user).await?.error_code != 0 {
            let why = "this node may not act for users. It needs ClusterAction and Alter on the cluster, \
                       and current metadata";
            return Err(PeerError::AuthenticationFailed(why.into()));
        }
        Ok(())
    }

    /// True if the connection accepts new requests.
    pub(super) fn is_open(&self) -> bool {
        let is_valid = self.renew_at.is_none_or(|renew| Instant::now() < renew);
        let is_suspect = self.is_suspect.load(Ordering::Relaxed);
        is_valid && !is_suspect && !*self.closed.borrow() && !self.outgoing.is_closed()
    }

    /// Marks the latest response as one that a wrong node would send. Returns true if such responses have
    /// persisted, in which case the connection accepts no new requests.
    pub(super) fn record_refusal(&self) -> bool {
        let is_persistent = self.wrong_node_detector.lock().record_refusal(Instant::now());
        self.is_suspect.fetch_or(is_persistent, Ordering::Relaxed);
        is_persistent
    }

    pub(super) fn close(&self) {
        self.closed.send_replace(true);
        self.previous.lock().take();
    }

    /// Keeps the previous connection open until the first response arrives on this one.
    pub(super) fn keep_previous_open(&self, before: Arc<Self>) {
        // Drop the predecessor of the old connection, so that repeated reconnects do not build a chain.
        before.previous.lock().take();
        *self.previous.lock() = Some(before);
    }

    /// Completes when the connection is closed or lost.
    pub(super) async fn lost(&self) {
        self.outgoing.closed().await;
    }

    /// Returns the time from which new requests need another connection. `None` if the peer does not limit
    /// the connection's lifetime.
    pub(super) fn renewal(&self) -> Option<Instant> {
        self.renew_at
    }

    /// Sends a request that every peer answers, and waits for the response.
    pub(super) async fn probe(&self, client_id: &str) -> Result<(), PeerError> {
        self.exchange(self.encode(0, client_id, &ApiVersionsRequest::default())?).await.map(drop)
    }

    /// Returns the highest version of an API within `ours` that both sides support.
    pub(super) fn common_version(&self, key: i16, ours: RangeInclusive<i16>) -> Result<i16, PeerError> {
        let theirs = self.versions.get(&key).map(|(from, to)| *from..=*to);
        if let Some(theirs) = &theirs {
            let version = *theirs.end().min(ours.end());
            if theirs.contains(&version) && ours.contains(&version) {
                return Ok(version);
            }
        }
        let is_other_release = key >= PRIVATE_KEYS && theirs.is_some();
        let error = PeerError::Unsupported { api: key, ours, theirs };
        if is_other_release && let Some(name) = self.name.lock().take() {
            warn!("Cannot send requests to {name}: {error}. Upgrade the older one of the two");
        }
        Err(error)
    }

    /// Sends a request in a version and waits for its response.
    pub(super) async fn request<R: Request>(
        &self,
        version: i16,
        client_id: &str,
        request: &R,
    ) -> Result<R::Response, PeerError> {
        let body = self.exchange(self.encode(version, client_id, request)?).await?;
        self.decode::<R>(version, body)
    }

    /// Encodes a request with the next correlation id.
    pub(super) fn encode<R: Request>(
        &self,
        version: i16,
        client_id: &str,
        request: &R,
    ) -> Result<EncodedRequest, PeerError> {
        let correlation_id = self.correlation_ids.fetch_add(1, Ordering::Relaxed);
        let frame = encode_request(version, correlation_id, Some(client_id), request)?;
        let response_has_tags = R::Response::header_version(version) >= 1;
        Ok(EncodedRequest { key: R::KEY, frame, correlation_id, response_has_tags })
    }

    /// Decodes the body of a response. Closes the connection if the body is malformed.
    pub(super) fn decode<R: Request>(&self, version: i16, mut body: Bytes) -> Result<R::Response, PeerError> {
        self.wrong_node_detector.lock().record_response();
        let response = ottla_codec::decode_response(R::KEY, version, &mut body);
        Ok(response.inspect_err(|_| self.close())?)
    }

    /// Sends a request and returns the body of its response.
    pub(super) async fn exchange(&self, request: EncodedRequest) -> Result<Bytes, PeerError> {
        let EncodedRequest { key, frame, correlation_id, response_has_tags } = request;
        let (reply, response) = oneshot::channel();
        self.metrics.requests.add(1);
        self.metrics.bytes_out.add(frame.len() as u64);
        let outgoing = Outgoing { frame, pending: PendingRequest { key, correlation_id, reply } };
        self.outgoing.send(outgoing).await.map_err(|_| PeerError::Disconnected)?;
        // The sender is dropped when the connection's task ends.
        let mut frame = response.await.unwrap_or(Err(PeerError::Disconnected))?;
        self.previous.lock().take();
        self.metrics.responses.add(1);
        self.metrics.bytes_in.add(frame.len() as u64);
        if response_has_tags {
            let tags = tag_section_len(&frame, &Limits::KAFKA).inspect_err(|_| self.close());
            frame.advance(tags.map_err(DecodeError::from)?);
        }
        Ok(frame)
    }
}

/// Writes and reads until the peer closes the connection, an error occurs, or [`PeerConnection::close`] is
/// called. Callers that still wait get an error, because their senders are dropped.
async fn run(
    peer: String,
    reader: Reader,
    write: WriteHalf<Stream>,
    queue: mpsc::Receiver<Outgoing>,
    mut closing: watch::Receiver<bool>,
) {
    let in_flight = InFlight::default();
    let slot_freed = tokio::sync::Notify::new();
    let why = tokio::select! {
        why = reader.read_all(&in_flight, &slot_freed) => why,
        why = write_all(write, queue, &in_flight, &slot_freed) => why,
        // An error here means that the `PeerConnection` itself was dropped.
        _ = closing.wait_for(|closed| *closed) => return,
    };
    match why {
        Ok(()) => debug!("The connection to {peer} was closed"),
        Err(error) => debug!("The connection to {peer} was lost: {error}"),
    }
}

/// Writes the queued requests. While [`IN_FLIGHT`] of them are unanswered, it waits for the reader to notify
/// `slot_freed`.
async fn write_all(
    mut write: WriteHalf<Stream>,
    mut queue: mpsc::Receiver<Outgoing>,
    in_flight: &InFlight,
    slot_freed: &tokio::sync::Notify,
) -> std::io::Result<()> {
    while let Some(Outgoing { frame, pending }) = queue.recv().await {
        // The caller no longer waits, so the request need not be sent.
        if pending.reply.is_closed() {
            continue;
        }
        while in_flight.0.lock().len() >= IN_FLIGHT {
            slot_freed.notified().await;
        }
        in_flight.0.lock().push_back(pending);
        write.write_all(&frame).await?;
        write.flush().await?;
    }
    Ok(())
}

/// A frame with its share of [`PeerOptions::response_memory`].
struct BudgetedFrame {
    frame: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BudgetedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

/// The reading half of a connection.
struct Reader {
    read: BufReader<ReadHalf<Stream>>,
    max_bytes: usize,
    memory: Option<Arc<Semaphore>>,
    check: Option<Arc<dyn ResponseCheck>>,
    pool: Arc<BufferPool>,
    meter: Meter,
}

impl Reader {
    /// Hands each response to the oldest pending request, until the connection ends or the peer violates the
    /// protocol.
    async fn read_all(
        mut self,
        in_flight: &InFlight,
        slot_freed: &tokio::sync::Notify,
    ) -> std::io::Result<()> {
        loop {
            let announced = self.read.read_i32().await.inspect_err(|error| self.meter.record_end(error))?;
            // With a memory budget, a response that is too long does not end the connection, because
            // `read_response` skips it.
            let max = if self.memory.is_some() { usize::MAX } else { self.max_bytes };
            let length = usize::try_from(announced).ok().filter(|length| (4..=max).contains(length));
            let front = |in_flight: &InFlight| in_flight.0.lock().pop_front();
            let Some(length) = length else {
                let text = "its length is invalid";
                return reject(front(in_flight), text);
            };
            let is_admitted = self.check.as_ref().is_none_or(|check| {
                in_flight.0.lock().front().is_some_and(|pending| check.admits(pending.key, length))
            });
            let (correlation_id, response) = self.read_response(length, is_admitted).await?;
            let pending = front(in_flight);
            slot_freed.notify_one();
            match pending {
                Some(pending) if pending.correlation_id == correlation_id => {
                    // The caller may have stopped waiting.
                    let _ = pending.reply.send(response);
                }
                other => return reject(other, "it answers another request"),
            }
        }
    }

    /// Reads a response and returns it with its correlation id. A response that is too long or not admitted
    /// is skipped, and becomes a [`PeerError::TooLong`] that contains its first bytes.
    async fn read_response(
        &mut self,
        length: usize,
        is_admitted: bool,
    ) -> std::io::Result<(i32, ResponseResult)> {
        if length > self.max_bytes || !is_admitted {
            let mut frame = (&mut self.read).take(length as u64);
            let correlation_id = frame.read_i32().await?;
            let mut head = vec![0; READ.min(length - 4)];
            frame.read_exact(&mut head).await?;
            tokio::io::copy_buf(&mut frame, &mut tokio::io::sink()).await?;
            return Ok((correlation_id, Err(PeerError::TooLong(length, head.into()))));
        }
        let mut frame = match self.memory.clone() {
            Some(memory) => {
                let permit = memory.acquire_many_owned(length as u32).await.map_err(std::io::Error::other)?;
                Bytes::from_owner(BudgetedFrame { frame: self.read_frame(length).await?, _permit: permit })
            }
            None => self.read_frame(length).await?,
        };
        Ok((frame.get_i32(), Ok(frame)))
    }

    /// Reads a frame whose length the caller has checked against `max_bytes`. Allocating the whole buffer at
    /// once is cheap, because the kernel provides its pages only as bytes arrive.
    async fn read_frame(&mut self, length: usize) -> std::io::Result<Bytes> {
        if length < POOLED_MIN {
            let mut frame = vec![0; length];
            self.read.read_exact(&mut frame).await?;
            return Ok(frame.into());
        }
        let mut frame = self.pool.take(length);
        self.read.read_exact(&mut frame.as_mut()[..length]).await?;
        Ok(frame.freeze(length))
    }
}

/// Fails the pending request because of a malformed response, and returns the error that ends the connection.
fn reject(pending: Option<PendingRequest>, why: &'static str) -> std::io::Result<()> {
    if let Some(pending) = pending {
        let _ = pending.reply.send(Err(DecodeError::Head(why).into()));
    }
    Err(std::io::Error::new(std::io::ErrorKind::InvalidData, why))
}
