//! `ottla topic list` and `ottla topic describe`.

use anyhow::Result;
use ottla_client::{Client, ConfigScope, Partition, Resource, Topic};
use ottla_config::{ConfigSource, units};
use ottla_gatherer::contents::OffsetRanges;
use ottla_types::{SharedSort as _, TopicPartition, is_protected_topic};
use serde_json::{Map, json};

use super::existing;
use crate::commands::{Output, count};

pub(super) async fn list(client: &Client, with_internal: bool, output: &mut Output) -> Result<u8> {
    let mut topics = client.topics().await?;
    topics.retain(|topic| with_internal || !(topic.internal || is_protected_topic(&topic.name)));
    let object = |topic: &Topic| {
        let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min();
        json!({ "topic": topic.name, "partition_count": topic.partitions.len(), "replication_factor": replicas })
    };
    output.list(&["topic", "partition_count", "replication_factor"], topics.iter().map(object).collect())
}

pub(super) async fn run(client: &Client, name: &str, all_configs: bool, output: &mut Output) -> Result<u8> {
    let topic = existing(client, name).await?;
    let resource = [Resource::new(ConfigScope::Topic, name)];
    let (contents, config) =
        futures::join!(OffsetRanges::of(client, [&topic]), client.configs(&resource, false));
    let partition = |one: &Partition| {
        let log = contents.ranges.get(&TopicPartition::new(name, one.index));
        json!({
            "partition": one.index, "leader": (one.leader >= 0).then_some(one.leader), "replicas": one.replicas,
            "isr": one.isr, "start_offset": log.map(|log| log.start), "end_offset": log.map(|log| log.end),
        })
    };
    let partitions = Vec::from_iter(topic.partitions.iter().map(partition));
    output.line(format_args!(
        "Topic {name} has {} and {}.",
        count(partitions.len(), "partition"),
        contents.records()
    ));
    output.section(&["partition", "leader", "replicas", "isr", "start_offset", "end_offset"], &partitions);
    // Reading the settings needs a permission that consumers and producers usually lack.
    let config =
        config.inspect_err(|error| output.line_now(format_args!("\nThe settings are unknown: {error}.")));
    let mut entries = config.iter().flatten().flat_map(|config| &config.0).collect::<Vec<_>>();
    entries.retain(|entry| all_configs || entry.config_source == ConfigSource::DynamicTopic as i8);
    entries.shared_sort_by_key(|entry| entry.name.to_string());
    let mut configs = Map::new();
    let mut rows = Vec::new();
    for entry in entries {
        let value = entry.value.as_deref();
        let with_unit = value.and_then(|value| units::with_unit(&entry.name, value));
        rows.push(json!({ "config": entry.name.as_str(), "value": value, "meaning": with_unit }));
        configs.insert(entry.name.to_string(), json!(value));
    }
    output.section(&["config", "value", "meaning"], &rows);
    let configs = config.is_ok().then_some(configs);
    let id = topic.id.to_string();
    output.print_json(
        || json!({ "topic": name, "topic_id": id, "partitions": partitions, "configs": configs }),
    );
    Ok(0)
}
