//! Sends records in batches, and waits until the brokers have them.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ottla_client::partition_of;
use ottla_codec::messages::{
    InitProducerIdRequest, ProduceRequest,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use ottla_records::{BatchBuilder, Codec, Header, Producer};
use ottla_types::{Clock as _, ErrorCode, NodeId, SystemClock};
use parking_lot::Mutex;

use super::lines::Record;
use crate::{
    admin::topic_name,
    client::{Client, Settings, To},
    console,
    exception::Exception,
    hints,
};

/// Writes to one topic.
pub(super) struct Sender<'a> {
    client: &'a Client,
    topic: &'a str,
    codec: Codec,
    /// `acks` of the requests: -1 or 1.
    acks: i16,
    /// Milliseconds that a leader waits for its followers.
    timeout: i32,
    /// True if the first error ends the tool.
    is_sync: bool,
    clock: SystemClock,
    /// State of each partition. Empty until the first record.
    partitions: Vec<Mutex<Partition>>,
    /// Partition for the next records without keys.
    next: usize,
}

#[derive(Clone, Copy, Debug)]
struct Partition {
    leader: NodeId,
    /// Producer id and epoch. With them, a batch that is sent twice is written once. After an error, the
    /// partition needs a new id, because the broker may have written the batch.
    producer: Option<(i64, i16)>,
    /// Sequence number of the next record.
    sequence: i32,
}

impl<'a> Sender<'a> {
    /// Creates a sender. It asks for the topic when it gets the first record.
    ///
    /// # Errors
    /// A setting is wrong.
    pub(super) fn new(
        client: &'a Client,
        topic: &'a str,
        settings: &Settings,
        is_sync: bool,
    ) -> Result<Self, Exception> {
        let refuse = |key: &str, value: &str, text: &str| {
            let text = format!("Invalid value {value} for configuration {key}: {text}");
            Err(Exception::new("org.apache.kafka.common.config.ConfigException", text))
        };
        let name = settings.get("compression.type").unwrap_or("none");
        let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
        let Some(codec) = codecs.into_iter().find(|codec| codec.name() == name) else {
            return refuse("compression.type", name, "String must be one of: none, gzip, snappy, lz4, zstd");
        };
        let acks = match settings.get("acks").unwrap_or("all") {
            "all" | "-1" => -1,
            // Without an acknowledgement, the tool could not tell when all records have arrived.
            "1" | "0" => 1,
            other => return refuse("acks", other, "String must be one of: all, -1, 0, 1"),
        };
        let timeout = settings.millis("request.timeout.ms", 30_000)?.as_millis();
        Ok(Self {
            client,
            topic,
            codec,
            acks,
            timeout: i32::try_from(timeout).unwrap_or(i32::MAX),
            is_sync,
            clock: SystemClock::new(),
            partitions: Vec::new(),
            next: 0,
        })
    }

    /// Writes records. Records without keys go to one partition, and the next ones to the next partition.
    ///
    /// # Errors
    /// The topic is not available. With `--sync`, also the first error of a record. Otherwise, errors of
    /// records are only printed.
    pub(super) async fn send(&mut self, records: Vec<Record>) -> Result<(), Exception> {
        if records.is_empty() {
            return Ok(());
        }
        if self.partitions.is_empty()
            && let Err(error) = self.start().await
        {
            return self.failed(&records, error);
        }
        let count = self.partitions.len();
        let mut batches: Vec<Vec<Record>> = vec![Vec::new(); count];
        for record in records {
            let at = record.key.as_ref().map_or(self.next % count, |key| partition_of(key.as_bytes(), count));
            batches[at].push(record);
        }
        self.next += 1;
        let batches = batches.into_iter().enumerate().filter(|(_, records)| !records.is_empty());
        let sent = join_all(batches.map(|(at, records)| self.send_to(at, records))).await;
        sent.into_iter().collect()
    }

    /// Looks up the topic, which the brokers may create.
    async fn start(&mut self) -> Result<(), Exception> {
        let is_new = hints::is_missing(self.client, self.topic).await?;
        let leaders = self.client.leaders_for_writing(self.topic).await?;
        if is_new {
            hints::created(self.client, self.topic).await;
        }
        let partition = |leader| Mutex::new(Partition { leader, producer: None, sequence: 0 });
        self.partitions = leaders.into_iter().map(partition).collect();
        // Short runs of the tool should not all write to the first partition.
        self.next = usize::try_from(self.clock.wall().0).unwrap_or(0);
        Ok(())
    }

