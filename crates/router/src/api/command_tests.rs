//! Tests the APIs that are executed by the controller. The request must reach the controller unchanged, and
//! its response must come back unchanged. A controller that is not active returns NOT_CONTROLLER, so that
//! clients look for the active one.

use std::sync::Arc;

use ottla_codec::{
    Request,
    messages::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
        ElectLeadersRequest, ElectLeadersResponse, ListPartitionReassignmentsRequest,
        ListPartitionReassignmentsResponse, RemoveRaftVoterRequest, TopicName, UnregisterBrokerRequest,
        UnregisterBrokerResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    },
};
use ottla_controller_core::{Command, CommandResponse};
use ottla_membership::controller::has_not_controller;
use ottla_net::NextRequest;
use ottla_raft::VoterChange;
use ottla_types::{ApiError, ErrorCode};
use uuid::Uuid;

use crate::{
    Handler, Quorum, Reply,
    api::{remove_raft_voter::RemoveRaftVoter, update_features::UpdateFeatures},
    controller_request::OnController,
    quorum::voters::Voters,
    testing::{FakeQuorum, answer as answer_of, ask, context},
};

/// Sends a request to the active controller, which returns `answer`, and to an inactive one. Returns the
/// submitted command, both responses, and whether the second response tells the sender to try another
/// controller.
async fn both<H: Handler>(
    make: impl Fn(Arc<dyn Quorum>) -> H,
    version: i16,
    request: H::Request,
    answer: CommandResponse,
) -> (Command, H::Response, H::Response, bool)
where
    H::Request: Clone,
{
    let quorum = FakeQuorum::new(true);
    quorum.answers.lock().push_back(Ok(answer));
    let active = make(quorum.clone());
    let reply = active.handle(&context(<H::Request as Request>::KEY, version), request.clone());
    assert!(
        matches!(reply, Reply::Later { next: NextRequest::WhenAnswered, .. }),
        "the next request sees the change"
    );
    let answered = answer_of(reply).await;
    assert!(!has_not_controller(&answered));
    let asked = quorum.asked.lock().pop().expect("a command");
    let idle = make(FakeQuorum::new(false));
    let refused = ask(&idle, version, request).await;
    let elsewhere = has_not_controller(&refused);
    (asked, answered, refused, elsewhere)
}

const ELSEWHERE: i16 = ErrorCode::NOT_CONTROLLER.0;

#[tokio::test]
async fn hands_elections_to_the_controller() {
    let request = ElectLeadersRequest::default().with_election_type(1).with_topic_partitions(None);
    let answer = ElectLeadersResponse::default().with_error_code(5);
    let (asked, answered, refused, elsewhere) = both(
        OnController::<ElectLeadersRequest>::new,
        2,
        request.clone(),
        CommandResponse::ElectLeaders(answer.clone()),
    )
    .await;
    assert!(matches!(asked, Command::ElectLeaders(asked) if asked == request));
    assert_eq!((answered, refused.error_code, elsewhere), (answer, ELSEWHERE, true));
}

#[tokio::test]
async fn hands_reassignments_to_the_controller() {
    let partition =
        ReassignablePartition::default().with_partition_index(4).with_replicas(Some(vec![BrokerId(1)]));
    let topic =
        ReassignableTopic::default().with_name(TopicName("t".into())).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_allow_replication_factor_change(false)
        .with_topics(vec![topic]);
    let answer = AlterPartitionReassignmentsResponse::default().with_allow_replication_factor_change(false);
    let (asked, answered, refused, elsewhere) = both(
        OnController::<AlterPartitionReassignmentsRequest>::new,
        1,
        request.clone(),
        CommandResponse::AlterPartitionReassignments(answer.clone()),
    )
    .await;
    assert!(matches!(asked, Command::AlterPartitionReassignments(asked) if asked == request));
    assert_eq!((answered, refused.error_code, elsewhere), (answer, ELSEWHERE, true));
    let named = &refused.responses[0];
    let partition = &named.partitions[0];
    assert_eq!((named.name.as_str(), partition.partition_index, partition.error_code), ("t", 4, ELSEWHERE));
    assert!(!refused.allow_replication_factor_change);
}

