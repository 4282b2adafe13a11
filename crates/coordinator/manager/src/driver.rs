//! Does the I/O for one *shard*: a partition of an internal topic that this broker leads, together with the
//! group, transaction or share coordinator that runs on it.
//!
//! The coordinator itself (the *core*) does no I/O. It turns each command into a *decision*, which consists
//! of records and responses. The [`Shard`] around it holds back each response until all records before it are
//! *durable*, that is, replicated to the ISR. The [`Driver`] connects the two with the log:
//!
//! 1. The thread that handles a request or a timer locks the shard and lets the core decide.
//! 2. `carry_out` appends the records under the same lock, so that the log has the order of the decisions,
//!    and tells the shard how many of them the log has accepted.
//! 3. Unless the append is durable immediately, the task `watch_appends` waits for its replication.
//! 4. The driver *commits* the shard's *position*, which counts the accepted records. That releases the
//!    responses and the side effects (*work*, such as sending transaction markers) that depend on these
//!    records.
//!
//! If replication takes too long, the waiting requests fail, and the shard is *stalled* until all its records
//! are durable. This is unrelated to a stalled disk, on which a write is slow.
//!
//! A broker that has been deposed without knowing it cannot make records durable. Reads that must not be
//! stale therefore wait for a later record, and if no request writes one, the driver appends a *barrier*, a
//! record without effect.

mod append;
mod memory;

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use ottla_config::{ClientStateMemory, StateCreator};
use ottla_metadata::ImageCell;
use ottla_metrics::RecentTimes;
use ottla_net::blocking::{self, TimeSlice};
use ottla_replica_manager::DiskState;
use ottla_service::spawn_job_on;
use ottla_state_machine::{CoreRequest, Ctx, DecisionOf, RequestToken, Shard};
use ottla_types::{Clock, ErrorCode, LeaderEpoch, Millis};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use self::memory::MemoryAccount;
use crate::{Durable, HostedCoordinator, TopicLog, timer::Alarm};

/// Backoff after a log error, before the driver checks again whether the records are durable.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A response, or the error code if this broker cannot provide one.
pub type Outcome<A> = Result<A, ErrorCode>;

/// The outcome of a submitted request.
pub enum PendingResponse<A> {
    /// The outcome is already known.
    Now(Outcome<A>),
    /// The future resolves to the outcome.
    Later(BoxFuture<'static, Outcome<A>>),
}

impl<A> PendingResponse<A> {
    /// Waits for the outcome.
    pub async fn outcome(self) -> Outcome<A> {
        match self {
            Self::Now(outcome) => outcome,
            Self::Later(outcome) => outcome.await,
        }
    }
}

/// A command that a shard has accepted.
enum Submitted<A> {
    Answered(A),
    Waiting(oneshot::Receiver<Outcome<A>>),
}

/// The log, clock and other dependencies that all shards of a topic share.
pub(crate) struct SharedContext<C: HostedCoordinator> {
    pub(crate) dependencies: C::Dependencies,
    /// The newest image. If a record names a topic that is not in this image, the topic was deleted.
    pub(crate) image: ImageCell,
    pub(crate) log: Arc<dyn TopicLog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) rng: Mutex<Box<dyn FnMut() -> u64 + Send>>,
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) alarm: Arc<Alarm>,
    /// Times for loading a partition.
    pub(crate) load_times: RecentTimes,
    pub(crate) metrics: C::Metrics,
    /// The memory pool for the state of all shards. If it is unset, the state is neither accounted for nor
    /// limited.
    pub(crate) memory: OnceLock<Arc<ClientStateMemory>>,
}

