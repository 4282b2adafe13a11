//! Counts the memory of producers, and frees it when the node is short of memory (ADR 0054).

use ottla_types::{Millis, Offset};

use super::{ProducerState, ProducerTable};

/// Bytes that a producer counts at least. This leaves room for its later batches, which cannot be refused.
pub const PRODUCER_BYTES: usize = 96;
/// Number of snapshots that a log keeps in memory.
const SNAPSHOTS: usize = 2;

/// True if the producer has no open transaction, and has appended nothing for `idle_ms` milliseconds.
pub(super) fn is_idle(producer: &ProducerState, now: Millis, idle_ms: i64) -> bool {
    producer.transaction_start().is_none() && now.since(producer.last_append()) >= idle_ms
}

impl ProducerTable {
    /// Returns the bytes that the producers count in the node's memory budget, with their snapshots.
    pub fn memory(&self) -> usize {
        let taken = self.producers.memory() + SNAPSHOTS * self.producers.size();
        taken.max(self.len() * PRODUCER_BYTES)
    }

    /// True if the table has grown by an eighth since the last search for idle producers. Searching only then
    /// keeps the cost of each new producer constant.
    pub fn has_grown(&self) -> bool {
        self.len() > self.searched_len + self.searched_len / 8
    }

    /// Removes the producers in the older half that were idle for `idle_ms`. Returns true if there were any.
    ///
    /// Offsets decide which half is older. A table from the log knows only the timestamps that clients have
    /// chosen, so a producer with old timestamps may look idle while it still retries its last batch.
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
