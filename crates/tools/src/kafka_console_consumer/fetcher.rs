//! Fetches records from the leaders of partitions.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use ottla_client::Aborted;
use ottla_codec::messages::{
    FetchRequest, FetchResponse,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
};
use ottla_records::{BatchError, batches_lenient};
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use crate::{
    admin::{Spec, by_topic, topic_name},
    client::{Client, To},
    console_consumers::{Consumed, MAX_BYTES, MAX_WAIT, PAUSE, corrupt, soon},
    exception::Exception,
    hints,
};

/// Most bytes of one partition in a response.
const PARTITION_BYTES: i32 = 1 << 20;

/// A response of a leader, or the reason why there is none.
type Answer = (NodeId, Result<FetchResponse, Exception>);

/// The result of one request.
pub(super) struct Fetched(Answer);

/// Tells whether a record was used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    /// The next fetch begins after it.
    Yes,
    /// It stays the next record of its partition.
    No,
}

/// Partitions that need more than another fetch.
#[derive(Debug, Default)]
pub(super) struct Failed {
    /// True if a leader has moved or did not answer.
    needs_leaders: bool,
    /// Partitions whose logs no longer have the position.
    out_of_range: Vec<TopicPartition>,
}

/// Positions in partitions, and the requests for their records. Each leader has one request at a time.
pub(super) struct Fetcher<'a> {
    client: &'a Client,
    /// True if records of open and aborted transactions are left out.
    is_committed: bool,
    /// Where to go on after an offset that the log no longer has. `None` ends the consumer.
    reset: Option<Spec>,
    positions: BTreeMap<TopicPartition, i64>,
    leaders: BTreeMap<NodeId, Vec<TopicPartition>>,
    in_flight: FuturesUnordered<LocalBoxFuture<'a, Answer>>,
    busy: Vec<NodeId>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(client: &'a Client, is_committed: bool, reset: Option<Spec>) -> Self {
        Self {
            client,
            is_committed,
            reset,
            positions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            busy: Vec::new(),
        }
    }

    /// True if the partition is being read.
    pub(super) fn reads(&self, at: &TopicPartition) -> bool {
        self.positions.contains_key(at)
    }

    /// Returns the next offset of each partition.
    pub(super) fn positions(&self) -> &BTreeMap<TopicPartition, i64> {
        &self.positions
    }

    /// Stops reading all partitions.
    pub(super) fn clear(&mut self) {
        self.positions.clear();
        self.leaders.clear();
        self.in_flight.clear();
        self.busy.clear();
    }

    /// Begins to read partitions at these offsets.
    pub(super) async fn add(&mut self, offsets: BTreeMap<TopicPartition, i64>) -> Result<(), Exception> {
        self.positions.extend(offsets);
        self.find_leaders().await
    }

    /// Returns the offsets for partitions without a valid one.
    pub(super) async fn reset(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, Exception> {
        match self.reset {
            _ if partitions.is_empty() => Ok(BTreeMap::new()),
            Some(spec) => Ok(self.client.offsets(partitions, spec).await?),
            None => {
                let class = "org.apache.kafka.clients.consumer.NoOffsetForPartitionException";
                let text = format!("Undefined offset with no reset policy for partitions: {partitions:?}");
                Err(Exception::new(class, text))
            }
        }
    }

    async fn find_leaders(&mut self) -> Result<(), Exception> {
        let partitions: Vec<TopicPartition> = self.positions.keys().cloned().collect();
        self.leaders = self.client.retry(async |_| self.client.leaders(&partitions).await).await?;
        Ok(())
    }

    /// Returns the next response. Sends requests to all leaders that have none. This can be cancelled.
    pub(super) async fn fetched(&mut self) -> Result<Fetched, Exception> {
        let idle: Vec<NodeId> = self.leaders.keys().filter(|id| !self.busy.contains(id)).copied().collect();
        for id in idle {
            let client = self.client;
            let request = self.request(&self.leaders[&id]);
            self.busy.push(id);
            self.in_flight.push(Box::pin(async move {
                let wait = Duration::from_secs(30);
                let answer = client.once("fetch", To::Node(id), wait, |_| request.clone()).await;
                (id, answer.map(|(_, answer)| answer).map_err(Exception::from))
            }));
        }
        match self.in_flight.next().await {
            Some(answer) => Ok(Fetched(answer)),
            // There are no partitions, for example because the group has more members than partitions.
            None => std::future::pending().await,
        }
    }

    fn request(&self, partitions: &[TopicPartition]) -> FetchRequest {
        let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|index| {
                let offset = self.positions.get(&TopicPartition::new(topic, index)).copied().unwrap_or(0);
                let wanted = FetchPartition::default().with_partition(index).with_fetch_offset(offset);
                wanted.with_partition_max_bytes(PARTITION_BYTES)
            });
            FetchTopic::default().with_topic(topic_name(topic)).with_partitions(partitions.collect())
        });
        FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_wait_ms(MAX_WAIT)
            .with_min_bytes(1)
            .with_max_bytes(MAX_BYTES)
            .with_isolation_level(i8::from(self.is_committed))
            .with_session_epoch(-1)
            .with_topics(topics.collect())
    }

    /// Passes the records of a response to `each`, until it does not use one. Returns the partitions for
    /// [`recover`](Self::recover).
    ///
    /// # Errors
    /// An error of `each`, or an error of a partition that is not retriable.
    pub(super) fn consume(
        &mut self,
        fetched: Fetched,
        mut each: impl FnMut(&Consumed<'_>) -> Result<Seen, Exception>,
    ) -> Result<Failed, Exception> {
        let Fetched((id, answer)) = fetched;
        self.busy.retain(|busy| *busy != id);
        let answer = match answer
            .and_then(|answer| Exception::check(answer.error_code, None).map(|()| answer))
        {
            Ok(answer) => answer,
            Err(error) if error.retriable => return Ok(Failed { needs_leaders: true, ..Failed::default() }),
            Err(error) => return Err(error),
        };
        let mut failed = Failed::default();
        for topic in &answer.responses {
            for partition in &topic.partitions {
                let at = TopicPartition::new(topic.topic.as_str(), partition.partition_index);
                match ErrorCode(partition.error_code) {
                    ErrorCode::NONE => self.consume_partition(&at, partition, &mut each)?,
                    ErrorCode::OFFSET_OUT_OF_RANGE => failed.out_of_range.push(at),
                    code => {
                        let error = Exception::from_code(code, None).retriable_as_in_java();
                        if !error.retriable {
                            return Err(error);
                        }
                        failed.needs_leaders = true;
                    }
                }
            }
        }
        Ok(failed)
    }

    /// Goes back to records that were consumed, but could not be used.
    pub(super) fn rewind(&mut self, first: Vec<(TopicPartition, i64)>) {
        self.positions.extend(first);
    }

    /// Looks up leaders and offsets again after errors of a response. If that fails with a retriable error,
    /// the next fetch has the same error, and this is repeated then.
    ///
    /// # Errors
    /// An error that is not retriable.
    pub(super) async fn recover(&mut self, failed: Failed) -> Result<(), Exception> {
        if let Some(offsets) = soon(self.reset(&failed.out_of_range)).await? {
            for (at, offset) in offsets {
                if let Some(wanted) = self.positions.insert(at.clone(), offset) {
                    hints::now(format_args!(
                        "{at} has no offset {wanted}. Reading goes on at offset {offset}."
                    ));
                }
            }
        }
        if failed.needs_leaders {
            tokio::time::sleep(PAUSE).await;
            soon(self.find_leaders()).await?;
        }
        Ok(())
    }

    fn consume_partition(
        &mut self,
        at: &TopicPartition,
        partition: &PartitionData,
        each: &mut impl FnMut(&Consumed<'_>) -> Result<Seen, Exception>,
    ) -> Result<(), Exception> {
        let (Some(position), Some(records)) = (self.positions.get_mut(at), &partition.records) else {
            return Ok(());
        };
        let corrupt = |fault: BatchError| corrupt(at, &fault);
        let mut aborted = Aborted::new(partition.aborted_transactions.as_deref().unwrap_or_default());
        for batch in batches_lenient(records.clone()) {
            let batch = batch.map_err(corrupt)?;
            batch.verify_crc().map_err(corrupt)?;
            let is_hidden = self.is_committed && aborted.hides(&batch).map_err(corrupt)?;
            if !batch.header.is_control() && !is_hidden {
                let mut records = batch.records().map_err(corrupt)?;
                while let Some(record) = records.try_next().map_err(corrupt)? {
                    // A batch can begin before the wanted offset.
                    if record.offset < *position {
                        continue;
                    }
                    let offset = record.offset;
                    let timestamp_type = batch.header.timestamp_type();
                    if each(&Consumed { at, record, timestamp_type, delivery_count: None })? == Seen::No {
                        return Ok(());
                    }
                    *position = offset + 1;
                }
            }
            *position = batch.header.next_offset().max(*position);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{client::Settings, wait};

    #[test]
    fn goes_on_when_no_broker_answers() {
        // Connections to port 1 are refused. The timeout allows one attempt.
        let mut settings = Settings::default().with_servers("127.0.0.1:1");
        settings.set("default.api.timeout.ms", "0");
        let client = crate::client::connect(&settings).expect("valid settings");
        let mut fetcher = Fetcher::new(&client, false, Some(Spec::EARLIEST));
        let failed = |at| Failed { needs_leaders: true, out_of_range: vec![TopicPartition::new("t", at)] };
        assert_eq!(wait(fetcher.recover(failed(0))), Ok(()));
        let mut fetcher = Fetcher::new(&client, false, None);
        assert!(wait(fetcher.recover(failed(0))).is_err(), "the position needs a reset policy");
    }
}
