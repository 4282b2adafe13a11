//! Refusals of batches, as the Produce response reports them.

use ottla_types::ErrorCode;

use crate::error::BatchError;

/// The refusal of a batch, with the fields of a partition in the Produce response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchRejection {
    /// Error code.
    pub code: ErrorCode,
    /// Description. As in Kafka, clients get it only with invalid records, or if their whole request is
    /// refused.
    pub message: String,
    /// Invalid records, each with index and message (KIP-467). Empty if the batch as a whole is invalid.
    pub record_errors: Vec<(i32, Option<String>)>,
    /// The cause, if it has a metric.
    pub cause: Option<RejectionCause>,
}

/// The causes of refusals that Kafka counts separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionCause {
    /// The checksum is wrong, or the batch is shorter than a header.
    Checksum,
    /// The header has an impossible count, last offset or sequence number, or the control bit.
    OffsetOrSequence,
    /// The topic is compacted, and this many records have no key.
    MissingKeys(usize),
}

impl BatchRejection {
    /// Refuses the batch as a whole.
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), record_errors: Vec::new(), cause: None }
    }

    pub(crate) fn with_cause(self, cause: RejectionCause) -> Self {
        Self { cause: Some(cause), ..self }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_RECORD, message)
    }

    pub(crate) fn corrupt(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::CORRUPT_MESSAGE, message)
    }

    pub(crate) fn larger_than_segment(size: usize, limit: usize) -> Self {
        let message = format!(
            "a batch of {size} bytes does not fit into a segment of the topic ({limit} bytes): raise segment.bytes or \
             send smaller batches"
        );
        Self::new(ErrorCode::RECORD_LIST_TOO_LARGE, message)
    }

    /// Returns the refusal for an error in the bytes of a batch.
    pub(crate) fn of_batch(error: &BatchError) -> Self {
        let code = match error {
            BatchError::Crc { .. } | BatchError::Length(_) | BatchError::Truncated { .. } => {
                ErrorCode::CORRUPT_MESSAGE
            }
            BatchError::UnknownCodec(_) | BatchError::Decompress { .. } => ErrorCode::UNKNOWN_SERVER_ERROR,
            BatchError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
            BatchError::Magic(_)
            | BatchError::Count(_)
            | BatchError::Record { .. }
            | BatchError::RecordTooLarge { .. }
            | BatchError::TooFewRecords { .. }
            | BatchError::TrailingBytes { .. } => ErrorCode::INVALID_RECORD,
        };
        Self::new(code, error.to_string())
    }
}

/// Collects the invalid records of a batch.
#[derive(Debug)]
pub(crate) struct RecordErrors {
    errors: Vec<(i32, Option<String>)>,
    /// Maximum number of listed records. It grows with the size of the batch, so that the response is not
    /// much larger than the request. Uncompressed batches never reach this limit.
    max_listed: usize,
    total: u64,
    missing_keys: usize,
    has_invalid_timestamp: bool,
}

/// Minimum size of a record in bytes.
const SMALLEST_RECORD: usize = 7;
/// Number of invalid records that may be listed in addition to those that an uncompressed batch of the same
/// size could contain. At most one is listed per two bytes of the batch, and the rest are only counted.
const USUALLY_LISTED: usize = 1000;
/// Number of invalid records whose messages are repeated in the message of the partition.
const IN_MESSAGE: usize = 3;

impl RecordErrors {
    pub(crate) fn new(batch_size: usize) -> Self {
        Self {
            errors: Vec::new(),
            // The cap is needed because a request can have a thousand tiny batches, each of which
            // decompresses to a thousand records.
            max_listed: (USUALLY_LISTED + batch_size / SMALLEST_RECORD).min(batch_size / 2),
            total: 0,
            missing_keys: 0,
            has_invalid_timestamp: false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.total == 0
    }

    /// Adds a record with an invalid timestamp.
    #[cold]
    pub(crate) fn add_invalid_timestamp(&mut self, index: i32, message: impl FnOnce() -> String) {
        self.has_invalid_timestamp = true;
        self.add(index, message);
    }

    /// Adds a record without a key.
    #[cold]
    pub(crate) fn add_missing_key(&mut self, index: i32, message: impl FnOnce() -> String) {
        self.missing_keys += 1;
        self.add(index, message);
    }

    fn add(&mut self, index: i32, message: impl FnOnce() -> String) {
        self.total += 1;
        if self.errors.len() < self.max_listed {
            self.errors.push((index, Some(message())));
        }
    }

    /// Returns the refusal, if there are invalid records. One invalid timestamp makes the code
    /// INVALID_TIMESTAMP.
    pub(crate) fn into_result(self) -> Result<(), BatchRejection> {
        if self.is_empty() {
            return Ok(());
        }
        let (code, message) = if self.has_invalid_timestamp {
            (
                ErrorCode::INVALID_TIMESTAMP,
                "One or more records have been rejected due to invalid timestamp".into(),
            )
        } else {
            let first = self.errors.iter().take(IN_MESSAGE).map(|(index, text)| {
                format!("RecordError(batchIndex={index}, message='{}')", text.as_deref().unwrap_or_default())
            });
            let message = format!(
                "One or more records have been rejected due to {} record errors in total, and only showing the first \
                 three errors at most: [{}]",
                self.total,
                first.collect::<Vec<_>>().join(", ")
            );
            (ErrorCode::INVALID_RECORD, message)
        };
        let cause = (self.missing_keys > 0).then_some(RejectionCause::MissingKeys(self.missing_keys));
        Err(BatchRejection { code, message, record_errors: self.errors, cause })
    }
}
