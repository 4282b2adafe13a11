//! Starts, cancels and lists reassignments, which add and remove replicas while the partition is in use
//! (KIP-455, KIP-860).
//!
//! This module only records the intent in the partition's lists of replicas. The module `leadership`
//! completes the reassignment later, when the replicas that remain are in the ISR. Unlike Kafka, it also
//! waits until one of them leads and has confirmed an fsync of its log, because the removed replicas may have
//! the only durable copies of some records.
//!
//! A cancellation removes replicas too, so it waits for the same confirmation. In the meantime, the added
//! replicas are also listed as being removed, and come first in the list, which marks the reassignment as
//! cancelled. For a move from `[1, 2]` to `[2, 3]`:
//!
//! | State | Replicas | Adding | Removing |
//! |---|---|---|---|
//! | In progress | `[2, 3, 1]` | `[3]` | `[1]` |
//! | Completed | `[2, 3]` | | |
//! | Cancelled, but still waiting | `[3, 2, 1]` | `[3]` | `[3]` |
//! | Cancellation completed | `[2, 1]` | | |

use ottla_codec::{
    SAFE_CANCEL_TAG,
    messages::{
        alter_partition_reassignments_request::ReassignablePartition,
        alter_partition_reassignments_response::{ReassignablePartitionResponse, ReassignableTopicResponse},
        list_partition_reassignments_response::{OngoingPartitionReassignment, OngoingTopicReassignment},
    },
};

use crate::{leadership::Election, partitions::topics_with, prelude::*};

/// True if the partition has a reassignment in progress.
pub(crate) fn is_moving(partition: &Partition) -> bool {
    !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty()
}

/// Returns the nodes of `from` that are not in `what`.
pub(crate) fn without(from: &[NodeId], what: &[NodeId]) -> Vec<NodeId> {
    from.iter().filter(|node| !what.contains(node)).copied().collect()
}

/// Checks that a cancellation keeps the replication factor and enough in-sync replicas. Ottla's balancer,
/// which moves replicas automatically, requests this check with [`SAFE_CANCEL_TAG`], because its view of the
/// cluster may be out of date.
fn check_safe_cancel(partition: &Partition, min_isr: usize) -> Result<(), ApiError> {
    let factor = without(&partition.replicas, &partition.removing_replicas).len();
    let in_sync = without(&partition.isr, &partition.adding_replicas).len();
    // After the target of a reassignment has changed, the replicas that were added for the earlier target
    // count as original replicas, so a cancellation would keep them.
    let why = if without(&partition.replicas, &partition.adding_replicas).len() != factor {
        "The cancellation would change the replication factor."
    } else if is_moving(partition) && in_sync < min_isr.min(factor).min(partition.isr.len()).max(1) {
        "The cancellation would leave too few in-sync replicas."
    } else {
        return Ok(());
    };
    Err(invalid_assignment(why))
}

