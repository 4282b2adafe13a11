//! Reads a range of offsets from a partition's leader, for the web console's pages that show records.
//!
//! A page calls a method of [`PartitionSource`] with a callback, which gets one record at a time, so that
//! only one fetched response is in memory. The read has four layers, from the outside in:
//!
//! 1. `scan` loads schemas. At a record whose schema is not cached, it ends the inner read, so that no batch
//!    is held while it waits for the schema registry. It then loads the schema and resumes at that record.
//! 2. `scan_bytes` fetches repeatedly until the range is covered. The offsets of a batch that exceeds the
//!    console's memory limit are passed on without their contents.
//! 3. `records` gets one response. It prefers `read_committed`, which reveals aborted transactions, and falls
//!    back to `read_uncommitted` beyond the last stable offset.
//! 4. `pass` decodes the response and labels each record with its [`TransactionOutcome`]. Unlike a consumer,
//!    the console shows aborted records too.
//!
//! Reads run on the *record thread*, a single thread for all pages, so that only one batch is decompressed at
//! a time.

use std::ops::Range;

use ottla_client::{Error, FetchOptions, Position, ScanItem, scan_records, scan_skipped};
use ottla_codec::messages::fetch_response::PartitionData;
use ottla_records::RecordView;
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use super::{DecodedRecord, Decoder, show::Preview};
use crate::{
    html,
    request::{PageError, Request, Result},
};

/// Smallest size of a fetch in bytes.
const MIN_BYTES: i64 = 16 << 10;
/// Largest size of a fetch in bytes. A larger batch still comes whole.
const MAX_BYTES: i64 = 1 << 20;
/// Maximum decompressed bytes that may precede a requested record in its batch. Beyond that the read fails,
/// because it would hold up other pages.
const MAX_EARLIER_BYTES: usize = 256 << 20;
/// Overhead in bytes charged for each record, so that tiny records also reach the limits.
const RECORD_COST: usize = 32;
/// Longest wait for records that must come from the bucket, in milliseconds.
const REMOTE_WAIT_MS: i32 = 2500;
/// Number of attempts to get both schemas of a record into the cache. After that, the record is shown as raw
/// bytes.
const MAX_LOADS: usize = 4;

/// The outcome of a record's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionOutcome {
    /// The record is committed, or belongs to no transaction.
    Committed,
    Aborted,
    /// This or an earlier transaction is still open, so the leader does not report the outcome.
    Undecided,
}

/// A partition with its leader.
#[derive(Clone, Copy)]
pub(crate) struct PartitionSource<'a> {
    pub request: &'a Request,
    pub topic: &'a str,
    pub partition: i32,
    pub leader: NodeId,
    /// Loads the schemas of each record before it is passed to the caller. `None` if the page decodes
    /// nothing.
    pub decoder: Option<&'a Decoder<'a>>,
}

/// A record as a read passes it to its caller.
pub(crate) struct ScannedRecord<'a> {
    pub offset: i64,
    pub timestamp: i64,
    /// The cost of reading this record, in bytes.
    pub bytes: usize,
    pub outcome: TransactionOutcome,
    /// `None` if the record or its batch is too large, in which case `outcome` is meaningless.
    pub record: Option<RecordView<'a>>,
}

impl ScannedRecord<'_> {
    fn too_large(offset: i64, timestamp: i64, bytes: usize) -> Self {
        Self { offset, timestamp, bytes, outcome: TransactionOutcome::Committed, record: None }
    }
}

type RecordVisitor<'a> = dyn FnMut(&ScannedRecord<'_>) -> bool + 'a;

