//! `--delete`, `--delete-offsets` and `--reset-offsets`.

use std::collections::BTreeSet;

use ottla_client::Client;
use ottla_types::ErrorCode;

use super::SHARE;
use crate::{
    Console, Exception, Exit, ParsedOptions, Result,
    group_tools::{
        print_error,
        reset::{Reset, WIDTHS, check_partitions, selected_partitions, show},
        show_deleted,
    },
    java,
    table::{Table, Width},
};

pub(super) async fn delete(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let ids: BTreeSet<String> = SHARE.ids(client, options).await?.into_iter().collect();
    // Check the group type first, because DeleteGroups would also delete groups of other types.
    let listed = SHARE.all(client).await?;
    let mut outcomes = Vec::new();
    for id in java::map_order(ids.into_iter().collect::<Vec<_>>(), |id| id) {
        let outcome = match listed.iter().find(|group| group.id == id) {
            Some(group) if group.state == "Empty" => client.delete_group(&id).await.map_err(Exception::from),
            Some(_) => {
                let text = format!("Share group '{id}' is not EMPTY.");
                Err(Exception::from_code(ErrorCode::NON_EMPTY_GROUP, Some(&text)))
            }
            None => Err(Exception::illegal_argument(format!("Group '{id}' is not a share group."))),
        };
        outcomes.push((id, outcome));
    }
    show_deleted("share", &outcomes, console);
    Ok(())
}

/// Deletes a group's offsets for whole topics, and prints the outcome for each topic.
pub(super) async fn delete_offsets(
    client: &Client,
    options: &ParsedOptions,
    console: &mut Console,
) -> Result<()> {
    let id = options.value("group")?.unwrap_or_default();
    let mut topics = options.values("topic");
    topics.sort_unstable();
    topics.dedup();
    let outcome = client.delete_share_offsets(id, &topics).await.map_err(Exception::from);
    let error_of = |topic: &str| match &outcome {
        Ok(failed) => failed.get(topic).cloned().map(Exception::from),
        Err(error) => Some(error.clone()),
    };
    if let Some(first) = topics.iter().copied().find_map(error_of) {
        match first.code {
            ErrorCode::INVALID_GROUP_ID
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::NON_EMPTY_GROUP => print_error(console, first),
            // Errors of a single topic appear only in the table.
            ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
            _ => print_error(
                console,
                format_args!("Encounter some unknown error: {}", first.with_class_name()),
            ),
        }
    }
    let mut table = Table::new(topics);
    table.column("TOPIC", Width::AtLeast(15), |&topic| topic.to_owned());
    table.column("STATUS", Width::Unpadded, |&topic| {
        error_of(topic).map_or_else(|| "Successful".into(), |error| format!("Error: {error}"))
    });
    table.print_after_blank_line(console);
    Ok(())
}

/// Prints the new start offsets of a group that is empty or does not exist, and sets them with `--execute`.
pub(super) async fn reset_offsets(
    client: &Client,
    options: &ParsedOptions,
    console: &mut Console,
) -> Result<(), Exit> {
    let id = options.value("group")?.unwrap_or_default();
    match client.share_group(id).await.map_err(Exception::from) {
        Ok(group) if ["Empty", "Dead"].contains(&group.group_state.as_str()) => {}
        Ok(_) => return Err(Exit::refused(format!("Share group '{id}' is not empty.\n"))),
        Err(error) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => {}
        Err(error) => return Err(Exit::refused(format!("{error}\n"))),
    }
    let partitions = match options.has("topic") {
        true => selected_partitions(client, options, "topic").await?,
        false => client.share_progress(id).await?.into_keys().collect(),
    };
    check_partitions(client, &partitions).await?;
    let offsets = Reset { client, options, id, partitions: &partitions, console }.choose().await?;
    if options.has("execute") && !offsets.is_empty() {
        client.set_start_offsets(id, &offsets).await?;
    }
    show(&[(id.to_owned(), offsets)], options, WIDTHS, console);
    Ok(())
}
