//! Queries the group coordinators for the share groups that use the partitions that this broker leads.

use std::{collections::BTreeSet, iter, sync::Arc, time::Duration};

use futures::future::join_all;
use ottla_codec::messages::{
    DescribeShareGroupOffsetsRequest, ListGroupsRequest,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup,
};
use ottla_coordinator_manager::groups::{ListGroups, share::InitializedPartitions};
use ottla_net::peer::Connections;
use ottla_share_state::ShareKey;
use ottla_types::{NodeId, OFFSETS_TOPIC, TopicId, TopicPartitionId};
use tokio::time::timeout;

use crate::Deliveries;

/// The type of the groups, in ListGroups.
const SHARE: &str = "share";
/// Maximum number of groups in one request.
const GROUPS: usize = 32;
/// Timeout for this broker's own coordinators, after which the list counts as incomplete.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct GroupFinder<'a> {
    deliveries: &'a Deliveries,
    connections: Connections<NodeId>,
}

impl<'a> GroupFinder<'a> {
    pub(super) fn new(deliveries: &'a Deliveries) -> Self {
        // With 0, the connections keep no response buffers between requests.
        Self { deliveries, connections: Connections::new(deliveries.dependencies.peers.clone(), 0) }
    }

    /// Adds the share partitions that this broker leads. Returns false if some may be missing.
    pub(super) async fn add_keys(&self, keys: &mut BTreeSet<ShareKey>) -> bool {
        let image = self.deliveries.dependencies.replicas.image();
        let Some(topic) = image.topic(OFFSETS_TOPIC) else { return true };
        let shards = (0..topic.partition_count()).filter_map(|index| topic.partition(index));
        let coordinators: BTreeSet<NodeId> = shards.map(|shard| shard.leader).collect();
        let results = join_all(coordinators.into_iter().map(|broker| self.query(broker))).await;
        let is_complete = results.iter().all(|(_, is_complete)| *is_complete);
        keys.extend(results.into_iter().flat_map(|(found, _)| found));
        is_complete
    }

    /// Returns the share partitions of one coordinator's groups, and whether the list is complete.
    async fn query(&self, broker: NodeId) -> (Vec<ShareKey>, bool) {
        let mut keys = Vec::new();
        let completeness = if broker == self.deliveries.dependencies.replicas.config().node_id {
            timeout(TIMEOUT, self.query_local(&mut keys)).await.ok().flatten()
        } else {
            self.query_peer(broker, &mut keys).await
        };
        (keys, completeness == Some(true))
    }

    /// Queries this broker's own coordinators. Returns whether the list is complete, or `None` if a query
    /// failed.
    async fn query_local(&self, keys: &mut Vec<ShareKey>) -> Option<bool> {
        let groups = &self.deliveries.dependencies.groups;
        let listing = groups.list(ListGroups::new(iter::empty(), iter::once(SHARE))).await;
        for listed in listing.groups {
            let id = listed.group_id;
            for (topic, state) in
                groups.submit(&id, InitializedPartitions(id.clone())).outcome().await.ok()?
            {
                keys.extend(
                    state.partitions.iter().filter_map(|index| self.key_if_leader(&id, topic, *index)),
                );
            }
            ottla_service::yield_now().await;
        }
        Some(listing.error.is_ok())
    }

    /// Like [`query_local`](Self::query_local), but for another broker, using ListGroups and
    /// DescribeShareGroupOffsets.
    async fn query_peer(&self, broker: NodeId, keys: &mut Vec<ShareKey>) -> Option<bool> {
        let replicas = &self.deliveries.dependencies.replicas;
        let peer =
            self.connections.to_broker(&replicas.image(), broker, &replicas.config().listeners.to_brokers)?;
        let request = ListGroupsRequest::default().with_types_filter(vec![SHARE.into()]);
        let (_, listing) = peer.request::<ListGroupsRequest>(5..=5, |_| request).await.ok()?;
        let mut is_complete = listing.error_code == 0;
        for chunk in listing.groups.chunks(GROUPS) {
            let all_topics = DescribeShareGroupOffsetsRequestGroup::default().with_topics(None);
            let groups =
                chunk.iter().map(|it| all_topics.clone().with_group_id(it.group_id.clone())).collect();
            let request = DescribeShareGroupOffsetsRequest::default().with_groups(groups);
            let (_, response) =
                peer.request::<DescribeShareGroupOffsetsRequest>(0..=0, |_| request).await.ok()?;
            for group in response.groups {
                is_complete &= group.error_code == 0;
                let id = Arc::from(group.group_id.as_str());
                for topic in group.topics {
                    let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
                    keys.extend(
                        indexes.filter_map(|index| self.key_if_leader(&id, TopicId(topic.topic_id), index)),
                    );
                }
            }
        }
        Some(is_complete)
    }

    /// Returns the share partition's key if this broker leads the partition.
    fn key_if_leader(&self, group: &Arc<str>, topic: TopicId, partition: i32) -> Option<ShareKey> {
        let partition = TopicPartitionId { topic, partition };
        self.deliveries.leader(partition).is_ok().then(|| ShareKey { group: group.clone(), partition })
    }
}
