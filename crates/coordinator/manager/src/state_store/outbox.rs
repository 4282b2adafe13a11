//! Sends questions to the share coordinators of other brokers.
//!
//! A connection answers in order, and Kafka serves only one of its requests at a time. So each API has
//! several connections to a broker, its lanes. A question takes a free lane, and waits for no other question.
//! If all lanes are busy, questions queue up. The next free lane sends them together, one request per group.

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
    state::{Delete, Initialize, Question, Read, ShareStates, Summarize, Write},
};
use ottla_types::{ApiError, ErrorCode, NodeId, TopicPartitionId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::Coordinators;

/// Maximum number of questions that wait for a lane, per API and broker. Further ones fail, and are repeated.
const MAX_QUEUED: usize = 100_000;
/// Maximum number of entries in one request. An entry can have 1 MB, and a request is limited to 100 MB.
const MAX_TOGETHER: usize = 64;

/// The answers of a response, by partition.
pub(crate) type Answers<T> = HashMap<TopicPartitionId, Result<T, ApiError>>;

/// A question as a part of Kafka's request.
pub(crate) trait Remote: Question {
    type Request: Request<Response = Self::Response> + Send + Sync + 'static;
    type Response: ErrorCodes + Send + 'static;
    const VERSIONS: RangeInclusive<i16>;
    /// Maximum number of connections to one broker.
    const LANES: usize;

    fn outbox(outboxes: &Outboxes) -> &Arc<Outbox<Self>>;

    /// Returns the request for questions of one group.
    fn request(group: &str, questions: &[Self]) -> Self::Request;

    fn answers(response: Self::Response) -> Answers<Self::Value>;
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
    dyn Fn(Lane, <Q as Remote>::Request) -> BoxFuture<'static, Option<<Q as Remote>::Response>> + Send + Sync,
>;

type Reply<Q> = oneshot::Sender<Result<<Q as Question>::Value, ApiError>>;

/// The questions of one API that wait for other brokers.
pub(crate) struct Outbox<Q: Remote> {
    transport: Transport<Q>,
    queues: Mutex<HashMap<NodeId, Queue<Q>>>,
}

struct Queue<Q: Remote> {
    calls: VecDeque<Call<Q>>,
    /// Numbers of the free lanes. The last one was used last, so little traffic opens few connections.
    free: Vec<usize>,
}

struct Call<Q: Remote> {
    question: Q,
    reply: Reply<Q>,
}

impl<Q: Remote> Outbox<Q> {
    pub(crate) fn new(transport: Transport<Q>) -> Arc<Self> {
        Arc::new(Self { transport, queues: Mutex::default() })
    }

    fn to_brokers(
        shards: &Arc<Coordinators<ShareStates>>,
        listener: &str,
        options: &PeerOptions,
    ) -> Arc<Self> {
        let world = shards.world.clone();
        let listener = listener.to_owned();
        let connections = Connections::<Lane>::new(options.clone(), 0);
        Self::new(Box::new(move |lane: Lane, request: Q::Request| {
            let image = world.image.get();
            let address = image.broker(lane.broker).and_then(|broker| broker.listener(&listener));
            let peer = address.map(|at| connections.to(lane, PeerId::Broker(lane.broker), &at.host, at.port));
            async move {
                match peer?.ask::<Q::Request>(Q::VERSIONS, |_| request).await {
                    Ok((_, response)) => Some(response),
                    Err(error) => {
                        tracing::debug!("The share coordinator {} did not answer: {error}", lane.broker);
                        None
                    }
                }
            }
            .boxed()
        }))
    }

    /// Queues a question. The receiver fails if the queue is full, or if the broker does not answer.
    ///
    /// A question whose receiver is dropped is not sent.
    pub(crate) fn send(
        self: &Arc<Self>,
        broker: NodeId,
        question: Q,
    ) -> oneshot::Receiver<Result<Q::Value, ApiError>> {
        let (reply, receiver) = oneshot::channel();
        let mut queues = self.queues.lock();
        let new = || Queue { calls: VecDeque::new(), free: (0..Q::LANES).rev().collect() };
        let queue = queues.entry(broker).or_insert_with(new);
        // Callers give up in the order of the queue.
        while queue.calls.pop_front_if(|call| call.reply.is_closed()).is_some() {}
        if queue.calls.len() < MAX_QUEUED {
            queue.calls.push_back(Call { question, reply });
        }
        if let Some(number) = queue.free.pop() {
            spawn_job(self.clone().drain(Lane { broker, number }));
        }
        receiver
    }

    /// Sends questions over a lane until none is left.
    async fn drain(self: Arc<Self>, lane: Lane) {
        while let Some(calls) = self.take(lane) {
            let exchanges: Vec<_> = by_request(calls).into_iter().map(|it| self.exchange(lane, it)).collect();
            join_all(exchanges).await;
        }
    }

    /// Takes the next questions. Frees the lane if there are none.
    fn take(&self, lane: Lane) -> Option<Vec<Call<Q>>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&lane.broker)?;
        let waiting = std::iter::from_fn(|| queue.calls.pop_front()).filter(|call| !call.reply.is_closed());
        let calls: Vec<_> = waiting.take(MAX_TOGETHER).collect();
        if calls.is_empty() {
            queue.free.push(lane.number);
            return None;
        }
        Some(calls)
    }

    /// Sends one request, and passes on its answers. `calls` belong to one group, and are not empty.
    fn exchange(&self, lane: Lane, calls: Vec<Call<Q>>) -> BoxFuture<'static, ()> {
        let (questions, replies): (Vec<Q>, Vec<Reply<Q>>) =
            calls.into_iter().map(|call| (call.question, call.reply)).unzip();
        let response = (self.transport)(lane, Q::request(&questions[0].key().group, &questions));
        let partitions: Vec<_> = questions.iter().map(|question| question.key().partition).collect();
        async move {
            let Some(response) = response.await else { return };
            let mut answers = Q::answers(response);
            for (partition, reply) in partitions.into_iter().zip(replies) {
                let missing =
                    || ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, "The response lacks a partition.");
                // Fails if the caller has given up.
                let _ = reply.send(answers.remove(&partition).unwrap_or_else(|| Err(missing())));
            }
        }
        .boxed()
    }
}

/// Splits questions into requests. A request has one group. Its response has one answer per partition, so a
/// second question about a partition goes into a second request.
fn by_request<Q: Remote>(calls: Vec<Call<Q>>) -> Vec<Vec<Call<Q>>> {
    let mut asked: HashMap<ShareKey, usize> = HashMap::new();
    let mut requests: BTreeMap<_, Vec<Call<Q>>> = BTreeMap::new();
    for call in calls {
        let key = call.question.key().clone();
        let times = asked.entry(key.clone()).or_default();
        *times += 1;
        requests.entry((*times, key.group)).or_default().push(call);
    }
    requests.into_values().collect()
}
