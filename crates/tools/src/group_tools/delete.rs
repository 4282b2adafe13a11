//! Implements `--delete-offsets`, and prints the results of `--delete`.

use ottla_client::Client;
use ottla_types::{ErrorCode, SharedSort as _, TopicPartition};

use super::{print_error, reset::partitions_of};
use crate::{
    Console, Exception, Result, java,
    table::{Table, Width},
};

/// Prints the outcome for each group that was to be deleted. `kind` is `consumer`, `share` or `streams`.
pub(crate) fn show_deleted(kind: &str, outcomes: &[(String, Result<()>)], console: &mut Console) {
    let deleted = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
    let deleted = java::join(deleted.map(|(id, _)| format!("'{id}'")), ", ");
    if outcomes.iter().all(|(_, outcome)| outcome.is_ok()) {
        // Kafka's tool for Streams groups prints the quotes even if there is no group.
        let deleted = if outcomes.is_empty() && kind == "streams" { "''" } else { &deleted };
        return console.line(format_args!("Deletion of requested {kind} groups ({deleted}) was successful."));
    }
    print_error(console, format_args!("Deletion of some {kind} groups failed:"));
    for (id, outcome) in outcomes {
        let Err(error) = outcome else { continue };
        console.line(format_args!("* Group '{id}' could not be deleted due to: {}", error.with_class_name()));
    }
    if !deleted.is_empty() {
        let end = if kind == "streams" { "." } else { "" };
        console.line(format_args!("\nThese {kind} groups were deleted successfully: {deleted}{end}"));
    }
}

/// Deletes offsets of a group and prints the outcome. Each of `topics` is `name` or `name:0,1`.
pub(crate) async fn delete_offsets(
    client: &Client,
    group: &str,
    topics: &[&str],
    console: &mut Console,
) -> Result<()> {
    let mut results: Vec<(TopicPartition, Option<Exception>)> = Vec::new();
    let mut partitions = Vec::new();
    for &topic in topics {
        match partitions_of(client, topic).await {
            Ok(topic_partitions) => partitions.extend(topic_partitions),
            Err(error) if error.code != ErrorCode::NONE => {
                results.push((TopicPartition::new(topic, -1), Some(error)));
            }
            Err(error) => return Err(error),
        }
    }
    partitions.shared_sort_by(Ord::cmp);
    partitions.dedup();
    let outcome = client.delete_offsets(group, &partitions).await.map_err(Exception::from);
    let first_error = match &outcome {
        Err(error) => error.code,
        Ok(codes) => codes.values().copied().find(|code| !code.is_ok()).unwrap_or(ErrorCode::NONE),
    };
    for at in partitions {
        let code = outcome.as_ref().map(|codes| codes.get(&at).copied().unwrap_or(ErrorCode::NONE));
        let error = match code {
            Ok(ErrorCode::NONE) => None,
            Ok(code) => Some(Exception::from_code(code, None)),
            Err(error) => Some(error.clone()),
        };
        results.push((at, error));
    }
    // Kafka's tool sorts by string, so partition 10 comes before partition 2.
    results.shared_sort_by_key(|(at, _)| format!("{}{}", at.topic, at.partition));
    print_headline(group, first_error, console);
    let mut table = Table::new(results);
    table.column("TOPIC", Width::AtLeast(15), |(at, _)| at.topic.to_string());
    table.column("PARTITION", Width::Fixed(10), |(at, _)| {
        if at.partition < 0 { "-".into() } else { at.partition.to_string() }
    });
    table.column("STATUS", Width::Fixed(15), |(_, error)| {
        error
            .as_ref()
            .map_or_else(|| "Successful".into(), |error| format!("Error: {}", error.with_class_name()))
    });
    table.print_after_blank_line(console);
    Ok(())
}

/// Prints the outcome for the whole group.
fn print_headline(group: &str, first_error: ErrorCode, console: &mut Console) {
    match first_error {
        ErrorCode::NONE => {
            console.line(format_args!("Request succeeded for deleting offsets from group {group}."));
        }
        ErrorCode::INVALID_GROUP_ID
        | ErrorCode::GROUP_ID_NOT_FOUND
        | ErrorCode::GROUP_AUTHORIZATION_FAILED
        | ErrorCode::NON_EMPTY_GROUP => print_error(console, Exception::from_code(first_error, None)),
        ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
        | ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            print_error(console, "Encountered some partition-level error, see the follow-up details.");
        }
        other => print_error(console, format_args!("Encountered some unknown error: {other}")),
    }
}
