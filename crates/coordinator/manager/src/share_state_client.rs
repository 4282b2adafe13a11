//! The client of the share coordinators. It finds the coordinator of a share partition, sends it a request,
//! and retries after transient errors.

pub(crate) mod outbox;
mod wire;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, Either, select},
};
use ottla_metadata::Image;
use ottla_net::peer::PeerOptions;
use ottla_service::spawn_job_on;
use ottla_share_state::{
    LeaderEpochHistory, ShareKey, StateSummary, StateWrite, StoredState,
    errors::should_retry,
    state::{Delete, Initialize, Read, ShareStates, Summarize, Write},
};
use ottla_types::{ApiError, Backoff, ErrorCode, LeaderEpoch, NodeId, Offset, SHARE_STATE_TOPIC};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::Coordinators;
use outbox::{Outboxes, RemoteRequest};

/// Time after which a request is no longer retried and fails with `COORDINATOR_NOT_AVAILABLE`.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff before a request is retried. A new metadata image ends the wait early.
const BACKOFF: Backoff = Backoff::from_millis(2, 200);
/// Pause between two attempts to create the topic.
const CREATE_PAUSE: Duration = Duration::from_millis(200);

type CreateTopic = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// Reads and writes the state of share partitions, on whichever broker their coordinator is.
///
/// A request is sent when its future is first polled, and is retried while the coordinator is loading, moving
/// or unreachable. After about 5 s it fails with `COORDINATOR_NOT_AVAILABLE`, although it may still take
/// effect. All other errors come from the coordinator.
pub struct ShareStateClient {
    shards: Arc<Coordinators<ShareStates>>,
    outboxes: Outboxes,
    new_image: Notify,
    create_topic: OnceLock<CreateTopic>,
    is_creating: AtomicBool,
}

impl ShareStateClient {
    /// Returns the client. `shards` are this broker's coordinators, which need no connection. `listener`
    /// names the inter-broker listener.
    #[must_use]
    pub fn new(shards: Arc<Coordinators<ShareStates>>, listener: &str, options: &PeerOptions) -> Arc<Self> {
        let outboxes = Outboxes::new(&shards, listener, options);
        Self::with_outboxes(shards, outboxes)
    }

    pub(crate) fn with_outboxes(shards: Arc<Coordinators<ShareStates>>, outboxes: Outboxes) -> Arc<Self> {
        let create_topic = OnceLock::new();
        let is_creating = AtomicBool::new(false);
        Arc::new(Self { shards, outboxes, new_image: Notify::new(), create_topic, is_creating })
    }

    /// Sets the function that requests the creation of `__share_group_state` from the controller. Only the
    /// first call has an effect.
    pub fn create_topic_with<F>(&self, create: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let create: CreateTopic = Box::new(move || create().boxed());
        let _ = self.create_topic.set(create);
    }

    /// Passes the metadata to this broker's share coordinators, and then wakes the requests that are waiting
    /// for a coordinator.
    pub fn apply_image(&self, image: &Arc<Image>) {
        self.shards.apply_image(image);
        self.new_image.notify_waiters();
    }

