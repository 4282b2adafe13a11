//! Lets a caller inspect the records of a client's batch during the pass that validates them.

use super::BatchRejection;
use crate::{header::BatchHeader, record::RecordView};

/// Applies additional rules to the records of one batch. The batch may be read in several passes.
pub trait Inspector {
    /// True if the inspection will probably take too long for a thread that serves connections.
    fn expects_long_work(&self, header: &BatchHeader) -> bool;

    /// Begins a pass, discarding the results of earlier ones. If `may_take_long` is false, the inspector
    /// stops before any expensive work, and [`end`](Self::end) returns MESSAGE_TOO_LARGE.
    fn begin(&mut self, may_take_long: bool);

    /// Receives the next record. `None` stands for a compressed record that is too large to hold in memory.
    fn record(&mut self, record: Option<&RecordView<'_>>);

    /// Ends a pass in which the batch has met all other rules.
    ///
    /// # Errors
    /// The refusal of the batch. With OPERATION_NOT_ATTEMPTED, the caller tries the batch again later.
    fn end(&mut self) -> Result<(), BatchRejection>;
}
