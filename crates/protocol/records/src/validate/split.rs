//! Finds the single batch in the records of a partition.

use bytes::Bytes;
use ottla_types::ErrorCode;

use super::{Origin, ProduceRules, RejectionCause, refusal::BatchRejection};
use crate::{
    batch::Batch,
    compression::Codec,
    error::BatchError,
    header::BatchHeader,
    legacy::{self, MIN_SIZE, Peek},
};

/// First version of Produce that may contain zstd (KIP-110).
const ZSTD_FROM: i16 = 7;
/// Position of the low byte of the attributes.
const ATTRIBUTES_AT: usize = 22;
const TRANSACTIONAL: u8 = 0x10;

/// Returns a refusal if the first entry of a partition's records has an impossible length or magic. Kafka
/// then refuses the whole Produce request, and every partition gets this code.
pub fn request_error(records: &[u8]) -> Option<BatchRejection> {
    match legacy::peek(records) {
        Peek::BadSize(size) => Some(bad_size(size)),
        Peek::BadMagic(magic) => Some(bad_magic(magic)),
        _ => None,
    }
}

/// True if the first batch is part of a transaction. The request then needs an authorized transactional id.
/// Otherwise Kafka refuses the whole request with TRANSACTIONAL_ID_AUTHORIZATION_FAILED (53).
pub fn is_transactional(records: &[u8]) -> bool {
    matches!(legacy::peek(records), Peek::Whole { magic: 2, .. })
        && records.get(ATTRIBUTES_AT).is_some_and(|attributes| attributes & TRANSACTIONAL != 0)
}

fn bad_size(size: i32) -> BatchRejection {
    if size < MIN_SIZE {
        return BatchRejection::corrupt(format!(
            "Record size {size} is less than the minimum record overhead ({MIN_SIZE})"
        ));
    }
    // Kafka computes the size of the whole batch in 32 bits, and fails with an exception if that overflows.
    BatchRejection::new(
        ErrorCode::UNKNOWN_SERVER_ERROR,
        format!("a batch cannot have a length field of {size}"),
    )
}

fn bad_magic(magic: i8) -> BatchRejection {
    BatchRejection::corrupt(format!("Invalid magic found in record: {magic}"))
}

/// Checks that `records` contain one batch of a format that this version of Produce takes. Returns its size
/// in bytes. Kafka checks this before the rest of the request.
///
/// # Errors
/// The refusal, with the code of the first failed check.
pub fn check_format(records: &[u8], version: i16) -> Result<usize, BatchRejection> {
    let size = match legacy::peek(records) {
        Peek::BadSize(size) => return Err(bad_size(size)),
        Peek::BadMagic(magic) => return Err(bad_magic(magic)),
        Peek::Partial => {
            return Err(BatchRejection::invalid(format!(
                "Produce version {version} needs a complete record batch"
            )));
        }
        Peek::Whole { magic, .. } if magic != crate::MAGIC => {
            return Err(BatchRejection::invalid(format!(
                "Produce version {version} accepts only record batches of magic 2, not {magic}"
            )));
        }
        Peek::Whole { codec, .. } if codec == Codec::Zstd.code() && version < ZSTD_FROM => {
            return Err(BatchRejection::new(
                ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
                format!("zstd needs Produce version {ZSTD_FROM}, this is version {version}"),
            ));
        }
        // From version 7 on, Kafka looks at the codec only after the checksum.
        Peek::Whole { codec, .. } if Codec::from_code(codec).is_none() && version < ZSTD_FROM => {
            return Err(BatchRejection::of_batch(&BatchError::UnknownCodec(codec)));
        }
        Peek::Whole { size, .. } => size,
    };
    check_rest(&records[size..], version)?;
    Ok(size)
}

/// Returns the only batch in `records`, after checks of its format, size and checksum.
pub(super) fn only_batch(records: &Bytes, rules: &ProduceRules<'_>) -> Result<Batch, BatchRejection> {
    let bytes = records.slice(..check_format(records, rules.version)?);
    check_base_and_size(&bytes, rules)?;
    let header = BatchHeader::parse(&bytes).map_err(|error| corrupt(&error, rules))?;
    let batch = Batch { header, bytes };
    batch.verify_crc().map_err(|error| corrupt(&error, rules))?;
    Ok(batch)
}

/// Refuses a second complete batch. As in Kafka, an incomplete one is ignored.
fn check_rest(rest: &[u8], version: i16) -> Result<(), BatchRejection> {
    match legacy::peek(rest) {
        Peek::Partial => Ok(()),
        Peek::BadSize(size) => Err(bad_size(size)),
        Peek::BadMagic(magic) => Err(bad_magic(magic)),
        Peek::Whole { .. } => Err(BatchRejection::invalid(format!(
            "Produce version {version} allows one record batch per partition"
        ))),
    }
}

fn check_base_and_size(bytes: &Bytes, rules: &ProduceRules<'_>) -> Result<(), BatchRejection> {
    // A batch shorter than its header has a base offset, too, which Kafka checks first.
    let base_offset = bytes.first_chunk().map_or(0, |chunk| i64::from_be_bytes(*chunk));
    if rules.origin == Origin::Client && base_offset != 0 {
        let partition = rules.partition;
        return Err(BatchRejection::invalid(format!(
            "the base offset of a batch for {partition} must be 0, not {base_offset}"
        )));
    }
    let size = bytes.len();
    let limit = rules.max_message_bytes;
    if size > limit {
        let message = format!("a batch of {size} bytes is larger than the topic allows ({limit} bytes)");
        return Err(BatchRejection::new(ErrorCode::MESSAGE_TOO_LARGE, message));
    }
    Ok(())
}

fn corrupt(error: &BatchError, rules: &ProduceRules<'_>) -> BatchRejection {
    BatchRejection::corrupt(format!("a batch for {} is corrupt: {error}", rules.partition))
        .with_cause(RejectionCause::Checksum)
}
