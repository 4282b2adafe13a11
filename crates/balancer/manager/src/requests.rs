//! Sends the requests of one step.

use std::collections::BTreeMap;

use ottla_balancer_core::{Actions, ConfigChange, Resource as Owner};
use ottla_client::{Client, ConfigScope, Election, Error, PartitionResults, ReassignmentCheck, Resource};
use ottla_types::{CollectTree as _, ErrorCode, NodeId, TopicPartition};

/// Error codes that need no retry, because the next snapshot shows the result.
const HARMLESS: &[ErrorCode] = &[
    // The topic was deleted.
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    // The broker remembers the requested log directory for a replica that it does not have yet.
    ErrorCode::REPLICA_NOT_AVAILABLE,
    ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
    ErrorCode::ELECTION_NOT_NEEDED,
    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
];

/// Sends the requests in the order of the fields of [`Actions`], so that a throttle is set before its move
/// starts.
///
/// # Errors
/// The first request that has failed. Earlier requests have taken effect, and this one may have.
pub async fn send_actions(client: &Client, actions: &Actions) -> Result<(), Error> {
    configure(client, &actions.config_changes).await?;
    let mut dirs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (broker, partition, path) in &actions.dirs {
        dirs.entry(*broker).or_default().push((partition, path.as_str()));
    }
    for (broker, destinations) in dirs {
        check_all(client.move_to_dirs(broker, &destinations).await?)?;
    }
    // The controller is told to reject unsafe changes, so that a stale snapshot can neither change the
    // replication factor nor remove needed in-sync replicas.
    reassign(client, &actions.reassignments, ReassignmentCheck::UnsafeCancel).await?;
    reassign(client, &actions.resizes, ReassignmentCheck::Invalid).await?;
    if !actions.elections.is_empty() {
        check_all(client.elect(Election::Preferred, Some(&actions.elections)).await?)?;
    }
    Ok(())
}

/// Starts reassignments, or cancels those whose target is `None`.
async fn reassign(
    client: &Client,
    targets: &[(TopicPartition, Option<Vec<NodeId>>)],
    safety_check: ReassignmentCheck,
) -> Result<(), Error> {
    if targets.is_empty() {
        return Ok(());
    }
    let assignments =
        targets.iter().map(|(partition, to)| (partition.clone(), to.clone().unwrap_or_default()));
    let assignments: BTreeMap<_, _> = assignments.collect_tree();
    let mut outcomes = client.reassign(&assignments, safety_check).await?;
    // A rejected cancellation is not an error, because the next snapshot shows the reason.
    outcomes.retain(|(partition, outcome)| {
        let is_refused = outcome.as_ref().is_err_and(|it| it.code() == ErrorCode::INVALID_REPLICA_ASSIGNMENT);
        !(is_refused && assignments.get(partition).is_some_and(Vec::is_empty))
    });
    check_all(outcomes)
}

/// Changes the settings of all topics and brokers, and then returns the first error.
async fn configure(client: &Client, settings: &[ConfigChange]) -> Result<(), Error> {
    let mut changes: BTreeMap<Resource, Vec<_>> = BTreeMap::new();
    for ConfigChange { resource, key, value } in settings {
        let resource = match resource {
            Owner::Topic(name) => Resource::new(ConfigScope::Topic, &**name),
            Owner::Broker(id) => Resource::new(ConfigScope::Broker, id.to_string()),
        };
        changes.entry(resource).or_default().push(((*key).to_owned(), value.clone()));
    }
    let changes: Vec<_> = changes.into_iter().collect();
    client.alter_all_configs(&changes).await.into_iter().try_for_each(check)
}

/// Ignores the errors in [`HARMLESS`].
fn check(outcome: Result<(), Error>) -> Result<(), Error> {
    outcome.or_else(|error| if HARMLESS.contains(&error.code()) { Ok(()) } else { Err(error) })
}

/// Returns the first error that is not harmless, with the name of its partition in the message.
fn check_all(outcomes: PartitionResults) -> Result<(), Error> {
    outcomes.into_iter().try_for_each(|(partition, outcome)| {
        check(outcome).map_err(|error| match error {
            Error::Code { code, message, retriable } => {
                let message =
                    Some(format!("{partition}: {}", message.as_deref().unwrap_or("the request has failed")));
                Error::Code { code, message, retriable }
            }
            other => other,
        })
    })
}
