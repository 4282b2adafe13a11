//! Share coordinators and their client, the `ShareStateClient`.

use futures::future::join_all;
use ottla_codec::messages::{
    WriteShareGroupStateRequest, WriteShareGroupStateResponse,
    write_share_group_state_response::{PartitionResult, WriteStateResult},
};
use ottla_net::peer::PeerOptions;
use ottla_share_state::{
    LeaderEpochHistory, RecordState, ShareKey, StateBatch, StateWrite,
    state::{ShareStates, StateConfig, Write},
};
use ottla_types::{ApiError, SHARE_STATE_TOPIC, TopicPartitionId};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{
    coordinators::{partition, topic, with},
    *,
};
use crate::{
    Coordinators, ShareStateClient, ShareStateDependencies,
    share_state_client::outbox::{Lane, Outbox, Outboxes, RemoteRequest},
};

const STATE_ID: TopicId = TopicId::METADATA;
const MINUTE: Duration = Duration::from_secs(60);

/// A request to another broker, and the sender of its response.
type Sent = (Lane, WriteShareGroupStateRequest, oneshot::Sender<WriteShareGroupStateResponse>);

fn topic_id() -> TopicId {
    "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id")
}

fn key(group: &str, partition: i32) -> ShareKey {
    ShareKey { group: group.into(), partition: TopicPartitionId { topic: topic_id(), partition } }
}

/// Returns an image with the two partitions of `t`. `leader` leads the only partition of the internal topic.
fn image(leader: Option<i32>) -> Arc<Image> {
    let id = topic_id();
    let mut records = vec![topic("t", id), partition(id, 0, 1, 0), partition(id, 1, 1, 0)];
    if let Some(leader) = leader {
        records.extend([topic(SHARE_STATE_TOPIC, STATE_ID), partition(STATE_ID, 0, leader, 0)]);
    }
    with(&Arc::new(Image::new()), records)
}

/// Returns the `ShareStateClient` of broker 1, and a receiver of the write requests that it sends to other
/// brokers.
fn start(log: &Arc<MemoryLog>, leader: Option<i32>) -> (Arc<ShareStateClient>, mpsc::Receiver<Sent>) {
    let config =
        StateConfig { cold_snapshot_interval_ms: 1_000, prune_interval_ms: 1_000, updates_per_snapshot: 9 };
    let clock = Arc::new(TestClock(tokio::time::Instant::now()));
    let runtime = tokio::runtime::Handle::current();
    let parts = ShareStateDependencies::new(config);
    let shards = Coordinators::<ShareStates>::start(1, 1, parts, log.clone(), clock, Box::new(|| 0), runtime);
    let (sender, sent) = mpsc::channel::<Sent>(1_000);
    let write = Outbox::<Write>::new(Box::new(move |lane: Lane, request: WriteShareGroupStateRequest| {
        let (respond, response) = oneshot::channel();
        assert!(sender.try_send((lane, request, respond)).is_ok());
        response.map(Result::ok).boxed()
    }));
    let outboxes = Outboxes { write, ..Outboxes::new(&shards, "B", &PeerOptions::default()) };
    let store = ShareStateClient::with_outboxes(shards, outboxes);
    store.apply_image(&image(leader));
    (store, sent)
}

fn moving_to(start: Offset) -> StateWrite {
    StateWrite {
        state_epoch: 0,
        leader_epoch: 0,
        start,
        finished: 0,
        batches: Vec::new(),
        history: LeaderEpochHistory::default(),
    }
}

fn code<T>(answer: Result<T, ApiError>) -> ErrorCode {
    answer.map_or_else(|error| error.code, |_| ErrorCode::NONE)
}

/// Responds to a request with the same error for each partition.
fn respond(sent: Sent, error: ErrorCode) {
    let (_, request, respond) = sent;
    let results = request.topics.iter().map(|topic| {
        let result = |index| PartitionResult::default().with_partition(index).with_error_code(error.0);
        let partitions = topic.partitions.iter().map(|asked| result(asked.partition)).collect();
        WriteStateResult::default().with_topic_id(topic.topic_id).with_partitions(partitions)
    });
    let _ = respond.send(WriteShareGroupStateResponse::default().with_results(results.collect()));
}

#[tokio::test(start_paused = true)]
async fn prunes_only_when_the_snapshots_are_durable() {
    let log = MemoryLog::new();
    let (store, _sent) = start(&log, Some(1));
    assert_eq!(store.initialize(&key("g", 0), 0, 3).await, Ok(()));
    log.hold();
    sleep(MINUTE).await;
    assert_eq!(log.bounds(0), Ok(0..2));
    log.release();
    sleep(MINUTE).await;
    assert_eq!(log.bounds(0), Ok(1..2));
}

