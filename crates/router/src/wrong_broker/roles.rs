//! Determines from an error response which role of another broker the client was trying to reach.
//!
//! A client with a stale address may keep sending requests to this broker while it believes that it has
//! reached another one. The broker closes such a connection if its NOT_LEADER_OR_FOLLOWER or NOT_COORDINATOR
//! errors persist (`wrong_broker.rs`). These errors are also normal around an election, so they count as
//! persistent only if they all concern the same [`Role`]: the leader of one partition in one leader epoch, or
//! any coordinator between two elections.

use std::any::Any;

use ottla_types::{NO_LEADER, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

use super::streak::Role;
use crate::{api::fetch::FetchReply, prelude::*, share::ShareReply, topics::topic_ref::TopicRef};

/// Returns the role for a `NOT_COORDINATOR` error. It is identified by the sum of the leader epochs of all
/// partitions in the coordinators' topics, which changes whenever any coordinator moves.
pub(super) fn coordinator(image: &Image) -> Role {
    let topics = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC].map(|name| image.topic(name));
    let partitions = topics.into_iter().flatten().flat_map(|topic| &topic.partitions);
    Role::Coordinator { elections: partitions.map(|partition| i64::from(partition.leader_epoch)).sum() }
}

/// Returns a role for each rejected partition that another broker leads. Partitions without a leader, and
/// those that this broker (`own`) leads but does not serve yet, are skipped, because a new connection would
/// not help.
pub(super) fn other_leaders(response: &dyn Any, image: &Image, own: NodeId) -> Vec<Role> {
    let mut roles = Vec::new();
    visit_partitions(response, &mut |topic, partition, code| {
        if code == ErrorCode::NOT_LEADER_OR_FOLLOWER.0
            && let Ok(topic) = topic.find(image)
            && let Some(state) = topic.partition(partition)
            && ![NO_LEADER, own].contains(&state.leader)
        {
            roles.push(Role::Leader(TopicPartitionId { topic: topic.id, partition }, state.leader_epoch));
        }
    });
    roles
}

/// Calls `visit` with the topic, index and error code of each partition in a leader's response to a client.
///
/// DeleteRecords does not count, because librdkafka does not look for the new leader after its errors, so
/// they persist even if all addresses are right.
fn visit_partitions(response: &dyn Any, visit: &mut dyn FnMut(TopicRef<'_>, i32, i16)) {
    if let Some(response) = response.downcast_ref::<ProduceResponse>() {
        for topic in &response.responses {
            let named = TopicRef::new(topic.name.is_empty(), TopicId(topic.topic_id), &topic.name);
            topic.partition_responses.iter().for_each(|one| visit(named, one.index, one.error_code));
        }
    } else if let Some(response) = response.downcast_ref::<FetchReply>() {
        for topic in &response.topics {
            let named = TopicRef::new(topic.topic.is_empty(), topic.topic_id, &topic.topic);
            topic.partitions.iter().for_each(|one| visit(named, one.index, one.error.0));
        }
    } else if let Some(response) = response.downcast_ref::<ShareReply<true>>() {
        response.errors().for_each(|(id, code)| visit(TopicRef::Id(id.topic), id.partition, code.0));
    } else if let Some(response) = response.downcast_ref::<ShareReply<false>>() {
        response.errors().for_each(|(id, code)| visit(TopicRef::Id(id.topic), id.partition, code.0));
    } else if let Some(response) = response.downcast_ref::<ListOffsetsResponse>() {
        for topic in &response.topics {
            let named = TopicRef::Name(&topic.name);
            topic.partitions.iter().for_each(|one| visit(named, one.partition_index, one.error_code));
        }
    } else if let Some(response) = response.downcast_ref::<OffsetForLeaderEpochResponse>() {
        for topic in &response.topics {
            let named = TopicRef::Name(&topic.topic);
            topic.partitions.iter().for_each(|one| visit(named, one.partition, one.error_code));
        }
    } else if let Some(response) = response.downcast_ref::<DescribeProducersResponse>() {
        for topic in &response.topics {
            let named = TopicRef::Name(&topic.name);
            topic.partitions.iter().for_each(|one| visit(named, one.partition_index, one.error_code));
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::{
        DeleteRecordsResponse,
        delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
    };

    use super::*;

    #[test]
    fn ignores_the_errors_of_delete_records() {
        let refused =
            DeleteRecordsPartitionResult::default().with_error_code(ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
        let topic = DeleteRecordsTopicResult::default().with_partitions(vec![refused]);
        let response = DeleteRecordsResponse::default().with_topics(vec![topic]);
        visit_partitions(&response, &mut |_, _, _| panic!("the error counts"));
    }
}
