//! Recompresses a batch with the topic's codec, if `compression.type` is not `producer`.
//!
//! As in Kafka, this writes new records: offset deltas are 0, 1, 2, ..., and the base timestamp is that of
//! the first record. Unused attribute bits are cleared. Producer fields and the transactional bit stay.

use bytes::Bytes;

use super::{
    Inspector, ProduceRules, ValidatedBatch, records::Checker, refusal::BatchRejection, validated,
    written_timestamp,
};
use crate::{
    batch::Batch,
    builder::{self, RecordFields},
    compression::{Codec, Encoder},
    error::BatchError,
    header::{BatchHeader, DELETE_HORIZON},
    records::Records,
};

/// Maximum size of a record that is compressed again, in bytes, or four times `max.message.bytes` if that is
/// more. Larger records are refused, because each one must fit into memory.
const RECORD_LIMIT: usize = 16 << 20;

/// Checks the records of `batch`, and returns a new batch with these records in the codec `target`.
pub(super) fn rewrite(
    batch: &Batch,
    target: Codec,
    level: Option<i32>,
    rules: &ProduceRules<'_>,
    inspector: Option<&mut (dyn Inspector + '_)>,
) -> Result<ValidatedBatch, BatchRejection> {
    let mut checker = Checker::new(batch, rules);
    let (base_timestamp, bytes) = reencode(batch, target, level, rules, &mut checker, inspector)
        .map_err(|error| BatchRejection::of_batch(&error))?;
    checker.errors.into_result()?;
    let limit = rules.max_message_bytes;
    let mut bytes = bytes.filter(|bytes| bytes.len() <= limit).ok_or_else(|| {
        let message =
            format!("the batch is larger than the topic allows ({limit} bytes) once written as {target}");
        BatchRejection::new(ottla_types::ErrorCode::MESSAGE_TOO_LARGE, message)
    })?;
    let (kind, max_timestamp) = written_timestamp(checker.latest.timestamp, rules);
    let mut header = BatchHeader { base_timestamp, max_timestamp, ..batch.header };
    header.set(DELETE_HORIZON, false);
    header.set_codec(target);
    header.set_timestamp_type(kind);
    builder::seal(&mut header, &mut bytes);
    let batch = Batch { header, bytes: Bytes::from(bytes) };
    Ok(validated(batch, checker.latest, rules, true))
}

/// Checks every record and re-encodes it, leaving space for a header at the front. Returns the base timestamp
/// and the bytes.
///
/// Returns no bytes if they exceed `max.message.bytes` or a record is invalid. The other records are still
/// checked, because their errors may change the code.
fn reencode(
    batch: &Batch,
    target: Codec,
    level: Option<i32>,
    rules: &ProduceRules<'_>,
    checker: &mut Checker<'_>,
    mut inspector: Option<&mut (dyn Inspector + '_)>,
) -> Result<(i64, Option<Vec<u8>>), BatchError> {
    let allowed = rules.record_limit(batch.compression()?);
    let limit =
        RECORD_LIMIT.max(rules.max_message_bytes.saturating_mul(4)).min(allowed).min(rules.max_held_bytes);
    let mut records = Records::bounded(batch, limit, rules.max_uncompressed_bytes, rules.max_held_bytes)?;
    let explain = |error| match error {
        BatchError::TooLarge { limit } if limit == allowed as u64 => {
            BatchError::RecordTooLarge { limit: allowed }
        }
        error => error,
    };
    let mut encoder = Some(Encoder::new(target, level, vec![0; BatchHeader::LEN]));
    let mut scratch = Vec::new();
    let mut base_timestamp = None;
    let mut index = 0;
    while let Some(record) = records.try_next().map_err(explain)? {
        checker.check_record(index, record.timestamp, record.key.is_some());
        if let Some(inspector) = &mut inspector {
            inspector.record(Some(&record));
        }
        let base = *base_timestamp.get_or_insert(record.timestamp);
        encoder = encoder.filter(|e| checker.errors.is_empty() && e.written() <= rules.max_message_bytes);
        if let Some(encoder) = &mut encoder {
            scratch.clear();
            RecordFields {
                timestamp_delta: record.timestamp.wrapping_sub(base),
                offset_delta: index,
                key: record.key,
                value: record.value,
            }
            .write(record.headers, &mut scratch);
            encoder.write(&scratch);
        }
        index += 1;
    }
    Ok((base_timestamp.unwrap_or(crate::NO_TIMESTAMP), encoder.map(Encoder::finish)))
}
