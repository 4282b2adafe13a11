//! InitProducerId: gives the producer of a transactional id a new epoch. Producers with earlier epochs are
//! fenced (KIP-98, KIP-360).

use ottla_types::{ErrorCode, ProducerEpoch, ProducerId, is_old_producer_id};

use crate::{
    InitProducerId, ProducerIds, State, Transaction,
    transaction::{LAST_EPOCH, NO_EPOCH, NO_PRODUCER_ID, bumps_epoch},
};

impl Transaction {
    /// Returns the state after InitProducerId. An ongoing transaction is aborted first, in which case the
    /// client must retry the request.
    pub(crate) fn init(
        &self,
        init: &InitProducerId,
        ids: &ProducerIds,
        version: i16,
        wall_ms: i64,
    ) -> Result<Self, ErrorCode> {
        match self.state {
            State::PrepareCommit | State::PrepareAbort => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
            _ if init.expected.is_some_and(|expected| !self.may_be_current_producer(expected)) => {
                Err(ErrorCode::PRODUCER_FENCED)
            }
            // A delayed duplicate of an earlier request must not abort the producer's next transaction.
            State::Ongoing if init.expected.is_some_and(|(_, epoch)| epoch != self.producer_epoch) => {
                Err(ErrorCode::PRODUCER_FENCED)
            }
            State::Ongoing => self.abort_and_fence(ids, version, wall_ms),
            State::Empty | State::CompleteCommit | State::CompleteAbort => {
                let expected = init.expected.map(|(_, epoch)| epoch);
                let (producer, last_epoch) = self.bump_epoch(expected, ids)?;
                Ok(self.renew(producer, last_epoch, init.timeout_ms, wall_ms))
            }
        }
    }

    /// True if a client with this id and epoch may be the current producer. The client may have missed the
    /// response with its new id.
    fn may_be_current_producer(&self, (id, epoch): (ProducerId, ProducerEpoch)) -> bool {
        self.producer_epoch == NO_EPOCH
            || id == self.producer_id
            || (id == self.previous_producer_id && epoch >= LAST_EPOCH)
    }

    /// Returns the next id and epoch, and the previous epoch. `expected` is the epoch in the request, if any.
    fn bump_epoch(
        &self,
        expected: Option<ProducerEpoch>,
        ids: &ProducerIds,
    ) -> Result<((ProducerId, ProducerEpoch), ProducerEpoch), ErrorCode> {
        let current = self.producer_epoch;
        match expected {
            // The epoch is not the current one, which is only valid if the client is retrying a request whose
            // response was lost.
            Some(epoch) if epoch != current && current != NO_EPOCH => {
                let is_retry = epoch == self.last_producer_epoch;
                let same = ((self.producer_id, current), self.last_producer_epoch);
                if is_retry { Ok(same) } else { Err(ErrorCode::PRODUCER_FENCED) }
            }
            _ => {
                let last_epoch = if expected.is_some() { current } else { NO_EPOCH };
                // An old id may collide with a mirrored one, so a new instance of the producer gets another.
                // A running instance keeps its id, because it could not retry this request otherwise.
                let is_replaceable =
                    expected.is_none() && is_old_producer_id(self.producer_id) && !ids.is_old();
                let needs_id = self.is_exhausted() || is_replaceable;
                let producer = if needs_id { (ids.take()?, 0) } else { (self.producer_id, current + 1) };
                Ok((producer, last_epoch))
            }
        }
    }

    /// Aborts an ongoing transaction, and fences its producer.
    pub(crate) fn abort_and_fence(
        &self,
        ids: &ProducerIds,
        version: i16,
        wall_ms: i64,
    ) -> Result<Self, ErrorCode> {
        let next_id = if bumps_epoch(version) { self.next_id(ids)? } else { NO_PRODUCER_ID };
        Ok(self.fence(version, next_id, wall_ms))
    }

    /// Returns the producer id to continue with after this transaction if the epochs are used up, and -1
    /// otherwise.
    pub(crate) fn next_id(&self, ids: &ProducerIds) -> Result<ProducerId, ErrorCode> {
        if self.is_exhausted() { ids.take() } else { Ok(NO_PRODUCER_ID) }
    }
}
