//! Runs the real [`ContinuousBalancer`] balancer as a client on the active broker with the lowest id.
//!
//! Simulates `ottla-balancer-manager`. Each broker decides from its own metadata whether it hosts the
//! balancer, so two balancers can run while metadata is stale. Throttles are set and removed, but do not slow
//! down any fetch.

mod requests;
mod snapshot;

use std::{collections::VecDeque, sync::Arc};

use ottla_balancer_core::{ContinuousBalancer, MoveLimits, Outages, Policy, StepReport};
use ottla_controller_core::{Command, state_request};
use ottla_types::Millis;

use crate::{
    InjectedBug,
    broker::{Broker, REQUEST_TIMEOUT_MS},
    env::{Addr, Env, Observation},
    message::Message,
};
pub(crate) use requests::configure;
use snapshot::BalancerSnapshot;
pub(crate) use snapshot::BrokerDescription;

/// `ottla.balance.interval.ms`.
pub(crate) const INTERVAL_MS: i64 = 100;

/// Some restarts take longer than the broker timeout, so brokers can return after the balancer has declared
/// them lost.
const POLICY: Policy = Policy {
    enabled: true,
    interval_ms: INTERVAL_MS,
    broker_timeout_ms: 1_500,
    disk_limit_percent: 85,
    keeps_racks: true,
    limits: MoveLimits { throttle: Some(50 << 20), moves_per_broker: 2 },
};

/// What the balancer is waiting for.
enum Phase {
    /// The end of an interval.
    Idle,
    /// The controller's reassignments, before the metadata is read.
    Listing,
    /// The controller's reassignments again, after the metadata was read.
    ListingAgain(BalancerSnapshot),
    /// The brokers' logs and settings.
    Describing(BalancerSnapshot),
    /// The response to a command. Holds the commands that remain to be sent.
    Sending(VecDeque<Command>),
}

pub(crate) struct Balancer {
    rules: ContinuousBalancer,
    phase: Phase,
    /// The id of the outstanding requests.
    request_id: Option<u64>,
    /// When the phase times out, unless responses end it earlier.
    pub(crate) deadline: Millis,
}

/// True if this broker hosts the balancer according to its own metadata.
pub(crate) fn is_host(broker: &Broker) -> bool {
    broker.image.brokers.values().find(|it| it.is_active()).is_some_and(|lowest| lowest.id == broker.id)
}

impl Balancer {
    /// Creates a balancer that has no state from earlier steps.
    pub(crate) fn new(now: Millis) -> Self {
        Self { rules: ContinuousBalancer::default(), phase: Phase::Idle, request_id: None, deadline: now }
    }

    /// True if the message is the response to an outstanding request.
    pub(crate) fn awaits(&self, message: &Message) -> bool {
        matches!(
            message,
            Message::Described { id, .. } | Message::MetadataResponse { id, .. } | Message::Answer { id, .. }
                if self.request_id == Some(*id)
        )
    }

    /// Handles a response that the balancer [`awaits`](Self::awaits).
    pub(crate) fn answered(&mut self, env: &mut Env<'_>, host: &Broker, from: Addr, message: Message) {
        match (std::mem::replace(&mut self.phase, Phase::Idle), message) {
            (Phase::Listing, Message::MetadataResponse { image, .. }) => {
                let id = self.wait(env, Phase::ListingAgain(BalancerSnapshot::new(&host.image, image)));
                env.send(host.controller_hint, Message::ListReassignments { id });
            }
            (Phase::ListingAgain(mut snapshot), Message::MetadataResponse { image, .. }) => {
                snapshot.listed.push(image);
                let image = Arc::clone(&snapshot.image);
                let id = self.wait(env, Phase::Describing(snapshot));
                image.alive_brokers().for_each(|broker| env.send(broker.id, Message::Describe { id }));
            }
            (Phase::Describing(mut snapshot), Message::Described { described, .. }) => {
                snapshot.described.insert(from, described);
                if snapshot.described.len() == snapshot.image.alive_brokers().count() {
                    return self.step(env, host, &snapshot);
                }
                self.phase = Phase::Describing(snapshot);
            }
            (Phase::Sending(rest), Message::Answer { answer: Ok(it), .. }) if requests::succeeded(&it) => {
                self.send(env, host, rest);
            }
            (phase, _) => self.give_up(env, &phase),
        }
    }

