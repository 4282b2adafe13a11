//! Reads a range of offsets one fetch at a time, for the code that counts and resends a share group's dead
//! letters (KIP-1191).
//!
//! A [`Reader`] reads two kinds of topics: the dead letter topic, with `read_committed`, and the original
//! topics, with `read_uncommitted`, to get the records of which a dead letter has no copy. The console runs
//! this code inside a broker with little memory, so a record that exceeds the limits in [`ReadContext`] is
//! reported as too large instead of being decoded.

use std::{collections::BTreeMap, ops::Range};

use ottla_codec::messages::fetch_response::PartitionData;
use ottla_records::RecordView;
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use super::{ResendError, cannot};
use crate::{Client, Error, FetchOptions, OffsetSpec, Position, ScanItem, scan_records, scan_skipped};

/// Size of a fetch in bytes. A larger batch is still returned in full.
const FETCH_BYTES: i32 = 256 << 10;
/// Maximum wait of a fetch in milliseconds, for records in remote storage. After that, the fetch is retried.
const WAIT_MS: i32 = 500;
/// Bytes added to the size of each record, so that the byte limits also bound the number of tiny records.
const RECORD_COST: usize = 128;

/// The caller's connections and limits.
#[derive(Clone, Copy)]
pub struct ReadContext<'a> {
    /// Sends all requests but fetches.
    pub client: &'a Client,
    /// Sends the fetches. It may limit the size of responses.
    pub fetcher: &'a Client,
    /// Maximum size of a decompressed record in bytes. A larger record is not resent.
    pub record_limit: usize,
    /// Returns true if the work should stop as soon as possible.
    pub should_stop: &'a dyn Fn() -> bool,
}

/// A record that was read, or that was skipped because of its size.
pub(super) struct ScannedRecord<'a> {
    pub offset: i64,
    pub bytes: usize,
    /// `None` if the record is too large.
    pub record: Option<RecordView<'a>>,
}

pub(super) struct Reader<'a> {
    pub context: ReadContext<'a>,
    leaders: BTreeMap<TopicPartition, NodeId>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(context: ReadContext<'a>) -> Self {
        Self { context, leaders: BTreeMap::new() }
    }

    /// Returns `None` if the topic has no such partition.
    pub(super) async fn leader(&mut self, at: &TopicPartition) -> Result<Option<NodeId>, Error> {
        if !self.leaders.contains_key(&TopicPartition::new(at.topic.clone(), 0)) {
            self.leaders.extend(leaders(self.context.client, &at.topic).await?);
        }
        Ok(self.leaders.get(at).copied())
    }

    /// Passes the records of one fetch to `each` until it returns false, and advances the start of `offsets`
    /// past the accepted records and past offsets that have no record. Returns false if the caller wants to
    /// stop, or if an open transaction blocks the read.
    ///
    /// `read_committed` is true for the dead letter topic. Besides selecting the isolation level, it makes an
    /// offset beyond the end of the partition an error, because the caller has taken its offsets from that
    /// log. In an original topic, such an offset only means that the record is gone.
    pub(super) async fn step(
        &mut self,
        at: &TopicPartition,
        offsets: &mut Range<i64>,
        read_committed: bool,
        each: &mut dyn FnMut(ScannedRecord<'_>) -> bool,
    ) -> Result<bool, ResendError> {
        let ReadContext { client, record_limit, should_stop, .. } = self.context;
        let failed = |error| cannot(format!("read {at}"))(error);
        let offset = offsets.start;
        let fetch =
            async |_| self.fetch(at, offset, read_committed).await.inspect_err(|_| self.leaders.clear());
        let mut pass = |item: ScanItem<'_>| match item {
            _ if should_stop() => false,
            ScanItem::Earlier { .. } => true,
            ScanItem::TooLarge { offset, bytes, .. } => each(ScannedRecord { offset, bytes, record: None }),
            ScanItem::Record(one) => each(ScannedRecord {
                offset: one.record.offset,
                bytes: one.record.size() + RECORD_COST,
                record: Some(one.record),
            }),
        };
        match Box::pin(client.retry(fetch)).await {
            Ok(data) if offset >= data.high_watermark => offsets.start = offsets.end,
            Ok(data) if read_committed && offset >= data.last_stable_offset => return Ok(false),
            Ok(data) => {
                let aborted = data.aborted_transactions.unwrap_or_default();
                scan_records(
                    data.records.unwrap_or_default(),
                    &aborted,
                    true,
                    record_limit,
                    offsets,
                    &mut pass,
                )
                .map_err(|reason| failed(Error::Corrupt { at: at.clone(), reason }))?;
            }
            Err(Error::TooLong { bytes, head }) => _ = scan_skipped(bytes, &head, offsets, &mut pass),
            Err(error) if error.code() == ErrorCode::OFFSET_OUT_OF_RANGE => {
                let starts =
                    client.offsets(std::slice::from_ref(at), OffsetSpec::EARLIEST).await.map_err(failed)?;
                offsets.start = match starts.into_values().find(|start| *start > offset) {
                    Some(start) => start,
                    None if read_committed => return Err(failed(error)),
                    None => offsets.end,
                };
            }
            Err(error) => return Err(failed(error)),
        }
        offsets.start = offsets.start.min(offsets.end);
        Ok(!should_stop())
    }

    /// Fetches once from the leader. An empty response is a retriable error if the partition should have
    /// records at `offset`.
    async fn fetch(
        &mut self,
        at: &TopicPartition,
        offset: i64,
        read_committed: bool,
    ) -> Result<PartitionData, Error> {
        let temporary = |code| Error::from_code(code, None).retriable_if_temporary();
        let leader = self.leader(at).await?.filter(|leader| *leader >= 0);
        let leader = leader.ok_or_else(|| temporary(ErrorCode::LEADER_NOT_AVAILABLE))?;
        let options = FetchOptions {
            wait_ms: WAIT_MS,
            max_bytes: FETCH_BYTES,
            partition_bytes: FETCH_BYTES,
            read_committed,
        };
        let from = vec![Position::new(at.clone(), offset)];
        let found = self.context.fetcher.fetch(leader, from, options).await?.pop();
        // A throttled response has no partitions.
        let (_, data) = found.ok_or_else(|| temporary(ErrorCode::THROTTLING_QUOTA_EXCEEDED))?;
        Error::check(data.error_code, None).map_err(Error::retriable_if_temporary)?;
        // The record is not necessarily gone, because a new leader's high watermark can be below the end
        // offset that the previous leader reported. ListOffsets fails in that state (KIP-207), so use it to
        // confirm the end.
        if offset >= data.high_watermark {
            let ends = self.context.client.offsets_at(vec![(at.clone(), leader)], OffsetSpec::LATEST).await;
            if read_committed || !ends[at].is_ok_and(|end| end <= offset) {
                return Err(temporary(ErrorCode::OFFSET_NOT_AVAILABLE));
            }
        }
        let end = if read_committed { data.last_stable_offset } else { data.high_watermark };
        if offset < end && data.records.as_ref().is_none_or(|records| records.is_empty()) {
            return Err(temporary(ErrorCode::REQUEST_TIMED_OUT));
        }
        Ok(data)
    }
}

/// Returns the partitions of a topic with their leaders.
pub(super) async fn leaders(client: &Client, name: &str) -> Result<Vec<(TopicPartition, NodeId)>, Error> {
    let unknown = || Error::from_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None);
    let topic = client.named_topics(&[name]).await?.pop().ok_or_else(unknown)??;
    Ok(topic.partitions.iter().map(|one| (TopicPartition::new(name, one.index), one.leader)).collect())
}
