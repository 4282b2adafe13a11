//! Sends records in batches, and waits for the brokers to acknowledge them.

use futures::future::join_all;
use ottla_client::{ProduceOptions, Producer, partition_of};
use ottla_records::{BatchBuilder, Codec, Header};
use ottla_types::{Clock as _, ErrorCode, SystemClock, TopicPartition};

use super::lines::Record;
use crate::{
    client::{Client, Settings, config},
    console,
    exception::{Exception, Result},
    hints,
};

/// Writes to one topic.
pub(super) struct Sender<'a> {
    client: &'a Client,
    topic: &'a str,
    codec: Codec,
    options: ProduceOptions,
    /// True if the tool exits at the first error (`--sync`).
    is_sync: bool,
    clock: SystemClock,
    /// Producer of each partition. Empty until the first record.
    partitions: Vec<Producer<'a>>,
    /// Partition for the next records without keys.
    next: usize,
}

impl<'a> Sender<'a> {
    /// Creates a sender. The topic's metadata is not requested until the first record is sent.
    ///
    /// # Errors
    /// A setting is invalid.
    pub(super) fn new(
        client: &'a Client,
        topic: &'a str,
        settings: &Settings,
        is_sync: bool,
    ) -> Result<Self> {
        let refuse = |key: &str, value: &str, text: &str| {
            Err(config(format!("Invalid value {value} for configuration {key}: {text}")))
        };
        let name = settings.get("compression.type").unwrap_or("none");
        let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
        let Some(codec) = codecs.into_iter().find(|codec| codec.name() == name) else {
            return refuse("compression.type", name, "String must be one of: none, gzip, snappy, lz4, zstd");
        };
        let acks_all = match settings.get("acks").unwrap_or("all") {
            "all" | "-1" => true,
            // `acks=0` is treated as 1, because without an acknowledgement the tool could not tell when all
            // records have arrived.
            "1" | "0" => false,
            other => return refuse("acks", other, "String must be one of: all, -1, 0, 1"),
        };
        let timeout = settings.millis("request.timeout.ms", 30_000)?;
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let options = ProduceOptions { acks_all, timeout_ms, topic_id: None };
        let clock = SystemClock::new();
        Ok(Self { client, topic, codec, options, is_sync, clock, partitions: Vec::new(), next: 0 })
    }

    /// Sends records. Within one call, all records without a key go to the same partition, and each call
    /// moves on to the next partition.
    ///
    /// # Errors
    /// With `--sync`, the first error, whether the topic is unavailable or a record fails. Without `--sync`,
    /// errors are only printed.
    pub(super) async fn send(&mut self, records: Vec<Record>) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        if self.partitions.is_empty()
            && let Err(error) = self.create_producers().await
        {
            return self.report_failure(&records, error);
        }
        let count = self.partitions.len();
        let mut batches: Vec<Vec<Record>> = vec![Vec::new(); count];
        for record in records {
            let at = record.key.as_ref().map_or(self.next % count, |key| partition_of(key.as_bytes(), count));
            batches[at].push(record);
        }
        self.next += 1;
        let mut producers = std::mem::take(&mut self.partitions);
        let batches = producers.iter_mut().zip(batches).filter(|(_, records)| !records.is_empty());
        let sent = join_all(batches.map(|(producer, records)| self.send_to(producer, records))).await;
        self.partitions = producers;
        sent.into_iter().collect()
    }

    /// Looks up the topic, which the brokers may create automatically.
    async fn create_producers(&mut self) -> Result<()> {
        let is_new = hints::is_topic_missing(self.client, self.topic).await?;
        let leaders = self.client.leaders_for_writing(self.topic).await?;
        if is_new {
            hints::report_created_topic(self.client, self.topic).await;
        }
        for (index, leader) in (0..).zip(leaders) {
            let at = TopicPartition::new(self.topic, index);
            self.partitions.push(Producer::new(self.client, at, leader, self.options));
        }
        // Derive the first partition from the clock, so that short runs do not all write to partition 0.
        self.next = usize::try_from(self.clock.wall().0).unwrap_or(0);
        Ok(())
    }

    /// Returns the error with `--sync`. Otherwise prints it for each record.
    fn report_failure(&self, records: &[Record], error: Exception) -> Result<()> {
        if self.is_sync {
            return Err(error.wrap_in_execution_exception());
        }
        for record in records {
            let size = |text: &Option<String>| {
                text.as_ref().map_or_else(|| "null".into(), |text| format!("{} bytes", text.len()))
            };
            let topic = self.topic;
            let key = size(&record.key);
            let value = size(&record.value);
            console::error(&format!(
                "ERROR Error when sending message to topic {topic} with key: {key}, value: {value} with error:\n{}",
                error.trace()
            ));
        }
        Ok(())
    }

    /// Sends records to one partition. If the broker rejects a batch as too large, it is split in half and
    /// retried.
    async fn send_to(&self, producer: &mut Producer<'_>, records: Vec<Record>) -> Result<()> {
        let mut left = vec![records];
        while let Some(mut records) = left.pop() {
            let Err(error) = producer.send(self.batch(&records)).await else { continue };
            let too_large =
                [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::RECORD_LIST_TOO_LARGE].contains(&error.code());
            if too_large && records.len() > 1 {
                let second = records.split_off(records.len() / 2);
                left.extend([second, records]);
                continue;
            }
            self.report_failure(&records, error.into())?;
        }
        Ok(())
    }

    fn batch(&self, records: &[Record]) -> BatchBuilder {
        let size = records.iter().map(|record| record.size() + 16).sum();
        let mut batch = BatchBuilder::with_capacity(0, size).compression(self.codec, None);
        let now = self.clock.wall().0;
        for Record { key, value, headers } in records {
            let headers: Vec<Header<'_>> = headers
                .iter()
                .map(|(key, value)| Header {
                    key: key.as_bytes(),
                    value: value.as_deref().map(str::as_bytes),
                })
                .collect();
            let value = value.as_deref().map(str::as_bytes);
            batch.append(now, key.as_deref().map(str::as_bytes), value, &headers);
        }
        batch
    }
}
