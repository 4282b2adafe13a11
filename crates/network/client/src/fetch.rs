//! Fetches batches from one leader, and reads their records.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_codec::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::{AbortedTransaction, PartitionData},
};
use ottla_net::peer::AnyRequest;
use ottla_records::{Batch, BatchError, Entry, RecordView, batches_lenient};
use ottla_types::{NodeId, TopicId, TopicPartition};

use crate::{
    Client, Destination, Error, aborted::AbortedTransactions, client::TOPIC_ID_VERSION,
    skipped::report_too_large, topic_name,
};

/// Timeout of a fetch, unless the client's request timeout is shorter.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Limits of a fetch. The first batch is returned in full even if it exceeds them.
#[derive(Clone, Copy, Debug, Default)]
pub struct FetchOptions {
    /// Longest time in milliseconds that the leader waits for records.
    pub wait_ms: i32,
    /// Maximum size of the response in bytes.
    pub max_bytes: i32,
    /// Maximum bytes per partition.
    pub partition_bytes: i32,
    /// True for `read_committed`: the response ends before open transactions, and lists aborted ones.
    pub read_committed: bool,
}

/// The position in a partition at which a fetch begins.
#[derive(Clone, Debug)]
pub struct Position {
    /// The partition.
    pub at: TopicPartition,
    /// The fetch offset.
    pub offset: i64,
    /// Leader epoch of the record before the offset, or -1. With it, the leader reports a diverging log.
    pub last_epoch: i32,
    /// Guards against reading from a recreated topic of the same name. Used only if all positions of a fetch
    /// have an id.
    pub topic_id: Option<TopicId>,
}

impl Position {
    /// Returns a position without an epoch and a topic id.
    pub fn new(at: TopicPartition, offset: i64) -> Self {
        Self { at, offset, last_epoch: -1, topic_id: None }
    }
}

/// The partitions of a response, each with its own error code, or the error of the whole request.
pub(crate) type FetchResult = Result<Vec<(TopicPartition, PartitionData)>, Error>;

impl Client {
    /// Fetches once from a leader. `from` is sorted by topic. A throttled response has no partitions.
    pub fn fetch(
        &self,
        leader: NodeId,
        from: Vec<Position>,
        options: FetchOptions,
    ) -> BoxFuture<'_, FetchResult> {
        let by_id = from.iter().all(|position| position.topic_id.is_some());
        let versions = if by_id { TOPIC_ID_VERSION..=TOPIC_ID_VERSION } else { 4..=TOPIC_ID_VERSION - 1 };
        Box::pin(async move {
            let request = AnyRequest::new(|_| request(&from, options, by_id));
            let response =
                self.exchange(versions, "fetch", Destination::Node(leader), TIMEOUT, request).await?;
            let (_, answer) = self.decode::<FetchRequest>("fetch", response)?;
            Error::check(answer.error_code, None)?;
            let mut partitions = Vec::new();
            for topic in answer.responses {
                let id = Some(TopicId(topic.topic_id));
                let is_same_topic =
                    |one: &&Position| one.topic_id == id || *one.at.topic == *topic.topic.as_str();
                let Some(asked) = from.iter().find(is_same_topic) else { continue };
                for data in topic.partitions {
                    partitions
                        .push((TopicPartition::new(asked.at.topic.clone(), data.partition_index), data));
                }
            }
            Ok(partitions)
        })
    }
}

