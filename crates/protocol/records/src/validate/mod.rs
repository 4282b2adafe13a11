//! Validates a client's batch as Kafka does, and prepares it for the log.
//!
//! The first failed check determines the error code, so the checks run in the same order as in Kafka. Kafka
//! 4.4.0 responds with these codes:
//!
//! | check | code |
//! |---|---|
//! | the first batch's length field and magic ([`request_error`]: Kafka fails the whole request) | 2, or -1 |
//! | the batch is complete | 87 |
//! | it is of format 2 | 87 |
//! | zstd only from Produce 7 on | 76 |
//! | the codec exists (before Produce 7; for later versions, see below) | -1 |
//! | no second batch follows (an incomplete one is dropped) | 87 |
//! | base offset 0 | 87 |
//! | size within `max.message.bytes` | 10 |
//! | at least the size of a header, and a right checksum | 2 |
//! | the codec exists | -1 |
//! | last offset and record count agree, and the count is above 0 | 87 |
//! | not a control batch | 87 |
//! | a producer id comes with a sequence number | 87 |
//! | the payload can be decompressed | -1 |
//! | each compressed record is within `max.decompressed.message.bytes` | 87 |
//! | all records are valid, their count is right, and no bytes follow | 87 |
//! | offset deltas of a compressed batch are 0, 1, 2, ... | -1 |
//! | keys on a compacted topic (per record, KIP-467) | 87 |
//! | timestamps within the topic's limits (per record) | 32 |
//! | size after recompression | 10 |
//! | final size within `segment.bytes` | 18 |
//!
//! Kafka returns -1 when it fails with an unexpected exception. Ottla returns the same code, with a message
//! that names the problem.
//!
//! Ottla is stricter than Kafka in two cases, because no consumer could read such batches:
//! * A record's length must match its fields in compressed batches, too.
//! * The decompressed payload must not exceed [`ProduceRules::max_uncompressed_bytes`]. The code is 10, on
//!   which producers split their batch.
//!
//! Other differences:
//! * Kafka fails to recompress batches with timestamps before 1970, or with a producer epoch but no producer
//!   id. Ottla accepts these batches, because they are harmless.
//! * A batch shorter than its header always gets code 2, and a malformed record always 87. Kafka sometimes
//!   fails earlier, with -1.
//!
//! As in Kafka, uncompressed records may have any offset deltas.

mod header;
mod inspector;
mod records;
mod refusal;
mod rewrite;
mod split;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use ottla_types::{Millis, TopicPartition};

use crate::{
    batch::Batch,
    compression::Codec,
    header::{BatchHeader, TimestampType},
    stamp::{self, StampedBatch},
};

pub use inspector::Inspector;
pub use refusal::{BatchRejection, RejectionCause};
pub use split::{check_format, is_transactional, request_error};

/// The sender of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A producer. All checks apply.
    #[default]
    Client,
    /// A coordinator of this broker. It may write control batches, and its offsets and counts are not
    /// checked.
    Coordinator,
}

/// The codec of stored batches, from the topic's `compression.type` and level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TargetCompression {
    /// `producer`: keeps the codec of the producer.
    #[default]
    Producer,
    /// All other values: this codec, and its compression level (KIP-390). `uncompressed` is [`Codec::None`].
    Codec(Codec, Option<i32>),
}

/// The rules for a batch.
#[derive(Clone, Copy, Debug)]
pub struct ProduceRules<'a> {
    /// The partition, for error messages.
    pub partition: &'a TopicPartition,
    /// Version of the Produce request.
    pub version: i16,
    /// Sender of the batch.
    pub origin: Origin,
    /// The topic's `max.message.bytes`: maximum size of a batch with its header.
    pub max_message_bytes: usize,
    /// The topic's `segment.bytes`: maximum size of a batch after recompression, with its header.
    pub segment_bytes: usize,
    /// True if the topic's `cleanup.policy` contains `compact`. Then every record needs a key.
    pub compacted: bool,
    /// The topic's `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// The topic's `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// The topic's `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// The topic's `compression.type` and level.
    pub compression: TargetCompression,
    /// The topic's `max.decompressed.message.bytes`: maximum size of each record in a compressed batch.
    pub max_record_bytes: usize,
    /// Current time.
    pub now: Millis,
    /// Maximum decompressed size of a payload in bytes. It limits the time that a decompression bomb can
    /// cost.
    pub max_uncompressed_bytes: u64,
    /// Maximum size in bytes of a block or record that must be in memory in one piece after decompression. A
    /// batch with a larger one gets MESSAGE_TOO_LARGE.
    pub max_held_bytes: usize,
}

impl<'a> ProduceRules<'a> {
    /// Returns the rules of a topic with Kafka's defaults.
    pub fn new(partition: &'a TopicPartition, version: i16, now: Millis) -> Self {
        Self {
            partition,
            version,
            origin: Origin::Client,
            max_message_bytes: 1_048_588,
            segment_bytes: 1 << 30,
            compacted: false,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: TargetCompression::Producer,
            max_record_bytes: 2_147_483_639,
            now,
            max_uncompressed_bytes: 1 << 30,
            max_held_bytes: usize::MAX,
        }
    }

