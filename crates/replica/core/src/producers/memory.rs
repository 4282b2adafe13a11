//! Frees the memory of producers, and never takes a retry for a new batch because of that (ADR 0054).
//!
//! A leader refuses new producers if it lacks memory. A follower cannot, and neither can a start that reads a
//! log. They forget producers that may still retry. The table then refuses every batch that could be such a
//! retry, until the forgotten producers would have expired.

use ottla_types::{Millis, Offset, ProducerId};

use super::{ProducerState, ProducerTable};

/// Bytes that a producer counts at least. This leaves room for its later batches, which cannot be refused.
pub const PRODUCER_BYTES: usize = 96;
/// Number of snapshots that a log keeps in memory.
const SNAPSHOTS: usize = 2;

/// Stands for all producers that were removed before their expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Forgotten {
    /// Their highest id. New producers get rising ids, so most of them are above it.
    pub(super) max_id: ProducerId,
    /// Their latest append.
    pub(super) last_append: Millis,
}

/// Times for [`ProducerTable::expire_early`].
#[derive(Clone, Copy, Debug)]
pub struct EarlyExpiry {
    /// The monotonic clock.
    pub now: Millis,
    /// The earliest wall clock time that may be true.
    pub earliest: Millis,
    /// Milliseconds for which a producer may retry a batch: `ottla.producer.id.expiration.min.ms`.
    pub retry_ms: i64,
    /// True if the memory for producers is filling up.
    pub lacks_memory: bool,
}

impl ProducerTable {
    /// Returns the bytes that the producers count in the node's memory budget, with their snapshots.
    pub fn memory(&self) -> usize {
        let taken = self.producers.memory() + SNAPSHOTS * self.producers.size();
        taken.max(self.len() * PRODUCER_BYTES)
    }

    /// True if the table refuses some batches, because it has forgotten producers that may still retry.
    pub fn has_forgotten(&self) -> bool {
        self.forgotten.is_some()
    }

    pub(super) fn may_have_forgotten(&self, producer: ProducerId) -> bool {
        self.forgotten.is_some_and(|forgotten| producer <= forgotten.max_id)
    }

    /// Removes producers that can no longer retry, if memory is short. Open transactions stay.
    ///
    /// A table from the log has the timestamps of batches instead of the times of their appends, and clients
    /// choose timestamps. So nothing expires within `retry_ms` after the first call.
    pub fn expire_early(&mut self, times: EarlyExpiry) {
        let EarlyExpiry { now, earliest, retry_ms, lacks_memory } = times;
        if now.since(*self.watched_since.get_or_insert(now)) < retry_ms {
            return;
        }
        self.expire_forgotten(earliest, retry_ms);
        if lacks_memory {
            self.expire(earliest, retry_ms);
        }
    }

    pub(super) fn expire_forgotten(&mut self, now: Millis, expiration_ms: i64) {
        self.forgotten.take_if(|forgotten| now.since(forgotten.last_append) >= expiration_ms);
    }

    /// Forgets the half of the producers whose last batches are oldest. Open transactions stay. Returns false
    /// if too few producers can go.
    pub fn forget_older_half(&mut self) -> bool {
        if self.len() < 2 * (self.transactions.open.len() + 1) {
            return false;
        }
        let is_idle = |state: &ProducerState| state.transaction_start().is_none();
        let age = |state: &ProducerState| state.last_offset().unwrap_or(Offset::MIN);
        let mut ages: Vec<Offset> =
            self.iter().filter(|(_, it)| is_idle(it)).map(|(_, it)| age(&it)).collect();
        let Some(middle) = ages.len().checked_sub(1).map(|last| last / 2) else { return false };
        let median = *ages.select_nth_unstable(middle).1;
        let is_gone = |state: &ProducerState| is_idle(state) && age(state) <= median;
        for (id, state) in self.producers.iter().filter(|(_, state)| is_gone(state)) {
            let last_append = state.last_append();
            let forgotten = self.forgotten.get_or_insert(Forgotten { max_id: id, last_append });
            forgotten.max_id = forgotten.max_id.max(id);
            forgotten.last_append = forgotten.last_append.max(last_append);
        }
        self.producers.remove_if(&is_gone) > 0
    }
}