    /// Ends the current phase if its deadline has passed.
    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, host: &Broker) {
        if env.now < self.deadline {
            return;
        }
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Idle => {
                let id = self.wait(env, Phase::Listing);
                env.send(host.controller_hint, Message::ListReassignments { id });
            }
            // A broker that has not answered counts as down.
            Phase::Describing(mut snapshot) => {
                snapshot.renewed = Some(Arc::clone(&host.image));
                self.step(env, host, &snapshot);
            }
            phase => self.give_up(env, &phase),
        }
    }

    fn step(&mut self, env: &mut Env<'_>, host: &Broker, snapshot: &BalancerSnapshot) {
        let mut cluster = snapshot.cluster();
        if env.has_bug(InjectedBug::MissCordon) {
            cluster.brokers.iter_mut().flat_map(|it| &mut it.dirs).for_each(|dir| dir.cordoned = false);
        }
        if env.has_bug(InjectedBug::MissRacks) {
            cluster.brokers.iter_mut().for_each(|it| it.rack = None);
        }
        if env.has_bug(InjectedBug::MissFailedDir) {
            cluster.brokers.iter_mut().flat_map(|it| &mut it.dirs).for_each(|dir| dir.offline = false);
        }
        let defaults = host.image.configs.broker_default();
        // The last broker of a rack may leave, so the operator relaxes the rack constraint every other
        // second.
        let policy = Policy { keeps_racks: env.now.0 / 1000 % 2 == 0, ..POLICY };
        let StepReport { mut actions, outages, progress, problems, .. } =
            self.rules.step(&cluster, &policy, &Outages::read(defaults, env.wall), env.now);
        if let Some(starts) = outages {
            let write = Outages::write(defaults, &starts).expect("one version");
            let command = Box::new(Command::IncrementalAlterConfigs(state_request(&[write])));
            // Reassignments do not wait for the response to this write.
            let id = env.id();
            env.send(host.controller_hint, Message::Command { id, command });
        }
        if env.has_bug(InjectedBug::KeepThrottles) {
            actions.config_changes.retain(|setting| setting.value.is_some());
        }
        if progress.pause.is_some() || !problems.is_empty() {
            env.trace_line(|| format!("the balancer waits: {:?}, {problems:?}", progress.pause));
        }
        for (broker, name, path) in &actions.dirs {
            let dir = path.parse().expect("the path of a log dir is its number");
            env.send(*broker, Message::MoveToDir { name: name.clone(), dir });
        }
        let commands = requests::of(&actions, env.has_bug(InjectedBug::MoveToOneReplica));
        if !commands.is_empty() || !actions.dirs.is_empty() {
            env.note(Observation::Balances(actions));
        }
        self.send(env, host, commands);
    }

    /// Sends the first command, or pauses until the next interval if there is none.
    fn send(&mut self, env: &mut Env<'_>, host: &Broker, mut commands: VecDeque<Command>) {
        let Some(command) = commands.pop_front() else { return self.rest(env) };
        let id = self.wait(env, Phase::Sending(commands));
        env.send(host.controller_hint, Message::Command { id, command: Box::new(command) });
    }

    /// Begins a phase. Returns the id for its requests.
    fn wait(&mut self, env: &mut Env<'_>, phase: Phase) -> u64 {
        self.phase = phase;
        self.deadline = env.now.plus(REQUEST_TIMEOUT_MS);
        *self.request_id.insert(env.id())
    }

    /// Ends a step after an error or a timeout. A command may still take effect.
    fn give_up(&mut self, env: &mut Env<'_>, phase: &Phase) {
        if matches!(phase, Phase::Sending(_)) {
            env.trace_line(|| "a request of the balancer has failed".into());
            self.rules.on_request_failed(ottla_types::ErrorCode::REQUEST_TIMED_OUT);
        }
        self.rest(env);
    }

    fn rest(&mut self, env: &Env<'_>) {
        self.request_id = None;
        self.deadline = env.now.plus(INTERVAL_MS);
    }
}
