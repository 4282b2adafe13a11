//! Admits and expires the producers of one replica, as the memory budget allows (ADR 0054).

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
        // The old snapshot would keep using memory, and would bring the expired producers back at the next
        // startup.
        if size > CHEAP_SNAPSHOT && self.partition.producers().snapshot_size() < size {
            self.snapshot_producers();
        }
    }
}
