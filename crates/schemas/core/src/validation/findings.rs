//! The results of checking a batch.

use std::fmt::Display;

use ottla_records::BatchRejection;
use ottla_types::ErrorCode;

/// Maximum invalid records that a refusal lists. Further ones are only counted.
const MAX_LISTED: usize = 1000;
/// After the first invalid record, one more is listed per this many bytes of the batch, so that a small
/// request cannot cause a large response.
const BYTES_PER_LISTED: usize = 16;

/// The reason why a record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidReason {
    /// The record has no schema id.
    NoId,
    /// The topic's context has no schema with that id.
    UnknownSchema,
    /// The schema is not registered under the right subject.
    WrongSubject,
    /// The stored schema cannot be parsed.
    UnusableSchema,
    /// The payload does not match the schema.
    Payload,
}

impl InvalidReason {
    /// The names of all reasons in metrics, in the order of their declaration.
    pub const NAMES: [&str; 5] = ["no_id", "unknown_schema", "wrong_subject", "unusable_schema", "payload"];
}

/// The number of records in a batch for each validation result. An invalid record is counted once, under its
/// first error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValidationResults {
    /// Valid records.
    pub valid: usize,
    /// Invalid records, by [`InvalidReason`].
    pub invalid: [usize; InvalidReason::NAMES.len()],
    /// Records that could not be checked. They are accepted only in `count` mode.
    pub unchecked: usize,
    /// Index and message of the first invalid records.
    pub listed: Vec<(i32, String)>,
    max_listed: usize,
    pub(super) are_final: bool,
}

impl ValidationResults {
    pub(super) fn new(batch_bytes: usize) -> Self {
        Self { max_listed: MAX_LISTED.min(1 + batch_bytes / BYTES_PER_LISTED), ..Self::default() }
    }

    pub(super) fn clear(&mut self) {
        *self = Self { max_listed: self.max_listed, ..Self::default() };
    }

    /// Counts the next record as invalid. `text` continues the sentence "The key" or "The value".
    #[cold]
    pub(super) fn record_invalid(&mut self, field: &str, reason: InvalidReason, text: &dyn Display) {
        if self.listed.len() < self.max_listed {
            let index = self.valid + self.unchecked + self.invalid.iter().sum::<usize>();
            self.listed.push((index as i32, format!("The {field} {text}")));
        }
        self.invalid[reason as usize] += 1;
    }

    /// Refuses the batch if it has invalid records.
    pub(super) fn reject_if_invalid(&self) -> Result<(), BatchRejection> {
        let Some((index, first)) = self.listed.first() else { return Ok(()) };
        let count: usize = self.invalid.iter().sum();
        Err(BatchRejection {
            code: ErrorCode::INVALID_RECORD,
            message: format!(
                "Invalid records in the batch: {count}. The first one has the index {index}. {first}"
            ),
            record_errors: self.listed.iter().map(|(index, text)| (*index, Some(text.clone()))).collect(),
            cause: None,
        })
    }
}
