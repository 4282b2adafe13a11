//! Keeps the producers of all partitions within their part of the memory budget (ADR 0054).

use ottla_config::Creator;
use ottla_replica_core::{EarlyExpiry, PRODUCER_BYTES};
use ottla_types::{Millis, NO_PRODUCER_ID, ProducerId};

use super::CHEAP_SNAPSHOT;
use crate::{load::count_memory, replica::Owned};

impl Owned {
    /// Counts the memory of the producers after a change.
    pub(crate) fn count_producers(&mut self) {
        match self.partition.producers_mut() {
            Some(producers) => count_memory(producers, &mut self.producer_memory),
            None => self.producer_memory.set(0),
        }
    }

    /// True if the producer is known, or if there is memory for a new one of this client.
    pub(crate) fn has_room_for(&self, producer: ProducerId, client: &Creator<'_>, now: Millis) -> bool {
        if producer == NO_PRODUCER_ID || self.partition.producers().contains(producer) {
            return true;
        }
        let growth = self.producer_memory.memory().admit(client, PRODUCER_BYTES, now);
        if let Some(warning) = growth.warning {
            tracing::warn!("{warning}");
        }
        growth.is_admitted
    }

    /// Removes producers that were idle for `after_ms`, and more if memory is short.
    pub(crate) fn expire_producers(&mut self, after_ms: i64, early: EarlyExpiry) {
        let size = self.partition.producers().snapshot_size();
        if let Some(producers) = self.partition.producers_mut() {
            producers.expire_early(early);
        }
        self.partition.expire_producers(early.earliest, after_ms);
        self.count_producers();
        // The old snapshot would keep its memory, and a start would bring its producers back.
        if size > CHEAP_SNAPSHOT && self.partition.producers().snapshot_size() < size {
            self.snapshot_producers();
        }
    }
}
