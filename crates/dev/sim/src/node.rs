//! A node: its disk, and the controller, broker and balancer that run on it.

use ottla_types::Millis;

use crate::{
    balancer::{self, Balancer},
    broker::Broker,
    disk::Disk,
    env::{Addr, Env},
    message::Message,
    quorum::Controller,
    skew::Skew,
};

/// A machine with its disk, and the process that runs on it.
pub(crate) struct Node {
    pub(crate) has_broker: bool,
    pub(crate) controller: Option<Controller>,
    pub(crate) broker: Option<Broker>,
    pub(crate) balancer: Option<Balancer>,
    pub(crate) disk: Disk,
    pub(crate) up: bool,
    /// How often the process has been started.
    pub(crate) incarnation: u64,
    pub(crate) paused_until: u64,
    /// The broker receives no metadata updates until this time.
    pub(crate) stale_until: u64,
    /// The disk that holds the partitions hangs until this time.
    pub(crate) hung_until: u64,
    /// The disk that holds the partitions is full until this time.
    pub(crate) full_until: u64,
    pub(crate) skew: Skew,
    pub(crate) wake_at: u64,
}

impl Node {
    /// Creates a node that is not running.
    pub(crate) fn new(has_broker: bool, skew: Skew) -> Self {
        Self {
            has_broker,
            controller: None,
            broker: None,
            balancer: None,
            disk: Disk::default(),
            up: false,
            incarnation: 0,
            paused_until: 0,
            stale_until: 0,
            hung_until: 0,
            full_until: 0,
            skew,
            wake_at: 0,
        }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, from: Addr, message: Message) {
        if let (Some(balancer), Some(broker)) = (&mut self.balancer, &self.broker)
            && balancer.awaits(&message)
            && broker.has_session(env.now)
        {
            return balancer.answered(env, broker, from, message);
        }
        match message {
            Message::Command { .. }
            | Message::FetchLog { .. }
            | Message::FetchSnapshot { .. }
            | Message::ChangeVoters { .. }
            | Message::ListReassignments { .. }
            | Message::Raft(..)
            | Message::Announce(..)
            | Message::BrokerGone
            | Message::SnapshotArrived { .. } => {
                if let Some(controller) = &mut self.controller {
                    controller.on_message(env, &mut self.disk, from, message);
                }
            }
            _ => {
                if let Some(broker) = &mut self.broker {
                    broker.on_message(env, &mut self.disk, from, message);
                }
            }
        }
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>) {
        if let Some(controller) = &mut self.controller {
            controller.on_time(env, &mut self.disk);
        }
        if let Some(broker) = &mut self.broker {
            if let Some(controller) = &self.controller {
                broker.learn_voters(controller);
            }
            broker.on_time(env, &mut self.disk);
            if env.variant.balances && balancer::is_host(broker) && broker.has_session(env.now) {
                self.balancer.get_or_insert_with(|| Balancer::new(env.now)).on_time(env, broker);
            } else {
                self.balancer = None;
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Millis> {
        let controller = self.controller.as_ref().and_then(Controller::deadline);
        let balancer = self.balancer.as_ref().map(|balancer| balancer.deadline);
        controller.into_iter().chain(balancer).chain(self.broker.as_ref().map(Broker::deadline)).min()
    }
}
