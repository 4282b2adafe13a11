//! Takes a snapshot of a cluster with Kafka's admin requests.

mod brokers;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use ottla_balancer_core::{Broker, Cluster, Partition, Replica, ThrottledReplicas, Topic};
use ottla_client::{Client, ConfigScope, Error, Node, Reassignment, Resource};
use ottla_types::{CollectTree as _, ErrorCode, TopicPartition};

const MIN_IN_SYNC: &str = "min.insync.replicas";
/// Number of topics in one request for their configurations.
const TOPICS_PER_REQUEST: usize = 1000;
/// Maximum number of unknown topics for which one snapshot checks whether a permission is missing.
const UNKNOWN_TOPICS: usize = 8;

type Reassignments = BTreeMap<TopicPartition, Reassignment>;

/// A snapshot of a cluster.
#[derive(Clone, Debug)]
pub struct BalancerSnapshot {
    /// Id of the cluster.
    pub id: String,
    /// The registered brokers.
    pub nodes: Vec<Node>,
    /// Brokers and partitions. The traffic is 0.
    pub cluster: Cluster,
}

impl BalancerSnapshot {
    /// Queries the active controller and all brokers. A broker that does not respond counts as down.
    ///
    /// # Errors
    /// No broker or no active controller answers, or the user lacks a permission.
    pub async fn take(client: &Client) -> Result<Self, Error> {
        // Reassignments are listed before and after the metadata is read, because the metadata may show both
        // the old and the new replicas of a move that starts or ends between the requests.
        let mut moves = client.reassignments().await?;
        let topics = client.topics().await?;
        moves.extend(client.reassignments().await?);
        Self::complete(client, topics, &moves).await
    }

    /// Like [`take`](Self::take), but queries only brokers. Running moves then look like additional replicas.
    ///
    /// # Errors
    /// No broker answers, or the user lacks a permission.
    pub async fn without_controller(client: &Client) -> Result<Self, Error> {
        Self::complete(client, client.topics().await?, &Reassignments::new()).await
    }

