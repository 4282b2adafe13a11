//! The state that the transaction coordinator keeps for one transactional id: its producer and its latest
//! transaction.
//!
//! Each transition returns a new value, which the coordinator writes to `__transaction_state`. *Idle* stands
//! for `Empty`, `CompleteCommit` or `CompleteAbort`:
//!
//! | Method | Cause | From | To |
//! |---|---|---|---|
//! | `renew` | InitProducerId | idle | `Empty`, with a new epoch |
//! | `add` | AddPartitionsToTxn | idle, `Ongoing` | `Ongoing` |
//! | `prepare` | EndTxn | `Ongoing` (idle for an abort) | `PrepareCommit`, `PrepareAbort` |
//! | `fence` | timeout, InitProducerId | `Ongoing` | `PrepareAbort`, with a new epoch |
//! | `complete` | all markers are written | prepared | `CompleteCommit`, `CompleteAbort` |
//!
//! From `transaction.version` 2 on, `prepare` also bumps the epoch (KIP-890). When the epochs are
//! *exhausted*, the markers still need the old producer id, so its replacement waits in `next_producer_id`
//! until `complete`.

use std::collections::BTreeSet;

use ottla_types::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};

use crate::Producer;

/// No producer id.
pub const NO_PRODUCER_ID: ProducerId = -1;
/// No producer epoch.
pub const NO_EPOCH: ProducerEpoch = -1;
/// Highest epoch that is given to a client. The one epoch above it is reserved for fencing that client, after
/// which the producer gets a new id.
pub(crate) const LAST_EPOCH: ProducerEpoch = i16::MAX - 1;
/// A transaction with this timeout never times out: an external coordinator ends it (KIP-939).
const NEVER_MS: i32 = i32::MAX;

/// True if the producer epoch is bumped for every transaction, which is the case from `transaction.version` 2
/// on (KIP-890).
pub(crate) fn bumps_epoch(transaction_version: i16) -> bool {
    transaction_version >= 2
}

/// The state of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The producer has not begun a transaction yet.
    Empty,
    /// The transaction has partitions.
    Ongoing,
    /// The transaction is committed. Some partitions have no marker yet.
    PrepareCommit,
    /// The transaction is aborted. Some partitions have no marker yet.
    PrepareAbort,
    /// All partitions have their commit marker.
    CompleteCommit,
    /// All partitions have their abort marker.
    CompleteAbort,
}

impl State {
    /// All states, indexed by the number that represents them in the log.
    pub(crate) const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Returns Kafka's name of the state.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// True if the outcome is decided, and markers are still missing.
    #[must_use]
    pub fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The producer of a transactional id, and its latest transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer id before the last transition. It differs from `producer_id` when the id was replaced
    /// because it was old, or because its epochs were exhausted.
    pub previous_producer_id: ProducerId,
    /// The producer id to switch to after this transaction if the epochs are exhausted, otherwise -1.
    pub next_producer_id: ProducerId,
    /// The epoch of the producer id. -1 before the first InitProducerId is logged.
    pub producer_epoch: ProducerEpoch,
    /// The producer's previous epoch, which is used to recognize retries. It is -1 in records that Kafka
    /// wrote.
    pub last_producer_epoch: ProducerEpoch,
    /// Transaction timeout in milliseconds.
    pub timeout_ms: i32,
    /// The state.
    pub state: State,
    /// The partitions of an ongoing transaction. In a prepared transaction, only the partitions without a
    /// marker.
    pub partitions: BTreeSet<TopicPartition>,
    /// Wall-clock time at which the transaction began, in milliseconds; -1 before the first transaction.
    pub started_ms: i64,
    /// Wall-clock time of the last change, in milliseconds.
    pub updated_ms: i64,
    /// The `transaction.version` that the client uses.
    pub client_version: i16,
}

impl Transaction {
    /// Returns a transactional id whose producer has no epoch yet.
    pub(crate) fn new(producer_id: ProducerId) -> Self {
        Self {
            producer_id,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_EPOCH,
            last_producer_epoch: NO_EPOCH,
            timeout_ms: 0,
            state: State::Empty,
            partitions: BTreeSet::new(),
            started_ms: -1,
            updated_ms: -1,
            client_version: 0,
        }
    }

    /// Checks that a request carries the current producer id and epoch.
    pub(crate) fn check_producer(&self, producer: &Producer) -> Result<(), ErrorCode> {
        if self.producer_id != producer.producer_id {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if self.producer_epoch != producer.producer_epoch {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Ok(())
        }
    }

    /// True if the producer needs a new id, because no epoch is left.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.producer_epoch >= LAST_EPOCH
    }

    /// Returns a copy in a new state, with the fields that every transition updates.
    fn with_state(&self, state: State, wall_ms: i64) -> Self {
        Self { previous_producer_id: self.producer_id, state, updated_ms: wall_ms, ..self.clone() }
    }

