//! The result of a decision: a response, or records for the log.

use ottla_config::state::Write;

use crate::Response;

/// Maximum bytes of the records of an [`Append`], with their overhead. A larger change is split or refused.
///
/// A batch of them fits the default of `max.message.bytes`.
pub const MAX_APPEND_BYTES: usize = 1_040_000;

/// Maximum bytes that a record takes in a batch, besides its key and its value.
const RECORD_OVERHEAD: usize = 24;

/// The next step of a request.
#[derive(Clone, Debug)]
pub enum Decision {
    /// The request is answered, and changes nothing.
    Respond(Response),
    /// The request needs records in the log.
    Append(Append),
}

/// Records to append as one batch, only if the log still ends at `expected_offset`.
///
/// After a conflict, the driver catches up and decides again.
#[derive(Clone, Debug, Default)]
pub struct Append {
    /// The end of the log that the decision has seen.
    pub expected_offset: i64,
    /// Writes of [`Notes`](crate::Notes), which the driver makes before it appends the records. The
    /// controller refuses them if a note has changed since the decision. That is a conflict, too.
    pub notes: Vec<Write>,
    /// A noted id that another node may be about to store. The driver first waits a few seconds for that.
    pub awaited_id: Option<i32>,
    /// At least one record, unless there are notes or an awaited id.
    pub records: Vec<Record>,
    /// The answer once the batch is committed. With `None`, the driver catches up and decides again.
    pub response: Option<Response>,
    /// The change in one line, for the audit log. Names are quoted and escaped.
    pub audit: String,
    /// Accepted changes that alter the meaning of values, or the reason for skipped ids. The driver logs them
    /// once the batch is committed.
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

/// Returns the most bytes that records take in a batch.
pub(crate) fn batch_bytes(records: &[Record]) -> usize {
    records.iter().map(|it| it.key.len() + it.value.as_ref().map_or(0, Vec::len) + RECORD_OVERHEAD).sum()
}

/// Returns the first records that fit one batch, and at least one.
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
