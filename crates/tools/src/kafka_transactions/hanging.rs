//! `kafka-transactions find-hanging` (KIP-664): finds transactions that are open in a partition, but that no
//! coordinator will end.
//!
//! Such a transaction holds back the last stable offset, which blocks `read_committed` consumers. The search
//! has two steps:
//!
//! 1. Ask the brokers for the producers of each partition, and keep those that have an open transaction and
//!    have not written for longer than `--max-transaction-timeout`.
//! 2. Ask the coordinators about these producers. A transaction hangs unless a coordinator has a transaction
//!    of the same producer id that includes the partition.

use std::collections::BTreeSet;

use ottla_client::{Client, OpenTransaction, Topic, TransactionFilter, is_overdue};
use ottla_types::{ErrorCode, TopicPartition};

use super::{now, number, refused};
use crate::{Console, Exception, Exit, subcommands::ParsedCommand, table::Table};

/// Milliseconds per minute.
const MINUTE: i64 = 60_000;
/// Maximum number of partitions in one request.
const BATCH: usize = 500;

/// Prints the hanging transactions. It first asks the partitions for overdue open transactions, and then
/// checks these against their coordinators.
pub(super) async fn find(
    client: &Client,
    command: &ParsedCommand,
    console: &mut Console,
) -> Result<(), Exit> {
    let broker = number(command, "broker-id")?;
    let topic = command.value("topic");
    if topic.is_none() && broker.is_none() {
        return Err(Exit::refused(
            "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search\n",
        ));
    }
    let partition: Option<i32> = number(command, "partition")?;
    if partition.is_some() && topic.is_none() {
        return Err(Exit::refused("The --partition argument requires --topic to be provided\n"));
    }
    let timeout = number::<i64>(command, "max-transaction-timeout")?.unwrap_or(15).saturating_mul(MINUTE);
    let searched = match (topic, partition) {
        (Some(topic), Some(partition)) => vec![TopicPartition::new(topic, partition)],
        _ => replicas(client, topic, broker).await?,
    };
    let mut open: Vec<OpenTransaction> = Vec::new();
    for chunk in searched.chunks(BATCH) {
        let states = client.producers(chunk, broker).await.map_err(|exception| {
            let broker = broker.map_or_else(|| "Optional.empty".to_owned(), |id| format!("Optional[{id}]"));
            let text =
                format!("Failed to describe producers for {} partitions on broker {broker}", chunk.len());
            refused(&text, exception)
        })?;
        let producers =
            states.into_iter().flat_map(|(at, all)| all.into_iter().map(move |one| (at.clone(), one)));
        open.extend(producers.filter(|(_, producer)| is_overdue(producer, now(), timeout)));
    }
    let mut table = Table::new(hanging(client, open).await?);
    table.fitted_column("Topic", |(at, _)| at.topic.to_string());
    table.fitted_column("Partition", |(at, _)| at.partition.to_string());
    table.fitted_column("ProducerId", |(_, it)| it.producer_id.0.to_string());
    table.fitted_column("ProducerEpoch", |(_, it)| it.producer_epoch.to_string());
    table.fitted_column("CoordinatorEpoch", |(_, it)| it.coordinator_epoch.max(-1).to_string());
    table.fitted_column("StartOffset", |(_, it)| it.current_txn_start_offset.to_string());
    table.fitted_column("LastTimestamp", |(_, it)| it.last_timestamp.to_string());
    table.fitted_column("Duration(min)", |(_, it)| ((now() - it.last_timestamp) / MINUTE).to_string());
    table.print_with_tabs(console);
    Ok(())
}

/// Returns the partitions of `topic`, or of all topics. If `broker` is given, returns only the partitions
/// that have a replica on it.
async fn replicas(
    client: &Client,
    topic: Option<&str>,
    broker: Option<i32>,
) -> Result<Vec<TopicPartition>, Exit> {
    let topics = client.topics().await.map_err(|exception| refused("Failed to list topics", exception))?;
    if topic.is_some_and(|name| !topics.iter().any(|topic| topic.name == name)) {
        let missing = Exception::from_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None);
        return Err(refused("Failed to describe 1 topics", missing));
    }
    let selected = topics.iter().filter(|one| topic.is_none_or(|topic| one.name == topic));
    let partitions = selected.flat_map(Topic::named_partitions);
    Ok(partitions
        .filter(|(_, it)| broker.is_none_or(|id| it.replicas.contains(&id)))
        .map(|it| it.0)
        .collect())
}

/// Returns the open transactions whose coordinator does not know that it must end them.
async fn hanging(client: &Client, mut open: Vec<OpenTransaction>) -> Result<Vec<OpenTransaction>, Exit> {
    if open.is_empty() {
        return Ok(open);
    }
    let producers: BTreeSet<i64> = open.iter().map(|(_, producer)| producer.producer_id.0).collect();
    let count = producers.len();
    let filter =
        TransactionFilter { producers: producers.into_iter().collect(), ..TransactionFilter::default() };
    let listed = client.transactions(&filter).await.map_err(|exception| {
        refused(&format!("Failed to list transactions for {count} producers"), exception)
    })?;
    let result = client.retain_hanging(&mut open, listed.iter().map(|(_, listing)| listing).collect()).await;
    result.map_err(|error| refused(&format!("Failed to describe {} transactions", listed.len()), error))?;
    Ok(open)
}
