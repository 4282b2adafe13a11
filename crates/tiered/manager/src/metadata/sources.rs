//! Reads the partitions of `__remote_log_metadata` that one broker leads, as a consumer does.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_client::{Client, Error, FetchOptions, OffsetSpec, PeerOptions};
use ottla_codec::messages::fetch_response::PartitionData;
use ottla_membership::{
    broker_client,
    internal_topic::{LeaderRead, ReadPosition, VerifiedBatches, wait_for_records},
};
use ottla_records::{Batches, batches, batches_lenient};
use ottla_replica_manager::{Replica, ReplicaManager};
use ottla_types::{
    ErrorCode, NodeId, Offset, REMOTE_METADATA_TOPIC, TopicId, TopicPartition, TopicPartitionId,
};

use super::{RemoteMetadataLog, explain};

/// Longest time in ms that one read waits for new records.
const WAIT_MS: u16 = 5_000;

/// Timeout for another broker's response, including its wait for records.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of bytes that one read returns for one partition.
const PARTITION_BYTES: i32 = 128 << 10;

/// Maximum number of bytes that one read returns in total.
const RESPONSE_BYTES: i32 = 512 << 10;

/// A partition to read, and the position to read it from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FetchTarget {
    pub(super) index: i32,
    pub(super) from: ReadPosition,
}

/// Result of reading one partition.
pub(super) enum PartitionRead {
    /// Committed batches.
    Batches { read: VerifiedBatches, high_watermark: Offset },
    /// The leader's log does not continue the applied records. Reading begins again at this offset.
    Restart(Offset),
}

/// A read, or the reason for its failure with the remedy.
type Outcome = Result<PartitionRead, String>;

/// The leader of some partitions. It may be this broker.
pub(crate) struct Source {
    pub(super) indexes: Vec<i32>,
    topic: TopicId,
    leader: NodeId,
    replicas: Arc<ReplicaManager>,
    /// A dedicated client, because these reads are long polls.
    client: Client,
}

impl Source {
    pub(super) fn new(log: &RemoteMetadataLog, topic: TopicId, leader: NodeId, indexes: Vec<i32>) -> Self {
        let peers = PeerOptions { request_timeout: TIMEOUT, ..log.peers.clone() };
        let client = broker_client(log.replicas.clone(), peers, &log.listener);
        Self { indexes, topic, leader, replicas: log.replicas.clone(), client }
    }

    /// Reads the partitions in `wanted`, and returns their results in order. If the size limit is reached,
    /// the last partitions may have no result. With `may_wait`, waits until there are records or errors.
    ///
    /// # Errors
    /// The reason why the leader does not answer, with the remedy.
    pub(super) async fn read(&self, wanted: &[FetchTarget], may_wait: bool) -> Result<Vec<Outcome>, String> {
        let wait_ms = if may_wait { WAIT_MS } else { 0 };
        if self.leader == self.replicas.node() {
            Ok(self.read_here(wanted, wait_ms).await)
        } else {
            self.fetch(wanted, wait_ms.into()).await.map_err(|error| error.to_string())
        }
    }

    /// Reads from this broker's own replicas.
    async fn read_here(&self, wanted: &[FetchTarget], wait_ms: u16) -> Vec<Outcome> {
        let positions: Option<Vec<_>> =
            wanted.iter().map(|one| Some((self.replica(one)?, one.from))).collect();
        if let Some(positions) = positions
            && wait_ms > 0
        {
            wait_for_records(&positions, Duration::from_millis(wait_ms.into())).await;
        }
        let mut bytes = 0;
        let mut reads = Vec::new();
        for one in wanted {
            let read = self.read_replica(one);
            if let Ok(PartitionRead::Batches { read, .. }) = &read {
                bytes += read.bytes();
            }
            reads.push(read);
            if bytes >= RESPONSE_BYTES as usize {
                break;
            }
        }
        reads
    }

    fn replica(&self, one: &FetchTarget) -> Option<Arc<Replica>> {
        self.replicas.by_id(TopicPartitionId { topic: self.topic, partition: one.index })
    }

    fn read_replica(&self, one: &FetchTarget) -> Outcome {
        let failed = |error| explain(self.leader, one.index, error);
        let replica = self.replica(one).ok_or_else(|| failed(ErrorCode::NOT_LEADER_OR_FOLLOWER))?;
        match LeaderRead::read(&replica, one.from, PARTITION_BYTES as usize) {
            Ok(found) => verified(one, batches(found.batches), found.next, found.view.high_watermark),
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) => Ok(PartitionRead::Restart(replica.view().log_start)),
            Err(error) => Err(failed(error)),
        }
    }

    /// Reads from another broker with a Fetch request.
    async fn fetch(&self, wanted: &[FetchTarget], wait_ms: i32) -> Result<Vec<Outcome>, Error> {
        let position = |one: &FetchTarget| ottla_client::Position {
            at: TopicPartition::new(REMOTE_METADATA_TOPIC, one.index),
            offset: one.from.next,
            last_epoch: one.from.epoch,
            topic_id: Some(self.topic),
        };
        let from = wanted.iter().map(position).collect();
        let options = FetchOptions {
            wait_ms,
            max_bytes: RESPONSE_BYTES,
            partition_bytes: PARTITION_BYTES,
            read_committed: false,
        };
        let answers = self.client.fetch(self.leader, from, options).await?;
        let mut answers: HashMap<_, _> = answers.into_iter().map(|(at, data)| (at.partition, data)).collect();
        let mut reads = Vec::new();
        for one in wanted {
            reads.push(self.fetched(one, answers.remove(&one.index)).await);
        }
        Ok(reads)
    }

    /// Converts one partition of a Fetch response. A diverging epoch or an offset out of range means that the
    /// leader's log does not continue the applied records, so reading restarts at its log start.
    async fn fetched(&self, one: &FetchTarget, answer: Option<PartitionData>) -> Outcome {
        let failed = |error| explain(self.leader, one.index, error);
        let answer = answer.ok_or_else(|| failed(ErrorCode::UNKNOWN_SERVER_ERROR))?;
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE if answer.diverging_epoch.epoch >= 0 => {
                Ok(PartitionRead::Restart(answer.log_start_offset.max(0)))
            }
            ErrorCode::NONE if answer.high_watermark < 0 || answer.preferred_read_replica.0 >= 0 => {
                Err(failed(ErrorCode::NOT_LEADER_OR_FOLLOWER))
            }
            ErrorCode::NONE => {
                let batches = batches_lenient(answer.records.unwrap_or_default());
                verified(one, batches, one.from.next, answer.high_watermark)
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                self.log_start(one.index).await.map(PartitionRead::Restart).map_err(failed)
            }
            error => Err(failed(error)),
        }
    }

    /// Requests the log start offset of a partition, which Kafka's Fetch response does not include after an
    /// error.
    async fn log_start(&self, index: i32) -> Result<Offset, ErrorCode> {
        let at = TopicPartition::new(REMOTE_METADATA_TOPIC, index);
        let start = self.client.offsets_at(vec![(at.clone(), self.leader)], OffsetSpec::EARLIEST).await[&at]?;
        if start >= 0 { Ok(start) } else { Err(ErrorCode::UNKNOWN_SERVER_ERROR) }
    }
}

fn verified(one: &FetchTarget, batches: Batches, next: Offset, high_watermark: Offset) -> Outcome {
    let read = VerifiedBatches::verify(batches, one.from, next);
    let read = read.map_err(|reason| format!("partition {} has failed. {reason}", one.index))?;
    Ok(PartitionRead::Batches { read, high_watermark })
}
