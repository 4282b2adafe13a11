//! Probes: small requests that show whether other brokers are alive.
//!
//! When a broker is killed with `kill -9`, its clients and the other brokers notice at practically the same
//! instant, in any order. A client may therefore ask a surviving broker for the new leader before that broker
//! has noticed the loss. For this reason, a response that names another broker as a leader is delayed until
//! that broker has responded to a probe sent after the request arrived. If the broker is dead, its connection
//! closes instead, and the request then waits for the controller's decision (see `responses`).
//!
//! Requests share probes, so each of the other brokers (the neighbors) has at most one probe in flight. If a
//! neighbor does not respond in time, requests stop waiting for it until it responds in time again, so that a
//! paused or distant broker delays only the first requests.

use std::sync::Arc;

use ottla_types::NodeId;
use tokio::sync::{Notify, watch};

use super::{BrokerIncarnation, PeerHealth};

/// The probes of one connection, numbered from 1.
#[derive(Clone, Copy, Debug, Default)]
struct ProbeCounters {
    /// The last probe that was sent.
    sent: u64,
    /// The last probe that a request waits for.
    wanted: u64,
    /// The last probe that was answered.
    answered: u64,
    /// True if the neighbor has not responded to the last probe in time.
    overdue: bool,
}

impl ProbeCounters {
    /// Requests a new probe and returns its number. An earlier probe proves nothing, because the neighbor may
    /// have died after responding to it.
    fn request_probe(&mut self) -> u64 {
        self.wanted = self.sent + 1;
        self.wanted
    }

    /// Returns true if the caller must send a probe, because a request waits for it. Counts the probe as
    /// sent.
    fn send_wanted(&mut self) -> bool {
        let wanted = self.wanted > self.sent;
        self.sent += u64::from(wanted);
        wanted
    }

    fn record_answer(&mut self) {
        self.answered = self.sent;
        self.overdue = false;
    }

    /// True if requests need not wait for this probe any longer.
    fn is_answered_or_overdue(self, probe: u64) -> bool {
        self.overdue || self.answered >= probe
    }
}

/// Probe state of the connection to one neighbor.
#[derive(Debug, Default)]
pub(super) struct ProbeState {
    counters: watch::Sender<ProbeCounters>,
    wanted: Notify,
}

impl PeerHealth {
    /// Adds a connection to another broker, over which probes can be sent.
    pub fn add_connection(self: &Arc<Self>, process: BrokerIncarnation) -> ProbedConnection {
        let state = Arc::<ProbeState>::default();
        self.update(process, |health| health.probes = Some(state.clone()));
        ProbedConnection { health: self.clone(), process, state }
    }

    /// Returns the connections whose probes a response must wait for. `is_in_response` returns true for the
    /// brokers in the response.
    pub(super) fn probe_states(
        &self,
        mut is_in_response: impl FnMut(NodeId) -> bool,
    ) -> Vec<Arc<ProbeState>> {
        let table = self.table.lock();
        let states = table.iter().filter_map(|((id, _), health)| Some((*id, health.probes.as_ref()?)));
        states
            .filter(|(id, state)| !state.is_overdue() && is_in_response(*id))
            .map(|(_, state)| state.clone())
            .collect()
    }
}

/// Sends a probe on each connection, and waits until each probe is answered, overdue or disconnected.
pub(super) async fn probe_all(states: Vec<Arc<ProbeState>>) {
    let wanted: Vec<_> = states.iter().map(|state| state.request_probe()).collect();
    for (mut counters, probe) in wanted {
        // The result can be ignored: a lost connection counts as overdue, and `states` keeps the sender
        // alive.
        let _ = counters.wait_for(|counters| counters.is_answered_or_overdue(probe)).await;
    }
}

impl ProbeState {
    fn is_overdue(&self) -> bool {
        self.counters.borrow().overdue
    }

    fn request_probe(&self) -> (watch::Receiver<ProbeCounters>, u64) {
        let mut probe = 0;
        // The closure returns `false` so that waiting requests are not woken, since no probe was answered.
        self.counters.send_if_modified(|counters| {
            probe = counters.request_probe();
            false
        });
        self.wanted.notify_one();
        (self.counters.subscribe(), probe)
    }
}

/// A connection to a neighbor that responds to probes. When the connection is lost, call
/// [`PeerHealth::mark_missing`] first and then drop this value.
pub struct ProbedConnection {
    health: Arc<PeerHealth>,
    process: BrokerIncarnation,
    state: Arc<ProbeState>,
}

impl ProbedConnection {
    /// Waits until a request needs a probe. The caller must then send one.
    pub async fn wait_until_needed(&self) {
        loop {
            let mut send = false;
            // Count the probe as sent. The closure returns `false` so that waiting requests are not woken.
            self.state.counters.send_if_modified(|counters| {
                send = counters.send_wanted();
                false
            });
            if send {
                return;
            }
            self.state.wanted.notified().await;
        }
    }

    /// Records that the neighbor has responded to the last probe.
    pub fn record_answer(&self) {
        self.state.counters.send_modify(ProbeCounters::record_answer);
    }

    /// Records that the neighbor has not responded in time. Requests stop waiting for it until the next call
    /// of [`record_answer`](Self::record_answer).
    pub fn record_timeout(&self) {
        self.state.counters.send_modify(|counters| counters.overdue = true);
    }
}

impl Drop for ProbedConnection {
    fn drop(&mut self) {
        self.record_timeout();
        // Unregister the probe state only if it is still this connection's, because a connection to the
        // broker's new address may have replaced it.
        self.health.update(self.process, |it| _ = it.probes.take_if(|state| Arc::ptr_eq(state, &self.state)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needs_a_new_probe_when_one_is_in_flight() {
        let mut counters = ProbeCounters::default();
        assert!(!counters.send_wanted());
        let first = counters.request_probe();
        assert!(counters.send_wanted() && !counters.send_wanted());
        let second = counters.request_probe();
        counters.record_answer();
        assert!(counters.is_answered_or_overdue(first) && !counters.is_answered_or_overdue(second));
        assert!(counters.send_wanted());
        counters.record_answer();
        assert!(counters.is_answered_or_overdue(second));
    }

    #[test]
    fn sends_one_probe_for_all_waiting_requests() {
        let mut counters = ProbeCounters::default();
        let probes: Vec<u64> = (0..1000).map(|_| counters.request_probe()).collect();
        assert!(counters.send_wanted() && !counters.send_wanted());
        counters.record_answer();
        assert!(probes.into_iter().all(|probe| counters.is_answered_or_overdue(probe)));
    }

    #[test]
    fn waits_again_after_an_overdue_answer() {
        let mut counters = ProbeCounters::default();
        let probe = counters.request_probe();
        assert!(counters.send_wanted());
        counters.overdue = true;
        assert!(counters.is_answered_or_overdue(probe));
        counters.record_answer();
        let next = counters.request_probe();
        assert!(!counters.is_answered_or_overdue(next));
    }
}
