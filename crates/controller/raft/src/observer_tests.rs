//! Tests of the observer with all kinds of responses.

use ottla_codec::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
    SnapshotId as WireId,
};

use super::*;

fn observer() -> Observer {
    let identity = Identity {
        node_id: 7,
        cluster_id: "c".into(),
        directory_id: Uuid::from_u128(9),
        max_bytes: 1000,
        snapshot_max_bytes: 100,
    };
    Observer::new(identity, vec![("a".into(), 1), ("b".into(), 2)], BTreeMap::new(), 0)
}

const END: LogEnd = LogEnd { offset: 10, epoch: 3 };

fn answer(code: ErrorCode, leader: i32, epoch: i32) -> FetchResponse {
    let partition =
        PartitionData::default().with_error_code(code.0).with_high_watermark(12).with_current_leader(
            LeaderIdAndEpoch::default().with_leader_id(BrokerId(leader)).with_leader_epoch(epoch),
        );
    let topic =
        FetchableTopicResponse::default().with_topic_id(TopicId::METADATA.0).with_partitions(vec![partition]);
    let at = NodeEndpoint::default().with_node_id(BrokerId(leader)).with_host("l".into()).with_port(9);
    FetchResponse::default().with_responses(vec![topic]).with_node_endpoints(vec![at])
}

#[test]
fn asks_the_leader_that_another_controller_names() {
    let mut observer = observer();
    let first = observer.target();
    assert_eq!(
        observer.on_fetch_response(answer(ErrorCode::FENCED_LEADER_EPOCH, 3, 5), END),
        Action::AskLeader
    );
    assert_eq!(observer.target(), ("l".into(), 9));
    assert_eq!(observer.fetch(END, 18).topics[0].partitions[0].current_leader_epoch, 5);
    assert_eq!(
        observer.on_fetch_response(answer(ErrorCode::NONE, 3, 5), END),
        Action::Append { records: Bytes::new(), high_watermark: 12 }
    );
    // The leader is gone, so the configured controllers are next.
    observer.record_failure();
    assert_ne!(observer.target(), first);
    observer.record_failure();
    assert_eq!(observer.target(), first);
}

#[test]
fn ignores_a_leader_with_an_old_epoch() {
    let mut observer = observer();
    observer.on_fetch_response(answer(ErrorCode::NONE, 3, 5), END);
    assert_eq!(observer.on_fetch_response(answer(ErrorCode::NONE, 2, 4), END), Action::Wait(None));
    assert_eq!(observer.leader(), None);
    // The former leader answers that there is no leader.
    observer.on_fetch_response(answer(ErrorCode::NONE, 3, 5), END);
    let no_leader = answer(ErrorCode::NOT_LEADER_OR_FOLLOWER, -1, 6);
    assert_eq!(observer.on_fetch_response(no_leader, END), Action::Wait(None));
    assert_eq!(observer.leader(), None);
}

#[test]
fn never_lowers_the_high_watermark() {
    let mut observer = observer();
    observer.on_fetch_response(answer(ErrorCode::NONE, 3, 5), END);
    let mut lower = answer(ErrorCode::NONE, 4, 6);
    partition(&mut lower).high_watermark = 3;
    let action = observer.on_fetch_response(lower, END);
    assert_eq!(action, Action::Append { records: Bytes::new(), high_watermark: 12 });
}

#[test]
fn truncates_a_diverging_log_and_replaces_an_old_one() {
    let mut observer = observer();
    let mut differs = answer(ErrorCode::NONE, 3, 5);
    partition(&mut differs).diverging_epoch = EpochEndOffset::default().with_epoch(2).with_end_offset(8);
    assert_eq!(observer.on_fetch_response(differs, END), Action::Truncate { epoch: 2, end: 8 });
    let mut begins_later = answer(ErrorCode::NONE, 3, 5);
    partition(&mut begins_later).snapshot_id = WireId::default().with_end_offset(50).with_epoch(4);
    let id = SnapshotId { end_offset: 50, epoch: 4 };
    assert_eq!(observer.on_fetch_response(begins_later, END), Action::BeginSnapshot(id));
    assert_eq!(observer.next_request(), NextRequest::Snapshot { id, position: 0 });
}

#[test]
fn fetches_a_snapshot_of_a_later_epoch_when_its_own_log_is_longer() {
    let mut response = answer(ErrorCode::NONE, 3, 5);
    partition(&mut response).snapshot_id = WireId::default().with_end_offset(5).with_epoch(4);
    let id = SnapshotId { end_offset: 5, epoch: 4 };
    assert_eq!(observer().on_fetch_response(response, END), Action::BeginSnapshot(id));
}

