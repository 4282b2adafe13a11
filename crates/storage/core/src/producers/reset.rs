//! The producer reset marker, which makes all replicas forget the producers below a given id (docs/adr/0079).
//!
//! A mirror topic is a copy of a topic in another cluster, so its producer ids come from that cluster and can
//! collide with ids that this cluster issued earlier. The cutover, which makes the topic writable, therefore
//! ends with this marker. It is encoded as an abort marker of a reserved producer id that no cluster issues,
//! so Kafka and clients ignore it.

use ottla_types::{ProducerEpoch, ProducerId};

use super::ProducerTable;

/// The high bits of the marker's producer id.
const TAG: ProducerId = 0x4f40 << 48;
/// Mask for the low bits, which hold the lowest producer id that is not reset.
const LIMIT: ProducerId = (1 << 54) - 1;

/// Returns the producer id and epoch of the marker that resets all ids below `limit`.
pub fn reset_marker_producer(limit: ProducerId) -> (ProducerId, ProducerEpoch) {
    (TAG | limit.clamp(0, LIMIT), ProducerEpoch::MAX)
}

/// If this producer id and epoch are those of a reset marker, returns the lowest id that is not reset.
pub fn reset_limit(id: ProducerId, epoch: ProducerEpoch) -> Option<ProducerId> {
    (id & !LIMIT == TAG && epoch == ProducerEpoch::MAX).then_some(id & LIMIT)
}

impl ProducerTable {
    /// Forgets the producers with ids below `limit`, except those with an open transaction.
    pub(super) fn reset_below(&mut self, limit: ProducerId) {
        for (id, state) in std::mem::take(&mut self.producers).iter() {
            if id >= limit || state.transaction_start().is_some() {
                self.producers.insert(id, &state);
            }
        }
    }
}
