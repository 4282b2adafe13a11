//! The high watermarks of partitions, from their leaders. The lag of share groups needs them (KIP-1226).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::join_all;
use ottla_codec::messages::{
    BrokerId, ListOffsetsRequest, ListOffsetsResponse, TopicName,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use ottla_metadata::Image;
use ottla_net::peer::Connections;
use ottla_replica_manager::{Isolation, OffsetQuery, ReplicaManager};
use ottla_types::{ErrorCode, NodeId, Offset, TopicPartitionId};

use crate::{Services, coordinators::modern::grouped, text::wire};

/// The timestamp with which ListOffsets asks for the end of a log.
const LATEST: i64 = -1;

/// The high watermark of each partition, or the reason why it is unknown.
pub(crate) type Ends = BTreeMap<TopicPartitionId, Result<Offset, ErrorCode>>;

/// Asks this broker's replicas, or sends ListOffsets to other brokers.
pub(crate) struct LogEnds {
    replicas: Arc<ReplicaManager>,
    /// The inter-broker listener.
    listener: String,
    connections: Connections<NodeId>,
}

impl LogEnds {
    /// The first request to a broker opens the connection.
    pub(crate) fn new(services: &Services) -> Self {
        let listener = services.config.listeners.to_brokers.clone();
        let connections = Connections::new(services.peers.clone(), 0);
        Self { replicas: services.replicas.clone(), listener, connections }
    }

    /// Returns an entry for each partition. Each other leader gets one request, which is not repeated.
    pub(crate) async fn of(&self, image: &Image, partitions: BTreeSet<TopicPartitionId>) -> Ends {
        let mut ends = Ends::new();
        let mut by_leader: BTreeMap<NodeId, Vec<TopicPartitionId>> = BTreeMap::new();
        for id in partitions {
            let end = match image.partition_by_id(id.topic, id.partition) {
                Some(partition) if partition.leader == self.replicas.node() => self.here(id),
                Some(partition) if partition.has_leader() => {
                    by_leader.entry(partition.leader).or_default().push(id);
                    // The leader's answer replaces this error.
                    Err(ErrorCode::NETWORK_EXCEPTION)
                }
                _ => Err(ErrorCode::LEADER_NOT_AVAILABLE),
            };
            ends.insert(id, end);
        }
        let mut asked = Vec::new();
        for (leader, partitions) in by_leader {
            let peer = self.connections.to_broker(image, leader, &self.listener);
            let request = request(image, &partitions);
            asked.push(async move { peer?.ask::<ListOffsetsRequest>(1..=11, |_| request).await.ok() });
        }
        for (_, response) in join_all(asked).await.into_iter().flatten() {
            take_answers(&mut ends, image, &response);
        }
        ends
    }

    fn here(&self, id: TopicPartitionId) -> Result<Offset, ErrorCode> {
        let replica = self.replicas.by_id(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(replica.list_offset(OffsetQuery::Latest, Isolation::Uncommitted, -1)?.offset)
    }
}

/// Returns the request of a consumer. Replicas would get the log end offsets instead.
fn request(image: &Image, partitions: &[TopicPartitionId]) -> ListOffsetsRequest {
    let latest = |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(LATEST);
    let topics = grouped(partitions.iter().map(|id| (id.topic, id.partition))).into_iter();
    let topics = topics.filter_map(|(id, indexes)| {
        let topic = ListOffsetsTopic::default().with_name(TopicName(wire(&image.topic_by_id(id)?.name)));
        Some(topic.with_partitions(indexes.into_iter().map(latest).collect()))
    });
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect())
}

/// Replaces the entries of the partitions that a response has.
fn take_answers(ends: &mut Ends, image: &Image, response: &ListOffsetsResponse) {
    for answers in &response.topics {
        let Some(topic) = image.topic(&answers.name) else { continue };
        for answer in &answers.partitions {
            let id = TopicPartitionId { topic: topic.id, partition: answer.partition_index };
            let code = ErrorCode(answer.error_code);
            ends.entry(id).and_modify(|end| *end = if code.is_ok() { Ok(answer.offset) } else { Err(code) });
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::list_offsets_response::{
        ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
    };

    use super::*;
    use crate::testing::{image_with_topics, topic_partition};

    #[test]
    fn keeps_the_error_when_a_leader_omits_a_partition() {
        let image = image_with_topics(&["t"], 4);
        let ids = [0, 1, 2].map(|index| topic_partition(1, index));
        let sent = request(&image, &ids);
        assert_eq!((sent.replica_id.0, sent.topics[0].partitions.len()), (-1, 3));
        let answer = |index, code| {
            let answer = ListOffsetsPartitionResponse::default().with_partition_index(index);
            answer.with_error_code(code).with_offset(9)
        };
        let topic = ListOffsetsTopicResponse::default()
            .with_name(sent.topics[0].name.clone())
            .with_partitions(vec![answer(0, 0), answer(1, 6), answer(3, 0)]);
        let lost = Err(ErrorCode::NETWORK_EXCEPTION);
        let mut ends = Ends::from(ids.map(|id| (id, lost)));
        take_answers(&mut ends, &image, &ListOffsetsResponse::default().with_topics(vec![topic]));
        assert_eq!(
            ends.into_values().collect::<Vec<_>>(),
            [Ok(9), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER), lost]
        );
    }
}
