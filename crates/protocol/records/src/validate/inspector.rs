//! Lets a caller look at the records of a client's batch, in the pass that validates them.

use super::Refusal;
use crate::{header::BatchHeader, record::RecordView};

/// Further rules for the records of one batch. The batch may be read several times.
pub trait Inspector {
    /// True if the inspection will probably take too long for a thread that serves connections.
    fn expects_long_work(&self, header: &BatchHeader) -> bool;

    /// Begins a pass, and forgets earlier ones. Unless it `may_take_long`, the inspector stops before long
    /// work, and [`end`](Self::end) returns MESSAGE_TOO_LARGE.
    fn begin(&mut self, may_take_long: bool);

    /// Receives the next record. `None` stands for a compressed record that is too large for the memory.
    fn record(&mut self, record: Option<&RecordView<'_>>);

    /// Ends a pass in which the batch has met all other rules.
    ///
    /// # Errors
    /// The refusal of the batch. With OPERATION_NOT_ATTEMPTED, the caller tries the batch again later.
    fn end(&mut self) -> Result<(), Refusal>;
}
