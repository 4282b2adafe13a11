//! Runs a [`Core`] on its own thread: waits for events and timers, and performs the core's effects.
//!
//! The thread sleeps until an event or a deadline. A single voter has no periodic ticks. All queued commands
//! are decided together and share one synced write.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    time::Duration,
};

use ottla_metrics::{AuditEntry, Metrics};
use ottla_service::Thread;
use ottla_state_machine::{AuditLine, Ctx, RequestToken, StateMachine};
use ottla_types::{Clock, Millis, NodeId, millis};
use raft::eraftpb::Message;
use tokio::sync::watch;

use crate::{
    Codec, Core, Disk, Handle, Membership, Options, Output, RaftError, Status, SubmitError, VoterEndpoint,
    handle::{Event, HandleState, Reply, VoterChangeReply},
};

/// Capacity of the event queue. Beyond it, commands fail with [`SubmitError::Busy`] and messages are dropped.
const QUEUE_CAPACITY: usize = 4096;
/// Maximum number of events per round. A round passes the queued events to the core, and ends with one call
/// of [`Core::process`].
const MAX_EVENTS_PER_ROUND: usize = 1024;
/// Maximum age in milliseconds of the published view: the copy of the [`QuorumView`](crate::QuorumView) that
/// handles read for `DescribeQuorum`.
const MAX_VIEW_AGE_MS: i64 = 50;
/// Longest time in milliseconds that a stopping member waits for [`Core::has_resigned`].
const RESIGNATION_MS: i64 = 1000;

/// Receives the committed state.
pub type Publish<M> = Box<dyn FnMut(&<M as StateMachine>::State) + Send>;

/// Sends messages to other members. Runs on the driver's thread and must not block.
pub trait Transport: Send + 'static {
    /// Sends messages or drops them.
    fn send(&mut self, messages: Vec<Message>);
    /// Sends a request without messages to the member with this raft id, to learn which process answers. The
    /// result goes to [`Handle::record_response`] or [`Handle::report_unreachable`].
    fn probe(&mut self, _to: u64) {}
    /// Updates the addresses of members: raft id and endpoints to try.
    fn addresses(&mut self, addresses: Vec<(u64, Vec<VoterEndpoint>)>);
}

impl<F: FnMut(Vec<Message>) + Send + 'static> Transport for F {
    fn send(&mut self, messages: Vec<Message>) {
        self(messages);
    }

    fn addresses(&mut self, _: Vec<(u64, Vec<VoterEndpoint>)>) {}
}

/// Components that the driver uses.
pub struct DriverContext<M: StateMachine> {
    /// Translates the machine's records.
    pub codec: Codec<M>,
    /// State before the first record.
    pub initial: M::State,
    /// Persistent data.
    pub disk: Disk,
    /// Metrics of the node.
    pub metrics: Arc<Metrics>,
    /// Monotonic and wall clock.
    pub clock: Arc<dyn Clock>,
    /// Source of random numbers.
    pub rng: Box<dyn FnMut() -> u64 + Send>,
    /// Receives the committed state at startup and after every change, before the answers are sent.
    pub publish: Publish<M>,
    /// Sends messages to other members.
    pub transport: Box<dyn Transport>,
}

/// A running driver thread, and the handle to it.
pub struct RunningDriver<M: StateMachine> {
    /// Sends commands to the thread.
    pub handle: Handle<M>,
    thread: Thread,
    /// See [`Disk::stopping`].
    stopping: Arc<AtomicBool>,
}

impl<M: StateMachine> RunningDriver<M> {
    /// Processes the queued events, stops the thread and waits for it. The member first
    /// [resigns](Core::has_resigned), which needs a working transport. Syncs the metadata log.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::Relaxed);
        // The send fails if the thread has already ended.
        let _ = self.handle.events.send(Event::Stop);
        drop(self.handle);
        self.thread.join();
    }
}

/// Recovers the state from disk, publishes it and starts the thread. Commands can be submitted at once. They
/// wait until this member leads, which a single voter does almost immediately.
pub fn start<M>(options: Options, context: DriverContext<M>) -> Result<RunningDriver<M>, RaftError>
where
    M: StateMachine + 'static,
    M::State: Send,
    M::SoftState: Send,
    M::Command: Send,
    M::Response: Send,
{
    let DriverContext { codec, initial, disk, metrics, clock, mut rng, mut publish, transport } = context;
    let (events, queue) = sync_channel(QUEUE_CAPACITY);
    let (status, watching) = watch::channel(Status::default());
    let stopping = Arc::clone(&disk.stopping);
    let mut ctx = Ctx { now: clock.ticks(), wall: clock.wall(), earliest: clock.earliest(), rng: &mut *rng };
    let directory_id = options.directory_id;
    let core = Core::open(options, codec, initial, disk, &mut ctx)?;
    publish(core.committed());
    let shared = Arc::new(HandleState::default());
    let handle =
        Handle { events, status: watching, shared: shared.clone(), raft_id: core.raft_id(), directory_id };
    let (command_replies, voter_change_replies) = Default::default();
    let started = clock.monotonic();
    let effects =
        Effects { publish, transport, metrics, clock: clock.clone(), command_replies, voter_change_replies };
    let driver = Driver {
        core,
        effects,
        clock,
        rng,
        queue,
        status,
        shared,
        next_token: 1,
        resignation_deadline: None,
        published_view: None,
        leaderless_since: Some(started),
    };
    let thread = Thread::start("raft-io-thread", move || driver.run())
        .map_err(|source| RaftError::File { path: PathBuf::from("raft-io-thread"), source })?;
    Ok(RunningDriver { handle, thread, stopping })
}