impl<C: HostedCoordinator> SharedContext<C> {
    fn with_ctx<R>(&self, work: impl FnOnce(&mut Ctx<'_>) -> R) -> R {
        let mut rng = || (self.rng.lock())();
        work(&mut Ctx {
            now: self.clock.ticks(),
            wall: self.clock.wall(),
            earliest: self.clock.earliest(),
            rng: &mut rng,
        })
    }
}

/// A partition that this broker leads, and the requests that wait for its coordinator.
pub struct Driver<C: HostedCoordinator> {
    pub(crate) partition: i32,
    pub(crate) shared: Arc<SharedContext<C>>,
    state: Mutex<State<C>>,
}

struct State<C: HostedCoordinator> {
    shard: Shard<C>,
    waiting: HashMap<RequestToken, oneshot::Sender<Outcome<C::Response>>>,
    next_token: u64,
    /// Appends that are not durable yet, each with the shard's position after the append.
    appends: VecDeque<(u64, Durable)>,
    /// True while a task waits for `appends`.
    is_watched: bool,
    memory_account: Option<MemoryAccount>,
}

impl<C: HostedCoordinator> Driver<C> {
    pub(crate) fn new(partition: i32, epoch: LeaderEpoch, shared: Arc<SharedContext<C>>) -> Self {
        let timeout_ms = i64::try_from(shared.log.commit_timeout().as_millis()).unwrap_or(i64::MAX);
        let state = State {
            shard: Shard::new(epoch, timeout_ms),
            waiting: HashMap::new(),
            next_token: 0,
            appends: VecDeque::new(),
            is_watched: false,
            memory_account: shared
                .memory
                .get()
                .map(|memory| MemoryAccount::new(memory.new_reservation(C::KIND))),
        };
        Self { partition, shared, state: Mutex::new(state) }
    }

    /// Locks the shard. This can take long, because the lock is held during disk I/O.
    fn lock(&self) -> MutexGuard<'_, State<C>> {
        blocking::lock(&self.state)
    }

    /// True if the shard's lock is unavailable while its disk is in `state` or worse. Blocks until either the
    /// lock is free or the disk reaches that state.
    pub(crate) fn is_stuck(&self, state: DiskState) -> bool {
        self.lock_unless(state).is_none()
    }

