//! The requests with which replicas report to the controller: AlterPartition (KIP-497) and
//! AssignReplicasToDirs (KIP-858).

use std::collections::BTreeMap;

use ottla_codec::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest, BrokerId,
    alter_partition_request as alter, assign_replicas_to_dirs_request as assign,
};
use ottla_types::{ErrorCode, NodeId, TopicId, TopicPartitionId};
use uuid::Uuid;

use crate::{IsrOutcome, IsrProposal};

/// The proposed ISR changes of one request.
pub type Proposals = BTreeMap<TopicPartitionId, IsrProposal>;

/// The id of each replica's log directory.
pub type ReplicaDirs = BTreeMap<TopicPartitionId, Uuid>;

/// Returns the request with which the broker `node` proposes ISR changes. The controller refuses a member
/// whose broker epoch is out of date (KIP-903).
pub fn alter_partition(node: NodeId, broker_epoch: i64, proposals: &Proposals) -> AlterPartitionRequest {
    let mut topics: BTreeMap<TopicId, Vec<alter::PartitionData>> = BTreeMap::new();
    for (id, proposal) in proposals {
        let members = proposal.isr.iter().zip(&proposal.broker_epochs).map(|(broker, epoch)| {
            let epoch = if *broker == node { broker_epoch } else { *epoch };
            alter::BrokerState::default().with_broker_id(BrokerId(*broker)).with_broker_epoch(epoch)
        });
        topics.entry(id.topic).or_default().push(
            alter::PartitionData::default()
                .with_partition_index(id.partition)
                .with_leader_epoch(proposal.leader_epoch)
                .with_partition_epoch(proposal.partition_epoch)
                .with_new_isr_with_epochs(members.collect())
                // A leader that proposes a set has recovered from an unclean election (KIP-704).
                .with_leader_recovery_state(0),
        );
    }
    let topics = topics
        .into_iter()
        .map(|(id, partitions)| alter::TopicData::default().with_topic_id(id.0).with_partitions(partitions));
    AlterPartitionRequest::default()
        .with_broker_id(BrokerId(node))
        .with_broker_epoch(broker_epoch)
        .with_topics(topics.collect())
}

/// Returns each proposal with its outcome. A proposal that the response leaves out must be sent again, and
/// so must all proposals if the whole request has failed.
pub fn isr_outcomes(
    mut proposals: Proposals,
    response: &AlterPartitionResponse,
) -> Vec<(TopicPartitionId, IsrProposal, IsrOutcome)> {
    let mut outcomes = Vec::new();
    let topics = if response.error_code == 0 { &response.topics[..] } else { &[] };
    for topic in topics {
        for result in &topic.partitions {
            let id = TopicPartitionId { topic: TopicId(topic.topic_id), partition: result.partition_index };
            let Some(proposal) = proposals.remove(&id) else { continue };
            let error = ErrorCode(result.error_code);
            let isr = result.isr.iter().map(|broker| broker.0).collect();
            outcomes.push((
                id,
                proposal,
                IsrOutcome::of(error, result.leader_epoch, result.partition_epoch, isr),
            ));
        }
    }
    outcomes.extend(proposals.into_iter().map(|(id, proposal)| (id, proposal, IsrOutcome::Retry)));
    outcomes
}

/// Returns the request with which the broker `node` reports the log directories of replicas.
pub fn assign_dirs(node: NodeId, broker_epoch: i64, replicas: &ReplicaDirs) -> AssignReplicasToDirsRequest {
    let mut dirs: BTreeMap<Uuid, BTreeMap<TopicId, Vec<assign::PartitionData>>> = BTreeMap::new();
    for (id, dir) in replicas {
        let partition = assign::PartitionData::default().with_partition_index(id.partition);
        dirs.entry(*dir).or_default().entry(id.topic).or_default().push(partition);
    }
    let dirs = dirs.into_iter().map(|(dir, topics)| {
        let topics = topics.into_iter().map(|(id, partitions)| {
            assign::TopicData::default().with_topic_id(id.0).with_partitions(partitions)
        });
        assign::DirectoryData::default().with_id(dir).with_topics(topics.collect())
    });
    AssignReplicasToDirsRequest::default()
        .with_broker_id(BrokerId(node))
        .with_broker_epoch(broker_epoch)
        .with_directories(dirs.collect())
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::alter_partition_response::{PartitionData, TopicData};

    use super::*;
    use crate::IsrResponse;

    fn proposals() -> Proposals {
        let proposal = IsrProposal {
            leader_epoch: 1,
            partition_epoch: 2,
            isr: vec![1, 2],
            members_before: 1,
            broker_epochs: vec![-1, 20],
        };
        let id = |partition| TopicPartitionId { topic: TopicId::METADATA, partition };
        Proposals::from([(id(0), proposal.clone()), (id(1), proposal)])
    }

    #[test]
    fn fills_in_broker_epoch_when_the_member_is_the_leader() {
        let request = alter_partition(1, 10, &proposals());
        let members = &request.topics[0].partitions[0].new_isr_with_epochs;
        assert_eq!(members.iter().map(|it| it.broker_epoch).collect::<Vec<_>>(), [10, 20]);
    }

    #[test]
    fn repeats_a_proposal_when_it_has_no_answer() {
        let refusal = PartitionData::default().with_error_code(ErrorCode::INELIGIBLE_REPLICA.0);
        let topic = TopicData::default().with_topic_id(TopicId::METADATA.0).with_partitions(vec![refusal]);
        let outcomes = |error: ErrorCode| -> Vec<IsrOutcome> {
            let response =
                AlterPartitionResponse::default().with_error_code(error.0).with_topics(vec![topic.clone()]);
            isr_outcomes(proposals(), &response).into_iter().map(|(.., outcome)| outcome).collect()
        };
        assert_eq!(
            outcomes(ErrorCode::NONE),
            [IsrOutcome::Answered(IsrResponse::Refused), IsrOutcome::Retry]
        );
        assert_eq!(outcomes(ErrorCode::STALE_BROKER_EPOCH), [IsrOutcome::Retry, IsrOutcome::Retry]);
    }
}
