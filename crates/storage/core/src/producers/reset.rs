//! The marker after which all replicas forget the producers below an id (docs/adr/0079).
//!
//! It is the abort marker of a producer that no cluster has issued, so Kafka and clients ignore it.

use ottla_types::{ProducerEpoch, ProducerId};

use super::ProducerTable;

/// The high bits of the marker's producer id.
const TAG: ProducerId = 0x4f40 << 48;
/// The low bits, which have the first id that stays.
const LIMIT: ProducerId = (1 << 54) - 1;

/// Returns the producer of the marker that resets the ids below `limit`.
pub fn resetting(limit: ProducerId) -> (ProducerId, ProducerEpoch) {
    (TAG | limit.clamp(0, LIMIT), ProducerEpoch::MAX)
}

/// Returns the first id that stays, if a marker of this producer resets the others.
pub fn reset_limit(id: ProducerId, epoch: ProducerEpoch) -> Option<ProducerId> {
    (id & !LIMIT == TAG && epoch == ProducerEpoch::MAX).then_some(id & LIMIT)
}

impl ProducerTable {
    pub(super) fn reset_below(&mut self, limit: ProducerId) {
        for (id, known) in std::mem::take(&mut self.producers).iter() {
            if id >= limit || known.transaction_start().is_some() {
                self.producers.insert(id, &known);
            }
        }
    }
}
