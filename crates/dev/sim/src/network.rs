//! The simulated network, which loses and delays messages and can be partitioned in one or both directions.
//!
//! Requests and responses travel over connections and arrive in order, as with TCP. When one is lost, all
//! later ones on that connection are lost too, until the side that opened it notices the break. Messages that
//! were sent before the break may still arrive after their retries, which causes duplicates and reordering.
//! Raft messages do not use connections, so each of them can be reordered and duplicated individually.

use std::collections::{BTreeMap, BTreeSet};

use crate::{env::Addr, rng::Rng};

#[derive(Debug, Default)]
pub(crate) struct Network {
    /// Pairs of sender and receiver between which all messages are lost.
    cut: BTreeSet<(Addr, Addr)>,
    /// Pairs of brokers in which the first can neither fetch from the second nor probe it.
    pub(crate) closed_ports: BTreeSet<(Addr, Addr)>,
    /// The number of messages per thousand that are lost.
    pub(crate) loss: u64,
    pub(crate) duplicates: u64,
    /// The number of messages per thousand that take much longer than usual.
    pub(crate) stragglers: u64,
    /// The minimum and maximum of the usual delay, in microseconds.
    pub(crate) delay: (i64, i64),
    /// Keyed by the address that opened the connection and the address of its peer.
    connections: BTreeMap<(Addr, Addr), Connection>,
    /// Number of delivered batches, by [`BatchPosition::connection`].
    delivered: BTreeMap<u64, u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Connection {
    broken_until: u64,
    /// The arrival times of the latest request and of the latest response.
    last: [u64; 2],
}

/// The position of a produced batch on its connection. Leaders rely on a connection never skipping a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchPosition {
    pub(crate) connection: u64,
    /// The number of earlier batches on the connection.
    pub(crate) number: u64,
}

impl BatchPosition {
    pub(crate) fn first(connection: u64) -> Self {
        Self { connection, number: 0 }
    }
}

/// What happens to a message that is sent over a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendOutcome {
    /// The message arrives at this time.
    Arrives(u64),
    /// The message is lost, because the connection is already broken.
    Lost,
    /// The message is lost and breaks the connection. The side that opened the connection notices at this
    /// time.
    Breaks(u64),
}

impl Network {
    /// True if two nodes can reach each other in both directions.
    pub(crate) fn is_connected(&self, one: Addr, other: Addr) -> bool {
        !self.cut.contains(&(one, other)) && !self.cut.contains(&(other, one))
    }

    /// Returns the delay of each copy of a message, in microseconds. Empty if the message is lost.
    pub(crate) fn deliveries(&self, rng: &mut Rng, from: Addr, to: Addr) -> Vec<u64> {
        if from == to {
            return vec![10];
        }
        if self.cut.contains(&(from, to)) || rng.permille(self.loss) {
            return Vec::new();
        }
        let mut delay = || {
            let usual = rng.between(self.delay.0, self.delay.1);
            let extra = if rng.permille(self.stragglers) { rng.between(0, 400_000) } else { 0 };
            (usual + extra).unsigned_abs()
        };
        let first = delay();
        let second = delay();
        if rng.permille(self.duplicates) { vec![first, second] } else { vec![first] }
    }

    /// Sends a message from `from` to `to`. A response uses the connection that `to` opened.
    pub(crate) fn send(
        &mut self,
        rng: &mut Rng,
        now: u64,
        (from, to): (Addr, Addr),
        answer: bool,
    ) -> SendOutcome {
        let key = if answer { (to, from) } else { (from, to) };
        let arrives = self.deliveries(rng, from, to).first().map(|us| now + us);
        let connection = self.connections.entry(key).or_default();
        if connection.broken_until > now {
            return SendOutcome::Lost;
        }
        let Some(arrives) = arrives else {
            let reported = now + rng.between(5_000, 300_000).unsigned_abs();
            *connection = Connection { broken_until: reported, last: [0; 2] };
            return SendOutcome::Breaks(reported);
        };
        let last = &mut connection.last[usize::from(answer)];
        *last = arrives.max(*last + 1);
        SendOutcome::Arrives(*last)
    }

    /// Closes all connections of a process that has exited. Returns the peers that notice this, each with the
    /// time at which it does.
    pub(crate) fn hang_up(&mut self, rng: &mut Rng, now: u64, gone: Addr) -> Vec<(Addr, u64)> {
        let mut reported = Vec::new();
        for ((from, to), connection) in &mut self.connections {
            if (*from == gone || *to == gone) && connection.broken_until <= now {
                let at = now + rng.between(100, 3_000).unsigned_abs();
                *connection = Connection { broken_until: at, last: [0; 2] };
                if *to == gone {
                    reported.push((*from, at));
                }
            }
        }
        reported
    }

    /// Refuses a connection, because no process listens. Returns when `from` notices it.
    pub(crate) fn refuse(&mut self, now: u64, from: Addr, to: Addr) -> Option<u64> {
        let connection = self.connections.entry((from, to)).or_default();
        if connection.broken_until > now {
            return None;
        }
        *connection = Connection { broken_until: now + 500, last: [0; 2] };
        Some(now + 500)
    }

    /// Counts a batch as delivered if it is the next one on its connection. Returns false if an earlier batch
    /// is still missing because of a pause or a refused connection.
    pub(crate) fn take_turn(&mut self, turn: BatchPosition) -> bool {
        let delivered = self.delivered.entry(turn.connection).or_default();
        let is_next = *delivered == turn.number;
        *delivered += u64::from(is_next);
        is_next
    }

    pub(crate) fn cut(&mut self, from: Addr, to: Addr) {
        if from != to {
            self.cut.insert((from, to));
        }
    }

    /// Heals all network partitions and unblocks all ports.
    pub(crate) fn heal_partitions(&mut self) {
        self.cut.clear();
        self.closed_ports.clear();
    }

    /// Ends all network faults.
    pub(crate) fn heal_all(&mut self) {
        self.heal_partitions();
        self.loss = 0;
        self.duplicates = 0;
        self.stragglers = 0;
        self.delay = (200, 2_000);
    }
}
