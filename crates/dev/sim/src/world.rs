//! The event loop of one simulated cluster, with its virtual time, nodes and clients.
//!
//! Message deliveries, timers, faults and restarts are all events in one queue, ordered by virtual time. They
//! run one after another on a single thread, so the seed determines the whole run.

mod clocks;
mod cross_cluster;
mod delivery;
mod notes;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use ottla_types::NodeId;

use crate::{
    InjectedBug,
    broker::Broker,
    client::{Client, SimulationState},
    env::{Addr, Env, Observation},
    message::Message,
    nemesis::Nemesis,
    network::Network,
    node::Node,
    oracle::{Disks, LossCause, Oracle, Violation, fail_if_some},
    quorum::Controller,
    rng::Rng,
    skew::Skew,
    tiering::RemoteStorage,
    trace::Trace,
    variant::RunFeatures,
};

struct ClientEntry {
    client: Client,
    wake_at: u64,
}

enum Event {
    /// `incarnation` identifies the process that the message was sent to, so that a restarted node does not
    /// receive it.
    Deliver {
        from: Addr,
        to: Addr,
        incarnation: u64,
        sent: u64,
        message: Box<Message>,
    },
    Wake(Addr),
    /// A fault begins or ends.
    Nemesis,
    Restart(NodeId),
}

struct Scheduled {
    at: u64,
    order: u64,
    event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.order) == (other.at, other.order)
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

/// The way in which a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitKind {
    /// `kill -9`. The page cache survives.
    Killed,
    /// The disk may lose unsynced data.
    PowerCut,
    /// A sync fails, and the process exits. The page cache survives.
    SyncFailed,
    /// A controlled shutdown.
    Stopped,
}

pub(crate) struct World {
    pub(crate) rng: Rng,
    /// Virtual time in microseconds.
    pub(crate) now: u64,
    queue: BinaryHeap<Reverse<Scheduled>>,
    order: u64,
    next_id: u64,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    clients: BTreeMap<Addr, ClientEntry>,
    /// The id of each client's latest [`Message::membership_request`].
    membership_requests: BTreeMap<Addr, u64>,
    pub(crate) network: Network,
    /// Messages that leave this cluster, each with its sender and its receiver.
    pub(crate) outbox: Vec<(Addr, Addr, Box<Message>)>,
    /// The latest events that nodes and clients have reported, for the checks that compare two clusters.
    pub(crate) observed: Vec<(Addr, Observation)>,
    remote: RemoteStorage,
    clocks: clocks::Clocks,
    pub(crate) nemesis: Nemesis,
    pub(crate) oracle: Oracle,
    pub(crate) known: SimulationState,
    pub(crate) trace: Trace,
    pub(crate) steps: u64,
    pub(crate) variant: RunFeatures,
    bug: Option<InjectedBug>,
}

impl World {
    pub(crate) fn new(seed: u64, variant: RunFeatures, bug: Option<InjectedBug>, trace: usize) -> Self {
        let mut rng = Rng::new(seed);
        let network = Network::default();
        let nemesis = Nemesis::draw(&mut rng);
        Self {
            rng,
            now: 0,
            queue: BinaryHeap::new(),
            order: 0,
            next_id: 0,
            nodes: BTreeMap::new(),
            clients: BTreeMap::new(),
            membership_requests: BTreeMap::new(),
            network,
            outbox: Vec::new(),
            observed: Vec::new(),
            remote: RemoteStorage::default(),
            clocks: clocks::Clocks::new(variant.steps_clock.then_some(seed)),
            nemesis,
            oracle: Oracle::new(variant),
            known: SimulationState::default(),
            trace: Trace::new(trace),
            steps: 0,
            variant,
            bug,
        }
    }

    pub(crate) fn add_node(&mut self, id: NodeId, controller: bool, broker: bool) {
        if controller {
            self.known.controllers.push(id);
        }
        if broker {
            self.known.brokers.push(id);
        }
        let skew = Skew::draw(&mut self.rng);
        self.nodes.insert(id, Node::new(broker, skew));
        self.after(0, Event::Restart(id));
    }

    pub(crate) fn add_client(&mut self, addr: Addr, client: Client) {
        self.clients.insert(addr, ClientEntry { client, wake_at: self.now + 1 });
        self.after(1, Event::Wake(addr));
    }

    pub(crate) fn client(&self, addr: Addr) -> Option<&Client> {
        self.clients.get(&addr).map(|entry| &entry.client)
    }

