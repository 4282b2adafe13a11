//! Writes this broker's own batches to a partition that any broker may lead.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_client::{Client, Error, PeerOptions, ProduceOptions};
use ottla_net::blocking::block_in_place;
use ottla_replica_manager::{AppendOptions, PendingAck, ReplicaManager};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, NodeId, TopicPartition, TopicPartitionId};

use crate::broker_client;

/// How long the leader waits for the ISR before the write fails.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The Produce version whose rules apply when this broker is the leader and appends a batch locally.
const VERSION: i16 = 13;

/// Writes batches with acks=all. It never sends a batch twice.
pub struct BatchWriter {
    replicas: Arc<ReplicaManager>,
    /// A dedicated client for these writes, because each response waits for the ISR.
    client: Client,
}

impl BatchWriter {
    /// Creates the writer. The first batch for another broker opens a connection to its `listener`.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, peers: PeerOptions, listener: &str) -> Self {
        let peers = PeerOptions { request_timeout: 2 * TIMEOUT, ..peers };
        Self { client: broker_client(replicas.clone(), peers, listener), replicas }
    }

    /// Appends a batch on `leader`, and returns the error code of the leader's response.
    ///
    /// # Errors
    /// No response was received. The batch may still be written.
    pub fn write(
        &self,
        id: TopicPartitionId,
        leader: NodeId,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<ErrorCode, Error>> {
        Box::pin(async move {
            if leader == self.replicas.node() {
                return Ok(match self.append(id, &batch) {
                    Ok(pending_ack) => PendingAck::wait_all(&[pending_ack], TIMEOUT).await[0],
                    Err(error) => error,
                });
            }
            let image = self.replicas.image();
            let Some(topic) = image.topic_by_id(id.topic) else { return Ok(ErrorCode::UNKNOWN_TOPIC_ID) };
            let at = TopicPartition::new(topic.name.clone(), id.partition);
            let timeout_ms = TIMEOUT.as_millis() as i32;
            let options = ProduceOptions { acks_all: true, timeout_ms, topic_id: Some(id.topic) };
            match self.client.produce(leader, &at, batch, options, 2 * TIMEOUT).await {
                Err(Error::Code { code, .. }) => Ok(code),
                written => written.map(|()| ErrorCode::NONE),
            }
        })
    }

    fn append(&self, id: TopicPartitionId, batch: &Bytes) -> Result<PendingAck, ErrorCode> {
        let replica = self.replicas.by_id(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let options = AppendOptions {
            acks: -1,
            origin: Origin::Client,
            version: VERSION,
            frame: None,
            leader_epoch: None,
        };
        let appended = block_in_place(|| self.replicas.append(&replica, batch, &options));
        appended.map(|appended| appended.pending_ack).map_err(|refusal| refusal.code)
    }
}