    /// Returns the error with `--sync`. Otherwise prints it for each record.
    fn failed(&self, records: &[Record], error: Exception) -> Result<(), Exception> {
        if self.is_sync {
            return Err(error.in_execution());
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

    /// Writes records to a partition. If the broker refuses the batch as too large, it is halved.
    async fn send_to(&self, at: usize, records: Vec<Record>) -> Result<(), Exception> {
        let mut left = vec![records];
        while let Some(mut records) = left.pop() {
            let error = match self.send_batch(at, &records).await {
                Ok(()) => continue,
                Err(error) => error,
            };
            let too_large =
                [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::RECORD_LIST_TOO_LARGE].contains(&error.code);
            if too_large && records.len() > 1 {
                let second = records.split_off(records.len() / 2);
                left.extend([second, records]);
                continue;
            }
            self.failed(&records, error)?;
        }
        Ok(())
    }

    async fn send_batch(&self, at: usize, records: &[Record]) -> Result<(), Exception> {
        let index = i32::try_from(at).unwrap_or(i32::MAX);
        let producer = self.producer(at).await?;
        let sequence = producer.base_sequence;
        let batch = self.batch(records, producer);
        let request = |_| {
            let data = PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
            let data =
                TopicProduceData::default().with_name(topic_name(self.topic)).with_partition_data(vec![data]);
            let request = ProduceRequest::default().with_acks(self.acks).with_timeout_ms(self.timeout);
            request.with_transactional_id(None).with_topic_data(vec![data])
        };
        let attempt = async |left: Duration| {
            let leader = self.partitions[at].lock().leader;
            let sent = self.client.once("produce", To::Node(leader), left, request).await;
            let written = sent.map_err(Exception::from).and_then(|(_, answer)| {
                let results = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
                let mut results =
                    results.map(|one| Exception::check(one.error_code, one.error_message.as_deref()));
                results.try_for_each(|result| result.map_err(Exception::retriable_as_in_java))
            });
            if written.as_ref().is_err_and(|error| error.retriable) {
                // The partition may have another leader.
                if let Ok(leaders) = self.client.leaders_for_writing(self.topic).await
                    && let Some(leader) = leaders.get(at)
                {
                    self.partitions[at].lock().leader = *leader;
                }
            }
            written
        };
        match self.client.retry(attempt).await {
            // An earlier attempt has written the batch.
            Err(error) if error.code != ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                self.partitions[at].lock().producer = None;
                Err(error)
            }
            _ => {
                let count = i32::try_from(records.len()).unwrap_or(0);
                let after = sequence.checked_add(count).unwrap_or_else(|| sequence - i32::MAX + count - 1);
                self.partitions[at].lock().sequence = after;
                Ok(())
            }
        }
    }

    /// Returns the producer's fields for the next batch.
    async fn producer(&self, at: usize) -> Result<Producer, Exception> {
        if self.acks != -1 {
            return Ok(Producer::NONE);
        }
        let Partition { producer, sequence, .. } = *self.partitions[at].lock();
        if let Some((id, epoch)) = producer {
            return Ok(Producer { id, epoch, base_sequence: sequence });
        }
        let request = |_| {
            InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX)
        };
        let new = self.client.call("initProducerId", To::Any, request, |_, answer| {
            Exception::check(answer.error_code, None)?;
            Ok::<_, Exception>((answer.producer_id.0, answer.producer_epoch))
        });
        let (id, epoch) = new.await?;
        let mut partition = self.partitions[at].lock();
        (partition.producer, partition.sequence) = (Some((id, epoch)), 0);
        Ok(Producer { id, epoch, base_sequence: 0 })
    }

    fn batch(&self, records: &[Record], producer: Producer) -> Bytes {
        let size = records.iter().map(|record| record.size() + 16).sum();
        let mut batch = BatchBuilder::with_capacity(0, size).compression(self.codec, None).producer(producer);
        let now = self.clock.wall().0;
        for Record { key, value, headers } in records {
            let headers: Vec<Header<'_>> = headers
                .iter()
                .map(|(key, value)| Header {
                    key: key.as_bytes(),
                    value: value.as_deref().map(str::as_bytes),
                })
                .collect();
            let key = key.as_deref().map(str::as_bytes);
            let value = value.as_deref().map(str::as_bytes);
            batch.append(now, key, value, &headers);
        }
        batch.build()
    }
}