/// Destinations of the core's effects.
struct Effects<M: StateMachine> {
    publish: Publish<M>,
    transport: Box<dyn Transport>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    /// Callers, each with the monotonic time of its command.
    command_replies: HashMap<RequestToken, (Duration, Reply<M>)>,
    /// Callers that wait for a change of the voters.
    voter_change_replies: HashMap<RequestToken, VoterChangeReply>,
}

impl<M: StateMachine> Effects<M> {
    /// Performs one effect of the core.
    fn perform(&mut self, output: Output<'_, M>) {
        match output {
            Output::Send(messages) => self.transport.send(messages),
            Output::Committed(state) => (self.publish)(state),
            // Internal decisions are added to the metrics' list of decisions only if they are warnings.
            Output::Audited(line) if line.is_internal && !line.is_warning => {}
            Output::Audited(AuditLine { is_warning, message, change, principal, through, .. }) => {
                let time = self.clock.wall().0;
                self.metrics.decisions.add(AuditEntry {
                    time,
                    is_warning,
                    message,
                    change,
                    principal,
                    through,
                });
            }
            Output::Addresses(addresses) => self.transport.addresses(addresses),
            // The caller may have dropped the future.
            Output::Response(token, response) => {
                let Some((since, reply)) = self.command_replies.remove(&token) else { return };
                if response.is_ok() {
                    let time = self.clock.monotonic().saturating_sub(since);
                    self.metrics.commits.add(time);
                }
                let _ = reply.send(response);
            }
            Output::VoterChangeResult(token, response) => {
                let _ = self.voter_change_replies.remove(&token).map(|reply| reply.send(response));
            }
        }
    }
}

/// State of the driver's thread.
struct Driver<M: StateMachine> {
    core: Core<M>,
    effects: Effects<M>,
    clock: Arc<dyn Clock>,
    rng: Box<dyn FnMut() -> u64 + Send>,
    queue: Receiver<Event<M>>,
    status: watch::Sender<Status>,
    shared: Arc<HandleState>,
    next_token: u64,
    /// Time at which a stopping member gives up waiting for the others. `None` until shutdown begins.
    resignation_deadline: Option<Millis>,
    /// Time, status and voters of the last published view, and its number of members with a known log end.
    published_view: Option<(Millis, Status, Membership, usize)>,
    /// Time since which no leader is known.
    leaderless_since: Option<Duration>,
}

impl<M: StateMachine> Driver<M> {
    /// Runs until [`Event::Stop`] or a fatal error. In both cases, every caller gets an answer.
    fn run(mut self) {
        let mut error = self.serve().err();
        // Answers the callers whose commands are still in the queue.
        while let Ok(event) = self.queue.try_recv() {
            self.handle(event);
        }
        let Self { core, effects, .. } = &mut self;
        error = error.or(core.stop(&mut |output| effects.perform(output)).err());
        if let Some(error) = &error {
            tracing::error!("The metadata quorum's driver stops: {error}");
        }
        self.effects.command_replies.drain().for_each(|(_, (_, reply))| {
            let _ = reply.send(Err(SubmitError::Stopped));
        });
        self.status.send_modify(|status| {
            status.error = error.map(|error| error.to_string()).or(status.error.take());
            status.is_active = false;
        });
    }

    /// Handles events in rounds. After [`Event::Stop`], continues until the member has resigned or
    /// `resignation_deadline` has passed.
    fn serve(&mut self) -> Result<(), RaftError> {
        self.process()?;
        // `first` is `None` if a deadline ended the wait. The round then only runs the timers.
        while let Some(first) = self.wait() {
            let mut next = first;
            let mut budget = MAX_EVENTS_PER_ROUND;
            while let Some(event) = next {
                self.handle(event);
                budget -= 1;
                next = if budget > 0 { self.queue.try_recv().ok() } else { None };
            }
            self.process()?;
            if self
                .resignation_deadline
                .is_some_and(|at| self.core.has_resigned() || self.clock.ticks() >= at)
            {
                break;
            }
        }
        Ok(())
    }

