//! Checks every record of a client's batch.

use super::{
    Inspector, ProduceRules,
    refusal::{BatchRejection, RecordErrors},
};
use crate::{
    batch::Batch,
    compression::Codec,
    error::BatchError,
    header::{NO_TIMESTAMP, TimestampType},
    records::{Entries, Entry},
};

/// The largest timestamp of a batch and its first record with that timestamp.
#[derive(Clone, Copy, Debug)]
pub(super) struct MaxTimestamp {
    pub(super) timestamp: i64,
    /// Index of the record in the batch, from 0.
    pub(super) index: i32,
}

/// The rules for the records of one batch, and the errors found so far.
#[derive(Debug)]
pub(super) struct Checker<'r> {
    rules: &'r ProduceRules<'r>,
    /// Lowest and highest valid timestamp, if the topic keeps the producer's timestamps.
    earliest: i64,
    latest_allowed: i64,
    /// True if the topic keeps the producer's timestamps.
    create_time: bool,
    /// True if the batch has the timestamp type LogAppendTime, which only brokers should set.
    claims_append_time: bool,
    pub(super) latest: MaxTimestamp,
    pub(super) errors: RecordErrors,
}

impl<'r> Checker<'r> {
    pub(super) fn new(batch: &Batch, rules: &'r ProduceRules<'r>) -> Self {
        let create_time = rules.timestamp_type == TimestampType::CreateTime;
        let now = rules.now;
        Self {
            rules,
            earliest: now.0.saturating_sub(rules.timestamp_before_max_ms),
            latest_allowed: now.plus(rules.timestamp_after_max_ms).0,
            create_time,
            claims_append_time: batch.header.timestamp_type() == TimestampType::LogAppendTime,
            latest: MaxTimestamp { timestamp: NO_TIMESTAMP, index: 0 },
            errors: RecordErrors::new(batch.bytes.len()),
        }
    }

    /// Checks one record. Reports only the first problem of a record, the missing key before the timestamp.
    #[inline]
    pub(super) fn check_record(&mut self, index: i32, timestamp: i64, has_key: bool) {
        let timed = self.create_time && timestamp != NO_TIMESTAMP;
        if self.rules.compacted && !has_key {
            self.reject_missing_key(index);
        } else if timed && !(self.earliest..=self.latest_allowed).contains(&timestamp) {
            self.reject_timestamp(index, timestamp);
        } else if self.claims_append_time && !timed {
            self.reject_append_time(index);
        } else if timestamp > self.latest.timestamp {
            self.latest = MaxTimestamp { timestamp, index };
        }
    }

    #[cold]
    fn reject_missing_key(&mut self, index: i32) {
        let partition = self.rules.partition;
        self.errors.add_missing_key(index, || {
            format!("Compacted topic cannot accept message without key in topic partition {partition}")
        });
    }

    #[cold]
    fn reject_timestamp(&mut self, index: i32, timestamp: i64) {
        let from = self.earliest;
        let to = self.latest_allowed;
        self.errors.add_invalid_timestamp(index, || {
            format!(
                "Timestamp {timestamp} of message with offset {index} is out of range. The timestamp should be within \
                 [{from}, {to}]"
            )
        });
    }

    /// Refuses the timestamp type LogAppendTime from a producer. As in Kafka, the batch passes if the topic
    /// keeps the producer's timestamps and the record has a timestamp.
    #[cold]
    fn reject_append_time(&mut self, index: i32) {
        self.errors.add_invalid_timestamp(index, || {
            "Invalid timestamp type in message. Producer should not set timestamp type to LogAppendTime."
                .to_owned()
        });
    }
}

/// Checks the records of a batch that keeps its payload.
pub(super) fn check(
    batch: &Batch,
    source: Codec,
    rules: &ProduceRules<'_>,
    inspector: Option<&mut (dyn Inspector + '_)>,
) -> Result<MaxTimestamp, BatchRejection> {
    let mut checker = Checker::new(batch, rules);
    // Index and offset delta of the first record for which these two differ.
    let mut misplaced = None;
    let mut largest = 0_usize;
    let limit = rules.record_limit(source);
    // Compaction decompresses each record in one piece.
    let max_held_bytes =
        if rules.compacted && source != Codec::None { rules.max_held_bytes } else { usize::MAX };
    let mut check_entry = inlined(
        #[inline(always)]
        |index, entry: Entry| {
            if entry.offset_delta != index && misplaced.is_none() {
                misplaced = Some((index, entry.offset_delta));
            }
            largest = largest.max(entry.size);
            checker.check_record(index, entry.timestamp, entry.has_key);
        },
    );
    let entries = Entries::new(batch, rules.max_uncompressed_bytes, rules.max_held_bytes);
    let result = entries.and_then(|entries| match inspector {
        None => entries.for_each(check_entry),
        Some(inspector) => entries.for_each_record(rules.max_held_bytes, |index, entry, record| {
            check_entry(index, entry);
            inspector.record(record);
        }),
    });
    // As in Kafka, a record that is too large takes precedence over errors in later records.
    let result = if largest > limit { Err(BatchError::RecordTooLarge { limit }) } else { result };
    result.map_err(|error| BatchRejection::of_batch(&error))?;
    if largest > max_held_bytes {
        return Err(BatchRejection::of_batch(&BatchError::TooLarge { limit: max_held_bytes as u64 }));
    }
    checker.errors.into_result()?;
    match misplaced {
        Some((index, delta)) if source != Codec::None => Err(misplaced_record(index, delta)),
        _ => Ok(checker.latest),
    }
}

/// Returns its argument. It exists because Rust allows an attribute on a closure only if the closure is a
/// function argument.
fn inlined<F: FnMut(i32, Entry)>(closure: F) -> F {
    closure
}

fn misplaced_record(index: i32, delta: i32) -> BatchRejection {
    let message = format!("record {index} of a compressed batch has the offset delta {delta}");
    BatchRejection::new(ottla_types::ErrorCode::UNKNOWN_SERVER_ERROR, message)
}
