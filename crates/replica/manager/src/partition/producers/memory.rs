//! Limits the memory that the idempotent producers of one replica use (ADR 0054).
//!
//! A replica keeps state for every producer id that has written to it, so clients that keep creating
//! producers could exhaust the broker's memory. Each replica therefore counts its producer state against a
//! memory pool that the whole node shares. An append by a new producer is refused if the pool has no capacity
//! for it, and idle producers expire early while the pool is under pressure.

use ottla_config::StateCreator;
use ottla_storage_core::PRODUCER_BYTES;
use ottla_types::{Millis, NO_PRODUCER_ID, ProducerId};

use super::CHEAP_SNAPSHOT;
use crate::{partition::ReplicaState, producer_state::ProducerMemory};

impl ReplicaState {
    /// Updates the memory usage of the producer state after a change.
    pub(crate) fn count_producers(&mut self, memory: &ProducerMemory) {
        match self.partition.producers_mut() {
            Some(producers) => memory.count(producers, &mut self.producer_memory),
            None => self.producer_memory.set(0),
        }
    }

    /// True if the producer is known, or if there is memory for a new one of this client.
    pub(crate) fn has_room_for(&self, producer: ProducerId, client: &StateCreator<'_>, now: Millis) -> bool {
        if producer == NO_PRODUCER_ID || self.partition.producers().contains(producer) {
            return true;
        }
        let growth = self.producer_memory.admit(client, PRODUCER_BYTES, now);
        if let Some(warning) = growth.warning {
            tracing::warn!("{warning}");
        }
        growth.is_admitted
    }

    /// Removes producers that have been idle for `after_ms`, and more recent ones too if memory is low.
    pub(crate) fn expire_producers(&mut self, after_ms: i64, memory: &ProducerMemory) {
        let size = self.partition.producers().snapshot_size();
        self.partition.expire_producers(memory.clock.earliest(), after_ms);
        self.count_producers(memory);
        if let Some(producers) = self.partition.producers_mut() {
            memory.shrink(producers, &mut self.producer_memory);
        }
        // Replace a large snapshot now. The old one would keep using memory, and would bring the expired
        // producers back at the next startup.
        if size > CHEAP_SNAPSHOT && self.partition.producers().snapshot_size() < size {
            self.snapshot_producers();
        }
    }
}
