//! Writes this broker's own batches to a partition that any broker may lead.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_codec::{
    messages::{
        ProduceRequest, TopicName,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    text::wire,
};
use ottla_net::{
    blocking::block_in_place,
    peer::{Connections, PeerOptions},
};
use ottla_replica_manager::{AppendOptions, Origin, ReplicaManager, Ticket};
use ottla_types::{ErrorCode, NodeId, TopicPartitionId};

/// The oldest version of Produce that is sent.
const OLDEST_VERSION: i16 = 9;

/// The first version of Produce that names topics by id.
const TOPIC_ID_VERSION: i16 = 13;

/// Writes batches with acks=all. It never sends a batch twice.
pub struct Producer {
    replicas: Arc<ReplicaManager>,
    /// Connections for these writes only, because each answer waits for the in-sync replicas.
    connections: Connections<NodeId>,
}

impl Producer {
    /// Creates the producer. The first batch for another broker opens a connection with the settings `peers`.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, peers: PeerOptions) -> Self {
        Self { replicas, connections: Connections::new(peers, 0) }
    }

    /// Appends a batch at `leader`, and returns the leader's answer. Another broker is reached at `listener`.
    /// The leader waits for its in-sync replicas for `timeout_ms` at most.
    ///
    /// # Errors
    /// The reason why there is no answer, with the remedy. The batch may still be written.
    pub async fn write(
        &self,
        id: TopicPartitionId,
        leader: NodeId,
        listener: &str,
        batch: &Bytes,
        timeout_ms: u16,
    ) -> Result<ErrorCode, String> {
        let timeout = Duration::from_millis(timeout_ms.into());
        if leader == self.replicas.node() {
            return Ok(match self.append(id, batch) {
                Ok(ticket) => Ticket::wait_all(&[ticket], timeout).await[0],
                Err(error) => error,
            });
        }
        let image = self.replicas.image();
        let Some(known) = image.topic_by_id(id.topic) else { return Ok(ErrorCode::UNKNOWN_TOPIC_ID) };
        let peer = self.connections.to_broker(&image, leader, listener);
        let peer = peer.ok_or_else(|| format!("broker {leader} has no listener {listener}. Add it"))?;
        let request = |version: i16| {
            let partition =
                PartitionProduceData::default().with_index(id.partition).with_records(Some(batch.clone()));
            let topic = TopicProduceData::default().with_partition_data(vec![partition]);
            let topic = if version >= TOPIC_ID_VERSION {
                topic.with_topic_id(id.topic.0)
            } else {
                topic.with_name(TopicName(wire(&known.name)))
            };
            ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(timeout_ms.into())
                .with_topic_data(vec![topic])
        };
        let answer =
            peer.ask_within::<ProduceRequest>(2 * timeout, OLDEST_VERSION..=TOPIC_ID_VERSION, request).await;
        let (_, response) =
            answer.map_err(|error| format!("broker {leader} did not answer ({error}). Check that broker"))?;
        let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
        Ok(result.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |result| ErrorCode(result.error_code)))
    }

    fn append(&self, id: TopicPartitionId, batch: &Bytes) -> Result<Ticket, ErrorCode> {
        let replica = self.replicas.by_id(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let options = AppendOptions {
            acks: -1,
            origin: Origin::Client,
            version: TOPIC_ID_VERSION,
            frame: None,
            leader_epoch: None,
        };
        let appended = block_in_place(|| self.replicas.append(&replica, batch, &options));
        appended.map(|appended| appended.ticket).map_err(|refusal| refusal.code)
    }
}
