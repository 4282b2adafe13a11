//! The world as one of two clusters.

use std::cmp::Reverse;

use super::{Event, World};
use crate::{env::Addr, message::Message};

impl World {
    /// Lets the ids of this world begin far from those of another one.
    pub(crate) fn separate_ids(&mut self) {
        self.next_id = 1 << 30;
    }

    /// Returns the time of the next event.
    pub(crate) fn next_event(&self) -> u64 {
        self.queue.peek().map_or(u64::MAX, |Reverse(next)| next.at)
    }

    /// Takes a message that has already passed the network of the other cluster.
    pub(crate) fn admit(&mut self, us: u64, (from, to): (Addr, Addr), message: Box<Message>) {
        let incarnation = self.incarnation(to);
        self.after(us, Event::Deliver { from, to, incarnation, sent: self.now, message });
    }

    /// Kills a client. Its requests may still arrive.
    pub(crate) fn remove_client(&mut self, addr: Addr) {
        self.clients.remove(&addr);
    }

    /// Ends all faults until [`resume_faults`](Self::resume_faults). Clients go on.
    pub(crate) fn suspend_faults(&mut self) {
        self.known.has_random_faults = false;
        self.known.operator_rests = true;
        self.end_faults();
    }

    pub(crate) fn resume_faults(&mut self) {
        self.known.has_random_faults = true;
        self.known.operator_rests = false;
        self.known.leaderless = None;
    }
}