    /// Returns the maximum size of a record in a batch with this codec.
    fn record_limit(&self, codec: Codec) -> usize {
        if codec == Codec::None { usize::MAX } else { self.max_record_bytes }
    }
}

/// A batch that may be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedBatch {
    /// The batch. Its `header` is final except for base offset and leader epoch, which [`Batch::stamp`] sets.
    /// The payload shares the bytes of the request unless `recompressed` is true.
    pub batch: Batch,
    /// Largest timestamp of the records, or the append time, in milliseconds. -1 if there is none.
    pub max_timestamp: i64,
    /// Index of the first record with that timestamp.
    pub index_of_max_timestamp: i32,
    /// `log_append_time_ms` of the Produce response. -1 for the timestamp type CreateTime.
    pub log_append_time: i64,
    /// True if the payload was compressed again with the topic's codec.
    pub recompressed: bool,
}

impl ValidatedBatch {
    /// Returns the batch with its offset in the log and the leader epoch.
    pub fn stamp(&self, base_offset: i64, leader_epoch: i32) -> StampedBatch {
        self.batch.stamp(base_offset, leader_epoch)
    }

    /// Returns the header. It is final except for base offset and leader epoch.
    pub fn header(&self) -> &BatchHeader {
        &self.batch.header
    }
}

/// Checks if the `records` of one partition of a Produce request may be appended.
///
/// Reads the payload once for the checksum and once for the records. Copies it only to compress it again.
///
/// # Errors
/// The refusal, with the code of the first failed check in Kafka's order.
pub fn check_produce(records: &Bytes, rules: &ProduceRules<'_>) -> Result<ValidatedBatch, BatchRejection> {
    check_inspected(records, rules, None)
}

/// Same as [`check_produce`], but also passes each record to an inspector. The caller must have called
/// `begin` on it.
///
/// # Errors
/// As `check_produce`, plus the inspector's refusal if the batch passes all other checks.
pub fn check_inspected(
    records: &Bytes,
    rules: &ProduceRules<'_>,
    mut inspector: Option<&mut (dyn Inspector + '_)>,
) -> Result<ValidatedBatch, BatchRejection> {
    let batch = split::only_batch(records, rules)?;
    let source_codec = batch.compression().map_err(|error| BatchRejection::of_batch(&error))?;
    if rules.origin == Origin::Client {
        header::check(&batch.header)
            .map_err(|refusal| refusal.with_cause(RejectionCause::OffsetOrSequence))?;
    }
    let validated = match rules.compression {
        // Control batches are never recompressed.
        TargetCompression::Codec(target, level) if target != source_codec && !batch.header.is_control() => {
            rewrite::rewrite(&batch, target, level, rules, inspector.as_deref_mut())
        }
        _ => check_in_place(batch, source_codec, rules, inspector.as_deref_mut()),
    }?;
    let size = validated.batch.bytes.len();
    if size > rules.segment_bytes {
        return Err(BatchRejection::larger_than_segment(size, rules.segment_bytes));
    }
    inspector.map_or(Ok(()), Inspector::end)?;
    Ok(validated)
}

/// Checks a batch that keeps its payload. The broker may change only the header.
fn check_in_place(
    mut batch: Batch,
    source_codec: Codec,
    rules: &ProduceRules<'_>,
    inspector: Option<&mut (dyn Inspector + '_)>,
) -> Result<ValidatedBatch, BatchRejection> {
    let latest = records::check(&batch, source_codec, rules, inspector)?;
    let (kind, max_timestamp) = written_timestamp(latest.timestamp, rules);
    let mut header = batch.header;
    if header.timestamp_type() != kind || header.max_timestamp != max_timestamp {
        stamp::set_timestamps(&mut header, kind, max_timestamp, batch.payload());
        batch.header = header;
    }
    Ok(validated(batch, latest, rules, false))
}

/// Returns timestamp type and maximum timestamp for the header. `latest` is the largest timestamp of the
/// records.
fn written_timestamp(latest: i64, rules: &ProduceRules<'_>) -> (TimestampType, i64) {
    match rules.timestamp_type {
        TimestampType::CreateTime => (TimestampType::CreateTime, latest),
        TimestampType::LogAppendTime => (TimestampType::LogAppendTime, rules.now.0),
    }
}

fn validated(
    batch: Batch,
    latest: records::MaxTimestamp,
    rules: &ProduceRules<'_>,
    recompressed: bool,
) -> ValidatedBatch {
    let appended = rules.timestamp_type == TimestampType::LogAppendTime;
    ValidatedBatch {
        max_timestamp: batch.header.max_timestamp,
        index_of_max_timestamp: if appended { 0 } else { latest.index },
        log_append_time: if appended { rules.now.0 } else { crate::NO_TIMESTAMP },
        batch,
        recompressed,
    }
}