    /// Builds the snapshot from topic metadata and reassignments, by querying configs and log directories.
    async fn complete(
        client: &Client,
        topics: Vec<ottla_client::Topic>,
        moves: &Reassignments,
    ) -> Result<Self, Error> {
        let ottla_client::Cluster { id, nodes, .. } = client.cluster_with_fenced().await?;
        let names: BTreeSet<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let mut cluster =
            Cluster { brokers: Vec::new(), topics: topics_with_configs(client, topics, moves).await? };
        let mut brokers = BTreeMap::new();
        let mut unknown = BTreeSet::new();
        for (broker, logs) in
            try_join_all(nodes.iter().map(|node| brokers::query_broker(client, node))).await?
        {
            unknown.extend(brokers::add_logs(&mut cluster.topics, broker.id, &logs));
            brokers.insert(broker.id, broker);
        }
        for partition in cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            // A partition's size is that of its leader's log, or of its largest replica if the leader has not
            // reported one.
            let sizes = || partition.replicas.iter().map(|replica| replica.bytes);
            let leader_replica = partition.replica(partition.leader).filter(|leader| leader.dir.is_some());
            partition.bytes =
                leader_replica.map(|leader| leader.bytes).or_else(|| sizes().max()).unwrap_or(0);
            for id in partition.brokers() {
                brokers.entry(id).or_insert_with(|| Broker { id, ..Broker::default() });
            }
        }
        cluster.brokers = brokers.into_values().collect();
        check_visible(client, unknown.difference(&names)).await?;
        let mut snapshot = Self { id, nodes, cluster };
        if snapshot.unresponsive_brokers().next().is_some() {
            snapshot.refresh_isrs(&client.topics().await?);
        }
        Ok(snapshot)
    }

    /// Refreshes the ISRs from newer metadata. They may have changed while waiting for an unresponsive
    /// broker, and they determine whether a move may be cancelled.
    fn refresh_isrs(&mut self, newer: &[ottla_client::Topic]) {
        let newer: BTreeMap<_, _> = newer.iter().map(|topic| (topic.id, &topic.partitions)).collect_tree();
        for topic in &mut self.cluster.topics {
            let Some(newer) = newer.get(&topic.id) else { continue };
            for (partition, newer) in topic.partitions.iter_mut().zip(*newer) {
                partition.replicas.iter_mut().for_each(|it| it.in_sync = newer.isr.contains(&it.broker));
            }
        }
    }

    /// Returns the brokers that do not respond although the controller has not fenced them. They may have
    /// just died, or be unreachable only from this client.
    pub fn unresponsive_brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.fenced && !self.cluster.is_running(node.id))
    }

    /// Finds a registered broker.
    #[must_use]
    pub fn node(&self, id: ottla_types::NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

/// Combines topics with their configs and reassignments. Omits topics that were deleted in the meantime.
async fn topics_with_configs(
    client: &Client,
    topics: Vec<ottla_client::Topic>,
    moves: &Reassignments,
) -> Result<Vec<Topic>, Error> {
    let keys = [MIN_IN_SYNC, ThrottledReplicas::KEYS[0], ThrottledReplicas::KEYS[1]];
    let mut result = Vec::with_capacity(topics.len());
    for chunk in topics.chunks(TOPICS_PER_REQUEST) {
        let resources: Vec<_> =
            chunk.iter().map(|topic| Resource::new(ConfigScope::Topic, &topic.name)).collect();
        // `false`: without synonyms.
        for (topic, config) in
            chunk.iter().zip(client.describe_configs(&resources, Some(&keys), false).await?)
        {
            let config = match config {
                Err(error) if error.code() == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => continue,
                config => config?,
            };
            let mut at = TopicPartition::new(topic.name.as_str(), 0);
            let partitions = topic.partitions.iter().map(|metadata| {
                at.partition = metadata.index;
                partition(metadata, moves.get(&at))
            });
            result.push(Topic {
                partitions: partitions.collect(),
                name: at.topic,
                id: topic.id,
                min_in_sync: config.value(MIN_IN_SYNC).and_then(|text| text.parse().ok()).unwrap_or(1),
                throttled: ThrottledReplicas(
                    ThrottledReplicas::KEYS.map(|key| config.value(key).unwrap_or("").to_owned()),
                ),
            });
        }
    }
    Ok(result)
}

fn partition(metadata: &ottla_client::Partition, moving: Option<&Reassignment>) -> Partition {
    let replica = |&broker| Replica { broker, in_sync: metadata.isr.contains(&broker), ..Replica::default() };
    Partition {
        index: metadata.index,
        leader: metadata.leader,
        replicas: moving.map_or(&metadata.replicas, |moving| &moving.replicas).iter().map(replica).collect(),
        adding: moving.map(|moving| moving.adding.clone()).unwrap_or_default(),
        removing: moving.map(|moving| moving.removing.clone()).unwrap_or_default(),
        ..Partition::default()
    }
}

/// Fails if ACLs hide one of these topics, for which brokers have logs. Otherwise a broker could look empty
/// although it is not.
async fn check_visible(client: &Client, names: impl Iterator<Item = &String>) -> Result<(), Error> {
    let requests =
        names.take(UNKNOWN_TOPICS).map(|name| client.describe_topics(std::slice::from_ref(name), 1));
    let mut errors = join_all(requests).await.into_iter().filter_map(Result::err);
    errors.find(|error| error.code() == ErrorCode::TOPIC_AUTHORIZATION_FAILED).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use ottla_types::TopicId;

    use super::*;

    #[test]
    fn takes_in_sync_sets_only_when_topic_is_the_same() {
        let metadata = |id: u8, isr: &[i32]| {
            let replicas = vec![1, 2];
            let isr = isr.to_vec();
            let one = ottla_client::Partition {
                index: 0,
                leader: 1,
                replicas,
                isr,
                elr: None,
                last_known_elr: None,
            };
            let id = format!("{id}AAAAAAAAAAAAAAAAAAAAA").parse::<TopicId>().expect("an id");
            ottla_client::Topic { name: "a".into(), id, internal: false, partitions: vec![one] }
        };
        let to_snapshot_topic = |topic: ottla_client::Topic| Topic {
            partitions: vec![partition(&topic.partitions[0], None)],
            name: topic.name.into(),
            id: topic.id,
            min_in_sync: 2,
            throttled: ThrottledReplicas::default(),
        };
        let cluster = Cluster {
            brokers: Vec::new(),
            topics: [metadata(1, &[1, 2]), metadata(2, &[1, 2])].map(to_snapshot_topic).into(),
        };
        let mut snapshot = BalancerSnapshot { id: String::new(), nodes: Vec::new(), cluster };
        snapshot.refresh_isrs(&[metadata(3, &[1]), metadata(1, &[2])]);
        let replicas = snapshot.cluster.partitions().flat_map(|(_, partition)| &partition.replicas);
        assert_eq!(replicas.map(|it| it.in_sync).collect::<Vec<_>>(), [false, true, true, true]);
    }
}
