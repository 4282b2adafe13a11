//! Accounts for the memory of producer state, and expires producers early when the node is short of memory
//! (ADR 0054).

use ottla_types::{Millis, Offset};

use super::{ProducerState, ProducerTable};

/// Minimum number of bytes that are charged for a producer. This reserves space for its later batches, which
/// cannot be rejected for lack of memory.
pub const PRODUCER_BYTES: usize = 96;
/// Number of snapshots that a log keeps in memory.
const SNAPSHOTS: usize = 2;

/// True if the producer has no open transaction, and has appended nothing for `idle_ms` milliseconds.
pub(super) fn is_idle(producer: &ProducerState, now: Millis, idle_ms: i64) -> bool {
    producer.transaction_start().is_none() && now.since(producer.last_append()) >= idle_ms
}

impl ProducerTable {
    /// Returns the bytes that the producers and their snapshots are charged in the node's memory budget.
    pub fn memory(&self) -> usize {
        let taken = self.producers.memory() + SNAPSHOTS * self.producers.size();
        taken.max(self.len() * PRODUCER_BYTES)
    }

    /// True if the table has grown by an eighth since the last scan for idle producers. Scanning only then
    /// keeps the amortized cost per new producer constant.
    pub fn has_grown(&self) -> bool {
        self.len() > self.searched_len + self.searched_len / 8
    }

    /// Removes those producers in the older half of the table that have been idle for `idle_ms`. Returns true
    /// if any were removed.
    ///
    /// The older half is determined by offset, because timestamps are unreliable: a table that was rebuilt
    /// from the log knows only the timestamps that clients have chosen, so a producer may look idle while it
    /// is still retrying its last batch.
    pub fn expire_oldest(&mut self, now: Millis, idle_ms: i64) -> bool {
        let age = |state: &ProducerState| state.last_offset().unwrap_or(Offset::MIN);
        let closed = self.iter().filter(|(_, state)| state.transaction_start().is_none());
        let mut ages: Vec<Offset> = closed.map(|(_, state)| age(&state)).collect();
        let before = self.len();
        if let Some(middle) = (ages.len() / 2).checked_sub(1) {
            let median = *ages.select_nth_unstable(middle).1;
            self.producers.remove_if(&|state| age(state) <= median && is_idle(state, now, idle_ms));
        }
        self.searched_len = self.len();
        self.len() < before
    }
}
