//! Writes batches to the leader of a partition.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, LocalBoxFuture};
use ottla_codec::messages::{
    InitProducerIdRequest, ProduceRequest,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use ottla_net::peer::AnyRequest;
use ottla_records::{BatchBuilder, Producer as Identity};
use ottla_types::{ErrorCode, NodeId, TopicId, TopicPartition};

use crate::{Client, Destination, Error, client::TOPIC_ID_VERSION, topic_name};

/// Timeout of a request for the leader, after which another broker is asked.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The errors with which a leader refuses a batch before it appends it.
const REFUSALS: &[ErrorCode] = &[
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::RECORD_LIST_TOO_LARGE,
    ErrorCode::INVALID_RECORD,
    ErrorCode::INVALID_TIMESTAMP,
    ErrorCode::INVALID_TOPIC_EXCEPTION,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::UNKNOWN_TOPIC_ID,
];

/// Settings of a write.
#[derive(Clone, Copy, Debug)]
pub struct ProduceOptions {
    /// True for `acks=all`, false for `acks=1`.
    pub acks_all: bool,
    /// Milliseconds that the leader waits for its in-sync replicas.
    pub timeout_ms: i32,
    /// Guards against writing to a recreated topic of the same name, if the leader supports topic ids in
    /// Produce.
    pub topic_id: Option<TopicId>,
}

impl Client {
    /// Sends a batch once, and waits for `left` at most.
    ///
    /// # Errors
    /// [`Error::Code`] is an error returned by the leader. After any error, the batch may still have been
    /// written.
    pub fn produce<'a>(
        &'a self,
        leader: NodeId,
        at: &'a TopicPartition,
        batch: Bytes,
        options: ProduceOptions,
        left: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let request = AnyRequest::new(move |version| {
            let data = PartitionProduceData::default().with_index(at.partition).with_records(Some(batch));
            let topic = TopicProduceData::default().with_partition_data(vec![data]);
            let topic = match options.topic_id {
                Some(id) if version >= TOPIC_ID_VERSION => topic.with_topic_id(id.0),
                _ => topic.with_name(topic_name(&at.topic)),
            };
            let request = ProduceRequest::default().with_acks(if options.acks_all { -1 } else { 1 });
            request.with_timeout_ms(options.timeout_ms).with_topic_data(vec![topic])
        });
        let newest = if options.topic_id.is_some() { TOPIC_ID_VERSION } else { TOPIC_ID_VERSION - 1 };
        Box::pin(async move {
            let response =
                self.exchange(3..=newest, "produce", Destination::Node(leader), left, request).await?;
            let (_, answer) = self.decode::<ProduceRequest>("produce", response)?;
            let result = answer.responses.first().and_then(|topic| topic.partition_responses.first());
            let result = result.ok_or_else(|| Error::from_code(ErrorCode::UNKNOWN_SERVER_ERROR, None))?;
            Error::check(result.error_code, result.error_message.as_deref())
        })
    }
}

/// Writes to one partition in order, with retries. With `acks=all` it is idempotent, so a retried batch is
/// written only once.
pub struct Producer<'a> {
    client: &'a Client,
    at: TopicPartition,
    leader: NodeId,
    options: ProduceOptions,
    /// Producer id, epoch and sequence of the next batch. `None` at first and after an error.
    next: Option<Identity>,
    may_have_written: bool,
}

impl<'a> Producer<'a> {
    /// Creates the producer of a partition. The first attempt goes to `leader`.
    pub fn new(client: &'a Client, at: TopicPartition, leader: NodeId, options: ProduceOptions) -> Self {
        Self { client, at, leader, options, next: None, may_have_written: false }
    }

    /// After a failed [`send`](Self::send), false if it is certain that no attempt has written the batch.
    pub fn may_have_written(&self) -> bool {
        self.may_have_written
    }

    /// Writes a batch, and waits for the acknowledgement.
    ///
    /// # Errors
    /// The error of the last attempt. The batch may still have been written, so the next batch uses a new
    /// producer id.
    pub fn send(&mut self, batch: BatchBuilder) -> LocalBoxFuture<'_, Result<(), Error>> {
        let client = self.client;
        self.may_have_written = false;
        Box::pin(async move {
            let identity = match self.next.take() {
                _ if !self.options.acks_all => Identity::NONE,
                Some(identity) => identity,
                None => self.new_identity().await?,
            };
            // Sequence numbers wrap around to 0.
            let base_sequence = identity.base_sequence.wrapping_add(batch.records_count()) & i32::MAX;
            let batch = batch.producer(identity).build();
            client.retry(async |left| self.attempt(batch.clone(), left).await).await?;
            self.next = Some(Identity { base_sequence, ..identity });
            Ok(())
        })
    }

    /// Sends the batch once. After a retriable error, the next attempt looks up the leader first.
    async fn attempt(&mut self, batch: Bytes, left: Duration) -> Result<(), Error> {
        if self.leader < 0 {
            let lookup =
                self.client.topic_once(&self.at.topic, self.options.topic_id, left.min(LOOKUP_TIMEOUT));
            self.leader = lookup.await?.partitions.get(self.at.partition as usize).map_or(-1, |it| it.leader);
        }
        let written = self.client.produce(self.leader, &self.at, batch, self.options, left).await;
        let Err(error) = written.map_err(Error::retriable_if_temporary) else { return Ok(()) };
        self.may_have_written |= !(matches!(error, Error::UnknownNode { .. })
            || matches!(error, Error::Code { code, .. } if REFUSALS.contains(&code)));
        if error.is_retriable() {
            self.leader = -1;
        }
        // A duplicate means that an earlier attempt has written the batch.
        if error.code() == ErrorCode::DUPLICATE_SEQUENCE_NUMBER { Ok(()) } else { Err(error) }
    }

    async fn new_identity(&self) -> Result<Identity, Error> {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let request = request.with_transaction_timeout_ms(i32::MAX);
        let answer = self.client.send("initProducerId", Destination::Any, request).await?;
        Error::check(answer.error_code, None)?;
        Ok(Identity { id: answer.producer_id.0, epoch: answer.producer_epoch, base_sequence: 0 })
    }
}
