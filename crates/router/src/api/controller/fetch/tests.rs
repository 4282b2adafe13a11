//! Compares responses with those recorded from a cluster of three Apache Kafka 4.4.0 controllers, in which
//! node 1 was the leader in epoch 1.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_codec::{
    api,
    messages::{
        BrokerId, FetchRequest,
        fetch_request::{FetchPartition, FetchTopic, ReplicaState},
    },
};
use ottla_raft::SnapshotId;
use ottla_types::TopicId;
use uuid::Uuid;

use super::*;
use crate::testing::{FakeLog, FakeQuorum, FrozenClock, ask, body, context, image};

const CLUSTER: &str = "FDKordlvRwas5H1N1sN4Kw";
const LAST: &str =
    "0000000001ffffffff010101090000000100000001000001001502000000010a3132372e302e302e3100005e1c0000";

fn node(is_active: bool, log: FakeLog) -> (Fetch, Arc<FakeQuorum>, Arc<FakeLog>) {
    let quorum = FakeQuorum::new(is_active);
    let log = Arc::new(log);
    (Fetch::new(quorum.clone(), image(), log.clone(), CLUSTER.into(), Arc::new(FrozenClock)), quorum, log)
}

/// Returns the request of an observer whose log ends at `offset` with a record of `epoch`. `current` is the
/// leader epoch that the observer knows.
fn request(offset: Offset, epoch: LeaderEpoch, current: LeaderEpoch) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_current_leader_epoch(current)
        .with_fetch_offset(offset)
        .with_last_fetched_epoch(epoch)
        .with_replica_directory_id(Uuid::from_u128(9));
    let topic = FetchTopic::default().with_topic_id(TopicId::METADATA.0).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_cluster_id(Some(CLUSTER.into()))
        .with_replica_state(ReplicaState::default().with_replica_id(BrokerId(99)))
        .with_max_bytes(1 << 20)
        .with_max_wait_ms(0)
        .with_topics(vec![topic])
}

async fn response(node: &Fetch, request: FetchRequest) -> String {
    body(api::FETCH, 18, ask(node, 18, request).await)
}

fn refusal(code: u8) -> String {
    format!(
        "000000000000000000000200000000000000000000000000000001020000000000{code:02x}{}00000000{LAST}",
        "ff".repeat(16)
    )
}

#[tokio::test]
async fn refuses_invalid_requests_as_kafka_does() {
    let (node, ..) = node(true, FakeLog::new(0, &[1, 1]));
    let elsewhere = request(0, 0, 1).with_cluster_id(Some("xxxx".into()));
    assert_eq!(response(&node, elsewhere).await, "000000000068000000000100");
    let mut other_topic = request(0, 0, 1);
    other_topic.topics[0].topic_id = Uuid::from_u128(2);
    assert_eq!(response(&node, other_topic).await, "00000000002a000000000100");
    let mut other_partition = request(0, 0, 1);
    other_partition.topics[0].partitions[0].partition = 1;
    assert_eq!(response(&node, other_partition).await, "00000000002a000000000100");
    let none = FetchRequest::default().with_cluster_id(Some(CLUSTER.into()));
    assert_eq!(response(&node, none).await, "00000000002a000000000100");
    for wrong in
        [request(5, 2, 1), request(-1, 0, 1), request(5, -1, 1), request(0, 0, 1).with_max_wait_ms(-1)]
    {
        assert_eq!(response(&node, wrong).await, refusal(42));
    }
}

#[tokio::test]
async fn refuses_observers_with_another_leader_or_epoch() {
    let (leader, ..) = node(true, FakeLog::new(0, &[1, 1]));
    assert_eq!(response(&leader, request(0, 0, 0)).await, refusal(74));
    assert_eq!(response(&leader, request(0, 0, 2)).await, refusal(75));
    let (follower, ..) = node(false, FakeLog::new(0, &[1, 1]));
    assert_eq!(response(&follower, request(0, 0, 1)).await, refusal(6));
}

