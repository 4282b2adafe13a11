//! Sends share state requests to the share coordinators on other brokers.
//!
//! Kafka processes only one request per connection at a time and responds in order, so a slow request would
//! delay all others on its connection. Each API therefore has several connections to a broker, called lanes.
//! A call for one share partition takes a free lane, where it does not wait for any other call. If all lanes
//! are busy, calls are queued, and the next free lane sends them together, in one request per group.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    ops::RangeInclusive,
    sync::Arc,
};

use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use ottla_codec::{ErrorCodes, Request};
use ottla_net::peer::{Connections, PeerId, PeerOptions};
use ottla_service::spawn_job;
use ottla_share_state::{
    ShareKey,
    state::{Delete, Initialize, Read, ShareStateRequest, ShareStates, Summarize, Write},
};
use ottla_types::{ApiError, ErrorCode, NodeId, TopicPartitionId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::Coordinators;

/// Maximum number of calls that wait for a lane, per API and broker. Further ones fail and are retried.
const MAX_QUEUED: usize = 100_000;
/// Maximum number of entries in one request. An entry can have 1 MB, and a request is limited to 100 MB.
const MAX_ENTRIES_PER_REQUEST: usize = 64;

/// The results in a response, by partition.
pub(crate) type PartitionResults<T> = HashMap<TopicPartitionId, Result<T, ApiError>>;

/// An operation on one share partition that can be sent as an entry of a Kafka request.
pub(crate) trait RemoteRequest: ShareStateRequest {
    type Request: Request<Response = Self::Response> + Send + Sync + 'static;
    type Response: ErrorCodes + Send + 'static;
    const VERSIONS: RangeInclusive<i16>;
    /// Maximum number of connections to one broker.
    const LANES: usize;

    fn outbox(outboxes: &Outboxes) -> &Arc<Outbox<Self>>;

    /// Builds one request from operations that belong to the same group.
    fn request(group: &str, operations: &[Self]) -> Self::Request;

    fn answers(response: Self::Response) -> PartitionResults<Self::Value>;
}

/// One outbox for each API.
pub(crate) struct Outboxes {
    pub(crate) initialize: Arc<Outbox<Initialize>>,
    pub(crate) read: Arc<Outbox<Read>>,
    pub(crate) write: Arc<Outbox<Write>>,
    pub(crate) summarize: Arc<Outbox<Summarize>>,
    pub(crate) delete: Arc<Outbox<Delete>>,
}

impl Outboxes {
    pub(crate) fn new(
        shards: &Arc<Coordinators<ShareStates>>,
        listener: &str,
        options: &PeerOptions,
    ) -> Self {
        Self {
            initialize: Outbox::to_brokers(shards, listener, options),
            read: Outbox::to_brokers(shards, listener, options),
            write: Outbox::to_brokers(shards, listener, options),
            summarize: Outbox::to_brokers(shards, listener, options),
            delete: Outbox::to_brokers(shards, listener, options),
        }
    }
}

/// One of the connections to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lane {
    pub(crate) broker: NodeId,
    pub(crate) number: usize,
}

/// Sends a request. The result is `None` if there is no response.
pub(crate) type Transport<Q> = Box<
    dyn Fn(Lane, <Q as RemoteRequest>::Request) -> BoxFuture<'static, Option<<Q as RemoteRequest>::Response>>
        + Send
        + Sync,
>;

type Reply<Q> = oneshot::Sender<Result<<Q as ShareStateRequest>::Value, ApiError>>;

/// The calls of one API that are waiting to be sent to other brokers.
pub(crate) struct Outbox<Q: RemoteRequest> {
    transport: Transport<Q>,
    queues: Mutex<HashMap<NodeId, Queue<Q>>>,
}

struct Queue<Q: RemoteRequest> {
    calls: VecDeque<Call<Q>>,
    /// The free lanes, as a stack. The most recently used lane is reused first, so that light traffic opens
    /// few connections.
    free: Vec<usize>,
}

struct Call<Q: RemoteRequest> {
    operation: Q,
    reply: Reply<Q>,
}

impl<Q: RemoteRequest> Outbox<Q> {
    pub(crate) fn new(transport: Transport<Q>) -> Arc<Self> {
        Arc::new(Self { transport, queues: Mutex::default() })
    }

