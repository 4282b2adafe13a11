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

impl PartitionRead {
    /// Returns the size of the batches in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Batches { read, .. } => read.bytes(),
            Self::Restart(_) => 0,
        }
    }
}

/// A read, or the reason for its failure with the remedy.
pub(super) type Outcome = Result<PartitionRead, String>;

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

    /// Reads the partitions in `targets`, and returns their results in order. If the size limit is reached,
    /// the last partitions may have no result. With `may_wait`, waits until there are records or errors.
    ///
    /// # Errors
    /// The reason why the leader does not answer, with the remedy.
    pub(super) async fn read(&self, targets: &[FetchTarget], may_wait: bool) -> Result<Vec<Outcome>, String> {
        let wait_ms = if may_wait { WAIT_MS } else { 0 };
        if self.leader == self.replicas.node() {
            Ok(self.read_local(targets, wait_ms).await)
        } else {
            self.fetch(targets, wait_ms.into()).await.map_err(|error| error.to_string())
        }
    }

    /// Reads from this broker's own replicas.
    async fn read_local(&self, targets: &[FetchTarget], wait_ms: u16) -> Vec<Outcome> {
        let positions: Option<Vec<_>> =
            targets.iter().map(|target| Some((self.replica(target)?, target.from))).collect();
        if let Some(positions) = positions
            && wait_ms > 0
        {
            wait_for_records(&positions, Duration::from_millis(wait_ms.into())).await;
        }
        let mut bytes = 0;
        let mut reads = Vec::new();
        for target in targets {
            let read = self.read_replica(target);
            bytes += read.as_ref().map_or(0, PartitionRead::bytes);
            reads.push(read);
            if bytes >= RESPONSE_BYTES as usize {
                break;
            }
        }
        reads
    }

    fn replica(&self, target: &FetchTarget) -> Option<Arc<Replica>> {
        self.replicas.by_id(TopicPartitionId { topic: self.topic, partition: target.index })
    }

    fn read_replica(&self, target: &FetchTarget) -> Outcome {
        let failed = |error| explain(self.leader, target.index, error);
        let replica = self.replica(target).ok_or_else(|| failed(ErrorCode::NOT_LEADER_OR_FOLLOWER))?;
        match LeaderRead::read(&replica, target.from, PARTITION_BYTES as usize) {
            Ok(read) => verify_batches(target, batches(read.batches), read.next, read.view.high_watermark),
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) => Ok(PartitionRead::Restart(replica.view().log_start)),
            Err(error) => Err(failed(error)),
        }
    }

    /// Reads from another broker with a Fetch request.
    async fn fetch(&self, targets: &[FetchTarget], wait_ms: i32) -> Result<Vec<Outcome>, Error> {
        let position = |target: &FetchTarget| ottla_client::Position {
            at: TopicPartition::new(REMOTE_METADATA_TOPIC, target.index),
            offset: target.from.next,
            last_epoch: target.from.epoch,
            topic_id: Some(self.topic),
        };
        let from = targets.iter().map(position).collect();
        let options = FetchOptions {
            wait_ms,
            max_bytes: RESPONSE_BYTES,
            partition_bytes: PARTITION_BYTES,
            read_committed: false,
        };
        let responses = self.client.fetch(self.leader, from, options).await?;
        let mut responses: HashMap<_, _> =
            responses.into_iter().map(|(at, data)| (at.partition, data)).collect();
        let mut reads = Vec::new();
        for target in targets {
            reads.push(self.to_outcome(target, responses.remove(&target.index)).await);
        }
        Ok(reads)
    }

    /// Converts one partition of a Fetch response. A diverging epoch or an offset out of range means that the
    /// leader's log does not continue the applied records, so reading restarts at its log start.
    async fn to_outcome(&self, target: &FetchTarget, response: Option<PartitionData>) -> Outcome {
        let failed = |error| explain(self.leader, target.index, error);
        let response = response.ok_or_else(|| failed(ErrorCode::UNKNOWN_SERVER_ERROR))?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE if response.diverging_epoch.epoch >= 0 => {
                Ok(PartitionRead::Restart(response.log_start_offset.max(0)))
            }
            ErrorCode::NONE if response.high_watermark < 0 || response.preferred_read_replica.0 >= 0 => {
                Err(failed(ErrorCode::NOT_LEADER_OR_FOLLOWER))
            }
            ErrorCode::NONE => {
                let batches = batches_lenient(response.records.unwrap_or_default());
                verify_batches(target, batches, target.from.next, response.high_watermark)
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                self.log_start(target.index).await.map(PartitionRead::Restart).map_err(failed)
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

fn verify_batches(target: &FetchTarget, batches: Batches, next: Offset, high_watermark: Offset) -> Outcome {
    let read = VerifiedBatches::verify(batches, target.from, next);
    let read = read.map_err(|reason| format!("partition {} has failed. {reason}", target.index))?;
    Ok(PartitionRead::Batches { read, high_watermark })
}
