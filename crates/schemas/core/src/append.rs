//! The outcome of handling a schema registry request: either a response, or records to append to `_schemas`.
//!
//! This crate does no I/O, so it returns a [`Decision`] to the *driver* (`ottla-schemas-manager`), which
//! carries out an [`Append`] in this order:
//!
//! 1. It stores the `reservations` in the cluster metadata, so that their ids stay used even if the topic
//!    loses their records.
//! 2. It appends the `records`, provided that no other node has appended since the decision.
//! 3. It sends the `response`. An append without one is a preparatory step, such as one part of a large
//!    deletion, after which the request is decided again.

use ottla_config::state::StateWrite;

use crate::Response;

/// Maximum size in bytes of the records of an [`Append`], including their overhead. It is chosen so that the
/// batch fits the default `max.message.bytes`. A larger change is split or refused.
pub const MAX_APPEND_BYTES: usize = 1_040_000;

/// Maximum bytes that a record takes in a batch, besides its key and its value.
const RECORD_OVERHEAD: usize = 24;

/// What the driver must do next for a request.
#[derive(Clone, Debug)]
pub enum Decision {
    /// Send this response. Nothing is written.
    Respond(Response),
    /// Append records to the log first.
    Append(Append),
}

/// Records to append as one batch, only if the log still ends at `expected_offset`.
///
/// After a conflict, the driver catches up and decides again.
#[derive(Clone, Debug, Default)]
pub struct Append {
    /// The log end offset on which the decision is based.
    pub expected_offset: i64,
    /// Updates of the id reservations ([`IdReservations`](crate::IdReservations)), which the driver stores
    /// before it appends the records. The controller rejects them if a reservation has changed since the
    /// decision, which also counts as a conflict.
    pub reservations: Vec<StateWrite>,
    /// The context and the id of a new schema. Once `reservations` are stored, the driver passes them to
    /// later attempts of the request as [`own_id`](crate::IdReservations::own_id).
    pub new_id: Option<(String, i32)>,
    /// The records to append. Empty only if there are `reservations`.
    pub records: Vec<Record>,
    /// The response to send once the batch is committed. If `None`, the driver catches up and decides again.
    pub response: Option<Response>,
    /// For one part of a large deletion, the response that describes all that is left. Once this part is
    /// committed, the first such response replaces that of the last part.
    pub whole_response: Option<Response>,
    /// The change in one line, for the audit log. Names are quoted and escaped.
    pub audit: String,
    /// Warnings about accepted schema changes that alter the meaning of values. The driver logs them once the
    /// batch is committed.
    pub warnings: Vec<String>,
}

/// A record of `_schemas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// JSON.
    pub key: Vec<u8>,
    /// JSON, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// Returns an upper bound for the size of these records in a batch.
pub(crate) fn batch_bytes(records: &[Record]) -> usize {
    records.iter().map(|it| it.key.len() + it.value.as_ref().map_or(0, Vec::len) + RECORD_OVERHEAD).sum()
}

/// Returns as many leading records as fit into one batch, but at least one.
pub(crate) fn first_batch(records: impl Iterator<Item = Record>) -> Vec<Record> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += batch_bytes(std::slice::from_ref(&record));
        if bytes > MAX_APPEND_BYTES && !batch.is_empty() {
            break;
        }
        batch.push(record);
    }
    batch
}
