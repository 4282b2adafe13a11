//! Reads the partitions of `__remote_log_metadata` that one broker leads, as a consumer does.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_client::{Client, Error, FetchOptions, PeerOptions, Spec};
use ottla_codec::messages::fetch_response::PartitionData;
use ottla_membership::broker_client;
use ottla_net::blocking::block_in_place;
use ottla_records::{Batch, batches_lenient};
use ottla_replica_manager::{FetchPosition, LongPoll, ReadAs, ReadRequest, Replica};
use ottla_types::{
    ErrorCode, NodeId, Offset, REMOTE_METADATA_TOPIC, TopicId, TopicPartition, TopicPartitionId,
};
use tokio::time::Instant;

use super::{MetadataLog, Position, explain};

/// Longest wait for new records, in ms. Then the leader is asked again.
const WAIT_MS: u16 = 5_000;

/// Longest time for an answer of another broker, with its wait. Then the read fails.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum bytes of one partition in one read. The next read brings the rest.
const PARTITION_BYTES: i32 = 128 << 10;

/// Maximum bytes of all partitions in one read. The next read brings the rest.
const RESPONSE_BYTES: i32 = 512 << 10;

/// A partition to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) index: i32,
    pub(super) from: Position,
}

/// Result of reading one partition.
pub(super) enum Read {
    /// Committed batches, whose checksums are not verified yet.
    Batches { batches: Vec<Batch>, high_watermark: Offset },
    /// The leader's log does not continue the applied records. Reading begins again at this offset.
    Restart(Offset),
    /// The reason, with the remedy.
    Failed(String),
}

impl Read {
    /// Returns the size of the batches.
    pub(super) fn bytes(&self) -> usize {
        let Self::Batches { batches, .. } = self else { return 0 };
        batches.iter().map(|batch| batch.bytes.len()).sum()
    }
}

/// The leader of some partitions. It may be this broker.
pub(super) struct Source<'a> {
    log: &'a MetadataLog,
    topic: TopicId,
    leader: NodeId,
    /// A client for these reads only, because they wait.
    client: Client,
}

impl<'a> Source<'a> {
    pub(super) fn new(log: &'a MetadataLog, topic: TopicId, leader: NodeId) -> Self {
        let peers = PeerOptions { request_timeout: TIMEOUT, ..log.peers.clone() };
        Self { log, topic, leader, client: broker_client(log.replicas.clone(), peers, &log.listener) }
    }

    /// Reads partitions. If the caller `may_wait`, waits for records or errors.
    ///
    /// # Errors
    /// The reason why the leader does not answer, with the remedy.
    pub(super) async fn read(
        &self,
        wanted: &[Wanted],
        may_wait: bool,
    ) -> Result<Vec<(Wanted, Read)>, String> {
        let wait_ms = if may_wait { WAIT_MS } else { 0 };
        if self.leader == self.log.replicas.node() {
            Ok(self.read_here(wanted, wait_ms).await)
        } else {
            self.fetch(wanted, wait_ms.into()).await.map_err(|error| error.to_string())
        }
    }

    async fn read_here(&self, wanted: &[Wanted], wait_ms: u16) -> Vec<(Wanted, Read)> {
        let poll = LongPoll::new(1);
        let mut is_idle = true;
        let mut bytes = 0;
        let mut reads = Vec::new();
        for &one in wanted {
            let id = TopicPartitionId { topic: self.topic, partition: one.index };
            let read =
                self.log.replicas.by_id(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER).and_then(|replica| {
                    let seen = replica.view();
                    is_idle &= poll.watch(&replica, &seen, false);
                    if seen.high_watermark == one.from.next {
                        read_replica(&replica, one.from, seen.high_watermark)
                    } else {
                        block_in_place(|| read_replica(&replica, one.from, seen.high_watermark))
                    }
                });
            let read = read.unwrap_or_else(|error| Read::Failed(explain(self.leader, one.index, error)));
            is_idle &= matches!(&read, Read::Batches { batches, .. } if batches.is_empty());
            bytes += read.bytes();
            reads.push((one, read));
            if bytes >= RESPONSE_BYTES as usize {
                break;
            }
        }
        if is_idle && wait_ms > 0 {
            poll.until(Instant::now() + Duration::from_millis(wait_ms.into())).await;
        }
        reads
    }

    async fn fetch(&self, wanted: &[Wanted], wait_ms: i32) -> Result<Vec<(Wanted, Read)>, Error> {
        let leader = self.leader;
        let position = |one: &Wanted| ottla_client::Position {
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
            is_committed: false,
        };
        let answers = self.client.fetch(leader, from, options).await?;
        let mut answers: HashMap<_, _> = answers.into_iter().map(|(at, data)| (at.partition, data)).collect();
        let mut reads = Vec::new();
        for &one in wanted {
            let answer = answers.remove(&one.index).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR);
            let read = match answer.and_then(fetched) {
                Err(ErrorCode::OFFSET_OUT_OF_RANGE) => self.log_start(one.index).await.map(Read::Restart),
                read => read,
            };
            reads.push((one, read.unwrap_or_else(|error| Read::Failed(explain(leader, one.index, error)))));
        }
        Ok(reads)
    }

    /// Requests the first offset of a partition. Kafka's Fetch does not name it after an error.
    async fn log_start(&self, index: i32) -> Result<Offset, ErrorCode> {
        let at = TopicPartition::new(REMOTE_METADATA_TOPIC, index);
        let start = self.client.offsets_at(vec![(at.clone(), self.leader)], Spec::EARLIEST).await[&at]?;
        if start >= 0 { Ok(start) } else { Err(ErrorCode::UNKNOWN_SERVER_ERROR) }
    }
}

/// Reads a partition that this broker leads. Waits for the disk if there are records before `high_watermark`.
fn read_replica(replica: &Arc<Replica>, from: Position, high_watermark: Offset) -> Result<Read, ErrorCode> {
    let position = FetchPosition {
        from: from.next,
        current_leader_epoch: -1,
        last_fetched_epoch: from.epoch,
        leader_only: true,
    };
    let request =
        ReadRequest { position, max_bytes: 0, at_least_one_batch: false, reader: ReadAs::Uncommitted };
    let checked = replica.read(&request);
    if checked.diverging.is_some() || checked.error == ErrorCode::OFFSET_OUT_OF_RANGE {
        return Ok(Read::Restart(checked.view.log_start));
    }
    if checked.error != ErrorCode::NONE {
        return Err(checked.error);
    }
    let mut batches = Vec::new();
    let mut bytes = 0;
    if from.next < high_watermark {
        for batch in replica.batches(from.next) {
            let batch = batch.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
            if batch.header.next_offset() > high_watermark || bytes >= PARTITION_BYTES as usize {
                break;
            }
            bytes += batch.bytes.len();
            batches.push(batch);
        }
    }
    // A follower may have replaced the records meanwhile.
    if replica.view().leader_epoch != checked.view.leader_epoch {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    Ok(Read::Batches { batches, high_watermark })
}

fn fetched(answer: PartitionData) -> Result<Read, ErrorCode> {
    if answer.error_code != 0 {
        return Err(ErrorCode(answer.error_code));
    }
    if answer.diverging_epoch.epoch >= 0 {
        return Ok(Read::Restart(answer.log_start_offset.max(0)));
    }
    if answer.high_watermark < 0 || answer.preferred_read_replica.0 >= 0 {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let batches = batches_lenient(answer.records.unwrap_or_default()).collect::<Result<_, _>>();
    let batches = batches.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
    Ok(Read::Batches { batches, high_watermark: answer.high_watermark })
}
