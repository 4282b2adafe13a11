//! `--reset-offsets` and `--delete-offsets`.

use ottla_client::Client;
use ottla_types::{ErrorCode, TopicPartition};

use super::{STREAMS, delete::internal_topics};
use crate::{
    Console, Exception, Exit, ParsedOptions, Result, console,
    group_tools::{
        delete_offsets, print_error,
        reset::{Offsets, Reset, check_partitions, is_inactive, selected_partitions, show},
    },
    java,
    table::Width,
};

pub(super) async fn delete(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let id = options.value("group")?.unwrap_or_default();
    if !options.has("all-input-topics") {
        return delete_offsets(client, id, &options.values("input-topic"), console).await;
    }
    let partitions = committed_inputs(client, id).await?;
    let values: Vec<String> = partitions.iter().map(|at| format!("{}:{}", at.topic, at.partition)).collect();
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    delete_offsets(client, id, &values, console).await
}

/// Resets the offsets of each selected group that has no members. With `--execute`, it then deletes the
/// internal topics that the options select.
pub(super) async fn reset(
    client: &Client,
    options: &ParsedOptions,
    console: &mut Console,
) -> Result<(), Exit> {
    let mut resets = Vec::new();
    for id in java::map_order(STREAMS.ids(client, options).await?, |id| id) {
        let state = client.streams_group(&id).await.map(|group| group.state).map_err(Exception::from);
        let exists = state.is_ok();
        let mut offsets = Offsets::new();
        if is_inactive(&id, state, console)? {
            let partitions = scope(client, options, &id, console).await?;
            offsets = Reset { client, options, id: &id, partitions: &partitions, console }.run().await?;
            if exists && options.has("execute") {
                delete_topics(client, options, &id, console).await;
            }
        }
        resets.push((id, offsets));
    }
    show(&resets, options, [30, 30, 10, 15].map(Width::Fixed), console);
    Ok(())
}

/// Returns the partitions of source topics for which the group has offsets.
async fn committed_inputs(client: &Client, id: &str) -> Result<Vec<TopicPartition>> {
    let group = client.streams_group(id).await.map_err(Exception::unchecked)?;
    let committed = client.committed(id).await.map_err(Exception::unchecked)?;
    Ok(committed.into_keys().filter(|at| group.has_input(&at.topic)).collect())
}

/// Returns the partitions that `--all-input-topics` and `--input-topic` select. If the group has no committed
/// offset for one of them, it prints an error and returns an empty list.
async fn scope(
    client: &Client,
    options: &ParsedOptions,
    id: &str,
    console: &mut Console,
) -> Result<Vec<TopicPartition>, Exit> {
    if options.has("all-input-topics") {
        return Ok(committed_inputs(client, id).await?);
    }
    let partitions = selected_partitions(client, options, "input-topic").await?;
    check_partitions(client, &partitions).await?;
    let committed = client.committed(id).await.map_err(Exception::unchecked)?;
    if partitions.iter().all(|at| committed.contains_key(at)) {
        return Ok(partitions);
    }
    print_error(console, format_args!("One or more topics are not part of the group '{id}'."));
    Ok(Vec::new())
}

/// Deletes the internal topics that the options select. A failure is only printed.
async fn delete_topics(client: &Client, options: &ParsedOptions, id: &str, console: &mut Console) {
    let topics = match options.has("delete-all-internal-topics") {
        true => internal_topics(client, id, console).await,
        false => options.values("delete-internal-topic").into_iter().map(str::to_owned).collect(),
    };
    if topics.is_empty() {
        return;
    }
    let error = match client.delete_topics(&topics).await {
        Ok(failed) => failed.into_iter().next().map(|(_, error)| error),
        Err(error) => Some(error),
    };
    let Some(error) = error.map(Exception::from_future) else { return };
    let failed = format!("Deleting internal topics for group '{id}' failed");
    if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        print_error(console, format_args!("{failed} because the topics do not exist."));
    } else {
        print_error(console, format_args!("{failed} due to {error}"));
        console::error(&error.trace());
    }
}
