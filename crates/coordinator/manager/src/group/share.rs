//! The I/O of share groups (KIP-932), which has two independent parts.
//!
//! When a share group needs the state of its partitions initialized or deleted, the group coordinator emits a
//! [`StateWork`], and [`change_state`] runs it as a background task:
//!
//! 1. It sends one request per partition to the share coordinators.
//! 2. If partitions were initialized, it waits briefly until the *backup*, the task that copies the groups'
//!    offsets to object storage, has stored their start offsets. A cluster that is restored from the backup
//!    could otherwise skip their records.
//! 3. It reports the results to the *shard*, the coordinator of the group's `__consumer_offsets` partition,
//!    which may then assign the partitions.
//!
//! The second part serves partition leaders, which query the group coordinator whether a member that holds
//! records is still in the group, and whether a partition without state is assigned, in which case its state
//! has been lost.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use ottla_codec::{
    StrBytes,
    messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse},
};
use ottla_groups::{
    Groups,
    share::{DescribeShareGroup, HasShareMember, StateChange, StateWork},
};
use ottla_net::blocking::block_in_place_if;
use ottla_share_state::ShareKey;
use ottla_types::{ApiError, ErrorCode, TopicPartitionId};
use tokio::time::timeout;

use crate::{Coordinators, ShareStateClient, driver::Driver};

/// Maximum number of requests that one group has in flight to share coordinators. Further ones are sent
/// later.
const IN_FLIGHT: usize = 1_024;
/// Interval at which to check that this broker still coordinates the group while its requests are being
/// retried.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Sends a group's requests to the share coordinators. Then passes the results to the shard.
pub(super) async fn change_state(shard: Arc<Driver<Groups>>, work: StateWork) {
    let mut errors = pin!(send_all(shard.shared.dependencies.share_state_client.clone(), work.clone()));
    let errors = loop {
        match timeout(CHECK_INTERVAL, &mut errors).await {
            Ok(errors) => break errors,
            // Stop retrying once leadership is lost. Deletions are not fenced by an epoch, so a late one
            // could remove state that the next coordinator has created.
            Err(_) if shard.with_shard(|shard| shard.is_closed()) => return,
            Err(_) => {}
        }
    };
    // Consumer groups wait for the backup at their first commit. A share group has no commits, so it waits
    // here, before its new partitions are assigned. The group does not list these partitions as initialized
    // yet, so they are registered for the backup until `guard` is dropped.
    let backup = &shard.shared.dependencies.first_commits;
    let initialized = initialized_partitions(&work, &errors);
    let has_other_changes = initialized.len() < work.changes.len();
    let guard =
        (!initialized.is_empty()).then(|| backup.register_new_partitions(work.group_id.clone(), initialized));
    if guard.is_some()
        && let Some(released) = backup.add(shard.partition)
    {
        backup.wait(released).await;
    }
    block_in_place_if(work.changes.len() > IN_FLIGHT, || shard.notify(work.done(errors)));
    drop(guard);
    // Deletions and failed requests also trigger a backup, but nothing waits for it.
    if has_other_changes {
        backup.add(shard.partition);
    }
}

/// Returns the partitions that were initialized successfully.
fn initialized_partitions(
    work: &StateWork,
    errors: &BTreeMap<TopicPartitionId, ApiError>,
) -> Arc<[TopicPartitionId]> {
    let initializations = work.changes.iter().filter(|(_, change)| **change != StateChange::Delete);
    initializations
        .map(|(partition, _)| *partition)
        .filter(|partition| !errors.contains_key(partition))
        .collect()
}

/// Sends all requests, and returns the errors of those that failed.
async fn send_all(client: Arc<ShareStateClient>, work: StateWork) -> BTreeMap<TopicPartitionId, ApiError> {
    let group = work.group_id;
    let send = move |(partition, change): (TopicPartitionId, StateChange)| {
        let key = ShareKey { group: group.clone(), partition };
        let sent = match change {
            StateChange::Initialize { state_epoch, start } => client.initialize(&key, state_epoch, start),
            StateChange::Delete => client.delete(&key),
        };
        sent.map(move |result| result.err().map(|error| (partition, error))).boxed()
    };
    let mut results = stream::iter(work.changes).map(send).buffer_unordered(IN_FLIGHT).boxed();
    let mut errors = BTreeMap::new();
    while let Some(result) = results.next().await {
        errors.extend(result);
    }
    errors
}