    /// Returns an outbox that sends its requests to the brokers' `listener`.
    fn to_brokers(
        shards: &Arc<Coordinators<ShareStates>>,
        listener: &str,
        options: &PeerOptions,
    ) -> Arc<Self> {
        let shared = shards.shared.clone();
        let listener = listener.to_owned();
        // 0: keep no buffers for large responses.
        let connections = Connections::<Lane>::new(options.clone(), 0);
        Self::new(Box::new(move |lane: Lane, request: Q::Request| {
            let image = shared.image.get();
            let address = image.broker(lane.broker).and_then(|broker| broker.listener(&listener));
            let peer = address.map(|at| connections.to(lane, PeerId::Broker(lane.broker), &at.host, at.port));
            async move {
                match peer?.request::<Q::Request>(Q::VERSIONS, |_| request).await {
                    Ok((_, response)) => Some(response),
                    Err(error) => {
                        tracing::debug!("Share state request to broker {} failed: {error}", lane.broker);
                        None
                    }
                }
            }
            .boxed()
        }))
    }

    /// Queues a call. The receiver fails if the queue is full, or if the broker does not respond.
    ///
    /// A call whose receiver has been dropped is not sent.
    pub(crate) fn send(
        self: &Arc<Self>,
        broker: NodeId,
        operation: Q,
    ) -> oneshot::Receiver<Result<Q::Value, ApiError>> {
        let (reply, receiver) = oneshot::channel();
        let mut queues = self.queues.lock();
        let new = || Queue { calls: VecDeque::new(), free: (0..Q::LANES).rev().collect() };
        let queue = queues.entry(broker).or_insert_with(new);
        // Callers time out in queue order, so abandoned calls are at the front.
        while queue.calls.pop_front_if(|call| call.reply.is_closed()).is_some() {}
        if queue.calls.len() < MAX_QUEUED {
            queue.calls.push_back(Call { operation, reply });
        }
        if let Some(number) = queue.free.pop() {
            spawn_job(self.clone().drain(Lane { broker, number }));
        }
        receiver
    }

    /// Sends queued calls over a lane until none are left.
    async fn drain(self: Arc<Self>, lane: Lane) {
        while let Some(calls) = self.take_calls(lane) {
            let exchanges: Vec<_> =
                split_into_requests(calls).into_iter().map(|it| self.exchange(lane, it)).collect();
            join_all(exchanges).await;
        }
    }

    /// Takes the next calls from the queue, or frees the lane if there are none.
    fn take_calls(&self, lane: Lane) -> Option<Vec<Call<Q>>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&lane.broker)?;
        let waiting = std::iter::from_fn(|| queue.calls.pop_front()).filter(|call| !call.reply.is_closed());
        let calls: Vec<_> = waiting.take(MAX_ENTRIES_PER_REQUEST).collect();
        if calls.is_empty() {
            queue.free.push(lane.number);
            return None;
        }
        Some(calls)
    }

    /// Sends one request and passes its results to the callers. `calls` must belong to one group and not be
    /// empty.
    fn exchange(&self, lane: Lane, calls: Vec<Call<Q>>) -> BoxFuture<'static, ()> {
        let (operations, replies): (Vec<Q>, Vec<Reply<Q>>) =
            calls.into_iter().map(|call| (call.operation, call.reply)).unzip();
        let response = (self.transport)(lane, Q::request(&operations[0].key().group, &operations));
        let partitions: Vec<_> = operations.iter().map(|operation| operation.key().partition).collect();
        async move {
            let Some(response) = response.await else { return };
            let mut results = Q::answers(response);
            for (partition, reply) in partitions.into_iter().zip(replies) {
                let missing =
                    || ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, "The response lacks a partition.");
                // Fails if the caller has given up.
                let _ = reply.send(results.remove(&partition).unwrap_or_else(|| Err(missing())));
            }
        }
        .boxed()
    }
}

/// Splits calls into requests, each for a single group. A response has only one result per partition, so a
/// second call for the same partition goes into a second request.
fn split_into_requests<Q: RemoteRequest>(calls: Vec<Call<Q>>) -> Vec<Vec<Call<Q>>> {
    let mut calls_per_key: HashMap<ShareKey, usize> = HashMap::new();
    let mut requests: BTreeMap<_, Vec<Call<Q>>> = BTreeMap::new();
    for call in calls {
        let key = call.operation.key().clone();
        let times = calls_per_key.entry(key.clone()).or_default();
        *times += 1;
        requests.entry((*times, key.group)).or_default().push(call);
    }
    requests.into_values().collect()
}