    fn lock_unless(&self, state: DiskState) -> Option<MutexGuard<'_, State<C>>> {
        blocking::lock_unless(&self.state, || self.shared.log.disk_state(self.partition) >= state)
    }

    /// Gives access to the shard, for calls that do not produce a decision.
    pub(crate) fn with_shard<R>(&self, work: impl FnOnce(&mut Shard<C>) -> R) -> R {
        work(&mut self.lock().shard)
    }

    /// Returns when [`on_deadline`](Self::on_deadline) must be called next.
    pub(crate) fn deadline(&self) -> Option<Millis> {
        self.lock().deadline()
    }

    /// Starts serving requests with a loaded core. Does nothing if leadership was lost during the load.
    pub(crate) fn lead(self: &Arc<Self>, core: C) {
        let state = &mut *self.lock();
        // `queued_events` are the events, such as metadata changes, that arrived while the shard was loading.
        if let Some((decision, queued_events)) = self.shared.with_ctx(|ctx| state.shard.lead(ctx, core)) {
            state.recount(self.shared.clock.ticks());
            self.carry_out(state, decision, None);
            self.notify_all(state, queued_events);
        }
    }

    /// Ends leadership. All waiting requests fail with `error`; their records stay in the log.
    pub(crate) fn close(&self, error: ErrorCode) {
        let state = &mut *self.lock();
        state.shard.close(error);
        state.recount(self.shared.clock.ticks());
        state.appends.clear();
        for (_, waiting) in state.waiting.drain() {
            // Fails if the client has closed its connection.
            let _ = waiting.send(Err(error));
        }
    }

    /// Submits a request. Requests take effect in the order of the calls. If `client` is given, the request
    /// needs free memory to create a group or id.
    pub(crate) fn submit_for<Q: CoreRequest<C>>(
        self: &Arc<Self>,
        client: Option<&StateCreator<'_>>,
        request: Q,
    ) -> PendingResponse<Q::Output> {
        let typed = |response: C::Response| Q::answer(response).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR);
        match self.submit_command(client, request.command()) {
            Ok(Submitted::Answered(response)) => PendingResponse::Now(typed(response)),
            Ok(Submitted::Waiting(receiver)) => PendingResponse::Later(Box::pin(async move {
                // A dropped sender means that this broker is no longer the coordinator.
                receiver.await.unwrap_or(Err(ErrorCode::NOT_COORDINATOR)).and_then(typed)
            })),
            Err(error) => PendingResponse::Now(Err(error)),
        }
    }

    /// Submits a request without checking for free memory, as for the broker's own requests.
    pub(crate) fn submit<Q: CoreRequest<C>>(self: &Arc<Self>, request: Q) -> PendingResponse<Q::Output> {
        self.submit_for(None, request)
    }

    /// The part of [`submit_for`](Self::submit_for) that is not generic over the request type.
    #[inline(never)] // Other crates then call this crate's copy of the driver, and compile none of their own.
    fn submit_command(
        self: &Arc<Self>,
        client: Option<&StateCreator<'_>>,
        command: C::Command,
    ) -> Outcome<Submitted<C::Response>> {
        // Wait for the shard's lock, but give up if the disk hangs, because its holder may then never release
        // it.
        let mut state = self.lock_unless(DiskState::Hung).ok_or(ErrorCode::NOT_COORDINATOR)?;
        if let Some(client) = client {
            state.reserve(client, &command, self.shared.clock.ticks())?;
        }
        let token = state.new_token();
        let response = self.decide(&mut state, token, command)?;
        // A coordinator that may have been deposed must not send an error that clients treat as fatal,
        // because its state may be stale. Only immediate responses need this check, because deferred ones
        // wait for replication, which a deposed leader cannot achieve.
        if response.as_ref().is_some_and(C::is_fatal_error) && self.shared.log.may_be_deposed() {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        Ok(response.map_or_else(|| Submitted::Waiting(state.wait_for(token)), Submitted::Answered))
    }

    /// Decides on a client's command. Returns the response if it can be sent immediately.
    fn decide(
        self: &Arc<Self>,
        state: &mut State<C>,
        token: RequestToken,
        command: C::Command,
    ) -> Outcome<Option<C::Response>> {
        blocking::block_in_place_if(state.shard.is_long(&command), || {
            let decision = self.shared.with_ctx(|ctx| state.shard.decide(ctx, token, command))?;
            let response = self.carry_out(state, decision, Some(token));
            // `confirm_leadership` runs even if there already is a response.
            Ok(response.or(self.confirm_leadership(state, Some(token))))
        })
    }

    /// Appends a barrier if reads are waiting for leadership to be confirmed. A barrier is a record without
    /// effect, whose replication proves that this broker still leads. Returns the response to the request
    /// `caller` if it is due.
    fn confirm_leadership(
        self: &Arc<Self>,
        state: &mut State<C>,
        caller: Option<RequestToken>,
    ) -> Option<C::Response> {
        let decision =
            state.shard.poll_barrier(|epoch| self.shared.log.commits_alone(self.partition, epoch))?;
        self.carry_out(state, decision, caller)
    }

    /// Decides on an event that no client waits for.
    pub(crate) fn notify(self: &Arc<Self>, command: C::Command) {
        self.notify_all(&mut self.lock(), vec![command]);
    }

    /// Runs expired timers, and fails requests that have waited too long.
    pub(crate) fn on_deadline(self: &Arc<Self>) {
        let state = &mut *self.lock();
        let now = self.shared.clock.ticks();
        let commands = state.shard.due(now);
        self.notify_all(state, commands);
        state.send_responses(now, None);
        if state.next_recount().is_some_and(|at| at <= now) {
            state.recount(now);
            let expiry = state.early_expiry();
            self.notify_all(state, expiry.into_iter().collect());
        }
    }

    fn notify_all(self: &Arc<Self>, state: &mut State<C>, commands: Vec<C::Command>) {
        for command in commands {
            let token = state.new_token();
            blocking::block_in_place_if(state.shard.is_long(&command), || {
                if let Some(decision) = self.shared.with_ctx(|ctx| state.shard.notify(ctx, token, command)) {
                    self.carry_out(state, decision, None);
                }
            });
        }
    }

    /// Appends a decision's records and sends the responses that are due. The response to the request
    /// `caller` is returned instead of sent, if it is among them.
    fn carry_out(
        self: &Arc<Self>,
        state: &mut State<C>,
        decision: DecisionOf<C>,
        caller: Option<RequestToken>,
    ) -> Option<C::Response> {
        let (result, durable) = self.append(state.shard.epoch(), &decision.records);
        if result.is_ok() {
            C::count(&self.shared.metrics, &decision.records, caller.is_some());
        }
        // A timer can remove members without writing records, which also changes the memory usage.
        if let Some(account) = &mut state.memory_account
            && (!decision.records.is_empty() || caller.is_none())
        {
            account.schedule_recount(self.shared.clock.ticks());
        }
        self.shared.with_ctx(|ctx| state.shard.on_appended(ctx, decision, result));
        for line in state.shard.take_log_lines() {
            tracing::info!("[{}] {line}", C::NAME);
        }
        let position = state.shard.accepted();
        match durable {
            Some(Some(durable)) => {
                if state.shard.is_stalled() {
                    // Clients retry during a stall, so the queue would keep growing. It is enough to wait for
                    // the newest append, because it only becomes durable after all earlier ones.
                    state.appends.clear();
                }
                state.appends.push_back((position, durable));
                // Start the task that waits for the appends, unless it is already running.
                if !std::mem::replace(&mut state.is_watched, true) {
                    spawn_job_on(&self.shared.runtime, self.clone().watch_appends());
                }
            }
            // The accepted records are already durable.
            Some(None) => state.shard.commit(position),
            // The log has accepted no records.
            None => {}
        }
        self.start_work(state);
        let response = state.send_responses(self.shared.clock.ticks(), caller);
        self.shared.alarm.wake_if_sooner(state.deadline());
        response
    }

    /// Starts the side effects whose records are durable.
    fn start_work(self: &Arc<Self>, state: &mut State<C>) {
        while let Some(work) = state.shard.poll_work() {
            C::start_work(&self.shared.dependencies, self, work);
        }
    }

    /// Reports durable appends to the shard, oldest first. Ends when all are durable or leadership is lost.
    async fn watch_appends(self: Arc<Self>) {
        let mut slice = TimeSlice::begin();
        while let Some((position, durable)) = self.next_append() {
            if durable.await.is_err() {
                // Replication has failed. Passing the largest time makes all waiting requests time out now.
                // If leadership was lost, the next metadata image closes the shard. Otherwise the records are
                // still in the log and may yet be replicated, so wait for that before committing them.
                self.lock().send_responses(Millis(i64::MAX), None);
                self.wait_until_replicated().await;
            }
            self.commit(position);
            // A request with many entries takes the shard's lock over and over. This task blocks only briefly
            // on that lock each time, but the waits add up, so yield to other tasks from time to time.
            slice.yield_if_over().await;
        }
    }

    /// Commits up to `position`, and also any following appends that are already durable.
    fn commit(self: &Arc<Self>, mut position: u64) {
        let state = &mut *self.lock();
        while let Some((next, durable)) = state.appends.front_mut() {
            match durable.as_mut().now_or_never() {
                Some(Ok(())) => position = *next,
                Some(failure) => {
                    // `watch_appends` handles the failure. A finished future must not be polled again.
                    *durable = std::future::ready(failure).boxed();
                    break;
                }
                None => break,
            }
            state.appends.pop_front();
        }
        state.shard.commit(position);
        self.start_work(state);
        state.send_responses(self.shared.clock.ticks(), None);
        self.confirm_leadership(state, None);
    }

    /// Takes the oldest append that is not durable yet. If there is none, records that the watching task
    /// ends.
    fn next_append(&self) -> Option<(u64, Durable)> {
        let state = &mut *self.lock();
        let next = state.appends.pop_front();
        state.is_watched = next.is_some();
        next
    }

    /// Waits until all in-sync replicas have the whole log, or until the shard is closed.
    async fn wait_until_replicated(&self) {
        while !self.with_shard(|shard| shard.is_closed()) {
            let epoch = self.with_shard(|shard| shard.epoch());
            let is_replicated = match self.shared.log.fully_replicated(self.partition, epoch) {
                // A future means that replication is still in progress. `Ok(None)` means that it is complete.
                Ok(Some(replication)) => replication.await.is_ok(),
                replication => replication.is_ok(),
            };
            if is_replicated {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Number of appends that wait to be durable.
    #[cfg(test)]
    pub(crate) fn appends(&self) -> usize {
        self.lock().appends.len()
    }
}

impl<C: HostedCoordinator> State<C> {
    fn new_token(&mut self) -> RequestToken {
        self.next_token += 1;
        RequestToken(self.next_token)
    }

    fn wait_for(&mut self, token: RequestToken) -> oneshot::Receiver<Outcome<C::Response>> {
        let (sender, receiver) = oneshot::channel();
        // Removes the senders of clients that closed their connection.
        if self.waiting.len() >= 1024 && self.waiting.len().is_power_of_two() {
            self.waiting.retain(|_, sender| !sender.is_closed());
        }
        self.waiting.insert(token, sender);
        receiver
    }

    /// Sends all responses that are due, except the one to the request `caller`, which is returned.
    fn send_responses(&mut self, now: Millis, caller: Option<RequestToken>) -> Option<C::Response> {
        let mut caller_response = None;
        while let Some((token, response)) = self.shard.poll_response(now) {
            if Some(token) == caller {
                caller_response = Some(response);
            } else if let Some(waiting) = self.waiting.remove(&token) {
                // Fails if the client has closed its connection.
                let _ = waiting.send(Ok(response));
            }
        }
        caller_response
    }
}