    /// Returns the `Empty` state with a newly assigned producer id and epoch. `last` is the previous epoch.
    pub(crate) fn renew(
        &self,
        (producer_id, producer_epoch): (ProducerId, ProducerEpoch),
        last: ProducerEpoch,
        timeout_ms: i32,
        wall_ms: i64,
    ) -> Self {
        Self {
            producer_id,
            producer_epoch,
            last_producer_epoch: last,
            timeout_ms,
            partitions: BTreeSet::new(),
            started_ms: -1,
            ..self.with_state(State::Empty, wall_ms)
        }
    }

    /// Adds partitions, and begins a transaction if none is ongoing. Returns `None` if there is nothing to
    /// write, because the transaction already has the partitions and the epoch proves that the request is a
    /// retry.
    ///
    /// Before `transaction.version` 2, all transactions of a producer have the same epoch, so what looks like
    /// a retry to a deposed coordinator may be the start of a later transaction. The unchanged state is
    /// therefore written again, so that the response waits for a record that only the current coordinator can
    /// get replicated.
    pub(crate) fn add(
        &self,
        producer: &Producer,
        partitions: &[TopicPartition],
        client_version: i16,
        wall_ms: i64,
    ) -> Result<Option<Self>, ErrorCode> {
        if self.state.is_prepared() {
            return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
        }
        self.check_producer(producer)?;
        let is_ongoing = self.state == State::Ongoing;
        if is_ongoing && partitions.iter().all(|partition| self.partitions.contains(partition)) {
            return Ok((!bumps_epoch(client_version)).then(|| self.clone()));
        }
        let mut next = Self { client_version, ..self.with_state(State::Ongoing, wall_ms) };
        next.partitions.extend(partitions.iter().cloned());
        if !is_ongoing {
            next.started_ms = wall_ms;
        }
        Ok(Some(next))
    }

    /// Moves to `PrepareCommit` or `PrepareAbort`. `next_producer_id` is -1 unless the epochs are exhausted.
    pub(crate) fn prepare(
        &self,
        commit: bool,
        client_version: i16,
        next_producer_id: ProducerId,
        wall_ms: i64,
    ) -> Self {
        let state = if commit { State::PrepareCommit } else { State::PrepareAbort };
        let mut next = Self { client_version, next_producer_id, ..self.with_state(state, wall_ms) };
        if bumps_epoch(client_version) {
            next.producer_epoch = self.producer_epoch.saturating_add(1);
            next.last_producer_epoch = self.producer_epoch;
        }
        if self.state != State::Ongoing {
            // The client aborts a transaction that has not begun.
            next.started_ms = wall_ms;
        }
        next
    }

    /// Aborts an ongoing transaction and fences its producer by bumping the epoch. `version` is the cluster's
    /// `transaction.version`.
    pub(crate) fn fence(&self, version: i16, next_producer_id: ProducerId, wall_ms: i64) -> Self {
        if bumps_epoch(version) {
            return self.prepare(false, version, next_producer_id, wall_ms);
        }
        Self {
            producer_epoch: self.producer_epoch.saturating_add(1),
            last_producer_epoch: NO_EPOCH,
            ..self.prepare(false, 0, next_producer_id, wall_ms)
        }
    }

    /// Returns the id and epoch that the client continues with.
    pub(crate) fn next_producer(&self) -> (ProducerId, ProducerEpoch) {
        if self.next_producer_id == NO_PRODUCER_ID {
            (self.producer_id, self.producer_epoch)
        } else {
            (self.next_producer_id, 0)
        }
    }

    /// Completes a prepared transaction: all partitions have their markers.
    pub(crate) fn complete(&self, wall_ms: i64) -> Self {
        let state =
            if self.state == State::PrepareCommit { State::CompleteCommit } else { State::CompleteAbort };
        let mut next = self.with_state(state, wall_ms);
        next.partitions.clear();
        (next.producer_id, next.producer_epoch) = self.next_producer();
        next.next_producer_id = NO_PRODUCER_ID;
        next
    }

    /// Returns the wall-clock time of the next timeout or expiry, in milliseconds.
    pub(crate) fn due_ms(&self, expiration_ms: i32) -> Option<i64> {
        match self.state {
            State::Ongoing if self.timeout_ms == NEVER_MS => None,
            State::Ongoing => Some(self.started_ms.saturating_add(i64::from(self.timeout_ms) + 1)),
            // While markers are outstanding, the marker sender's report triggers the completion. A prepared
            // transaction only needs a timer if all markers are written but the completion could not be
            // appended to the log.
            _ if self.state.is_prepared() => self.partitions.is_empty().then_some(self.updated_ms),
            _ => Some(self.updated_ms.saturating_add(expiration_ms.into())),
        }
    }
}
