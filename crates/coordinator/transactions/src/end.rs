//! Handles EndTxn: decides whether a request commits or aborts the transaction, retries an earlier request,
//! or is refused.
//!
//! The difficulty is to recognize the retry of a request whose response was lost, and it depends on the
//! client's `transaction.version`:
//!
//! - From version 2 on (KIP-890), ending a transaction bumps the producer epoch, so a retry carries the
//!   previous epoch. If the epochs were exhausted, it carries the previous producer id with the last epoch.
//! - With earlier versions the epoch stays the same, so a request for a completed transaction counts as a
//!   retry.
//!
//! The state of the transaction then determines the result:
//!
//! - `Ongoing`: the transaction becomes `PrepareCommit` or `PrepareAbort`, after which its markers are sent.
//! - Prepared: the client gets `CONCURRENT_TRANSACTIONS` until all markers are written.
//! - Complete or `Empty`: a retry with the stored outcome succeeds, and so does a new abort from a version 2
//!   client. All other requests are refused.

use ottla_types::ErrorCode;

use crate::{
    Producer, ProducerIds, State, Transaction,
    transaction::{LAST_EPOCH, NO_PRODUCER_ID, bumps_epoch},
};

impl Transaction {
    /// Returns the state to write, which is usually the prepared transaction, or `None` if the epoch shows
    /// that the request is a retry and the transaction is already complete.
    ///
    /// Before `transaction.version` 2, what looks like a retry may be the end of a later transaction, which
    /// the producer began at a new coordinator after this one was deposed. Reporting success would then be
    /// wrong. The completed state is therefore written again, so that the response waits for a record that
    /// only the current coordinator can get replicated.
    pub(crate) fn end(
        &self,
        producer: &Producer,
        commit: bool,
        client_version: i16,
        ids: &ProducerIds,
        wall_ms: i64,
    ) -> Result<Option<Self>, ErrorCode> {
        let has_epoch_bumps = bumps_epoch(client_version);
        // Without epoch bumps, any request with the current epoch may be a retry.
        let is_retry = if !has_epoch_bumps {
            self.check_producer(producer)?;
            true
        } else if !self.state.is_prepared() {
            self.check_end(producer)?
        } else {
            false
        };
        let next_id = || if has_epoch_bumps { self.next_id(ids) } else { Ok(NO_PRODUCER_ID) };
        // The unchanged state, which is written again for clients before version 2 (see above).
        let confirmation = || (!has_epoch_bumps).then(|| self.clone());
        match self.state {
            State::Ongoing => Ok(Some(self.prepare(commit, client_version, next_id()?, wall_ms))),
            State::PrepareCommit | State::PrepareAbort => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
            // With `transaction.version` 2, clients also send an abort when they do not know whether a
            // transaction has begun.
            _ if has_epoch_bumps && !is_retry && !commit => {
                Ok(Some(self.prepare(false, client_version, next_id()?, wall_ms)))
            }
            State::CompleteCommit if is_retry && commit => Ok(confirmation()),
            State::CompleteAbort if is_retry && !commit => Ok(confirmation()),
            // The client commits with the previous epoch, but the coordinator has aborted the transaction,
            // for example after a timeout. Kafka Streams recovers from `PRODUCER_FENCED`, but not from the
            // error that Kafka returns here.
            State::CompleteAbort if has_epoch_bumps && is_retry => Err(ErrorCode::PRODUCER_FENCED),
            _ => Err(ErrorCode::INVALID_TXN_STATE),
        }
    }

    /// Checks the producer of an EndTxn request from a version 2 client, and returns true if the request is a
    /// retry, that is, if it carries the epoch from before the last transaction ended.
    ///
    /// That only holds if the last transaction also used version 2. Otherwise it ended without an epoch bump,
    /// so the previous epoch belongs to a fenced producer, and the request is refused. Kafka 4.4 would
    /// instead respond with the epoch of the producer that has replaced it.
    fn check_end(&self, producer: &Producer) -> Result<bool, ErrorCode> {
        let has_current_epoch = producer.producer_epoch == self.producer_epoch;
        let has_previous_epoch = producer.producer_epoch.checked_add(1) == Some(self.producer_epoch);
        let has_previous_id = producer.producer_id == self.previous_producer_id
            && producer.producer_epoch == LAST_EPOCH
            && self.producer_epoch == 0;
        let is_retry = bumps_epoch(self.client_version) && (has_previous_epoch || has_previous_id);
        let is_current = match self.state {
            State::CompleteCommit | State::CompleteAbort => has_current_epoch || is_retry,
            _ => has_current_epoch,
        };
        if producer.producer_id != self.producer_id && !has_previous_id {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if !is_current {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Ok(is_retry)
        }
    }
}