#[tokio::test]
async fn lists_reassignments_from_the_controller() {
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    let answer = ListPartitionReassignmentsResponse::default().with_throttle_time_ms(3);
    let (asked, answered, refused, elsewhere) = both(
        OnController::<ListPartitionReassignmentsRequest>::new,
        0,
        request.clone(),
        CommandResponse::ListPartitionReassignments(answer.clone()),
    )
    .await;
    assert!(matches!(asked, Command::ListPartitionReassignments(asked) if asked == request));
    assert_eq!((answered, refused.error_code, elsewhere), (answer, ELSEWHERE, true));
}

#[tokio::test]
async fn hands_feature_updates_to_the_controller() {
    let request = UpdateFeaturesRequest::default().with_validate_only(true);
    let answer = UpdateFeaturesResponse::default().with_error_code(ErrorCode::INVALID_REQUEST.0);
    let (asked, answered, refused, elsewhere) =
        both(UpdateFeatures::new, 1, request.clone(), CommandResponse::UpdateFeatures(answer.clone())).await;
    assert!(matches!(asked, Command::UpdateFeatures(asked, 0) if asked == request));
    assert_eq!((answered, refused.error_code, elsewhere), (answer, ELSEWHERE, true));
    assert!(refused.error_message.is_some_and(|why| why.contains("node 1")));
}

#[tokio::test]
async fn hands_unregistrations_to_the_controller() {
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(7));
    let answer = UnregisterBrokerResponse::default().with_error_code(ErrorCode::BROKER_ID_NOT_REGISTERED.0);
    let (asked, answered, refused, elsewhere) = both(
        OnController::<UnregisterBrokerRequest>::new,
        0,
        request.clone(),
        CommandResponse::UnregisterBroker(answer.clone()),
    )
    .await;
    assert!(matches!(asked, Command::UnregisterBroker(asked) if asked == request));
    assert_eq!((answered, refused.error_code, elsewhere), (answer, ELSEWHERE, true));
}

#[tokio::test]
async fn removes_voters_only_in_the_named_cluster() {
    let quorum = FakeQuorum::new(true);
    let node = RemoveRaftVoter(Voters {
        quorum: quorum.clone(),
        cluster_id: "FDKordlvRwas5H1N1sN4Kw".into(),
        listener: "CONTROLLER".into(),
    });
    let request = |cluster: Option<&'static str>, id, directory| {
        RemoveRaftVoterRequest::default()
            .with_cluster_id(cluster.map(Into::into))
            .with_voter_id(id)
            .with_voter_directory_id(Uuid::from_u128(directory))
    };
    for (request, code) in [
        (request(Some("another"), 2, 7), ErrorCode::INCONSISTENT_CLUSTER_ID),
        (request(None, -1, 7), ErrorCode::INVALID_REQUEST),
        (request(None, 2, 0), ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(ErrorCode(ask(&node, 0, request).await.error_code), code);
    }
    assert!(quorum.changes.lock().is_empty());
    assert_eq!(ask(&node, 0, request(Some("FDKordlvRwas5H1N1sN4Kw"), 2, 7)).await.error_code, 0);
    let expected = VoterChange::Remove { id: 2, directory_id: Uuid::from_u128(7) };
    assert_eq!(*quorum.changes.lock(), [expected]);
    let message = "This node does not lead the metadata quorum";
    *quorum.refusal.lock() = Some(ApiError::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, message));
    let refused = ask(&node, 0, request(None, 2, 7)).await;
    assert!(has_not_controller(&refused));
    assert_eq!(refused.error_message.as_deref(), Some(""), "Kafka sends an empty text");
}
