//! Reads ranges of offsets, and passes the matching records on. It holds one response of each leader at most.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use anyhow::{Result, ensure};
use ottla_client::{Client, Consumer, FetchOptions, OffsetSpec, Topic};
use ottla_record_text::{DecodedJson, RecordFilter};
use ottla_records::RecordView;
use ottla_types::TopicPartition;
use tokio::time::Instant;

use super::Decoder;
use crate::{commands::few, console};

/// Time without progress after which reading existing records fails. Waiting for new ones has no limit.
/// It exceeds the timeout of a request, so that another leader is tried first.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which the metadata of the topics is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The offsets to read in each partition. A range that ends at `i64::MAX` follows new records.
pub(super) type OffsetRanges = BTreeMap<TopicPartition, Range<i64>>;

/// The receiver of matching records.
pub(super) trait RecordSink {
    /// Takes the next record of a partition.
    fn add(&mut self, at: &TopicPartition, record: &RecordView<'_>, decoded: &DecodedJson);

    /// Is called before the scan waits for the cluster.
    fn flush(&mut self) {}

    /// True if the scan should end.
    fn is_done(&self) -> bool {
        false
    }
}

pub(super) struct Scanner<'a> {
    pub client: &'a Client,
    pub read_committed: bool,
    pub filter: RecordFilter,
    pub decoder: Option<Decoder>,
    /// The topics, with the partitions that are known so far.
    pub topics: Vec<Topic>,
    /// True if partitions that are added to the topics are read too.
    pub reads_new_partitions: bool,
    /// True if records were deleted before they could be read.
    pub has_missed_records: bool,
}

impl Scanner<'_> {
    /// Reads until all ranges have ended, or the sink is done.
    pub(super) async fn scan(&mut self, ranges: &OffsetRanges, sink: &mut dyn RecordSink) -> Result<()> {
        let options = FetchOptions {
            wait_ms: 500,
            max_bytes: 8 << 20,
            partition_bytes: 1 << 20,
            read_committed: self.read_committed,
        };
        let mut consumer = Consumer::new(self.client, options, Some(OffsetSpec::EARLIEST));
        consumer.topic_ids =
            self.topics.iter().filter(|it| !it.id.0.is_nil()).map(|it| (it.name.clone(), it.id)).collect();
        let end = |at: &TopicPartition| ranges.get(at).map_or(i64::MAX, |range| range.end);
        let starts =
            ranges.iter().filter(|(_, range)| !range.is_empty()).map(|(at, range)| (at.clone(), range.start));
        consumer.add(starts.collect()).await?;
        let follows = ranges.values().any(|range| range.end == i64::MAX);
        let mut last_progress = Instant::now();
        let mut last_check = Instant::now();
        let mut obstacle = None;
        while !consumer.positions().is_empty() && !sink.is_done() {
            if last_check.elapsed() >= CHECK_INTERVAL {
                let previous = std::mem::replace(&mut obstacle, self.check_topics(&mut consumer).await?);
                if let (None, Some(why)) = (previous, &obstacle) {
                    console::error(&format!("warning: {why}. Trying again\n"));
                }
                last_check = Instant::now();
            }
            let Self { filter, decoder, .. } = self;
            let response = consumer.next_response().await;
            let is_throttled = response.is_throttled();
            let before = consumer.positions().clone();
            let mut missing = None;
            consumer.consume(response, &mut |at, one| {
                if one.record.offset >= end(at) {
                    return true;
                }
                // If a schema is missing, the rest of the response is dropped, and later fetched again.
                match decoder.as_mut().map_or(Ok(DecodedJson::default()), |it| it.decode(at, &one.record)) {
                    Ok(decoded) if filter.matches(&one.record, &decoded) => {
                        sink.add(at, &one.record, &decoded)
                    }
                    Ok(_) => {}
                    Err(schema) => missing = Some(schema),
                }
                missing.is_none() && !sink.is_done()
            })?;
            sink.flush();
            let reached = consumer.positions().clone();
            let has_progressed = is_throttled || missing.is_some() || reached != before;
            if let Some((decoder, schema)) = decoder.as_mut().zip(missing) {
                decoder.load(schema).await;
            }
            if has_progressed {
                last_progress = Instant::now();
            }
            consumer.recover(report_reset).await?;
            self.has_missed_records |= *consumer.positions() != reached;
            consumer.remove_if(&|at, position| position >= end(at));
            ensure!(
                follows || last_progress.elapsed() < STALL_TIMEOUT,
                "the remaining records of {} do not arrive. Check their leaders with `ottla topic describe`",
                few(consumer.positions().keys())
            );
        }
        Ok(())
    }

    /// Adds new partitions to the consumer, and returns the reason if records cannot be read at present.
    /// Fails if a topic has been deleted.
    async fn check_topics(&mut self, consumer: &mut Consumer<'_>) -> Result<Option<String>> {
        let client = self.client;
        for known in &mut self.topics {
            let lookup =
                client.retry(async |left| client.topic_once(&known.name, Some(known.id), left).await);
            let topic = match lookup.await {
                Err(error) if error.is_retriable() => return Ok(Some(error.to_string())),
                topic => topic?,
            };
            let at = |index| TopicPartition::new(topic.name.as_str(), index);
            let mut offline = topic.partitions.iter().filter(|it| it.leader < 0).map(|it| at(it.index));
            if let Some(at) =
                offline.find(|at| self.reads_new_partitions || consumer.positions().contains_key(at))
            {
                return Ok(Some(format!("{at} has no leader")));
            }
            if self.reads_new_partitions && topic.partitions.len() > known.partitions.len() {
                let added = topic.partitions[known.partitions.len()..].iter();
                consumer.add(added.map(|it| (at(it.index), 0)).collect()).await?;
                *known = topic;
            }
        }
        Ok(None)
    }
}

pub(super) fn report_reset(at: &TopicPartition, old: i64, new: i64) {
    console::error(&format!("warning: {at} no longer has offset {old}, so reading continues at {new}\n"));
}
