//! Allocation of producer id blocks to brokers (KIP-730).
//!
//! A partition that knows a producer id takes the first batch of another producer with that id for a
//! duplicate, and acknowledges it without storing it. Kafka counts from 0, so its ids repeat in two cases: a
//! mirror copies the ids of another cluster, and controllers that start from old disks or a backup forget
//! their last blocks. The first block of each controller term therefore begins after a random distance, which
//! is very large while the cluster only has [old ids](is_old_producer_id).

use ottla_types::{MIN_PRODUCER_ID, ProducerId, is_old_producer_id};

use crate::prelude::*;

/// Number of ids in a block, as in Kafka.
pub const BLOCK_LEN: i32 = 1000;
/// Upper bound of the random distance from [`MIN_PRODUCER_ID`] to a cluster's first id. It leaves room for
/// half a million terms below 2^53, up to which JavaScript represents ids exactly.
const CLUSTER_SPREAD: ProducerId = 1 << 52;
/// Each later term skips between this many ids and twice as many.
const TERM_SKIP: ProducerId = 1 << 32;

impl DecisionBuilder<'_, '_> {
    /// Allocates the next block to a broker. Blocks are never reused, so every id in the cluster is unique.
    pub(crate) fn allocate_producer_ids(
        &mut self,
        request: &AllocateProducerIdsRequest,
    ) -> AllocateProducerIdsResponse {
        let mut response = AllocateProducerIdsResponse::default();
        if let Err(code) = self.check_broker_epoch(request.broker_id.0, request.broker_epoch) {
            response.error_code = code.0;
            return response;
        }
        let start = self.next_free_producer_id();
        let Some(next_producer_id) = start.checked_add(i64::from(BLOCK_LEN)) else {
            response.error_code = ErrorCode::UNKNOWN_SERVER_ERROR.0;
            return response;
        };
        self.add(ProducerIdsRecord {
            broker_id: request.broker_id.0,
            broker_epoch: request.broker_epoch,
            next_producer_id,
            ..Default::default()
        });
        response.producer_id_start = ottla_codec::messages::ProducerId(start);
        response.producer_id_len = BLOCK_LEN;
        response
    }

    /// Moves the next id beyond the old ones without allocating a block, so that a Kafka controller that
    /// takes over later issues no mirrored id either.
    pub(crate) fn leave_old_producer_ids(&mut self) {
        if is_old_producer_id(self.image().next_producer_id) {
            let next_producer_id = self.next_free_producer_id();
            self.add(ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id,
                ..Default::default()
            });
        }
    }

    /// Returns the first id of the next block. The term's distance is remembered as an id, so that it still
    /// applies if the log refuses the first block.
    fn next_free_producer_id(&mut self) -> ProducerId {
        let next = self.image().next_producer_id;
        let first_of_term = *self.soft_state.first_producer_id.get_or_insert_with(|| {
            let mut random_below = |limit: ProducerId| (self.ctx.random_u128() % limit as u128) as ProducerId;
            if is_old_producer_id(next) {
                MIN_PRODUCER_ID + random_below(CLUSTER_SPREAD)
            } else {
                next.saturating_add(TERM_SKIP + random_below(TERM_SKIP))
            }
        });
        next.max(first_of_term)
    }
}
