//! `--describe`: prints a summary line for each topic and a line for each partition. Options such as
//! `--under-replicated-partitions` restrict the output to the matching partitions.

use std::collections::BTreeMap;

use ottla_client::{Client, Config, ConfigScope, Destination, Partition, Reassignment, Resource, Topic};
use ottla_types::{ErrorCode, NodeId, TopicPartition, java_string_hash};

use super::{REPORTS, ensure_found, selected, topic_id};
use crate::{Console, Exception, ParsedOptions, Result, java};

/// Default of `--partition-size-limit-per-response`.
const PARTITIONS_PER_RESPONSE: i32 = 2000;

/// Replicas that are being added and removed, by topic and partition.
type Moves = BTreeMap<TopicPartition, Reassignment>;

pub(super) async fn describe(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let mut topics = describe_selected(client, options).await?;
    let source = current_broker_address(client).await?;
    let mut cluster = client.cluster().await?;
    let moves = moves(client).await?;
    if current_broker_address(client).await? != source {
        // The client has switched brokers between these requests. An Ottla broker that is isolated from the
        // cluster stops serving clients (it fences itself), and what it reported just before may be stale, so
        // fetch the metadata again.
        topics = describe_selected(client, options).await?;
        cluster = client.cluster().await?;
    }
    let resources: Vec<_> =
        topics.iter().map(|topic| Resource::new(ConfigScope::Topic, &*topic.name)).collect();
    let configs = client.configs(&resources, false).await?;
    let configs = configs.into_iter().map(|config| Config(java::map_order(config.0, |entry| &entry.name)));
    let live: Vec<NodeId> = cluster.nodes.iter().map(|node| node.id).collect();
    for (topic, config) in topics.iter().zip(configs) {
        show(&TopicView { options, topic, config: &config, live: &live, moves: &moves }, console);
    }
    Ok(())
}

/// Returns the host and port of the broker to which the client currently sends requests that any broker can
/// serve.
async fn current_broker_address(client: &Client) -> Result<Option<(String, u16)>> {
    Ok(client.peer(Destination::Any).await?.map(|peer| {
        let (host, port) = peer.address();
        (host.to_owned(), port)
    }))
}

/// Returns the selected topics in the order in which Kafka's tool prints them.
async fn describe_selected(client: &Client, options: &ParsedOptions) -> Result<Vec<Topic>> {
    if let Some(id) = topic_id(options)? {
        if client.topics().await?.iter().any(|topic| topic.id == id) {
            return Ok(vec![client.topic_by_id(id).await?]);
        }
        if options.has("if-exists") {
            return Ok(Vec::new());
        }
        return Err(Exception::illegal_argument(format!("TopicId '{id}' does not exist as expected")));
    }
    let names: Vec<String> = selected(client, options).await?.into_iter().map(|topic| topic.name).collect();
    ensure_found(options, !names.is_empty())?;
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let limit = options.number("partition-size-limit-per-response")?.unwrap_or(PARTITIONS_PER_RESPONSE);
    let mut topics = client.describe_topics(&names, limit).await?;
    // In Kafka's tool, the topics pass through three hash maps with these capacities, which determine their
    // order.
    for capacity in [names.len(), names.len() * 4 / 3 + 1, names.len()] {
        topics = java::hash_order(topics, capacity, |topic| java_string_hash(&topic.name));
    }
    Ok(topics)
}

/// Returns the reassignments in progress, or none if the user is not authorized to list them or the cluster
/// does not support it.
async fn moves(client: &Client) -> Result<Moves> {
    match client.reassignments().await.map_err(Exception::from) {
        Err(error)
            if [ErrorCode::UNSUPPORTED_VERSION, ErrorCode::CLUSTER_AUTHORIZATION_FAILED]
                .contains(&error.code) =>
        {
            Ok(Moves::new())
        }
        found => found,
    }
}

