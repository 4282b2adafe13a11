//! Delivers messages between nodes and clients, and reports broken connections to them.

use ottla_controller_core::CommandResponse;
use ottla_types::NodeId;

use super::{Actor, Event, World};
use crate::{
    env::Addr, message::Message, mirroring::OUTSIDE, network::SendOutcome, oracle::Violation,
    replica::SYNC_MS, setup::MODERN_MEMBERS,
};

/// The maximum delay in microseconds of a request that could be applied to the wrong transaction if it
/// arrived late. After that, the request is dropped. The limit is shorter than all request timeouts.
const LATEST_US: u64 = 450_000;
/// Time in microseconds for which a leader receives no metadata after its AlterPartition response was
/// dropped.
const HIDDEN_US: u64 = 2_500_000;

/// `reconnect.backoff.ms` in microseconds, for runs with two clusters, where it saves many events.
const RECONNECT_US: u64 = 30_000;

/// True if a message must be dropped because it has exceeded `LATEST_US`. Its sender retries only after that
/// limit, so the original can never arrive after the retry.
pub(super) fn is_too_late(message: &Message, sent: u64, now: u64) -> bool {
    message.is_ambiguous_when_late() && now > sent + LATEST_US
}

impl World {
    /// True if a member has sent a newer request about its membership, so that this one must be dropped.
    ///
    /// KIP-848 relies on the order of a member's heartbeats. A late one could confirm a revocation that the
    /// member has not seen.
    pub(super) fn is_overtaken(&self, from: Addr, message: &Message) -> bool {
        let latest = self.membership_requests.get(&from);
        MODERN_MEMBERS.contains(&from) && message.membership_request().is_some_and(|id| latest != Some(&id))
    }

    pub(super) fn deliver(
        &mut self,
        (from, to): (Addr, Addr),
        incarnation: u64,
        sent: u64,
        message: Box<Message>,
    ) -> Result<(), Violation> {
        if to >= OUTSIDE {
            self.outbox.push((from, to, message));
            return Ok(());
        }
        let is_metadata = matches!(*message, Message::Committed(_) | Message::LogFetched { .. });
        let stale = self.nodes.get(&to).filter(|node| is_metadata && node.stale_until > self.now);
        if let Some(left) = self.paused(to).or(stale.map(|node| node.stale_until - self.now)) {
            self.after(left, Event::Deliver { from, to, incarnation, sent, message });
            return Ok(());
        }
        let broker = self.nodes.get(&to).and_then(|node| node.broker.as_ref());
        // The commands of the operator go to the controller's listener, which stays open.
        let is_client = (from >= OUTSIDE || self.clients.contains_key(&from))
            && !matches!(*message, Message::Command { .. });
        let is_refused = (is_client || matches!(*message, Message::FollowerFetch { .. }))
            && broker.is_some_and(|broker| broker.is_self_fenced());
        let down = is_refused || self.nodes.get(&to).is_some_and(|node| !node.up);
        if (down || self.incarnation(to) != incarnation) && !matches!(*message, Message::Disconnected) {
            // A response to a process that has ended is dropped. The sender of a request learns that the port
            // refuses connections.
            if !message.is_response()
                && !message.is_connectionless()
                && let Some(at) = self.network.refuse(self.now, from, to)
            {
                self.disconnect(from, to, if self.variant.mirrors { at + RECONNECT_US } else { at });
            }
            return Ok(());
        }
        if let Message::Produce { turn, .. } = *message
            && !self.network.take_turn(turn)
        {
            return Ok(());
        }
        if let Message::ChangeVoters { change, .. } = &*message
            && !crate::nemesis::admit_change(self, to, change)
        {
            self.trace_line(to, "misses a change of the voters that would cost the majority");
            return Ok(());
        }
        if self.trace.is_on() {
            let text = format!("<- {from} {}", message.name());
            self.trace_line(to, &text);
        }
        self.act(to, |world, env| match world {
            Actor::Node(node) => node.on_message(env, from, *message),
            Actor::Client(client, known) => client.on_message(env, known, from, *message),
        })
    }

    pub(crate) fn post(&mut self, from: Addr, to: Addr, message: Message) {
        let incarnation = self.incarnation(to);
        let sent = self.now;
        self.membership_requests.extend(message.membership_request().map(|id| (from, id)));
        let is_for_port = matches!(
            message,
            Message::FollowerFetch { .. } | Message::ListOffsets { .. } | Message::Metadata { .. }
        );
        if is_for_port && self.network.closed_ports.contains(&(from, to)) {
            return;
        }
        if self.hides_decision(&message) {
            return self.delay_metadata(to, HIDDEN_US);
        }
        if from == to && matches!(message, Message::Command { .. }) {
            // The controller in the same process is reached without the network, but it must still sync its
            // decision to disk.
            let us = self.rng.between(100, SYNC_MS * 1000).unsigned_abs();
            return self
                .after(us, Event::Deliver { from, to, incarnation, sent, message: Box::new(message) });
        }
        if from == to || message.is_connectionless() {
            for us in self.network.deliveries(&mut self.rng, from, to) {
                self.after(
                    us,
                    Event::Deliver { from, to, incarnation, sent, message: Box::new(message.clone()) },
                );
            }
            return;
        }
        if message.may_be_repeated() && self.rng.permille(60) {
            let us = self.rng.between(20_000, 1_500_000).unsigned_abs();
            self.after(
                us,
                Event::Deliver { from, to, incarnation, sent, message: Box::new(message.clone()) },
            );
        }
        let answer = message.is_response();
        match self.network.send(&mut self.rng, self.now, (from, to), answer) {
            SendOutcome::Arrives(at) => {
                let message = Box::new(message);
                self.after(at - self.now, Event::Deliver { from, to, incarnation, sent, message });
            }
            SendOutcome::Lost => {}
            SendOutcome::Breaks(at) => {
                let (opened, other) = if answer { (to, from) } else { (from, to) };
                self.disconnect(opened, other, at);
                if self.variant.reports_gone_brokers && self.rng.permille(60) {
                    self.report_gone(opened);
                }
            }
        }
    }

    /// True if this is an AlterPartition response that is to be dropped, so that the leader does not learn
    /// the controller's decision about its ISR.
    fn hides_decision(&mut self, message: &Message) -> bool {
        let Message::Answer { answer: Ok(answer), .. } = message else { return false };
        let is_on = self.variant.drops_alter_partition_responses
            && !self.nemesis.is_over
            && self.known.has_random_faults;
        is_on && matches!(**answer, CommandResponse::AlterPartition(_)) && self.rng.permille(400)
    }

    pub(super) fn disconnect(&mut self, who: Addr, from: Addr, at: u64) {
        let incarnation = self.incarnation(who);
        let sent = self.now;
        let message = Box::new(Message::Disconnected);
        self.after(at - self.now, Event::Deliver { from, to: who, incarnation, sent, message });
    }

    /// Tells all other controllers that a broker seems to be gone.
    pub(super) fn report_gone(&mut self, broker: Addr) {
        if !self.nodes.contains_key(&broker) {
            return;
        }
        let controllers = self.nodes.iter().filter(|(_, node)| node.controller.is_some());
        let reported: Vec<NodeId> = controllers.map(|(id, _)| *id).filter(|id| *id != broker).collect();
        for to in reported {
            let incarnation = self.incarnation(to);
            let us = self.rng.between(100, 20_000).unsigned_abs();
            let sent = self.now;
            let message = Box::new(Message::BrokerGone);
            self.after(us, Event::Deliver { from: broker, to, incarnation, sent, message });
        }
    }
}