    /// Creates or replaces the state of a share partition.
    pub fn initialize(
        self: &Arc<Self>,
        key: &ShareKey,
        state_epoch: i32,
        start: Offset,
    ) -> BoxFuture<'static, Result<(), ApiError>> {
        self.clone().send_with_retries(Initialize { key: key.clone(), state_epoch, start }).boxed()
    }

    /// Reads the state, and fences the earlier leaders of the partition.
    pub fn read(
        self: &Arc<Self>,
        key: &ShareKey,
        leader_epoch: LeaderEpoch,
        history: LeaderEpochHistory,
    ) -> BoxFuture<'static, Result<StoredState, ApiError>> {
        self.clone().send_with_retries(Read { key: key.clone(), leader_epoch, history }).boxed()
    }

    /// Merges changes into the state. Completes when they are durable.
    pub fn write(
        self: &Arc<Self>,
        key: &ShareKey,
        write: StateWrite,
    ) -> BoxFuture<'static, Result<(), ApiError>> {
        self.clone().send_with_retries(Write { key: key.clone(), write }).boxed()
    }

    /// Reads the state without its batches.
    pub fn summary(self: &Arc<Self>, key: &ShareKey) -> BoxFuture<'static, Result<StateSummary, ApiError>> {
        self.clone().send_with_retries(Summarize { key: key.clone() }).boxed()
    }

    /// Deletes the state, if there is one.
    pub fn delete(self: &Arc<Self>, key: &ShareKey) -> BoxFuture<'static, Result<(), ApiError>> {
        self.clone().send_with_retries(Delete { key: key.clone() }).boxed()
    }

    /// Sends a request to its coordinator, on this broker or another, and retries transient errors until
    /// [`RETRY_TIMEOUT`] has passed.
    async fn send_with_retries<Q: RemoteRequest>(self: Arc<Self>, request: Q) -> Result<Q::Value, ApiError> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut backoff = BACKOFF;
        let key = request.key().to_string();
        let image = &self.shards.shared.image;
        loop {
            let result = match self.coordinator(&key) {
                Some(broker) if broker == self.shards.node_id => {
                    let outcome = self.shards.ask(request.clone()).outcome().await;
                    outcome.unwrap_or_else(|code| Err(code.into()))
                }
                Some(broker) => {
                    let result = Q::outbox(&self.outboxes).send(broker, request.clone());
                    // Boxing keeps the future small for local requests.
                    match select(result, self.wait_for_move_or_deadline(&key, broker, deadline).boxed()).await
                    {
                        Either::Left((Ok(result), _)) => result,
                        // The queue was full, the broker did not respond, the coordinator has moved, or the
                        // deadline has passed.
                        _ => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into()),
                    }
                }
                None => {
                    self.create_missing_topic();
                    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into())
                }
            };
            if !result.as_ref().is_err_and(|error| should_retry(error.code, request.key(), &image.load())) {
                return result;
            }
            self.pause(&mut backoff, deadline).await?;
        }
    }

    /// Waits before the next attempt. Fails if the deadline has passed or the coordinators are closed.
    async fn pause(&self, backoff: &mut Backoff, deadline: Instant) -> Result<(), ApiError> {
        if Instant::now() >= deadline || self.shards.is_closed() {
            let code = ErrorCode::COORDINATOR_NOT_AVAILABLE;
            return Err(ApiError::new(code, "The share coordinator is not available."));
        }
        if timeout(backoff.next_wait(), self.new_image.notified()).await.is_ok() {
            backoff.reset();
        }
        Ok(())
    }

    /// Waits until the coordinator of a key has moved away from `broker`, or until the deadline.
    async fn wait_for_move_or_deadline(&self, key: &str, broker: NodeId, deadline: Instant) {
        while timeout_at(deadline, self.new_image.notified()).await.is_ok() {
            if self.coordinator(key) != Some(broker) {
                return;
            }
        }
    }

    fn coordinator(&self, key: &str) -> Option<NodeId> {
        self.shards.leader(&self.shards.shared.image.load(), key)
    }

    /// Starts to create `__share_group_state`, unless it exists or an attempt is running.
    fn create_missing_topic(self: &Arc<Self>) {
        let is_missing = self.shards.shared.image.load().topic(SHARE_STATE_TOPIC).is_none();
        let Some(create) = self.create_topic.get() else { return };
        if !is_missing || self.is_creating.swap(true, Ordering::AcqRel) {
            return;
        }
        let client = self.clone();
        let created = create();
        spawn_job_on(&self.shards.shared.runtime, async move {
            created.await;
            sleep(CREATE_PAUSE).await;
            client.is_creating.store(false, Ordering::Release);
        });
    }
}
