//! Keeps the producer state of all partitions within the memory pool for client state (ADR 0054).
//!
//! Each partition has a [`ProducerTable`] with an entry for every idempotent producer, and a
//! [`StateReservation`] that counts the table's size against the node's pool. While the pool is under
//! pressure, large tables expire their oldest producers before `producer.id.expiration.ms` has passed, but
//! keep those that may still be retrying a batch.

use std::sync::Arc;

use ottla_config::{ClientStateMemory, StateKind, StateReservation};
use ottla_storage_core::ProducerTable;
use ottla_types::Clock;

use crate::ReplicaOptions;

/// Tracks the memory of producer tables, and expires idle producers early while memory is low.
#[derive(Clone)]
pub(crate) struct ProducerMemory {
    pub(crate) shared: Arc<ClientStateMemory>,
    /// Milliseconds for which a producer may retry a batch: `ottla.producer.id.expiration.min.ms`.
    retry_ms: i64,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ProducerMemory {
    pub(crate) fn new(options: &ReplicaOptions, clock: Arc<dyn Clock>) -> Self {
        let retry_ms = options.config.producer_id_expiration_min_ms;
        Self { shared: Arc::clone(&options.state_memory), retry_ms, clock }
    }

    /// Returns a separate pool with the same limit, for a table that is being rebuilt from its log. The
    /// replica counts the finished table against the real pool later.
    pub(crate) fn for_loading(&self) -> Self {
        Self { shared: ClientStateMemory::new(self.shared.limit()), ..self.clone() }
    }

    /// Returns a handle that tracks the memory of one table, initially 0.
    pub(crate) fn new_reservation(&self) -> StateReservation {
        self.shared.new_reservation(StateKind::Producers)
    }

    /// Updates the memory usage of a table after a change, and shrinks the table if necessary. This cannot
    /// wait for the periodic expiry, because a log with many past producers fills the pool within seconds.
    pub(crate) fn count(&self, producers: &mut ProducerTable, reservation: &mut StateReservation) {
        reservation.set(producers.memory());
        if producers.has_grown() {
            self.shrink(producers, reservation);
        }
    }

    /// Expires the oldest producers of a table for as long as memory is low.
    pub(crate) fn shrink(&self, producers: &mut ProducerTable, reservation: &mut StateReservation) {
        while reservation.must_shrink() && producers.expire_oldest(self.clock.earliest(), self.retry_ms) {
            reservation.set(producers.memory());
        }
    }
}