fn piece(position: i64, size: i64, bytes: &'static [u8]) -> FetchSnapshotResponse {
    use ottla_codec::messages::fetch_snapshot_response as wire;
    let one = wire::PartitionSnapshot::default()
        .with_snapshot_id(wire::SnapshotId::default().with_end_offset(50).with_epoch(4))
        .with_size(size)
        .with_position(position)
        .with_unaligned_records(Bytes::from_static(bytes))
        .with_current_leader(
            wire::LeaderIdAndEpoch::default().with_leader_id(BrokerId(3)).with_leader_epoch(5),
        );
    FetchSnapshotResponse::default()
        .with_topics(vec![wire::TopicSnapshot::default().with_partitions(vec![one])])
}

fn fetching_a_snapshot() -> (Observer, SnapshotId) {
    let mut observer = observer();
    let mut begins_later = answer(ErrorCode::NONE, 3, 5);
    partition(&mut begins_later).snapshot_id = WireId::default().with_end_offset(50).with_epoch(4);
    observer.on_fetch_response(begins_later, END);
    (observer, SnapshotId { end_offset: 50, epoch: 4 })
}

#[test]
fn fetches_a_snapshot_in_pieces() {
    let (mut observer, id) = fetching_a_snapshot();
    let bytes = Bytes::from_static(b"abc");
    let action = observer.on_fetch_snapshot_response(piece(0, 5, b"abc"));
    assert_eq!(action, Action::AppendToSnapshot { id, bytes, last: false });
    assert_eq!(observer.next_request(), NextRequest::Snapshot { id, position: 3 });
    let action = observer.on_fetch_snapshot_response(piece(3, 5, b"de"));
    assert_eq!(action, Action::AppendToSnapshot { id, bytes: Bytes::from_static(b"de"), last: true });
    assert_eq!(observer.next_request(), NextRequest::Log);
}

#[test]
fn refuses_wrong_pieces_of_a_snapshot() {
    for wrong in [piece(1, 5, b"abc"), piece(0, 2, b"abc"), piece(0, 5, b""), piece(0, i64::MAX, b"abc")] {
        let (mut observer, _) = fetching_a_snapshot();
        assert!(matches!(observer.on_fetch_snapshot_response(wrong), Action::Wait(Some(_))));
        assert_eq!(observer.next_request(), NextRequest::Log);
    }
}

#[test]
fn reports_malformed_answers_and_foreign_clusters() {
    for wrong in [
        FetchResponse::default(),
        FetchResponse::default().with_error_code(ErrorCode::UNKNOWN_SERVER_ERROR.0),
        answer(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, -1, 0),
    ] {
        assert!(matches!(observer().on_fetch_response(wrong, END), Action::Wait(Some(_))));
    }
    let foreign = FetchResponse::default().with_error_code(ErrorCode::INCONSISTENT_CLUSTER_ID.0);
    assert!(matches!(observer().on_fetch_response(foreign, END), Action::WrongCluster(_)));
    let mut half = answer(ErrorCode::NONE, 3, 5);
    partition(&mut half).diverging_epoch = EpochEndOffset::default().with_epoch(2);
    assert!(matches!(observer().on_fetch_response(half, END), Action::Wait(Some(_))));
    let mut behind = answer(ErrorCode::NONE, 3, 5);
    partition(&mut behind).snapshot_id = WireId::default().with_end_offset(5).with_epoch(END.epoch);
    assert!(matches!(observer().on_fetch_response(behind, END), Action::Wait(Some(_))));
}

#[test]
fn truncates_to_the_last_common_offset() {
    let epochs = [(1, 0), (3, 10), (4, 15)];
    // Both logs have the epoch, so the shorter one counts.
    assert_eq!(truncation_offset(&epochs, 20, 3, 12), 12);
    assert_eq!(truncation_offset(&epochs, 20, 3, 17), 15);
    assert_eq!(truncation_offset(&epochs, 20, 4, 18), 18);
    // Only the leader has the epoch, so the last earlier local epoch counts.
    assert_eq!(truncation_offset(&epochs, 20, 2, 12), 10);
    // The logs have no common epoch.
    assert_eq!(truncation_offset(&epochs, 20, 0, 0), 0);
    assert_eq!(truncation_offset(&[], 20, 0, 5), 5);
}