fn request(from: &[Position], options: FetchOptions, by_id: bool) -> FetchRequest {
    let partition = |position: &Position| {
        FetchPartition::default()
            .with_partition(position.at.partition)
            .with_fetch_offset(position.offset)
            .with_last_fetched_epoch(position.last_epoch)
            .with_partition_max_bytes(options.partition_bytes)
    };
    let topics = from.chunk_by(|a, b| a.at.topic == b.at.topic).map(|positions| {
        let topic = FetchTopic::default().with_partitions(positions.iter().map(partition).collect());
        match positions[0].topic_id {
            Some(id) if by_id => topic.with_topic_id(id.0),
            _ => topic.with_topic(topic_name(&positions[0].at.topic)),
        }
    });
    FetchRequest::default()
        .with_max_wait_ms(options.wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(options.max_bytes)
        .with_isolation_level(options.read_committed.into())
        .with_topics(topics.collect())
}

/// A record of a response.
pub struct FetchedRecord<'a> {
    /// The record.
    pub record: RecordView<'a>,
    /// The batch that holds the record.
    pub batch: &'a Batch,
    /// True if the response lists the record's transaction as aborted.
    pub is_aborted: bool,
}

/// Passes the records within `offsets` to `each`, skipping transaction markers, and advances the start of
/// `offsets` past them. If `each` returns false, this function does too, and `offsets` then starts at that
/// record.
///
/// With `hides_aborted`, the batches of aborted transactions are skipped without being decoded.
/// `record_limit` is the maximum size of a decompressed record in bytes.
///
/// # Errors
/// A batch is malformed, its checksum is wrong, or a record is too large.
pub fn read_records(
    batches: Bytes,
    aborted: &[AbortedTransaction],
    hides_aborted: bool,
    record_limit: usize,
    offsets: &mut Range<i64>,
    each: &mut dyn FnMut(FetchedRecord<'_>) -> bool,
) -> Result<bool, BatchError> {
    let mut is_too_large = false;
    let should_continue =
        scan_records(batches, aborted, hides_aborted, record_limit, offsets, &mut |item| match item {
            ScanItem::Record(one) => each(one),
            ScanItem::Earlier { .. } => true,
            ScanItem::TooLarge { .. } => {
                is_too_large = true;
                false
            }
        })?;
    if is_too_large { Err(BatchError::TooLarge { limit: record_limit as u64 }) } else { Ok(should_continue) }
}

/// An item that [`scan_records`] reports. `bytes` is the decompressed size, as far as it is known.
#[expect(missing_docs, reason = "the fields are those of a record")]
pub enum ScanItem<'a> {
    /// A record in the requested range.
    Record(FetchedRecord<'a>),
    /// A record in the requested range that exceeds the limit, or is in a compression block that does.
    TooLarge { offset: i64, timestamp: i64, bytes: usize },
    /// A record before the requested range. These are reported so that the caller can abort, because a small
    /// compressed batch can contain millions.
    Earlier { bytes: usize },
}

/// Like [`read_records`], but also tells `each` about records that are skipped as too large or too early.
///
/// # Errors
/// A batch is malformed, or its checksum is wrong.
pub fn scan_records(
    batches: Bytes,
    aborted: &[AbortedTransaction],
    hides_aborted: bool,
    record_limit: usize,
    offsets: &mut Range<i64>,
    each: &mut dyn FnMut(ScanItem<'_>) -> bool,
) -> Result<bool, BatchError> {
    let mut aborted = AbortedTransactions::new(aborted);
    for batch in batches_lenient(batches) {
        let batch = &batch?;
        batch.verify_crc()?;
        let is_aborted = aborted.is_aborted(batch)?;
        let is_hidden = batch.header.is_control() || (is_aborted && hides_aborted);
        let should_continue = is_hidden
            || match scan_batch(batch, is_aborted, record_limit, offsets, each) {
                Err(BatchError::TooLarge { .. }) => {
                    report_too_large(&batch.header, record_limit, offsets, each)
                }
                scanned => scanned?,
            };
        if !should_continue {
            return Ok(false);
        }
        offsets.start = offsets.start.max(batch.header.next_offset());
        if offsets.is_empty() {
            break;
        }
    }
    Ok(true)
}

fn scan_batch(
    batch: &Batch,
    is_aborted: bool,
    record_limit: usize,
    offsets: &mut Range<i64>,
    each: &mut dyn FnMut(ScanItem<'_>) -> bool,
) -> Result<bool, BatchError> {
    let mut records = batch.records_up_to(record_limit)?;
    while !offsets.is_empty() {
        let (offset, bytes, item) = match records.skip_large()? {
            Some(Entry { offset, timestamp, size: bytes, .. }) => {
                (offset, bytes, ScanItem::TooLarge { offset, timestamp, bytes })
            }
            None => {
                let Some(record) = records.try_next()? else { break };
                (record.offset, record.size(), ScanItem::Record(FetchedRecord { record, batch, is_aborted }))
            }
        };
        if offset >= offsets.end {
            break;
        }
        // A batch can begin before the wanted offset.
        let is_wanted = offset >= offsets.start;
        offsets.start = offsets.start.max(offset);
        if !each(if is_wanted { item } else { ScanItem::Earlier { bytes } }) {
            return Ok(false);
        }
        offsets.start += i64::from(is_wanted);
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use ottla_records::BatchBuilder;

    use super::*;

    /// Returns records at 0 to 3, a marker at 4, and records at 7 and 8.
    fn log() -> Vec<u8> {
        let mut bytes = Vec::new();
        for (first, count, is_control) in [(0, 4, false), (4, 1, true), (7, 2, false)] {
            let mut builder = BatchBuilder::new(first).control(is_control);
            for _ in 0..count {
                builder.append(0, None, Some(b"value"), &[]);
            }
            bytes.extend_from_slice(&builder.build());
        }
        bytes
    }

    /// Returns the offsets that were passed, and the next position.
    fn read(log: Vec<u8>, mut offsets: Range<i64>, refused: i64) -> Result<(Vec<i64>, i64), BatchError> {
        let mut seen = Vec::new();
        read_records(log.into(), &[], false, usize::MAX, &mut offsets, &mut |one| {
            seen.push(one.record.offset);
            one.record.offset != refused
        })?;
        Ok((seen, offsets.start))
    }

    #[test]
    fn skips_aborted_batches_when_the_caller_hides_them() {
        let producer = ottla_records::Producer { id: 7, epoch: 0, base_sequence: 0 };
        let mut builder = BatchBuilder::new(0).producer(producer).transactional(true);
        builder.append(0, None, Some(b"value"), &[]);
        let log = Bytes::copy_from_slice(&builder.build());
        let aborted = [AbortedTransaction::default().with_producer_id(7.into())];
        for (hides, next) in [(true, 1), (false, 0)] {
            let mut offsets = 0..9;
            assert_eq!(
                read_records(log.clone(), &aborted, hides, usize::MAX, &mut offsets, &mut |_| false),
                Ok(hides)
            );
            assert_eq!(offsets.start, next);
        }
    }

    #[test]
    fn skips_records_when_they_are_markers_or_unwanted() {
        assert_eq!(read(log(), 2..8, -1), Ok((vec![2, 3, 7], 9)));
    }

    #[test]
    fn stays_at_a_record_when_the_caller_refuses_it() {
        assert_eq!(read(log(), 3..99, 7), Ok((vec![3, 7], 7)));
    }

    #[test]
    fn fails_when_a_value_is_corrupt() {
        let mut log = log();
        *log.iter_mut().nth_back(2).expect("the last value") ^= 1;
        assert!(read(log, 0..99, -1).is_err());
    }

    #[test]
    fn asks_as_a_consumer_when_topics_have_names() {
        let from = [("a", 0), ("a", 1), ("b", 0)];
        let from = from.map(|(topic, index)| Position::new(TopicPartition::new(topic, index), 5));
        let sent = request(&from, FetchOptions::default(), false);
        let topics: Vec<_> = sent.topics.iter().map(|it| (it.topic.as_str(), it.partitions.len())).collect();
        assert_eq!((sent.replica_id.0, sent.session_epoch, topics), (-1, -1, vec![("a", 2), ("b", 1)]));
    }
}