/// All methods except `previews` must run on the [record thread](super::thread).
impl PartitionSource<'_> {
    /// Passes records to `each` until it returns false. Returns the first offset that was not passed.
    ///
    /// The read also ends before the second record that needs a schema lookup, so that the caller can check
    /// its deadline.
    pub(crate) async fn each(&self, offsets: Range<i64>, each: &mut RecordVisitor<'_>) -> Result<i64> {
        // The caller takes `offsets` from an end offset that a leader has reported. If the partition ends
        // earlier, a new leader has taken over and its high watermark is still lower (KIP-207).
        self.scan(offsets, each).await?.ok_or_else(|| PageError::busy("The leader has changed. Try again."))
    }

    /// Same as [`each`](Self::each), but returns `None` if the partition ends first.
    async fn scan(&self, mut offsets: Range<i64>, each: &mut RecordVisitor<'_>) -> Result<Option<i64>> {
        let mut loads = 0;
        loop {
            let mut unknown = None;
            let mut each = |item: &ScannedRecord<'_>| {
                // Other pages can evict a schema from the shared cache before it is used, so the loads for
                // one record are limited. `offsets.start` is the record for which the last load was made.
                let may_load = loads < MAX_LOADS || item.offset > offsets.start;
                let both = if may_load { self.decoder.zip(item.record) } else { None };
                unknown = both.and_then(|(decoder, record)| {
                    Some((decoder, decoder.unknown_schema_ids(&record)?, item.offset))
                });
                unknown.is_none() && each(item)
            };
            let reached = self.scan_bytes(offsets.clone(), &mut each).await?;
            let Some((decoder, ids, offset)) = unknown else { return Ok(reached) };
            if loads > 0 && offset > offsets.start {
                return Ok(Some(offset));
            }
            decoder.load(ids).await;
            loads += 1;
            offsets.start = offset;
        }
    }

    /// Fetches the offsets and passes their records to `each`, without loading schemas. Returns the first
    /// offset that was not passed, or `None` if the partition ends first.
    async fn scan_bytes(&self, mut offsets: Range<i64>, each: &mut RecordVisitor<'_>) -> Result<Option<i64>> {
        debug_assert_eq!(std::thread::current().name(), Some("console-records"));
        while !offsets.is_empty() {
            let bytes = (offsets.end - offsets.start).saturating_mul(1024).clamp(MIN_BYTES, MAX_BYTES);
            let before = offsets.start;
            let should_continue = match self.records(before, bytes as i32).await {
                Ok(data) if before >= data.high_watermark => return Ok(None),
                Ok(data) => self.pass(&data, &mut offsets, each)?,
                Err(Error::TooLong { bytes, head }) => {
                    let should_continue = scan_skipped(bytes, &head, &mut offsets, &mut |item| match item {
                        ScanItem::TooLarge { offset, timestamp, bytes } => {
                            each(&ScannedRecord::too_large(offset, timestamp, bytes))
                        }
                        ScanItem::Record(_) | ScanItem::Earlier { .. } => true,
                    });
                    offsets.start += i64::from(!should_continue);
                    should_continue
                }
                Err(error) => return Err(explain(error, before)),
            };
            if !should_continue {
                break;
            }
            if offsets.start == before {
                return Err(PageError::busy(format!(
                    "The leader has not sent offset {before} in time. Try again."
                )));
            }
        }
        Ok(Some(offsets.start.min(offsets.end)))
    }

    /// Returns previews of the key and the value at an offset. It can be called from any thread.
    pub(crate) async fn previews(&self, offset: i64) -> Result<[Preview; 2]> {
        let Self { request, partition, leader, .. } = *self;
        let topic = self.topic.to_owned();
        let read = async move |request: &Request| {
            let decoder = Decoder::of_topic(request, &topic);
            let source =
                PartitionSource { request, topic: &topic, partition, leader, decoder: decoder.as_ref() };
            let decoder = source.decoder;
            source.at(offset, |it| DecodedRecord::of(decoder, Some(*it)).previews(decoder, it)).await
        };
        request.with_records(read).await
    }

    /// Returns the first record at or after `from`, converted by `read`.
    pub(crate) async fn next<T>(
        &self,
        from: i64,
        read: impl Fn(&RecordView<'_>, TransactionOutcome) -> T,
    ) -> Result<Option<T>> {
        let near = from.saturating_add(4);
        // Try a small range first, then the rest, because transaction markers and compaction leave gaps.
        for offsets in [from..near, near..i64::MAX] {
            let mut found = None;
            let mut each = |item: &ScannedRecord<'_>| {
                found = Some(item.record.map(|record| read(&record, item.outcome)).ok_or(item.offset));
                false
            };
            if self.scan(offsets, &mut each).await?.is_none() {
                break;
            }
            if let Some(found) = found {
                return found.map(Some).map_err(|offset| self.too_large(offset));
            }
        }
        Ok(None)
    }

    /// Returns the record with exactly this offset, converted by `read`.
    pub(crate) async fn at<T>(&self, offset: i64, read: impl Fn(&RecordView<'_>) -> T) -> Result<T> {
        let found = self.next(offset, |record, _| (record.offset == offset).then(|| read(record))).await?;
        found
            .flatten()
            .ok_or_else(|| PageError::missing(format!("Offset {offset} has no record. Check the link.")))
    }

    fn too_large(&self, offset: i64) -> PageError {
        let limit = html::size(self.request.shared.memory.record_limit as u64);
        let command = self.request.command("kafka-console-consumer", &["--topic", self.topic]);
        PageError::invalid(format!(
            "Offset {offset} or its batch is too large for the console, which reads up to {limit}. Use this \
             command: {command} --partition {} --offset {offset} --max-messages 1",
            self.partition
        ))
    }

    /// Passes the records of a response to `each`, and advances the start of `offsets`. Returns false if
    /// `each` ends the read.
    fn pass(
        &self,
        data: &PartitionData,
        offsets: &mut Range<i64>,
        each: &mut RecordVisitor<'_>,
    ) -> Result<bool> {
        let mut earlier = 0;
        let mut pass = |item: ScanItem<'_>| match item {
            _ if self.request.is_abandoned() => false,
            ScanItem::Earlier { bytes } => {
                earlier += bytes + RECORD_COST;
                earlier <= MAX_EARLIER_BYTES
            }
            ScanItem::TooLarge { offset, timestamp, bytes } => {
                each(&ScannedRecord::too_large(offset, timestamp, bytes))
            }
            ScanItem::Record(one) => {
                let outcome = match one.is_aborted {
                    true => TransactionOutcome::Aborted,
                    false if one.batch.header.is_transactional() && data.last_stable_offset < 0 => {
                        TransactionOutcome::Undecided
                    }
                    false => TransactionOutcome::Committed,
                };
                let RecordView { offset, timestamp, .. } = one.record;
                let bytes = one.record.size() + RECORD_COST * (1 + one.record.headers.len());
                each(&ScannedRecord { offset, timestamp, bytes, outcome, record: Some(one.record) })
            }
        };
        let aborted = data.aborted_transactions.as_deref().unwrap_or_default();
        let limit = self.request.shared.memory.record_limit;
        let records = data.records.clone().unwrap_or_default();
        // `false` keeps the records of aborted transactions, which are passed on with their outcome.
        match scan_records(records, aborted, false, limit, offsets, &mut pass) {
            _ if self.request.is_abandoned() => Err(PageError::busy("The connection has ended.")),
            _ if earlier > MAX_EARLIER_BYTES => Err(self.too_large(offsets.start)),
            Ok(should_continue) => {
                // The record at which `each` ended the read has been consumed too.
                offsets.start += i64::from(!should_continue);
                Ok(should_continue)
            }
            Err(error) => Err(PageError::invalid(format!(
                "Offset {} cannot be read: {error}. Begin at a later one.",
                offsets.start
            ))),
        }
    }

    /// Fetches with `read_committed` if there are committed records, because only such a response lists
    /// aborted transactions.
    ///
    /// The first fetch does not wait. If it is empty below the high watermark, the records are either
    /// undecided or must come from object storage, so a second fetch waits for them.
    async fn records(&self, offset: i64, bytes: i32) -> Result<PartitionData, Error> {
        let data = self.fetch(offset, bytes, true, 0).await?;
        if offset >= data.high_watermark || data.records.as_ref().is_some_and(|records| !records.is_empty()) {
            return Ok(data);
        }
        let is_committed = offset < data.last_stable_offset;
        drop(data);
        self.fetch(offset, bytes, is_committed, REMOTE_WAIT_MS).await
    }

    async fn fetch(
        &self,
        offset: i64,
        bytes: i32,
        read_committed: bool,
        wait_ms: i32,
    ) -> Result<PartitionData, Error> {
        let from = vec![Position::new(TopicPartition::new(self.topic, self.partition), offset)];
        let options = FetchOptions { wait_ms, max_bytes: bytes, partition_bytes: bytes, read_committed };
        let found = self.request.fetcher().fetch(self.leader, from, options).await?.pop();
        let (_, mut data) =
            found.ok_or_else(|| Error::from_code(ErrorCode::THROTTLING_QUOTA_EXCEEDED, None))?;
        Error::check(data.error_code, None)?;
        if !read_committed {
            // Tells `pass` that the outcome of the transactions in this response is unknown.
            data.last_stable_offset = -1;
        }
        Ok(data)
    }
}

fn explain(error: Error, offset: i64) -> PageError {
    match error.code() {
        ErrorCode::THROTTLING_QUOTA_EXCEEDED => {
            PageError::busy("Your quota for reading is used up. Try again in a moment.")
        }
        ErrorCode::OFFSET_OUT_OF_RANGE => PageError::missing(format!(
            "The partition has no offset {offset}. Retention may have deleted it."
        )),
        _ => error.into(),
    }
}
