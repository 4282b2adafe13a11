//! Looks up the high watermarks of partitions at their leaders, for the lag of share groups (KIP-1226).

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{Client, OffsetSpec};
use ottla_membership::broker_client;
use ottla_replica_manager::{Isolation, OffsetQuery};
use ottla_types::{NO_LEADER, Offset, TopicPartition};

use crate::{Services, prelude::*};

/// The offset of each partition, or the reason why it is unknown.
pub(crate) type PartitionOffsets = BTreeMap<TopicPartitionId, Result<Offset, ErrorCode>>;

/// Reads offsets from this broker's replicas, or sends ListOffsets to other brokers.
pub(crate) struct OffsetLookup {
    replicas: Arc<ReplicaManager>,
    client: Client,
}

impl OffsetLookup {
    /// Does not connect yet. The first request to a broker opens the connection.
    pub(crate) fn new(services: &Services) -> Self {
        let listener = &services.config.listeners.to_brokers;
        let client = broker_client(services.replicas.clone(), services.peers.clone(), listener);
        Self { replicas: services.replicas.clone(), client }
    }

    /// Returns an entry for each partition. Each remote leader gets one request, which is not retried.
    pub(crate) async fn high_watermarks(
        &self,
        image: &Image,
        partitions: BTreeSet<TopicPartitionId>,
    ) -> PartitionOffsets {
        let mut offsets = PartitionOffsets::new();
        let mut elsewhere = Vec::new();
        for id in partitions {
            let leader = image.partition_by_id(id.topic, id.partition).map_or(NO_LEADER, |it| it.leader);
            if leader == self.replicas.node() {
                offsets.insert(id, self.local_offset(id));
            } else if let Some(topic) = image.topic_by_id(id.topic) {
                elsewhere.push((TopicPartition::new(topic.name.clone(), id.partition), leader));
            } else {
                offsets.insert(id, Err(ErrorCode::LEADER_NOT_AVAILABLE));
            }
        }
        for (at, offset) in self.client.offsets_at(elsewhere, OffsetSpec::LATEST).await {
            let Some(topic) = image.topic(&at.topic) else { continue };
            offsets.insert(TopicPartitionId { topic: topic.id, partition: at.partition }, offset);
        }
        offsets
    }

    /// Reads an offset from this broker's replica, without checking the leader epoch (-1).
    fn local_offset(&self, id: TopicPartitionId) -> Result<Offset, ErrorCode> {
        let replica = self.replicas.by_id(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(replica.list_offset(OffsetQuery::Latest, Isolation::Uncommitted, -1)?.offset)
    }
}
