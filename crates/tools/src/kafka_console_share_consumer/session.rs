//! The share session of `kafka-console-share-consumer` with one leader (KIP-932).
//!
//! The session alternates between ShareFetch, which acquires records, and ShareAcknowledge, which sends their
//! outcomes (accept, release or reject). When the assigned partitions change, the session is closed and a new
//! one is opened.

use std::time::Duration;

use ottla_client::{Destination, Error, text};
use ottla_codec::messages::{
    ShareAcknowledgeRequest, ShareFetchRequest,
    share_acknowledge_request::AcknowledgeTopic,
    share_fetch_request::{FetchPartition, FetchTopic},
    share_fetch_response::PartitionData,
};
use ottla_types::{ErrorCode, NodeId, TopicId, TopicPartition};
use tokio::time::sleep;

use super::{acquired::Acknowledgements, member::Member};
use crate::{
    Exception, Result, console,
    console_consumers::{MAX_BYTES, MAX_WAIT, RETRY_BACKOFF},
};

/// Epoch of a request that opens a session.
const OPEN: i32 = 0;
/// Epoch of a request that closes a session. The leader then releases the member's records.
const CLOSE: i32 = -1;
/// Timeout for a response. When it expires, the connection is closed, and its session with it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Partitions of the topic that have the same leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Partitions {
    pub(super) topic: TopicId,
    pub(super) indexes: Vec<i32>,
}

/// The number of records that a fetch acquires.
#[derive(Clone, Copy, Debug)]
pub(super) struct AcquireLimit {
    pub(super) records: i32,
    /// False if the leader may round up to whole batches (KIP-1206).
    pub(super) is_exact: bool,
}

/// The records of one response.
pub(super) struct FetchedRecords {
    pub(super) leader: NodeId,
    pub(super) partitions: Vec<(TopicPartition, PartitionData)>,
}

/// A session that is open, or that the next fetch opens.
pub(super) struct Session<'a> {
    member: &'a Member<'a>,
    pub(super) leader: NodeId,
    /// Epoch of the next request.
    epoch: i32,
    partitions: Partitions,
    /// Outcomes that the next request sends.
    pub(super) pending_acks: Acknowledgements,
    /// True if the last fetch failed, possibly because the leader of a partition has changed.
    pub(super) has_failed: bool,
}

impl<'a> Session<'a> {
    pub(super) fn new(member: &'a Member<'a>, leader: NodeId) -> Self {
        let pending_acks = Acknowledgements::default();
        Self {
            member,
            leader,
            epoch: OPEN,
            partitions: Partitions::default(),
            pending_acks,
            has_failed: false,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.epoch != OPEN
    }

    /// Sends the outcomes of the previous records, and acquires records from the `assigned` partitions. If
    /// `assigned` is empty, the session is closed.
    ///
    /// # Errors
    /// An error that is not retriable.
    pub(super) async fn next(&mut self, assigned: Partitions, limit: AcquireLimit) -> Result<FetchedRecords> {
        if assigned != self.partitions {
            // Closing releases all acquired records that have no outcome. There are none to lose, because the
            // previous response has been processed, and `close` sends its outcomes.
            self.close().await;
            self.partitions = assigned;
        } else if !self.pending_acks.is_empty() {
            self.acknowledge(self.epoch).await;
        }
        if std::mem::take(&mut self.has_failed) {
            sleep(RETRY_BACKOFF).await;
        }
        let mut fetched = FetchedRecords { leader: self.leader, partitions: Vec::new() };
        if self.partitions.indexes.is_empty() {
            return Ok(fetched);
        }
        let result = self.fetch(limit).await;
        // After an error, the leader's epoch for this session is unknown, so the next fetch opens a new
        // session.
        self.epoch = if result.is_ok() { next_epoch(self.epoch) } else { OPEN };
        for partition in self.unless_retriable(result)? {
            let checked = check(partition.error_code, partition.error_message.as_deref());
            self.unless_retriable(checked)?;
            fetched
                .partitions
                .push((TopicPartition::new(self.member.topic, partition.partition_index), partition));
        }
        Ok(fetched)
    }

    /// Sends the last outcomes, and releases all other records.
    pub(super) async fn close(&mut self) {
        if self.is_open() {
            self.acknowledge(CLOSE).await;
        }
    }

    /// Replaces a retriable error by an empty result, and sets `has_failed`.
    fn unless_retriable<T: Default>(&mut self, result: Result<T>) -> Result<T> {
        match result {
            // Java's consumer tries again after an unknown error, too.
            Err(error) if error.retriable || error.code == ErrorCode::UNKNOWN_SERVER_ERROR => {
                self.has_failed = true;
                Ok(T::default())
            }
            result => result,
        }
    }

    /// Sends one ShareFetch request. Only the request that opens the session lists the partitions.
    async fn fetch(&self, limit: AcquireLimit) -> Result<Vec<PartitionData>> {
        let mut request = ShareFetchRequest::default()
            .with_group_id(Some(text(self.member.group).into()))
            .with_member_id(Some(text(&self.member.id)))
            .with_share_session_epoch(self.epoch)
            .with_max_wait_ms(MAX_WAIT)
            .with_min_bytes(1)
            .with_max_bytes(MAX_BYTES)
            .with_max_records(limit.records)
            .with_batch_size(limit.records)
            .with_share_acquire_mode(i8::from(limit.is_exact));
        if !self.is_open() {
            let indexes = self.partitions.indexes.iter();
            let partitions = indexes.map(|index| FetchPartition::default().with_partition_index(*index));
            let topic = FetchTopic::default().with_topic_id(self.partitions.topic.0);
            request.topics = vec![topic.with_partitions(partitions.collect())];
        }
        let to = Destination::Node(self.leader);
        let (_, response) = self.member.client.once("shareFetch", to, TIMEOUT, |_| request).await?;
        check(response.error_code, response.error_message.as_deref())?;
        Ok(response.responses.into_iter().flat_map(|topic| topic.partitions).collect())
    }

    /// Sends the outcomes without retrying. If that fails, the records are delivered to the group again.
    async fn acknowledge(&mut self, epoch: i32) {
        let partitions = std::mem::take(&mut self.pending_acks).into_partitions();
        let mut request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(text(self.member.group).into()))
            .with_member_id(Some(text(&self.member.id)))
            .with_share_session_epoch(epoch);
        if !partitions.is_empty() {
            let topic = AcknowledgeTopic::default().with_topic_id(self.partitions.topic.0);
            request.topics = vec![topic.with_partitions(partitions)];
        }
        let to = Destination::Node(self.leader);
        let sent = self.member.client.once("shareAcknowledge", to, TIMEOUT, |_| request.clone());
        let response = sent.await.map_err(Exception::from).and_then(|(_, response)| {
            check(response.error_code, response.error_message.as_deref()).map(|()| response)
        });
        self.epoch = if response.is_ok() && epoch != CLOSE { next_epoch(epoch) } else { OPEN };
        let stored = response.and_then(|response| {
            let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
            partitions
                .try_for_each(|partition| check(partition.error_code, partition.error_message.as_deref()))
        });
        if let Err(error) = stored
            && !request.topics.is_empty()
        {
            let leader = self.leader;
            console::error(&format!(
                "WARN Broker {leader} did not store acknowledgements. The group may get the records again: {error}\n"
            ));
        }
    }
}

/// Returns the epoch after this one.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

fn check(code: i16, message: Option<&str>) -> Result<()> {
    Ok(Error::check(code, message).map_err(Error::retriable_if_temporary)?)
}