    /// Waits for an event (`Some(Some)`) or a deadline (`Some(None)`). Returns `None` if no sender is left.
    #[expect(clippy::option_option, reason = "an event, the time, or the end")]
    fn wait(&mut self) -> Option<Option<Event<M>>> {
        let until = [self.core.deadline(), self.resignation_deadline].into_iter().flatten().min();
        let Some(until) = until else { return self.queue.recv().ok().map(Some) };
        let left = until.since(self.clock.ticks()).max(0);
        match self.queue.recv_timeout(millis(left)) {
            Ok(event) => Some(Some(event)),
            Err(RecvTimeoutError::Timeout) => Some(None),
            Err(RecvTimeoutError::Disconnected) => None,
        }
    }

    fn new_token(&mut self) -> RequestToken {
        self.next_token += 1;
        RequestToken(self.next_token)
    }

    /// Passes an event to the core. [`Self::process`] performs the effects.
    fn handle(&mut self, event: Event<M>) {
        let token = self.new_token();
        let mut ctx = Ctx {
            now: self.clock.ticks(),
            wall: self.clock.wall(),
            earliest: self.clock.earliest(),
            rng: &mut *self.rng,
        };
        match event {
            Event::Command(command, reply) => {
                self.effects.command_replies.insert(token, (self.clock.monotonic(), reply));
                self.core.command(token, command, &mut ctx);
            }
            Event::Change(change, reply) => {
                self.effects.voter_change_replies.insert(token, reply);
                self.core.change_voters(token, change, &mut ctx);
            }
            Event::Step(message) => self.core.step(*message, &mut ctx),
            Event::PeerAnnounced(seen, sender_raft_id) => self.core.record_peer(seen, Some(sender_raft_id)),
            Event::Lost(node) => self.core.node_lost(node, &mut ctx),
            Event::Contested(raft_id) => self.effects.transport.probe(raft_id),
            Event::ObserverAsked(observer) => self.core.record_observer_request(observer),
            Event::Unreachable(to) => self.core.report_unreachable(to),
            Event::SnapshotSent(to, delivered) => self.core.report_snapshot(to, delivered),
            Event::Snapshot => self.core.request_snapshot(),
            Event::Stop => {
                self.core.resign();
                self.resignation_deadline = Some(ctx.now.plus(RESIGNATION_MS));
            }
        }
    }

    /// Lets the core process the events, and performs its effects.
    fn process(&mut self) -> Result<(), RaftError> {
        let Self { core, effects, clock, rng, .. } = self;
        let mut ctx =
            Ctx { now: clock.ticks(), wall: clock.wall(), earliest: clock.earliest(), rng: &mut **rng };
        // Callers read the voters as soon as their change is answered. Publish the new view first.
        let mut changed = Vec::new();
        core.process(&mut ctx, &mut |output| match output {
            Output::VoterChangeResult(token, result) => changed.push((token, result)),
            output => effects.perform(output),
        })?;
        self.publish_status();
        for (token, result) in changed {
            self.effects.perform(Output::VoterChangeResult(token, result));
        }
        Ok(())
    }

    /// Measures how long this member had no leader.
    fn measure_election(&mut self, leader: Option<NodeId>) {
        let now = self.clock.monotonic();
        let metrics = &self.effects.metrics;
        if leader.is_some() && self.status.borrow().leader != leader {
            metrics.new_leaders.add(1);
        }
        match (leader, self.leaderless_since) {
            (Some(_), Some(since)) => {
                metrics.elections.add(now.saturating_sub(since));
                self.leaderless_since = None;
            }
            (None, None) => self.leaderless_since = Some(now),
            _ => {}
        }
    }

    /// Publishes the status if it changed, and the view if it is too old.
    fn publish_status(&mut self) {
        let new = self.core.status();
        self.measure_election(new.leader);
        let now = self.clock.ticks();
        // Publish new voters immediately, regardless of the view's age, because on a single voter nothing
        // would wake this thread to do so later.
        let membership = self.core.membership();
        // A new leader serves requests before its followers have responded, so publish again as soon as their
        // log end offsets become known.
        let heard = self.core.members_heard();
        let is_view_current = self.published_view.as_ref().is_some_and(
            |(published_at, published_status, voters, heard_then)| {
                (published_status.leader, published_status.epoch, *heard_then)
                    == (new.leader, new.epoch, heard)
                    && voters == membership
                    && now.since(*published_at) < MAX_VIEW_AGE_MS
            },
        );
        if !is_view_current {
            let membership = membership.clone();
            self.shared.set_view(self.core.quorum(self.clock.wall()));
            self.published_view = Some((now, new.clone(), membership, heard));
        }
        self.status.send_if_modified(|old| {
            let changed = *old != new;
            *old = new;
            changed
        });
    }
}
