//! The operations that a [`World`] needs when it is one of two clusters (see `pair.rs`).

use std::cmp::Reverse;

use super::{Event, World};
use crate::{env::Addr, message::Message};

impl World {
    /// Moves this world's ids far away from those of the other world, so that they do not collide.
    pub(crate) fn separate_ids(&mut self) {
        self.next_id = 1 << 30;
    }

    /// Returns the time of the next event.
    pub(crate) fn next_event(&self) -> u64 {
        self.queue.peek().map_or(u64::MAX, |Reverse(next)| next.at)
    }

    /// Schedules the delivery, in `us` microseconds, of a message that has already crossed the other
    /// cluster's network.
    pub(crate) fn admit(&mut self, us: u64, (from, to): (Addr, Addr), message: Box<Message>) {
        let incarnation = self.incarnation(to);
        self.after(us, Event::Deliver { from, to, incarnation, sent: self.now, message });
    }

    /// Kills a client. Its requests may still arrive.
    pub(crate) fn remove_client(&mut self, addr: Addr) {
        self.clients.remove(&addr);
    }

    /// Ends all faults until [`resume_faults`](Self::resume_faults) is called. Clients keep running.
    pub(crate) fn suspend_faults(&mut self) {
        self.known.has_random_faults = false;
        self.known.operator_paused = true;
        self.end_faults();
    }

    pub(crate) fn resume_faults(&mut self) {
        self.known.has_random_faults = true;
        self.known.operator_paused = false;
        self.known.leaderless = None;
    }
}