#[tokio::test(start_paused = true)]
async fn prunes_at_the_true_offsets_after_a_load() {
    let log = MemoryLog::new();
    for round in 0..3 {
        let (store, _sent) = start(&log, Some(1));
        if round == 0 {
            assert_eq!(store.initialize(&key("g", 0), 0, 0).await, Ok(()));
        }
        assert_eq!(
            store.read(&key("g", 0), 0, LeaderEpochHistory::default()).await.map(|state| state.start),
            Ok(round)
        );
        assert_eq!(store.write(&key("g", 0), moving_to(round + 1)).await, Ok(()));
        sleep(MINUTE).await;
        let bounds = log.bounds(0).expect("readable");
        assert_eq!(bounds.end - bounds.start, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn gives_a_large_snapshot_its_own_batch() {
    let log = MemoryLog::new();
    let (store, _sent) = start(&log, Some(1));
    for (partition, count) in [(0, 20_000), (1, 35_000)] {
        let batch = |n: i64| StateBatch {
            offsets: 2 * n..2 * n + 1,
            state: RecordState::Available,
            delivery_count: 1,
        };
        let write = StateWrite { batches: (0..count).map(batch).collect(), ..moving_to(0) };
        assert_eq!(store.initialize(&key("g", partition), 0, 0).await, Ok(()));
        assert_eq!(store.write(&key("g", partition), write).await, Ok(()));
    }
    sleep(MINUTE).await;
    let counts: Vec<_> = log.partitions.lock()[&0].batches.iter().map(|it| it.header.records_count).collect();
    assert_eq!(counts, [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn creates_the_topic_once_when_it_is_missing() {
    let (store, _sent) = start(&MemoryLog::new(), None);
    let calls = Arc::new(AtomicU64::new(0));
    let counted = calls.clone();
    let weak = Arc::downgrade(&store);
    store.create_topic_with(move || {
        counted.fetch_add(1, Ordering::AcqRel);
        let store = weak.upgrade().expect("the store is in use");
        async move {
            sleep(Duration::from_secs(1)).await;
            store.apply_image(&image(Some(1)));
        }
    });
    let both = [0, 1].map(|partition| store.initialize(&key("g", partition), 0, 0));
    assert_eq!(join_all(both).await, [Ok(()), Ok(())]);
    assert_eq!(calls.load(Ordering::Acquire), 1);
}

#[tokio::test(start_paused = true)]
async fn gives_up_when_there_is_no_coordinator() {
    let (store, _sent) = start(&MemoryLog::new(), None);
    assert_eq!(code(store.summary(&key("g", 0)).await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
}

#[tokio::test(start_paused = true)]
async fn repeats_a_question_only_when_its_error_may_pass() {
    let log = MemoryLog::new();
    let (store, _sent) = start(&log, Some(1));
    *log.refuse.lock() = Some((0, ErrorCode::NOT_ENOUGH_REPLICAS));
    assert_eq!(store.initialize(&key("g", 0), 1, 0).await, Ok(()));
    assert_eq!(code(store.write(&key("g", 0), moving_to(1)).await), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(code(store.delete(&key("g", 2)).await), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}

#[tokio::test(start_paused = true)]
async fn repeats_a_write_until_another_broker_decides() {
    let (store, mut sent) = start(&MemoryLog::new(), Some(2));
    let written = tokio::spawn(store.write(&key("g", 0), moving_to(7)));
    // The connection is lost.
    drop(sent.recv().await);
    for error in [
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::FENCED_LEADER_EPOCH,
    ] {
        let next = sent.recv().await.expect("a request");
        assert_eq!((next.0.broker, next.1.topics[0].partitions[0].start_offset), (2, 7));
        respond(next, error);
    }
    assert_eq!(code(written.await.expect("no panic")), ErrorCode::FENCED_LEADER_EPOCH);
}

#[tokio::test(start_paused = true)]
async fn leaves_a_silent_broker_when_the_coordinator_moves() {
    let (store, mut sent) = start(&MemoryLog::new(), Some(2));
    let written = tokio::spawn(store.write(&key("g", 0), moving_to(7)));
    let _unanswered = sent.recv().await;
    store.apply_image(&image(Some(3)));
    let next = tokio::time::timeout(MINUTE, sent.recv()).await.expect("a retry").expect("a request");
    assert_eq!(next.0.broker, 3);
    respond(next, ErrorCode::NONE);
    assert_eq!(written.await.expect("no panic"), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn sends_writes_together_when_all_lanes_are_busy() {
    let (store, mut sent) = start(&MemoryLog::new(), Some(2));
    let mut busy = Vec::new();
    for number in 0..Write::LANES {
        tokio::spawn(store.write(&key("slow", 0), moving_to(1)));
        let next = sent.recv().await.expect("a request");
        assert_eq!(next.0.number, number, "a write does not wait for earlier ones");
        busy.push(next);
    }
    let keys = [key("a", 0), key("b", 0), key("a", 1), key("a", 0)];
    let written = tokio::spawn(join_all(keys.map(|key| store.write(&key, moving_to(1)))));
    sleep(Duration::from_millis(1)).await;
    assert!(sent.is_empty());

    respond(busy.remove(0), ErrorCode::NONE);
    for expected in [("a", 2), ("b", 1), ("a", 1)] {
        let next = sent.recv().await.expect("a request");
        assert_eq!((next.1.group_id.as_str(), next.1.topics[0].partitions.len()), expected);
        respond(next, ErrorCode::NONE);
    }
    assert!(written.await.expect("no panic").iter().all(Result::is_ok));
}
