//! Keeps the producers of all partitions within the memory for the state of clients (ADR 0054).

use std::sync::Arc;

use ottla_config::{Creator, Holding, StateKind, StateMemory};
use ottla_storage_core::{PRODUCER_BYTES, ProducerTable};
use ottla_types::{Clock, Millis, NO_PRODUCER_ID, ProducerId};

use super::CHEAP_SNAPSHOT;
use crate::{ReplicaOptions, replica::Owned};

/// Counts tables of producers, and expires idle producers early while memory is short.
#[derive(Clone)]
pub(crate) struct ProducerMemory {
    pub(crate) shared: Arc<StateMemory>,
    /// Milliseconds for which a producer may retry a batch: `ottla.producer.id.expiration.min.ms`.
    retry_ms: i64,
    clock: Arc<dyn Clock>,
}

impl ProducerMemory {
    pub(crate) fn new(options: &ReplicaOptions, clock: Arc<dyn Clock>) -> Self {
        let retry_ms = options.config.producer_id_expiration_min_ms;
        Self { shared: Arc::clone(&options.state_memory), retry_ms, clock }
    }

    /// Returns memory with the same limit for tables that are being loaded. Their replicas count them later.
    pub(crate) fn for_loading(&self) -> Self {
        Self { shared: StateMemory::new(self.shared.limit()), ..self.clone() }
    }

    /// Returns an empty holding for one table.
    pub(crate) fn holding(&self) -> Holding {
        self.shared.holding(StateKind::Producers)
    }

    /// Counts a table after a change. A log with many past producers fills the memory within seconds, so its
    /// table cannot wait for the periodic expiry.
    pub(crate) fn count(&self, producers: &mut ProducerTable, holding: &mut Holding) {
        holding.set(producers.memory());
        if producers.has_grown() {
            self.shrink(producers, holding);
        }
    }

    fn shrink(&self, producers: &mut ProducerTable, holding: &mut Holding) {
        while holding.must_shrink() && producers.expire_oldest(self.clock.earliest(), self.retry_ms) {
            holding.set(producers.memory());
        }
    }
}

impl Owned {
    /// Counts the memory of the producers after a change.
    pub(crate) fn count_producers(&mut self, memory: &ProducerMemory) {
        match self.partition.producers_mut() {
            Some(producers) => memory.count(producers, &mut self.producer_memory),
            None => self.producer_memory.set(0),
        }
    }

    /// True if the producer is known, or if there is memory for a new one of this client.
    pub(crate) fn has_room_for(&self, producer: ProducerId, client: &Creator<'_>, now: Millis) -> bool {
        if producer == NO_PRODUCER_ID || self.partition.producers().contains(producer) {
            return true;
        }
        let growth = self.producer_memory.admit(client, PRODUCER_BYTES, now);
        if let Some(warning) = growth.warning {
            tracing::warn!("{warning}");
        }
        growth.is_admitted
    }

    /// Removes producers that were idle for `after_ms`, and more if memory is short.
    pub(crate) fn expire_producers(&mut self, after_ms: i64, memory: &ProducerMemory) {
        let size = self.partition.producers().snapshot_size();
        self.partition.expire_producers(memory.clock.earliest(), after_ms);
        self.count_producers(memory);
        if let Some(producers) = self.partition.producers_mut() {
            memory.shrink(producers, &mut self.producer_memory);
        }
        // The old snapshot would keep its memory, and a start would bring its producers back.
        if size > CHEAP_SNAPSHOT && self.partition.producers().snapshot_size() < size {
            self.snapshot_producers();
        }
    }
}