    /// Checks that the cluster has recovered, and that all clients have finished their work.
    pub(crate) fn check_recovered(&self) -> Result<(), Violation> {
        self.oracle.check_recovered(Skew::TRUE.local(self.now), &self.disks())?;
        fail_if_some("clients-finish", self.clients.values().find_map(|entry| entry.client.unfinished()))
    }

    fn after(&mut self, us: u64, event: Event) {
        self.order += 1;
        self.queue.push(Reverse(Scheduled { at: self.now + us, order: self.order, event }));
    }

    pub(crate) fn nemesis_after(&mut self, us: u64) {
        self.after(us, Event::Nemesis);
    }

    pub(crate) fn restart_after(&mut self, us: u64, node: NodeId) {
        self.after(us, Event::Restart(node));
    }

    /// Returns a new unique id.
    pub(crate) fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    pub(crate) fn trace_line(&mut self, who: Addr, text: &str) {
        self.trace.add(self.now, who, text);
    }

    /// True if this bug is injected in this run.
    pub(crate) fn has(&self, bug: InjectedBug) -> bool {
        self.bug == Some(bug)
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.up)
    }

    /// Runs the next event.
    pub(crate) fn step(&mut self) -> Result<(), Violation> {
        let Some(Reverse(Scheduled { at, event, .. })) = self.queue.pop() else { return Ok(()) };
        self.now = self.now.max(at);
        self.steps += 1;
        self.trace.add_to_checksum(self.now);
        self.advance_remote()?;
        match event {
            Event::Deliver { sent, message, .. } if delivery::is_too_late(&message, sent, at) => Ok(()),
            Event::Deliver { from, message, .. } if self.is_overtaken(from, &message) => Ok(()),
            Event::Deliver { from, to, incarnation, sent, message } => {
                self.deliver((from, to), incarnation, sent, message)
            }
            Event::Wake(addr) => self.wake(at, addr),
            Event::Nemesis => {
                crate::nemesis::cause_fault(self);
                crate::nemesis::maybe_switch_to_kafka(self)
            }
            Event::Restart(node) => self.start(node),
        }
    }

    /// Returns how long `to` is still paused. Its events wait until then.
    fn paused(&self, to: Addr) -> Option<u64> {
        let until = self.nodes.get(&to)?.paused_until;
        (until > self.now).then(|| until - self.now)
    }

    fn incarnation(&self, addr: Addr) -> u64 {
        self.nodes.get(&addr).map_or(0, |node| node.incarnation)
    }

    fn wake(&mut self, at: u64, addr: Addr) -> Result<(), Violation> {
        if let Some(left) = self.paused(addr) {
            if let Some(node) = self.nodes.get_mut(&addr) {
                node.wake_at = self.now + left;
            }
            self.after(left, Event::Wake(addr));
            return Ok(());
        }
        let wanted = match (self.nodes.get(&addr), self.clients.get(&addr)) {
            (Some(node), _) => node.wake_at,
            (None, Some(entry)) => entry.wake_at,
            (None, None) => return Ok(()),
        };
        // Only the latest wake-up counts if several were scheduled.
        if wanted != at {
            return Ok(());
        }
        self.act(addr, |actor, env| match actor {
            Actor::Node(node) => node.on_time(env),
            Actor::Client(client, known) => client.on_time(env, known),
        })
    }

    fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        let controllers = self.known.controllers.clone();
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        if node.up {
            return Ok(());
        }
        node.up = true;
        node.incarnation += 1;
        node.paused_until = 0;
        node.hung_until = 0;
        self.trace_line(id, "starts");
        self.act(id, |actor, env| {
            let Actor::Node(node) = actor else { return };
            if controllers.contains(&env.node) {
                node.controller = Some(Controller::start(env, &mut node.disk, &controllers, node.has_broker));
            }
            if node.has_broker {
                node.broker = Some(Broker::start(env, &mut node.disk, &controllers));
            }
            node.on_time(env);
        })
    }

    /// Runs `work` on a node or client. Then schedules its next wake-up, sends its messages, and passes the
    /// events that it reported to the oracle.
    fn act(&mut self, addr: Addr, work: impl FnOnce(Actor<'_>, &mut Env<'_>)) -> Result<(), Violation> {
        let mut out = Vec::new();
        let mut notes = Vec::new();
        let now = self.now;
        let times = self.times(addr)?;
        let node = self.nodes.get_mut(&addr);
        let skew = node.as_ref().map_or(Skew::TRUE, |node| node.skew);
        let mut env = Env {
            node: addr,
            now: skew.local(now),
            wall: times.wall,
            earliest: times.earliest,
            hangs: node.as_ref().is_some_and(|node| node.hung_until > now),
            is_full: node.as_ref().is_some_and(|node| node.full_until > now),
            traces: self.trace.is_on(),
            rng: &mut self.rng,
            remote: &mut self.remote,
            out: &mut out,
            notes: &mut notes,
            bug: self.bug,
            variant: &self.variant,
            next_id: &mut self.next_id,
        };
        let deadline = match node {
            Some(node) if node.up => {
                work(Actor::Node(node), &mut env);
                node.deadline()
            }
            Some(_) => return Ok(()),
            None => {
                let Some(entry) = self.clients.get_mut(&addr) else { return Ok(()) };
                work(Actor::Client(&mut entry.client, &self.known), &mut env);
                Some(entry.client.deadline())
            }
        };
        // The next wake-up is at least 100 µs later. A core that always has something due would otherwise
        // stop the virtual time.
        let wake_at = deadline.map(|at| skew.when(at).max(now + 100));
        self.plan_wake(addr, wake_at);
        for (to, message) in out {
            self.post(addr, to, message);
        }
        self.check_notes(addr, notes)
    }

    fn plan_wake(&mut self, addr: Addr, wake_at: Option<u64>) {
        let Some(at) = wake_at else { return };
        let planned = match (self.nodes.get_mut(&addr), self.clients.get_mut(&addr)) {
            (Some(node), _) => &mut node.wake_at,
            (None, Some(entry)) => &mut entry.wake_at,
            (None, None) => return,
        };
        if *planned <= self.now || at < *planned {
            *planned = at;
            self.after(at - self.now, Event::Wake(addr));
        }
    }

    /// Terminates the process of a node.
    pub(crate) fn end(&mut self, id: NodeId, how: ExitKind) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.up) else { return };
        let epoch = node.broker.as_ref().map_or(-1, |broker| broker.epoch);
        node.up = false;
        node.broker = None;
        node.balancer = None;
        node.controller = None;
        self.clocks.end(id);
        match how {
            ExitKind::Killed => {}
            ExitKind::Stopped => node.disk.close(epoch),
            ExitKind::PowerCut => {
                if self.bug == Some(InjectedBug::LoseSyncedBatch) {
                    node.disk.logs.values_mut().for_each(crate::log::Log::unsync_last);
                }
                let hit = node.disk.power_cut(&mut self.rng);
                self.oracle.record_destroyed(id, hit, LossCause::Crash);
            }
            ExitKind::SyncFailed => {
                let hit = node.disk.fail_syncs(&mut self.rng);
                self.oracle.record_destroyed(id, hit, LossCause::Crash);
            }
        }
        self.trace_line(id, &format!("ends: {how:?}"));
        for (who, at) in self.network.hang_up(&mut self.rng, self.now, id) {
            self.disconnect(who, id, at);
        }
        if self.variant.reports_gone_brokers {
            self.report_gone(id);
        }
    }

    pub(crate) fn pause(&mut self, id: NodeId, us: u64) {
        let until = self.now + us;
        if let Some(node) = self.nodes.get_mut(&id).filter(|node| node.up) {
            node.paused_until = until;
            self.trace_line(id, &format!("is paused for {} ms", us / 1000));
        }
    }

    /// Withholds metadata updates from a broker for `us` microseconds.
    pub(crate) fn delay_metadata(&mut self, id: NodeId, us: u64) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.stale_until = node.stale_until.max(self.now + us);
            self.trace_line(id, &format!("gets no metadata for {} ms", us / 1000));
        }
    }

    /// Starts a controlled shutdown of a broker.
    pub(crate) fn shut_down(&mut self, id: NodeId) -> Result<(), Violation> {
        self.act(id, |actor, env| {
            if let Actor::Node(node) = actor
                && let Some(broker) = &mut node.broker
            {
                broker.leave(env);
                env.trace_line(|| "starts a controlled shutdown".into());
            }
        })
    }

    /// Restarts all nodes, ends all faults, and lets clients finish their work.
    pub(crate) fn heal(&mut self) {
        self.remote.is_calm = true;
        self.nemesis.is_over = true;
        self.known.draining = true;
        self.end_faults();
    }

    fn end_faults(&mut self) {
        self.network.heal_all();
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            if self.nodes[&id].disk.failed_dir.is_some() {
                self.end(id, ExitKind::Killed);
            }
            self.nodes.get_mut(&id).expect("the id is from this map").paused_until = 0;
            self.restart_after(1_000, id);
        }
        self.trace_line(0, "all faults are healed");
    }

    pub(crate) fn disks(&self) -> Disks<'_> {
        Disks(&self.nodes)
    }
}

enum Actor<'a> {
    Node(&'a mut Node),
    Client(&'a mut Client, &'a SimulationState),
}
