//! `kafka-streams-groups --delete`, and the search for a group's internal topics, which `--reset-offsets`
//! also uses.
//!
//! With `--delete-all-internal-topics`, the application's repartition and changelog topics are deleted after
//! its group. The group's topology lists these topics, but the list can include topics that the application
//! does not own. A topic is therefore only deleted if it is not an input topic, and if it has a name that
//! Kafka Streams generates for this application id.

use std::collections::BTreeSet;

use ottla_client::{Client, GroupListing};
use ottla_types::ErrorCode;

use super::STREAMS;
use crate::{
    Console, Exception, ParsedOptions, Result, console,
    group_tools::{print_error, show_deleted},
    java,
};

pub(super) async fn groups(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let ids: BTreeSet<String> = STREAMS.ids(client, options).await?.into_iter().collect();
    let listed = STREAMS.all(client).await?;
    let mut groups = Vec::new();
    // The groups that had internal topics, each with the result of deleting those topics.
    let mut outcomes = Vec::new();
    for id in java::map_order(ids.into_iter().collect::<Vec<_>>(), |id| id) {
        let deleted = async {
            check_empty(&id, &listed)?;
            // Find the internal topics first, because the topology is deleted with the group.
            let topics = match options.has("delete-all-internal-topics") {
                true => internal_topics(client, &id, console).await,
                false => Vec::new(),
            };
            client.delete_group(&id).await?;
            if !topics.is_empty() {
                outcomes.push((id.clone(), delete_topics(client, &topics, console).await));
            }
            Ok(())
        };
        let deleted: Result<()> = deleted.await;
        groups.push((id, deleted));
    }
    show_deleted("streams", &groups, console);
    show_topics(&outcomes, console);
    Ok(())
}

/// Fails unless the group is a Streams group without members. The type must be checked here, because
/// DeleteGroups would also delete groups of other types.
fn check_empty(id: &str, listed: &[GroupListing]) -> Result<()> {
    match listed.iter().find(|group| group.id == id).map(|group| group.state.as_str()) {
        Some("Empty") => Ok(()),
        Some(_) => {
            let text = format!("Streams group '{id}' is not EMPTY.");
            Err(Exception::from_code(ErrorCode::NON_EMPTY_GROUP, Some(&text)))
        }
        None => Err(Exception::illegal_argument(format!(
            "Group '{id}' does not exist or is not a streams group."
        ))),
    }
}

/// Returns the repartition and changelog topics in the group's topology whose names show that they belong to
/// this group. Prints an error for each one with a different name. If the group cannot be described, prints
/// an error and returns no topics.
pub(super) async fn internal_topics(client: &Client, id: &str, console: &mut Console) -> Vec<String> {
    let group = match client.streams_group(id).await.map_err(Exception::from_future) {
        Ok(group) => group,
        Err(error) => {
            print_error(console, format_args!("Retrieving internal topics failed due to {error}"));
            console::error(&error.trace());
            return Vec::new();
        }
    };
    let subtopologies = group.subtopologies.iter();
    let topics = subtopologies.flat_map(|subtopology| {
        subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
    });
    // A source topic can serve as the changelog of its own table, and must not be deleted.
    let names: BTreeSet<&str> =
        topics.map(|topic| topic.name.as_str()).filter(|name| !group.has_input(name)).collect();
    let mut internal = Vec::new();
    for name in names {
        if has_internal_name(name, id) {
            internal.push(name.to_owned());
        } else {
            let text = format!(
                "The internal topic '{name}' is not inferred as internal and thus will not be deleted with the group \
                 '{id}'."
            );
            print_error(console, text);
        }
    }
    internal
}

/// True if `topic` follows the naming pattern that Kafka Streams uses for internal topics of this
/// application.
fn has_internal_name(topic: &str, application: &str) -> bool {
    const ENDS: [&str; 4] =
        ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    /// The topics of unnamed joins end with one of these, followed by a number and `-topic`.
    const JOINS: [&str; 2] =
        ["-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION", "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE"];
    let numbered = topic.strip_suffix("-topic").and_then(|rest| rest.rsplit_once('-'));
    let is_join = numbered.is_some_and(|(prefix, number)| {
        number.parse::<u64>().is_ok() && JOINS.into_iter().any(|join| prefix.ends_with(join))
    });
    topic.starts_with(&format!("{application}-"))
        && (is_join || ENDS.into_iter().any(|end| topic.ends_with(end)))
}

/// Deletes topics, and prints the names of those that could not be deleted. Returns the first error.
async fn delete_topics(client: &Client, topics: &[String], console: &mut Console) -> Result<()> {
    let failed = java::map_order(client.delete_topics(topics).await?, |(name, _)| name);
    for (name, _) in &failed {
        console.line(format_args!("Failed to delete internal topic: {name}"));
    }
    failed.into_iter().next().map_or(Ok(()), |(_, error)| Err(error.into()))
}

fn show_topics(outcomes: &[(String, Result<()>)], console: &mut Console) {
    if outcomes.iter().any(|(_, outcome)| outcome.is_err()) {
        console.line("Deletion of some associated internal topics failed:");
        for (id, outcome) in outcomes {
            let Err(error) = outcome else { continue };
            console.line(format_args!(
                "* Internal topics of the streams group '{id}' could not be deleted due to: {}",
                error.with_class_name()
            ));
        }
    } else if !outcomes.is_empty() {
        let ids = outcomes.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>().join("', '");
        console.line(format_args!(
            "Deletion of associated internal topics of the streams groups ('{ids}') was successful."
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_topics_when_streams_did_not_name_them() {
        let join = "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE";
        for name in
            ["app-a-changelog", "app-a-subscription-response-topic", &format!("{join}-0000000014-topic")]
        {
            assert!(has_internal_name(name, "app"), "{name}");
        }
        for name in ["apple-a-changelog", "app-log", "app-14-topic", &format!("{join}-x-topic")] {
            assert!(!has_internal_name(name, "app"), "{name}");
        }
    }
}
