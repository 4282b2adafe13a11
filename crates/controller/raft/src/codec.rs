//! Translation between a machine's records and Kafka record batches.

use bytes::Bytes;
use ottla_records::Batch;
use ottla_state_machine::StateMachine;
use ottla_types::{LeaderEpoch, Millis, Offset};

/// Records of a batch, or the reason why it is invalid.
pub type Decoded<M> = Result<Vec<<M as StateMachine>::Record>, String>;

/// Functions that translate a machine's records.
///
/// `decode(encode(records))` must return `stamp(..)` followed by `records`, because the leader applies the
/// original records, and all other members apply the decoded ones.
pub struct Codec<M: StateMachine> {
    /// Encodes records as one batch with base offset 0 and the given append time. Returns the reason if a
    /// record cannot be encoded, for example because a client sent a text that is too long.
    pub encode: fn(&[M::Record], Millis) -> Result<Bytes, String>,
    /// Decodes the records of a batch, with [`stamp`](Self::stamp) first. Control batches yield records too,
    /// because each takes an offset.
    pub decode: fn(&Batch, LeaderEpoch) -> Decoded<M>,
    /// Returns a synthetic record that carries the leader epoch and timestamp of the records that follow it.
    /// It takes no offset in the log.
    pub stamp: fn(LeaderEpoch, Millis) -> M::Record,
    /// Returns the records that rebuild a state.
    pub snapshot: fn(&M::State) -> Vec<M::Record>,
    /// True if a state is within a metadata transaction (KIP-868). Its snapshot would lack the transaction's
    /// first records, so none may be taken.
    pub is_in_transaction: fn(&M::State) -> bool,
    /// Returns a counter that changes with every record after which a snapshot must be written immediately.
    pub forced_snapshots: fn(&M::State) -> u64,
    /// Returns the state before the first record. Keeps the parts of the given state that do not come from
    /// records.
    pub empty: fn(&M::State) -> M::State,
    /// Sets the log position of a state that was restored from a snapshot: next offset, and epoch of the last
    /// record.
    pub set_position: fn(&mut M::State, Offset, LeaderEpoch),
}

impl<M: StateMachine> Clone for Codec<M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M: StateMachine> Copy for Codec<M> {}
