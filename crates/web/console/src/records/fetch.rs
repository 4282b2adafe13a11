//! Reads a range of offsets from a partition's leader.

use std::ops::Range;

use ottla_client::{Error, FetchOptions, Position, read_records};
use ottla_codec::messages::fetch_response::PartitionData;
use ottla_records::{BatchError, RecordView};
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use crate::request::{PageError, Request, Result};

/// Smallest size of a fetch in bytes.
const MIN_BYTES: i64 = 16 << 10;
/// Largest size of a fetch in bytes. A larger batch still comes whole.
const MAX_BYTES: i64 = 2 << 20;
/// Longest wait for records that must come from the bucket, in milliseconds.
const REMOTE_WAIT_MS: i32 = 2500;

/// The outcome of a record's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The record is committed, or belongs to no transaction.
    Committed,
    Aborted,
    /// This or an earlier transaction is open, so the leader does not tell the outcome.
    Undecided,
}

/// A partition with its leader.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub request: &'a Request,
    pub topic: &'a str,
    pub partition: i32,
    pub leader: NodeId,
}

type Each<'a> = dyn FnMut(&RecordView<'_>, Fate) -> bool + 'a;

impl Source<'_> {
    /// Passes records to `each` until it returns false. Returns the first offset that was not passed.
    pub(crate) async fn each(&self, mut offsets: Range<i64>, each: &mut Each<'_>) -> Result<i64> {
        while !offsets.is_empty() {
            let bytes = (offsets.end - offsets.start).saturating_mul(1024).clamp(MIN_BYTES, MAX_BYTES);
            let memory = &self.request.shared.reads;
            let _share = memory.reserve(bytes as usize).await;
            let data = self.records(offsets.start, bytes as i32).await?;
            let before = offsets.start;
            if before >= data.high_watermark {
                return Ok(offsets.end);
            }
            let goes_on = pass(&data, memory.record_limit(), &mut offsets, each).map_err(|error| {
                PageError::invalid(format!(
                    "Offset {} cannot be read: {error}. Begin at a later one.",
                    offsets.start
                ))
            })?;
            if !goes_on {
                break;
            }
            if offsets.start == before {
                return Err(PageError::busy(format!(
                    "The leader has not sent offset {before} in time. Try again."
                )));
            }
        }
        Ok(offsets.start.min(offsets.end))
    }

    /// Returns the first record from an offset on, as `read` converts it.
    pub(crate) async fn first<T>(
        &self,
        from: i64,
        read: impl Fn(&RecordView<'_>, Fate) -> T,
    ) -> Result<Option<T>> {
        let mut found = None;
        let mut each = |record: &RecordView<'_>, fate| found.replace(read(record, fate)).is_some();
        // Markers and compaction leave gaps.
        if self.each(from..from.saturating_add(4), &mut each).await.map(|_| found.is_none())? {
            let mut each = |record: &RecordView<'_>, fate| found.replace(read(record, fate)).is_some();
            self.each(from.saturating_add(4)..i64::MAX, &mut each).await?;
        }
        Ok(found)
    }

    /// Fetches committed records if there are any, because only such a response lists aborted transactions.
    async fn records(&self, offset: i64, bytes: i32) -> Result<PartitionData> {
        let data = self.fetch(offset, bytes, true, 0).await?;
        if offset >= data.high_watermark || data.records.as_ref().is_some_and(|records| !records.is_empty()) {
            return Ok(data);
        }
        self.fetch(offset, bytes, offset < data.last_stable_offset, REMOTE_WAIT_MS).await
    }

    async fn fetch(
        &self,
        offset: i64,
        bytes: i32,
        is_committed: bool,
        wait_ms: i32,
    ) -> Result<PartitionData> {
        let from = vec![Position::new(TopicPartition::new(self.topic, self.partition), offset)];
        let options = FetchOptions { wait_ms, max_bytes: bytes, partition_bytes: bytes, is_committed };
        let Some((_, mut data)) = self.request.client().fetch(self.leader, from, options).await?.pop() else {
            return Err(PageError::busy("Your quota for reading is used up. Try again in a moment."));
        };
        if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
            return Err(PageError::missing(format!(
                "The partition has no offset {offset}. Retention may have deleted it."
            )));
        }
        Error::check(data.error_code, None)?;
        if !is_committed {
            data.last_stable_offset = -1;
        }
        Ok(data)
    }
}

/// Passes the records of a response, and moves the start of `offsets`. False if `each` has returned false.
fn pass(
    data: &PartitionData,
    record_limit: usize,
    offsets: &mut Range<i64>,
    each: &mut Each<'_>,
) -> Result<bool, BatchError> {
    let aborted = data.aborted_transactions.as_deref().unwrap_or_default();
    let batches = data.records.clone().unwrap_or_default();
    let goes_on = read_records(batches, aborted, false, record_limit, offsets, &mut |one| {
        let fate = match one.is_aborted {
            true => Fate::Aborted,
            false if one.batch.header.is_transactional() && data.last_stable_offset < 0 => Fate::Undecided,
            false => Fate::Committed,
        };
        each(&one.record, fate)
    })?;
    // The record that ends a read was used, too.
    offsets.start += i64::from(!goes_on);
    Ok(goes_on)
}
