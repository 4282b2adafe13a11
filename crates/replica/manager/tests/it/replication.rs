//! Replication between brokers: acknowledged records are never lost, and logs are equal byte for byte.

use std::{
    fs,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use ottla_metadata::directory;
use ottla_records::{BatchBuilder, Producer};
use ottla_replica_manager::{AppendOptions, PendingAck, Replica, ReplicaManager};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, NodeId, Offset, TopicPartitionId};
use parking_lot::Mutex;

use crate::cluster;
use crate::cluster::Cluster;
use crate::size::sized;

const ALL: AppendOptions<'static> =
    AppendOptions { acks: -1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
const ONE: AppendOptions<'static> = AppendOptions { acks: 1, ..ALL };
/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(60);
/// A `replica.fetch.wait.max.ms` that is longer than [`HANGS`].
const LONG_POLL_MS: i32 = 90_000;
/// A `replica.lag.time.max.ms` that never elapses during a test.
const LONG_LAG_MS: i64 = 3_600_000;

fn batch(sequence: i32) -> Bytes {
    let mut builder = BatchBuilder::new(0).producer(Producer { id: 5, epoch: 0, base_sequence: sequence });
    builder.append(5_000, None, Some(format!("value {sequence}").as_bytes()), &[]);
    builder.build()
}

/// Appends one batch to partition `number` on the broker `node`.
fn append(
    cluster: &Cluster,
    node: NodeId,
    number: i32,
    sequence: i32,
    options: &AppendOptions<'_>,
) -> Result<(Offset, PendingAck), ErrorCode> {
    let broker = cluster.broker(node).ok_or(ErrorCode::NETWORK_EXCEPTION)?;
    let id = TopicPartitionId { topic: cluster::TOPIC, partition: number };
    let replica = broker.by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    let appended = broker.append(&replica, &batch(sequence), options).map_err(|refusal| refusal.code)?;
    Ok((appended.base_offset, appended.pending_ack))
}

async fn acknowledged(
    cluster: &Cluster,
    node: NodeId,
    number: i32,
    sequence: i32,
) -> Result<Offset, ErrorCode> {
    acknowledged_within(HANGS, cluster, node, number, sequence).await
}

async fn acknowledged_within(
    timeout: Duration,
    cluster: &Cluster,
    node: NodeId,
    number: i32,
    sequence: i32,
) -> Result<Offset, ErrorCode> {
    let (offset, pending_ack) = append(cluster, node, number, sequence, &ALL)?;
    match PendingAck::wait_all(&[pending_ack], timeout).await[0] {
        ErrorCode::NONE => Ok(offset),
        error => Err(error),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_wake_waiting_followers() {
    // Fetches wait longer than `acknowledged`, so each append must wake them.
    let cluster = Cluster::start_with(3, 3, LONG_LAG_MS, LONG_POLL_MS);
    for sequence in 0..60 {
        acknowledged(&cluster, 1, sequence % 3, sequence / 3).await.expect("acknowledged");
    }
    cluster.shorten_polls();
    for number in 0..3 {
        cluster.in_step(number).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_rejoins_in_sync_set_after_restart() {
    let cluster = Cluster::start(3, 1, LONG_LAG_MS);
    acknowledged(&cluster, 1, 0, 0).await.expect("acknowledged");
    cluster.kill(3).await;
    for sequence in 1..20 {
        acknowledged(&cluster, 1, 0, sequence).await.expect("two replicas are enough");
    }
    assert_eq!(cluster.partition(0).isr, [1, 2]);
    cluster.boot(3);
    cluster.in_step(0).await;
    assert_eq!(
        cluster.replica(3, 0).producers().iter().next().expect("a producer").1.last_sequence(),
        19,
        "producers are replicated"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_a_batch_when_segments_have_become_smaller() {
    let cluster = Cluster::start(2, 1, LONG_LAG_MS);
    cluster.cut(2, 1, true);
    let (_, _done) = append(&cluster, 1, 0, 0, &ONE).expect("appended");
    cluster.set_on_topic("internal.segment.bytes", "10");
    let refused = append(&cluster, 1, 0, 1, &ONE).err();
    assert_eq!(refused, Some(ErrorCode::RECORD_LIST_TOO_LARGE));
    cluster.cut(2, 1, false);
    cluster.in_step(0).await;
    assert_eq!(cluster.replica(2, 0).view().log_end, 1);
}

/// Compaction has removed the records at the first offsets of the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_a_compacted_log_to_a_new_follower() {
    let cluster = Cluster::start(2, 1, 400);
    cluster.cut(2, 1, true);
    cluster.set_on_topic("cleanup.policy", "compact");
    cluster.set_on_topic("internal.segment.bytes", "600");
    let leader = cluster.broker(1).expect("it runs");
    let replica = cluster.replica(1, 0);
    let mut pending_acks = Vec::new();
    for number in 0..100u8 {
        let mut builder = BatchBuilder::new(0);
        builder.append(5_000, Some(&[number % 5]), Some(&[number; 50]), &[]);
        pending_acks.push(leader.append(&replica, &builder.build(), &ALL).expect("appended").pending_ack);
    }
    assert_eq!(PendingAck::wait_all(&pending_acks, HANGS).await, [ErrorCode::NONE; 100]);
    leader.compact_logs();
    let mut headers = replica.batches(0).map(|batch| batch.expect("sound").header);
    let [epoch_start, first] = [(); 2].map(|()| headers.next().expect("a batch"));
    assert_eq!((epoch_start.base_offset, epoch_start.records_count), (0, 0));
    assert!(first.base_offset > 50);
    drop(headers);
    drop((leader, replica));
    cluster.cut(2, 1, false);
    cluster.in_step(0).await;
    let follower = cluster.replica(2, 0).view();
    assert_eq!((follower.log_start, follower.log_end), (0, 100));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removes_lagging_follower_and_acknowledges() {
    let cluster = Cluster::start(3, 1, LONG_LAG_MS);
    acknowledged(&cluster, 1, 0, 0).await.expect("acknowledged");
    cluster.cut(3, 1, true);
    let (_, pending_ack) = append(&cluster, 1, 0, 1, &ALL).expect("appended");
    // A follower with all records does not lag, however much time passes.
    cluster
        .until("the leader knows that broker 2 has it", || cluster.replica(1, 0).is_follower_caught_up(2))
        .await;
    assert_eq!(pending_ack.ready(), None);
    cluster.skip(LONG_LAG_MS + 1);
    let results = PendingAck::wait_all(&[pending_ack], HANGS).await;
    assert_eq!(results, [ErrorCode::NONE]);
    assert_eq!(cluster.partition(0).isr, [1, 2]);
    cluster.cut(3, 1, false);
    cluster.in_step(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncates_records_that_only_the_old_leader_has() {
    let cluster = Cluster::start(3, 1, LONG_LAG_MS);
    for sequence in 0..5 {
        acknowledged(&cluster, 1, 0, sequence).await.expect("acknowledged");
    }
    cluster.cut(2, 1, true);
    cluster.cut(3, 1, true);
    tokio::time::sleep(Duration::from_millis(600)).await;
    let mut lost = Vec::new();
    for sequence in 5..9 {
        lost.push(append(&cluster, 1, 0, sequence, &ALL).expect("appended").1);
    }
    cluster.lead(0, 2);
    for result in PendingAck::wait_all(&lost, HANGS).await {
        assert_eq!(result, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    assert_eq!(append(&cluster, 1, 0, 9, &ONE).err(), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    assert_eq!(acknowledged(&cluster, 2, 0, 5).await, Ok(5));
    cluster.cut(2, 1, false);
    cluster.cut(3, 1, false);
    cluster.in_step(0).await;
    assert_eq!(cluster.replica(1, 0).view().log_end, 6);
    assert_eq!(cluster.replica(1, 0).producers().iter().next().expect("a producer").1.last_sequence(), 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_settles_when_followers_have_its_log() {
    let cluster = Cluster::start(3, 1, LONG_LAG_MS);
    acknowledged(&cluster, 1, 0, 0).await.expect("acknowledged");
    // Broker 2 has a record that broker 3 lacks, and becomes the leader.
    cluster.cut(3, 1, true);
    cluster.cut(3, 2, true);
    let (_, _pending) = append(&cluster, 1, 0, 1, &ALL).expect("appended");
    cluster.until("broker 2 has it", || cluster.replica(2, 0).view().log_end == 2).await;
    cluster.lead(0, 2);
    let replica = cluster.replica(2, 0);
    let pending_ack = replica.durable_to_end(replica.view().leader_epoch).expect("it leads");
    assert_eq!(pending_ack.ready(), None, "the record would be lost if broker 3 led next");
    cluster.cut(3, 2, false);
    assert_eq!(PendingAck::wait_all(&[pending_ack], HANGS).await, [ErrorCode::NONE]);
    assert_eq!(cluster.replica(3, 0).view().log_end, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncates_followers_after_an_unclean_election() {
    let cluster = Cluster::start(2, 1, LONG_LAG_MS);
    for sequence in 0..3 {
        acknowledged(&cluster, 1, 0, sequence).await.expect("acknowledged");
    }
    cluster.kill(2).await;
    for sequence in 3..8 {
        acknowledged(&cluster, 1, 0, sequence).await.expect("the only in-sync replica");
    }
    cluster.kill(1).await;
    cluster.boot(2);
    let mut after = cluster.partition(0);
    after.leader = 2;
    after.isr = vec![2];
    after.leader_epoch += 1;
    after.leader_recovery_state = ottla_metadata::LeaderRecoveryState::Recovering;
    cluster.replace(0, after);
    cluster.publish();
    assert_eq!(acknowledged(&cluster, 2, 0, 3).await, Ok(3));
    cluster.boot(1);
    cluster.in_step(0).await;
    assert_eq!(cluster.replica(1, 0).view().log_end, 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follows_new_leaders_of_many_partitions() {
    const PARTITIONS: i32 = 300;
    // New partitions must interrupt long polls. Otherwise the acknowledgements of the new leaders would time
    // out.
    let cluster = Cluster::start_with(3, PARTITIONS, LONG_LAG_MS, LONG_POLL_MS);
    let append_all = |node, sequence| -> Vec<PendingAck> {
        let one = |number| append(&cluster, node, number, sequence, &ALL).expect("appended").1;
        (0..PARTITIONS).map(one).collect()
    };
    let pending_acks = append_all(1, 0);
    let results = PendingAck::wait_all(&pending_acks, 2 * HANGS).await;
    assert!(results.iter().all(|result| *result == ErrorCode::NONE));
    // Brokers 2 and 3 become leaders during their long polls.
    tokio::time::sleep(Duration::from_millis(100)).await;
    for number in 0..PARTITIONS {
        let mut after = cluster.partition(number);
        after.leader = 2 + number % 2;
        after.leader_epoch += 1;
        cluster.replace(number, after);
    }
    cluster.publish();
    let pending_acks: Vec<_> = (0..PARTITIONS)
        .map(|number| append(&cluster, 2 + number % 2, number, 1, &ALL).expect("appended").1)
        .collect();
    let results = PendingAck::wait_all(&pending_acks, HANGS).await;
    assert!(results.iter().all(|result| *result == ErrorCode::NONE));
    cluster.shorten_polls();
    for number in (0..PARTITIONS).step_by(50) {
        cluster.in_step(number).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moves_partitions_when_number_of_fetchers_changes() {
    const PARTITIONS: i32 = 30;
    let cluster = Cluster::start(3, PARTITIONS, LONG_LAG_MS);
    let opened = |from, to| cluster.links.lock().iter().filter(|link| **link == (from, to)).count();
    assert_eq!([opened(2, 1), opened(3, 1), opened(1, 2)], [1, 1, 0]);
    for (turn, fetchers) in [3, 1, 2].into_iter().enumerate() {
        let sequence = 2 * i32::try_from(turn).expect("few");
        // Appends happen before and during the move of partitions to other fetchers.
        let mut pending_acks = Vec::new();
        for number in 0..PARTITIONS {
            pending_acks.push(append(&cluster, 1, number, sequence, &ALL).expect("appended").1);
        }
        cluster.set_fetchers(fetchers);
        for number in 0..PARTITIONS {
            pending_acks.push(append(&cluster, 1, number, sequence + 1, &ALL).expect("appended").1);
        }
        let results = PendingAck::wait_all(&pending_acks, HANGS).await;
        assert!(results.iter().all(|result| *result == ErrorCode::NONE), "{fetchers} fetchers");
    }
    assert!(opened(2, 1) >= 3 && opened(3, 1) >= 3, "each follower had three fetchers");
    for number in 0..PARTITIONS {
        cluster.in_step(number).await;
    }
}

/// A producer writes with acks=all while responses are lost, delayed and duplicated, brokers are killed and
/// leaders change. In the end, the log must contain every acknowledged record once and in order. With
/// `deletes`, old records are deleted during the run.
async fn chaos(seed: u32, deletes: bool) {
    let cluster = Cluster::start(3, 1, 500);
    if deletes {
        cluster.set_on_topic("internal.segment.bytes", "300");
    }
    for _ in 0..seed {
        cluster.chance(2);
    }
    cluster.loss.store(60, Ordering::Relaxed);
    cluster.delay.store(8, Ordering::Relaxed);
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let writer = tokio::spawn(write(Arc::clone(&cluster), Arc::clone(&acknowledged)));
    for round in 0..12 {
        tokio::time::sleep(Duration::from_millis(150 + u64::from(cluster.chance(200)))).await;
        let leader = cluster.partition(0).leader;
        match cluster.chance(4) {
            0 => {
                let victim = 1 + cluster.chance(3) as i32;
                cluster.kill(victim).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
                cluster.boot(victim);
                // The last in-sync replica leads again.
                if cluster.partition(0).leader < 0 {
                    let next = cluster.partition(0).isr[0];
                    cluster.lead(0, next);
                }
            }
            1 => {
                let _deciding = cluster.deciding.lock();
                let isr = cluster.partition(0).isr;
                let next = isr[cluster.chance(isr.len() as u32) as usize];
                cluster.lead(0, next);
            }
            2 => {
                let from = 1 + cluster.chance(3) as i32;
                let to = 1 + cluster.chance(3) as i32;
                cluster.cut(from, to, true);
                tokio::time::sleep(Duration::from_millis(300)).await;
                cluster.cut(from, to, false);
            }
            _ => cluster.fence(1 + ((leader + round) % 3)),
        }
        if deletes {
            delete_some(&cluster);
        }
    }
    cluster.loss.store(0, Ordering::Relaxed);
    cluster.delay.store(0, Ordering::Relaxed);
    if cluster.partition(0).leader < 0 {
        let next = cluster.partition(0).isr[0];
        cluster.lead(0, next);
    }
    // The producer continues with a working network.
    let before = acknowledged.lock().len();
    cluster.until("the producer continues", || acknowledged.lock().len() > before + 3).await;
    writer.abort();
    // The task loops forever, so its result is always the cancellation error.
    let _ = writer.await;
    let leader = cluster.partition(0).leader;
    let log_starts = || [1, 2, 3].map(|node| cluster.replica(node, 0).view().log_start);
    let start = log_starts().into_iter().max().expect("three");
    assert_eq!(start > 0, deletes, "seed {seed}");
    // The current leader may have missed the latest DeleteRecords requests of its predecessor.
    let deleted = delete(&cluster.broker(leader).expect("it runs"), &cluster.replica(leader, 0), start);
    assert_eq!(deleted.expect("permitted").done().await, ErrorCode::NONE);
    assert_eq!(log_starts(), [start; 3], "seed {seed}");
    cluster.in_step(0).await;
    let mut log = Vec::new();
    for batch in cluster.replica(1, 0).batches(start) {
        let header = batch.expect("sound").header;
        log.push((header.base_sequence, header.base_offset));
    }
    for (expected, (sequence, _)) in (log[0].0..).zip(&log) {
        assert_eq!(*sequence, expected, "seed {seed}: once and in order");
    }
    assert!(deletes || log[0].0 == 0, "seed {seed}");
    for written in acknowledged.lock().iter().filter(|(_, offset)| *offset >= start) {
        assert!(log.contains(written), "seed {seed}: {written:?} was acknowledged and is lost");
    }
    eprintln!("seed {seed}: {} acknowledged, {} in the log", acknowledged.lock().len(), log.len());
}

fn delete(broker: &ReplicaManager, replica: &Replica, before: Offset) -> Result<PendingAck, ErrorCode> {
    broker.delete_records(&[(replica, before)]).remove(0)
}

/// Deletes some of the committed records at the leader, but not the last one, and then old segments
/// everywhere.
fn delete_some(cluster: &Cluster) {
    let leader = cluster.partition(0).leader;
    if let Some(broker) = cluster.broker(leader) {
        let replica = cluster.replica(leader, 0);
        let view = replica.view();
        let committed = u32::try_from(view.high_watermark - view.log_start).expect("few");
        // Another broker may lead by now.
        let _ = delete(&broker, &replica, view.log_start + i64::from(cluster.chance(committed)));
    }
    cluster.brokers.lock().values().for_each(|broker| broker.delete_old_segments());
}

async fn write(cluster: Arc<Cluster>, done: Arc<Mutex<Vec<(i32, Offset)>>>) {
    for sequence in 0.. {
        loop {
            let leader = cluster.partition(0).leader;
            match acknowledged_within(Duration::from_millis(1_500), &cluster, leader, 0, sequence).await {
                Ok(offset) => {
                    done.lock().push((sequence, offset));
                    break;
                }
                Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) => panic!("a batch before {sequence} is lost"),
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_acknowledged_records_in_chaos_seed_1() {
    chaos(1, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_acknowledged_records_in_chaos_seed_2() {
    chaos(2, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_acknowledged_records_in_chaos_seed_3() {
    chaos(3, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_acknowledged_records_while_others_are_deleted() {
    for seed in 4..sized(5, 7) {
        chaos(seed, true).await;
    }
}

/// DeleteRecords waits for followers, but not for a broker that is gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_waits_for_followers_on_active_brokers() {
    let cluster = Cluster::start(3, 1, LONG_LAG_MS);
    let leader = cluster.broker(1).expect("it runs");
    for sequence in 0..5 {
        acknowledged(&cluster, 1, 0, sequence).await.expect("acknowledged");
    }
    let log_starts = || [1, 2, 3].map(|node| cluster.replica(node, 0).view().log_start);
    let delete_to = |before| delete(&leader, &cluster.replica(1, 0), before).expect("permitted");
    let wait = async |done: PendingAck, timeout| PendingAck::wait_all(&[done], timeout).await[0];
    assert_eq!((wait(delete_to(3), HANGS).await, log_starts()), (ErrorCode::NONE, [3; 3]));

    cluster.cut(3, 1, true);
    let early = delete_to(4);
    let late = delete_to(-1);
    assert_eq!(wait(early, Duration::from_millis(100)).await, ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!(cluster.replica(1, 0).low_watermark(), 3);
    cluster.cut(3, 1, false);
    assert_eq!((wait(late, HANGS).await, log_starts()), (ErrorCode::NONE, [5; 3]));

    acknowledged(&cluster, 1, 0, 5).await.expect("acknowledged");
    cluster.cut(3, 1, true);
    let done = delete_to(6);
    cluster.kill(3).await;
    assert_eq!(wait(done, HANGS).await, ErrorCode::NONE, "a dead broker does not count");
    cluster.cut(3, 1, false);
    cluster.boot(3);
    cluster.until("the follower has the log start", || log_starts() == [6; 3]).await;
    cluster.lead(0, 2);
    let refused = delete(&leader, &cluster.replica(1, 0), 6).map(drop);
    assert_eq!(refused, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_a_closed_follower_ineligible_until_it_has_resynced() {
    let cluster = Cluster::start_with_dirs(2, LONG_LAG_MS);
    let dir = || cluster.partition(0).directory_of(2);
    let count = |ending: &str| {
        let entries = fs::read_dir(cluster.path(2)).expect("lists").flatten();
        entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(ending)).count()
    };
    for sequence in 0..5 {
        acknowledged(&cluster, 1, 0, sequence).await.expect("acknowledged");
    }
    cluster.in_step(0).await;
    cluster.cut(2, 1, true);
    cluster.broker(2).expect("it runs").close(-1).expect("closes");
    cluster.kill(2).await;
    let segment = cluster.path(2).join("a-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).expect("reads");
    bytes.pop();
    fs::write(&segment, &bytes).expect("writes");

    cluster.boot(2);
    cluster.until("withdrawn", || dir() == Some(directory::INELIGIBLE)).await;
    assert_eq!(fs::read(&segment).expect("reads"), bytes, "no leader has answered");
    assert_eq!(count("-stray"), 0);

    *cluster.dirs_error.lock() = Some(ErrorCode::NOT_CONTROLLER);
    cluster.cut(2, 1, false);
    cluster.until("refilled", || cluster.replica(2, 0).view().log_end == 5).await;
    assert_eq!(cluster.partition(0).isr, [1]);
    assert_eq!(count("-stray"), 1, "the old log stays until the replica is in sync");

    *cluster.dirs_error.lock() = None;
    cluster.in_step(0).await;
    assert_eq!(dir(), Some(cluster::dir_id(2)));
    cluster.until("the old log is deleted", || count("-stray") + count("-delete") == 0).await;
}