impl Coordinators<Groups> {
    /// Queries the coordinator of a share group, which may be on another broker, whether the group has a
    /// member. Returns `None` if the coordinator does not respond or is still loading.
    pub fn has_share_member(&self, group: &Arc<str>, member: &str) -> BoxFuture<'static, Option<bool>> {
        let image = self.shared.image.get();
        let member_id = Arc::<str>::from(member);
        match self.leader(&image, group) {
            None => std::future::ready(None).boxed(),
            Some(broker) if broker == self.node_id => {
                let pending = self.submit(group, HasShareMember { group_id: group.clone(), member_id });
                // Both an error of the shard and an error in its response yield `None`.
                pending.outcome().map(|outcome| outcome.ok()?.ok()).boxed()
            }
            Some(broker) => {
                let response =
                    self.shared.dependencies.brokers.describe_share_groups(&image, broker, describe(group));
                response.map(move |response| has_member(&response?, &member_id)).boxed()
            }
        }
    }

    /// Queries the coordinator of a share group, which may be on another broker, whether the partition is
    /// assigned to a member. Returns false if the coordinator does not respond.
    pub fn has_assigned(&self, key: &ShareKey) -> BoxFuture<'static, bool> {
        let image = self.shared.image.get();
        let ShareKey { ref group, partition } = *key;
        match self.leader(&image, group) {
            None => std::future::ready(false).boxed(),
            Some(broker) if broker == self.node_id => {
                let outcome = self.submit(group, DescribeShareGroup(group.clone())).outcome();
                outcome.map(move |it| matches!(it, Ok(Ok(group)) if group.has_assigned(partition))).boxed()
            }
            Some(broker) => {
                let response =
                    self.shared.dependencies.brokers.describe_share_groups(&image, broker, describe(group));
                response.map(move |response| response.is_some_and(|it| has_assigned(&it, partition))).boxed()
            }
        }
    }
}

fn describe(group: &str) -> ShareGroupDescribeRequest {
    ShareGroupDescribeRequest::default()
        .with_group_ids(vec![GroupId(StrBytes::from_string(group.to_owned()))])
}

fn has_assigned(response: &ShareGroupDescribeResponse, partition: TopicPartitionId) -> bool {
    let members = response.groups.iter().flat_map(|group| &group.members);
    let mut topics = members.flat_map(|member| &member.assignment.topic_partitions);
    topics.any(|topic| topic.topic_id == partition.topic.0 && topic.partitions.contains(&partition.partition))
}

fn has_member(response: &ShareGroupDescribeResponse, member_id: &str) -> Option<bool> {
    let group = response.groups.first()?;
    match ErrorCode(group.error_code) {
        ErrorCode::NONE => Some(group.members.iter().any(|member| member.member_id.as_str() == member_id)),
        ErrorCode::GROUP_ID_NOT_FOUND => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::share_group_describe_response::{DescribedGroup, Member};

    use super::*;

    #[test]
    fn knows_no_answer_when_the_coordinator_loads() {
        let ask = |error: ErrorCode, member_id: &str| {
            let members = vec![Member::default().with_member_id(StrBytes::from_static_str("a"))];
            let group = DescribedGroup::default().with_error_code(error.0).with_members(members);
            has_member(&ShareGroupDescribeResponse::default().with_groups(vec![group]), member_id)
        };
        assert_eq!([ask(ErrorCode::NONE, "a"), ask(ErrorCode::NONE, "b")], [Some(true), Some(false)]);
        assert_eq!(ask(ErrorCode::GROUP_ID_NOT_FOUND, "a"), Some(false));
        assert_eq!(ask(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, "a"), None);
    }
}