/// A topic with the context that determines which of its lines are printed.
struct TopicView<'a> {
    options: &'a ParsedOptions,
    topic: &'a Topic,
    config: &'a Config,
    live: &'a [NodeId],
    moves: &'a Moves,
}

fn show(view: &TopicView<'_>, console: &mut Console) {
    let TopicView { options, topic, config, .. } = view;
    let all = !REPORTS.iter().any(|report| options.has(report));
    let overrides = options.has("topics-with-overrides");
    if all && (!overrides || config.explicit_entries().next().is_some()) {
        console.line(view.headline());
    }
    if !overrides {
        for partition in &topic.partitions {
            if all || view.is_reported(partition) {
                console.line(view.line(partition));
            }
        }
    }
}

impl TopicView<'_> {
    fn headline(&self) -> String {
        let Topic { name, id, partitions, .. } = self.topic;
        let id = if id.is_zero() { String::new() } else { format!("\tTopicId: {id}") };
        let count = partitions.len();
        let factor = partitions.first().map_or(0, |first| self.replication_factor(first));
        let entries = self.config.explicit_entries();
        let configs = entries.map(|it| format!("{}={}", &*it.name, it.value.as_deref().unwrap_or("null")));
        let configs = java::join(configs, ",");
        format!("Topic: {name}{id}\tPartitionCount: {count}\tReplicationFactor: {factor}\tConfigs: {configs}")
    }

    fn line(&self, partition: &Partition) -> String {
        let joined = |ids: &[NodeId]| java::join(ids, ",");
        let optional = |ids: &Option<Vec<NodeId>>| ids.as_deref().map_or_else(|| "N/A".into(), joined);
        let Partition { index, replicas, isr, elr, last_known_elr, .. } = partition;
        let leader = self.leader(partition).map_or_else(|| "none".into(), |id| id.to_string());
        let reassignment = self.reassignment(partition).map_or_else(String::new, |reassignment| {
            let adding = joined(&reassignment.adding);
            let removing = joined(&reassignment.removing);
            format!("\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")
        });
        format!(
            "\tTopic: {}\tPartition: {index}\tLeader: {leader}\tReplicas: {}\tIsr: {}{reassignment}\tElr: {}\tLastKnownElr: {}",
            self.topic.name,
            joined(replicas),
            joined(isr),
            optional(elr),
            optional(last_known_elr),
        )
    }

    fn reassignment(&self, partition: &Partition) -> Option<&Reassignment> {
        self.moves.get(&TopicPartition::new(self.topic.name.as_str(), partition.index))
    }

    /// Returns the leader, if it is a live broker.
    fn leader(&self, partition: &Partition) -> Option<NodeId> {
        Some(partition.leader).filter(|leader| self.live.contains(leader))
    }

    /// Returns the number of replicas, without those that are being added.
    fn replication_factor(&self, partition: &Partition) -> usize {
        let changing = |reassignment: &&Reassignment| {
            let changed = reassignment.adding.iter().chain(&reassignment.removing);
            changed.into_iter().any(|id| partition.replicas.contains(id))
        };
        match self.reassignment(partition).filter(changing) {
            Some(reassignment) => {
                reassignment.replicas.len() - reassignment.adding.len().min(reassignment.replicas.len())
            }
            None => partition.replicas.len(),
        }
    }

    /// True if the partition matches one of the given [`REPORTS`] options.
    fn is_reported(&self, partition: &Partition) -> bool {
        let min = self.config.value("min.insync.replicas").and_then(|min| min.parse().ok()).unwrap_or(1);
        let in_sync = partition.isr.len();
        let no_leader = self.leader(partition).is_none();
        self.options.has("under-replicated-partitions") && self.replication_factor(partition) > in_sync
            || self.options.has("unavailable-partitions") && no_leader
            || self.options.has("under-min-isr-partitions") && (no_leader || in_sync < min)
            || self.options.has("at-min-isr-partitions") && in_sync == min
    }
}