#[tokio::test]
async fn returns_the_truncation_offset_when_logs_diverge() {
    let (node, quorum, _) = node(true, FakeLog::new(0, &[1; 907]));
    let actual = response(&node, request(1906, 1, 1)).await;
    let recorded = "00000000000000000000020000000000000000000000000000000102000000000000000000000000038b\
                    ffffffffffffffff000000000000000001ffffffff0102000d00000001000000000000038b00\
                    01090000000100000001000001001502000000010a3132372e302e302e3100005e1c0000";
    assert_eq!(actual, recorded.replace(' ', ""));
    let actual = response(&node, request(901, 0, 1)).await;
    let recorded = "00000000000000000000020000000000000000000000000000000102000000000000000000000000038b\
                    ffffffffffffffff000000000000000001ffffffff0102000d00000000000000000000000000\
                    01090000000100000001000001001502000000010a3132372e302e302e3100005e1c0000";
    assert_eq!(actual, recorded.replace(' ', ""));
    assert!(quorum.observers.lock().is_empty(), "the observer must first truncate its log");
}

#[tokio::test]
async fn neither_serves_nor_truncates_uncommitted_records() {
    let (node, ..) = node(true, FakeLog { uncommitted: 2, ..FakeLog::new(0, &[1; 4]) });
    for offset in 2..=4 {
        let reply = ask(&node, 18, request(offset, 1, 1)).await;
        let partition = &reply.topics[0].partitions[0];
        assert!(partition.is_position_valid() && partition.records.is_empty(), "offset {offset}");
        assert_eq!(partition.high_watermark, 2);
    }
}

#[tokio::test]
async fn returns_whole_batches_and_records_the_observer() {
    let (node, quorum, log) = node(true, FakeLog::new(0, &[1, 1, 1]));
    let reply = ask(&node, 18, request(1, 1, 1).with_max_bytes(1)).await;
    let partition = &reply.topics[0].partitions[0];
    let first = log.batches.lock()[1].bytes.clone();
    assert_eq!(partition.records.iter().map(ottla_net::FramePart::len).sum::<usize>(), first.len());
    assert_eq!((partition.high_watermark, partition.error), (3, ErrorCode::NONE));
    assert_eq!(quorum.observers.lock()[..], [(99, Uuid::from_u128(9), 1)]);
}

#[tokio::test]
async fn refuses_versions_without_topic_ids() {
    let (node, ..) = node(true, FakeLog::new(0, &[1]));
    let mut old = request(0, 0, 1);
    old.topics[0].topic_id = Uuid::nil();
    old.topics[0].topic = TopicName("__cluster_metadata".into());
    assert_eq!(body(api::FETCH, 12, ask(&node, 12, old).await), "00000000002a000000000100");
}

#[tokio::test]
async fn returns_the_snapshot_when_offset_is_before_the_log() {
    let id = SnapshotId { end_offset: 10, epoch: 3 };
    let log = FakeLog { snapshots: vec![(id, Bytes::from_static(b"snapshot"))], ..FakeLog::new(10, &[4, 4]) };
    let (node, ..) = node(true, log);
    node.context.leader.quorum.status();
    let place = |offset, epoch| validate_fetch_position(&*node.context.log, offset, epoch);
    assert_eq!(place(0, 0), FetchValidation::Snapshot(id));
    assert_eq!(place(9, 3), FetchValidation::Snapshot(id));
    assert_eq!(place(10, 2), FetchValidation::Snapshot(id));
    assert_eq!(place(10, 4), FetchValidation::Snapshot(id));
    assert_eq!(place(10, 3), FetchValidation::Valid);
    assert_eq!(place(11, 4), FetchValidation::Valid);
    assert_eq!(place(12, 5), FetchValidation::Diverging(EpochEnd { epoch: 4, end_offset: 12 }));
    let reply = ask(&node, 18, request(0, 0, 1)).await;
    assert_eq!(reply.topics[0].partitions[0].snapshot, Some((10, 3)));
}

#[tokio::test]
async fn waits_until_the_log_grows() {
    let (node, quorum, log) = node(true, FakeLog::new(0, &[1]));
    let patient = request(1, 1, 1).with_max_wait_ms(60_000);
    let Reply::Later { answer: waiting, .. } = node.handle(&context(api::FETCH, 17), patient) else {
        panic!("the request does not wait")
    };
    log.append(1);
    quorum.status.send_modify(|status| status.high_watermark = 2);
    let reply = tokio::time::timeout(Duration::from_secs(10), waiting).await.expect("woken");
    assert!(!reply.topics[0].partitions[0].records.is_empty());
}

