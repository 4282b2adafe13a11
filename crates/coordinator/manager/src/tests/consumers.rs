//! Consumer groups: computations that run outside the shard's lock, and records that must stay in one batch.

use std::{collections::BTreeSet, sync::mpsc};

use bytes::BufMut;
use ottla_groups::{
    consumer::{ConsumerHeartbeat, TopicFilter},
    modern::{JOIN_EPOCH, MemberHeartbeat},
};
use tokio::sync::Notify;

use super::{
    coordinators::{ask, offsets_topic, partition, start, topic, with},
    *,
};
use crate::Coordinators;

/// Returns coordinators that know topic `t` with this number of partitions.
fn with_topic(log: &Arc<MemoryLog>, partitions: i32) -> Arc<Coordinators> {
    let id: TopicId = "g5L49SmvR8ONiDztWrwIuw".parse().expect("an id");
    let mut records = vec![topic("t", id)];
    records.extend((0..partitions).map(|index| partition(id, index, 1, 0)));
    let coordinators = start(log);
    coordinators.apply_image(&with(&offsets_topic(), records));
    coordinators
}

/// Returns the first heartbeat of a member that reads `t`. [`ask`] sends all groups to the same shard.
pub(super) fn heartbeat(group_id: &str) -> ConsumerHeartbeat {
    let member = MemberHeartbeat {
        group_id: group_id.into(),
        member_id: "m".into(),
        member_epoch: JOIN_EPOCH,
        rebalance_timeout_ms: Some(60_000),
        ..MemberHeartbeat::default()
    };
    let topics = Some(Arc::new(BTreeSet::from([Arc::from("t")])));
    ConsumerHeartbeat { member, topics, owned: Some(BTreeSet::new()), ..ConsumerHeartbeat::default() }
}

/// Sends a full heartbeat and updates its epoch. Returns the number of the member's partitions.
pub(super) async fn beat(coordinators: &Coordinators, heartbeat: &mut ConsumerHeartbeat) -> usize {
    let answer = ask(coordinators, heartbeat.clone()).await.expect("an answer").expect("no error");
    heartbeat.member.member_epoch = answer.member_epoch;
    answer.assignment.map_or(0, |current| current.assigned.len())
}

/// Sends heartbeats for ten seconds, or until the member has partitions. Returns their number. Tokio's paused
/// clock does not advance while work runs.
async fn await_partitions(coordinators: &Coordinators, heartbeat: &mut ConsumerHeartbeat) -> usize {
    for _ in 0..10 {
        match beat(coordinators, heartbeat).await {
            0 => tokio::time::sleep(Duration::from_secs(1)).await,
            partitions => return partitions,
        }
    }
    0
}

#[tokio::test(start_paused = true)]
async fn answers_others_while_a_large_group_awaits_a_thread() {
    let coordinators = with_topic(&MemoryLog::new(), 5_000);
    let computations = &coordinators.shared.dependencies.computations;
    let permits = computations.forget_permits(usize::MAX);
    let mut large = heartbeat("large");
    assert_eq!(await_partitions(&coordinators, &mut large).await, 0);
    assert_eq!(commit_error(ask(&coordinators, commit(7)).await), ErrorCode::NONE);
    assert_eq!(offset(ask(&coordinators, fetch()).await), 7);
    computations.add_permits(permits);
    assert_eq!(await_partitions(&coordinators, &mut large).await, 5_000);
}

#[tokio::test(start_paused = true)]
async fn answers_others_while_work_runs() {
    let coordinators = with_topic(&MemoryLog::new(), 3);
    let running = Arc::new(Notify::new());
    let (gate, opened) = mpsc::channel::<()>();
    let started = running.clone();
    let opened = Mutex::new(opened);
    let waits = move |_: &str| {
        started.notify_one();
        opened.lock().recv_timeout(Duration::from_secs(60)) == Err(mpsc::RecvTimeoutError::Disconnected)
    };
    let mut slow = ConsumerHeartbeat {
        topics: Some(Arc::default()),
        regex: Some("t".into()),
        may_describe: Some(TopicFilter(Arc::new(waits))),
        ..heartbeat("slow")
    };
    assert_eq!(beat(&coordinators, &mut slow).await, 0);
    tokio::time::timeout(Duration::from_secs(30), running.notified()).await.expect("the work starts");
    assert_eq!(beat(&coordinators, &mut heartbeat("other")).await, 3);
    drop(gate);
    assert_eq!(await_partitions(&coordinators, &mut slow).await, 3);
}

#[tokio::test(start_paused = true)]
async fn counts_rebalances_when_the_epoch_grows() {
    let coordinators = with_topic(&MemoryLog::new(), 3);
    let mut member = heartbeat("g");
    for _ in 0..2 {
        beat(&coordinators, &mut member).await;
        let counts = coordinators.metrics();
        assert_eq!((counts.consumer_rebalances.get(), counts.rebalances.get()), (1, 0));
    }
}

/// Returns a subscription or an assignment of the classic consumer protocol: version 0, without topics.
fn without_topics(user_data_bytes: u32) -> Bytes {
    let mut bytes = vec![0_u8; 6];
    bytes.put_u32(user_data_bytes);
    bytes.put_bytes(b'x', user_data_bytes as usize);
    bytes.into()
}

#[tokio::test(start_paused = true)]
async fn writes_one_batch_when_a_large_group_changes_type() {
    const LARGE: u32 = 600 << 10;
    let log = MemoryLog::new();
    let coordinators = with_topic(&log, 3);
    let protocols = vec![Protocol { name: "range".into(), metadata: without_topics(LARGE) }];
    let joined = ask(&coordinators, JoinGroup { protocols, ..join("") }).await.expect("joined");
    let assignments = vec![(joined.member_id.clone(), without_topics(0))];
    let synced = ask(&coordinators, SyncGroup { assignments, ..sync(&joined.member_id) }).await;
    assert_eq!(synced.expect("synced").error, ErrorCode::NONE);

    let index = coordinators.partition_of("g");
    let before = log.partitions.lock()[&index].batches.len();
    beat(&coordinators, &mut heartbeat("g")).await;
    let batch = log.partitions.lock()[&index].batches[before].clone();
    let mut records = batch.records().expect("our own batch");
    let mut key_types = BTreeSet::new();
    while let Some(record) = records.try_next().expect("our own record") {
        key_types.insert(record.key.expect("a key")[1]);
    }
    assert!(batch.bytes.len() > LARGE as usize);
    // The classic group's tombstone, then epoch, member, target epoch, target and current assignment.
    assert!(key_types.is_superset(&BTreeSet::from([2, 3, 5, 6, 7, 8])), "{key_types:?}");
}
