//! Requests about replicas and their reassignments. Errors from the cluster are passed on to the caller.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use ottla_client::{Client, Error, Reassignment, ReassignmentCheck};
use ottla_types::{CollectTree as _, ErrorCode, NodeId, TopicPartition};

use super::plan::Assignment;
use crate::{Exception, Result};

/// Maximum number of concurrent requests.
const AT_ONCE: usize = 16;
/// Maximum number of partitions per response when a topic is described. Larger topics take several requests.
const PARTITIONS_PER_RESPONSE: i32 = 2000;

/// The running reassignments of a cluster.
pub(super) type Moves = BTreeMap<TopicPartition, Reassignment>;

/// Returns the ids of the live brokers. If the client is connected to controllers, it returns their ids
/// instead.
pub(super) async fn brokers(client: &Client) -> Result<BTreeSet<NodeId>> {
    Ok(client.cluster().await.map_err(Exception::from_future)?.nodes.iter().map(|node| node.id).collect())
}

/// Returns all running reassignments.
pub(super) async fn running(client: &Client) -> Result<Moves> {
    client.reassignments().await.map_err(Exception::from_future)
}

/// Returns the replicas of all partitions of these topics, and the first topic that does not exist.
pub(super) async fn replicas<'a>(
    client: &Client,
    topics: BTreeSet<&'a str>,
) -> Result<(Assignment, Option<&'a str>)> {
    // Describe each topic separately, because one unknown topic would fail the whole call.
    let describe = |name: &'a str| async move {
        (name, client.describe_topics(&[name.to_owned()], PARTITIONS_PER_RESPONSE).await)
    };
    let mut responses = stream::iter(topics).map(describe).buffered(AT_ONCE);
    let mut assignment = Assignment::new();
    let mut missing = None;
    while let Some((name, response)) = responses.next().await {
        match response {
            Ok(topics) => {
                let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
                assignment.extend(partitions.map(|one| (TopicPartition::new(name, one.index), one.replicas)));
            }
            Err(error) if error.code() == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                missing = missing.or(Some(name))
            }
            Err(error) => return Err(Exception::from_future(error)),
        }
    }
    Ok((assignment, missing))
}

/// Same as [`replicas`], but fails if a topic does not exist.
pub(super) async fn existing_replicas(client: &Client, topics: BTreeSet<&str>) -> Result<Assignment> {
    match replicas(client, topics).await? {
        (assignment, None) => Ok(assignment),
        (_, Some(name)) => Err(unknown(&format!("Topic {name} not found."))),
    }
}

/// Returns the exception for a topic or partition that does not exist.
pub(super) fn unknown(text: &str) -> Exception {
    Exception::from_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(text)).wrap_in_execution_exception()
}

/// Starts reassignments. An empty replica list cancels the partition's reassignment. With `same_factor`, the
/// controller rejects a change of the replication factor (KIP-860). Returns an error line for each partition
/// that has failed.
pub(super) async fn reassign(client: &Client, targets: &Assignment, same_factor: bool) -> Vec<String> {
    let for_all = |error: Error| targets.keys().map(|at| (at.clone(), Err(error.clone()))).collect();
    let check = if same_factor { ReassignmentCheck::OtherFactor } else { ReassignmentCheck::Invalid };
    let outcomes = client.reassign(targets, check).await.unwrap_or_else(for_all);
    let errors: BTreeMap<_, _> =
        outcomes.into_iter().filter_map(|(at, it)| Some((at, it.err()?))).collect_tree();
    errors.into_iter().map(|(at, error)| format!("{at}: {}", Exception::from(error))).collect()
}