#[tokio::test]
async fn ends_the_wait_when_leadership_or_time_is_over() {
    let (node, quorum, _) = node(true, FakeLog::new(0, &[1]));
    let brief = request(1, 1, 1).with_max_wait_ms(1);
    let reply = ask(&node, 18, brief).await;
    assert_eq!(reply.topics[0].partitions[0].error, ErrorCode::NONE);
    let patient = request(1, 1, 1).with_max_wait_ms(60_000);
    let Reply::Later { answer: waiting, .. } = node.handle(&context(api::FETCH, 18), patient) else {
        panic!("the request does not wait")
    };
    quorum.status.send_modify(|status| {
        status.is_active = false;
        status.leader = Some(2);
        status.epoch = 2;
    });
    let reply = tokio::time::timeout(Duration::from_secs(10), waiting).await.expect("woken");
    let partition = &reply.topics[0].partitions[0];
    assert_eq!(
        (partition.error, partition.current_leader),
        (ErrorCode::NOT_LEADER_OR_FOLLOWER, Some((2, 2)))
    );
    assert_eq!(reply.endpoints[0].port, 24_093);
}

#[tokio::test]
async fn fails_the_whole_request_when_it_knows_no_leader_and_no_later_epoch() {
    let (node, quorum, _) = node(true, FakeLog::new(0, &[1]));
    quorum.status.send_modify(|status| (status.is_active, status.leader) = (false, None));
    assert_eq!(ask(&node, 18, request(1, 1, 1)).await.error, ErrorCode::BROKER_NOT_AVAILABLE);
    quorum.status.send_modify(|status| status.epoch = 2);
    let reply = ask(&node, 18, request(1, 1, 1)).await;
    assert_eq!(reply.topics[0].partitions[0].error, ErrorCode::FENCED_LEADER_EPOCH);
}

#[tokio::test]
async fn responds_at_once_when_high_watermark_has_moved() {
    let (node, ..) = node(true, FakeLog::new(0, &[1]));
    let mut patient = request(1, 1, 1).with_max_wait_ms(60_000);
    patient.topics[0].partitions[0].high_watermark = 0;
    assert!(matches!(node.handle(&context(api::FETCH, 18), patient), Reply::Now(_)));
}

/// A log that waits in `start` until another thread has changed the quorum's status.
struct Changing(FakeLog, Arc<FakeQuorum>);

impl MetadataLogView for Changing {
    fn start(&self) -> Offset {
        let quorum = self.1.clone();
        let (done, is_done) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            quorum.status.send_modify(|status| status.high_watermark += 1);
            let _ = done.send(());
        });
        is_done.recv_timeout(Duration::from_secs(10)).expect("the handler does not hold the status");
        self.0.start()
    }

    fn end(&self) -> Offset {
        self.0.end()
    }

    fn high_watermark(&self) -> Offset {
        self.0.high_watermark()
    }

    fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.0.epochs()
    }

    fn read(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> std::io::Result<smallvec::SmallVec<ottla_net::FramePart, 2>> {
        self.0.read(from, max_bytes)
    }

    fn latest_snapshot(&self) -> Option<SnapshotId> {
        self.0.latest_snapshot()
    }

    fn snapshot(
        &self,
        id: SnapshotId,
        position: u64,
        max_bytes: usize,
    ) -> std::io::Result<Option<crate::SnapshotChunk>> {
        self.0.snapshot(id, position, max_bytes)
    }
}

/// A handler that kept the status borrowed would deadlock with the quorum's thread.
#[tokio::test]
async fn does_not_hold_the_status_while_reading_the_log() {
    let quorum = FakeQuorum::new(true);
    let log = Arc::new(Changing(FakeLog::new(0, &[1]), quorum.clone()));
    let node = Fetch::new(quorum, image(), log, CLUSTER.into(), Arc::new(FrozenClock));
    assert_eq!(response(&node, request(0, 0, 0)).await, refusal(74));
    assert!(!ask(&node, 18, request(0, 0, 1)).await.topics[0].partitions[0].records.is_empty());
}
