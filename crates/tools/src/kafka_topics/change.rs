//! `--create`, `--alter` and `--delete`.

use ottla_client::{Client, topic_name};
use ottla_codec::messages::{
    create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic},
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic},
};
use ottla_config::{Scope, table, validate_topic_override};
use ottla_types::{ErrorCode, NodeId};

use super::{ensure_found, selected};
use crate::{Console, Exception, ParsedOptions, Result, exception::failed, java};

/// Milliseconds that the controller may take for a change.
const TIMEOUT: i32 = 30_000;

pub(super) async fn create(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let name = options.value("topic")?.unwrap_or_default();
    let topic = new_topic(options, name)?;
    if name.contains(['.', '_']) {
        console.line(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could \
             collide. To avoid issues it is best to use either, but not both.",
        );
    }
    if name.is_empty() {
        let text = format!("The given topic name '{name}' cannot be represented in a request.");
        return Err(Exception::from_code(ErrorCode::INVALID_TOPIC_EXCEPTION, Some(&text)));
    }
    match client.create_topic(topic, TIMEOUT).await.map_err(Exception::from) {
        Ok(()) => console.line(format_args!("Created topic {name}.")),
        Err(error) if error.code == ErrorCode::TOPIC_ALREADY_EXISTS && options.has("if-not-exists") => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Builds the topic for CreateTopics. A missing partition count or replication factor is sent as -1, which
/// selects the brokers' default.
fn new_topic(options: &ParsedOptions, name: &str) -> Result<CreatableTopic> {
    let partitions: Option<i32> = options.number("partitions")?;
    let factor: Option<i32> = options.number("replication-factor")?;
    let assignments = assignments(options)?;
    let configs = configs(&options.values("config"))?;
    if factor.is_some_and(|factor| !(1..=i32::from(i16::MAX)).contains(&factor)) {
        return Err(Exception::illegal_argument(
            "The replication factor must be between 1 and 32767 inclusive",
        ));
    }
    if partitions.is_some_and(|partitions| partitions < 1) {
        return Err(Exception::illegal_argument("The partitions must be greater than 0"));
    }
    let assignments = (0..).zip(assignments).map(|(index, brokers)| {
        let brokers = brokers.into_iter().map(Into::into).collect();
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(brokers)
    });
    let factor = factor.and_then(|factor| i16::try_from(factor).ok()).unwrap_or(-1);
    let topic = ottla_client::new_topic(name, partitions.unwrap_or(-1), factor, &configs);
    Ok(topic.with_assignments(assignments.collect()))
}

/// Parses the values of `--config`. If a key is repeated, its last value wins.
fn configs(values: &[&str]) -> Result<Vec<(String, String)>> {
    let mut configs: Vec<(String, String)> = Vec::new();
    for value in values {
        let [key, value] = java::split(value, '=')[..] else {
            return Err(Exception::illegal_argument(
                "requirement failed: Invalid topic config: all configs to be added must be in the format \
                 \"key=val\".",
            ));
        };
        let key = key.trim();
        let value = value.trim();
        validate_topic_override(key, value).map_err(|text| {
            match table::find(Scope::Topic, key).is_none() {
                true => {
                    crate::hints::suggest_key(key, table::nearest(Scope::Topic, key));
                    Exception::from_code(ErrorCode::INVALID_CONFIG, Some(&text))
                }
                false => Exception::new("org.apache.kafka.common.config.ConfigException", text),
            }
        })?;
        configs.retain(|(known, _)| known != key);
        configs.push((key.into(), value.into()));
    }
    Ok(configs)
}

/// Parses `--replica-assignment`: the brokers of each partition.
fn assignments(options: &ParsedOptions) -> Result<Vec<Vec<NodeId>>> {
    let Some(text) = options.value("replica-assignment")?.filter(|text| !text.is_empty()) else {
        return Ok(Vec::new());
    };
    let mut all: Vec<Vec<NodeId>> = Vec::new();
    for (index, partition) in java::split(text, ',').into_iter().enumerate() {
        let parse = |id: &str| java::parse_int(id.trim());
        let brokers = java::split(partition, ':').into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let mut duplicates: Vec<NodeId> = Vec::new();
        for (at, id) in brokers.iter().enumerate() {
            if brokers[..at].contains(id) && !duplicates.contains(id) {
                duplicates.push(*id);
            }
        }
        if !duplicates.is_empty() {
            let duplicates = java::join(&duplicates, ",");
            return Err(failed(format!(
                "Partition replica lists may not contain duplicate entries: {duplicates}"
            )));
        }
        if all.first().is_some_and(|first| first.len() != brokers.len()) {
            return Err(Exception::new(
                "org.apache.kafka.tools.AdminOperationException",
                format!("Partition {index} has different replication factor: {brokers:?}"),
            ));
        }
        all.push(brokers);
    }
    Ok(all)
}

/// Increases the partition count of the selected topics.
pub(super) async fn alter(client: &Client, options: &ParsedOptions) -> Result<()> {
    let count: i32 = options.number("partitions")?.unwrap_or_default();
    let assignments = assignments(options)?;
    configs(&options.values("config"))?;
    let topics = selected(client, options).await?;
    ensure_found(options, !topics.is_empty())?;
    if topics.is_empty() {
        return Ok(());
    }
    let topics = topics.into_iter().map(|topic| {
        // The assignment also lists the existing partitions, so skip them.
        let new = assignments.iter().skip(topic.partitions.len()).map(|brokers| {
            let brokers = brokers.iter().map(|id| (*id).into()).collect();
            CreatePartitionsAssignment::default().with_broker_ids(brokers)
        });
        CreatePartitionsTopic::default()
            .with_name(topic_name(&topic.name))
            .with_count(count)
            .with_assignments((!assignments.is_empty()).then(|| new.collect()))
    });
    Ok(client.create_partitions(topics.collect(), TIMEOUT).await?)
}

pub(super) async fn delete(client: &Client, options: &ParsedOptions) -> Result<()> {
    let topics = selected(client, options).await?;
    ensure_found(options, !topics.is_empty())?;
    if topics.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    client.delete_topics(&names).await?.into_iter().next().map_or(Ok(()), |(_, error)| Err(error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_configs_as_kafka_does() {
        let pairs = configs(&["flush.ms = 1", "retention.ms=2", "flush.ms=3"]).expect("valid");
        assert_eq!(pairs, [("retention.ms".into(), "2".into()), ("flush.ms".into(), "3".into())]);
        for wrong in ["flush.ms", "flush.ms=", "flush.ms=1=2", "flush.ms=x", "flush=1"] {
            assert!(configs(&[wrong]).is_err(), "{wrong}");
        }
    }
}