impl DecisionBuilder<'_, '_> {
    /// Starts, changes or cancels reassignments. Each partition succeeds or fails on its own.
    pub(crate) fn alter_reassignments(
        &mut self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        if request.topics.is_empty() {
            // Kafka's response to an empty request does not repeat `allow_replication_factor_change`.
            return AlterPartitionReassignmentsResponse::default();
        }
        let may_change_factor = request.allow_replication_factor_change;
        let mut response = AlterPartitionReassignmentsResponse::default()
            .with_error_message(None)
            .with_allow_replication_factor_change(may_change_factor);
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for requested in &topic.partitions {
                let (code, message) = error_fields(self.reassign(&topic.name, requested, request));
                let result =
                    ReassignablePartitionResponse::default().with_partition_index(requested.partition_index);
                partitions.push(result.with_error_code(code).with_error_message(message));
            }
            response.responses.push(
                ReassignableTopicResponse::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions),
            );
        }
        response
    }

    /// Handles one partition. If the request names no replicas, the partition's reassignment is cancelled.
    fn reassign(
        &mut self,
        name: &str,
        requested: &ReassignablePartition,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Result<(), ApiError> {
        let index = requested.partition_index;
        let unknown = |why: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let topic = self.image().topic(name).cloned();
        let topic = topic.ok_or_else(|| {
            unknown(format!("Unable to find a topic named {}.", crate::truncate_name(name)))
        })?;
        let partition = self.partition(&topic, index);
        let partition =
            partition.ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
        match &requested.replicas {
            None => {
                if request.unknown_tagged_fields.contains_key(&SAFE_CANCEL_TAG) {
                    check_safe_cancel(&partition, self.election_config(&topic).min_isr)?;
                }
                self.cancel_reassignment(&topic, index, &partition)
            }
            Some(target) => {
                let target: Vec<NodeId> = target.iter().map(|id| id.0).collect();
                self.retarget(&topic, index, &partition, &target, request.allow_replication_factor_change)
            }
        }
    }

    /// Starts a reassignment, or changes its target. The target's replicas come first, in the order
    /// requested. Replicas to remove stay at the end of the list until the new replicas are in sync.
    fn retarget(
        &mut self,
        topic: &Arc<Topic>,
        index: i32,
        partition: &Partition,
        target: &[NodeId],
        may_change_factor: bool,
    ) -> Result<(), ApiError> {
        self.check_manual_assignment(target, None)?;
        let mut all_replicas = partition.replicas.clone();
        all_replicas.extend(without(&partition.adding_replicas, &partition.replicas));
        let factor = without(&all_replicas, &partition.removing_replicas).len();
        if !may_change_factor && target.len() != factor {
            let why = format!("The replication factor is changed from {factor} to {}", target.len());
            return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, why));
        }
        let mut removing = without(&partition.replicas, target);
        let mut adding = without(target, &partition.replicas);
        removing.sort_unstable();
        adding.sort_unstable();
        // As in Kafka, an empty new list leaves the previous reassignment's `adding` or `removing` list in
        // place. The exception is a previous reassignment that is cancelled or only waits for the leader's
        // fsync: in Kafka, it would already be over and its lists would be empty.
        let is_over = partition.reassignment_awaits_fsync() || partition.is_reassignment_canceled();
        self.change_partition(topic, index, |change| {
            change.election = Election::Online;
            change.is_cancelled = false;
            change.replicas = target.iter().chain(&removing).copied().collect();
            if is_over || !removing.is_empty() {
                change.removing = removing;
            }
            if is_over || !adding.is_empty() {
                change.adding = adding;
            }
        });
        Ok(())
    }

    /// Cancels a reassignment: restores the replicas from before it.
    fn cancel_reassignment(
        &mut self,
        topic: &Arc<Topic>,
        index: i32,
        partition: &Partition,
    ) -> Result<(), ApiError> {
        if !is_moving(partition) {
            return Err(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS.into());
        }
        let refuse = |why: String| Err(invalid_assignment(why));
        let replicas = without(&partition.replicas, &partition.adding_replicas);
        let is_unclean = without(&partition.isr, &partition.adding_replicas).is_empty();
        let Some(first) = replicas.first() else {
            return refuse("Invalid replica assignment: addingReplicas contains all replicas.".into());
        };
        // If the ISR consists only of added replicas, the original replicas may lack committed records.
        if is_unclean && !self.election_config(topic).unclean_election {
            return refuse(format!(
                "Unable to revert partition assignment for {}:{index} because it would require an unclean leader \
                 election.",
                topic.name
            ));
        }
        self.change_partition(topic, index, |change| {
            if is_unclean {
                change.isr = vec![*first];
                change.replicas.clone_from(&replicas);
                change.adding.clear();
            } else {
                // The added replicas become the ones to remove, so the cancellation completes like a
                // reassignment.
                change.replicas = [&partition.adding_replicas[..], &replicas].concat();
            }
            change.removing.clone_from(&change.adding);
            change.is_cancelled = true;
        });
        Ok(())
    }
}

/// Returns the reassignments in progress, of all partitions or of the requested ones.
#[must_use]
pub fn list_reassignments(
    image: &Image,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let mut response = ListPartitionReassignmentsResponse::default().with_error_message(None);
    match &request.topics {
        None => {
            for topic in topics_with(image, &is_moving) {
                response.topics.extend(ongoing(topic, topic.iter().map(|(index, _)| index)));
            }
        }
        Some(requested) => {
            for requested_topic in requested {
                if let Some(topic) = image.topic(&requested_topic.name) {
                    response.topics.extend(ongoing(topic, requested_topic.partition_indexes.iter().copied()));
                }
            }
        }
    }
    response
}

/// Returns the reassignments of one topic; `None` if it has none.
fn ongoing(topic: &Topic, indexes: impl Iterator<Item = i32>) -> Option<OngoingTopicReassignment> {
    let ids = |nodes: &[NodeId]| nodes.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let moving = indexes.filter_map(|index| {
        let partition = topic.partition(index).filter(|partition| is_moving(partition))?;
        Some(
            OngoingPartitionReassignment::default()
                .with_partition_index(index)
                .with_replicas(ids(&partition.replicas))
                .with_adding_replicas(ids(&partition.adding_replicas))
                .with_removing_replicas(ids(&partition.removing_replicas)),
        )
    });
    let moving: Vec<_> = moving.collect();
    let name = TopicName(wire(&topic.name));
    (!moving.is_empty()).then(|| OngoingTopicReassignment::default().with_name(name).with_partitions(moving))
}
