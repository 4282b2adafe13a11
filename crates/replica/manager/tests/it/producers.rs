//! The memory limit for producer state: on leaders, on followers, and at startup.

use std::sync::Arc;

use ottla_config::{ClientStateMemory, StateCreator};
use ottla_replica_manager::{AppendOptions, ProduceRefusal, Replica, ReplicaManager};
use ottla_storage_core::{Origin, PRODUCER_BYTES};
use ottla_types::Millis;

use crate::{
    cluster::Cluster,
    support::{Node, idempotent},
};

const ONE: AppendOptions<'static> =
    AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
/// Number of producers that fit into [`small_memory`].
const ROOM: usize = 200;
/// The default of `ottla.producer.id.expiration.min.ms`.
const RETRY_MS: i64 = 900_000;

pub(crate) fn small_memory() -> Arc<ClientStateMemory> {
    ClientStateMemory::new(ROOM * PRODUCER_BYTES)
}

/// Appends one batch of an idempotent producer on behalf of a client. Returns its base offset.
fn send(
    manager: &ReplicaManager,
    replica: &Arc<Replica>,
    id: i64,
    sequence: i32,
) -> Result<i64, ProduceRefusal> {
    let client =
        StateCreator::Client { principal: "User:ann", id: "flood", address: ([10, 0, 0, 1], 7).into() };
    manager
        .append_for(Some(&client), replica, &idempotent(id, 0, sequence), &ONE, None)
        .map(|it| it.base_offset)
}

/// Appends one batch from each of 1000 producers, ignoring the memory limit, as if the leader had more
/// memory.
fn flood(manager: &ReplicaManager, replica: &Arc<Replica>) {
    for id in 0..1000 {
        manager.append(replica, &idempotent(id, 0, 0), &ONE).expect("appended");
    }
}

fn upkeep_at(node: &Node, manager: &ReplicaManager, ms: i64) {
    node.clock_to(ms);
    manager.run_scheduled_jobs(Millis(ms));
}

#[test]
fn refuses_new_producers_until_idle_ones_expire() {
    let node = Node::new();
    let memory = small_memory();
    let manager = node.start_with(|options| options.state_memory = Arc::clone(&memory));
    let replica = node.create(&manager, "a", 1);
    let admitted = (0..1000).take_while(|id| send(&manager, &replica, *id, 0).is_ok()).count();
    assert_eq!((admitted, memory.used()), (ROOM, memory.limit()));
    upkeep_at(&node, &manager, 200_000);
    upkeep_at(&node, &manager, RETRY_MS - 1);
    assert_eq!(send(&manager, &replica, 1000, 0), Err(ProduceRefusal::no_memory()));
    assert_eq!(send(&manager, &replica, 3, 0), Ok(3), "a retry is still known");
    assert_eq!(send(&manager, &replica, 7, 1), Ok(admitted as i64), "a known producer goes on");
    assert_eq!(send(&manager, &node.create(&manager, "b", 1), 1000, 0), Ok(0), "so does another topic");
    upkeep_at(&node, &manager, 200_000 + RETRY_MS);
    let left: Vec<_> = replica.producers().iter().map(|(id, _)| id).collect();
    assert_eq!(left, [7].into_iter().chain(101..200).collect::<Vec<_>>());
    assert!(send(&manager, &replica, 1000, 0).is_ok());
    upkeep_at(&node, &manager, 10 * RETRY_MS);
    assert_eq!(replica.producers().len(), 101, "nothing expires early while memory is free");
}

/// Floods a partition with producers, and restarts its broker at `restart_ms` with a lower memory limit.
fn restart_after_flood(node: &Node, is_clean: bool, restart_ms: i64) -> (Arc<ReplicaManager>, Arc<Replica>) {
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    manager.append(&replica, &idempotent(i64::MAX, 0, 0), &ONE).expect("appended");
    flood(&manager, &replica);
    drop(replica);
    if is_clean {
        manager.close(-1).expect("closes");
    }
    node.kill(manager);
    node.clock_to(restart_ms);
    let manager = node.start_with(|options| options.state_memory = small_memory());
    let replica = node.create(&manager, "a", 1);
    (manager, replica)
}

#[test]
fn admits_new_producers_when_a_start_finds_many_idle_ones() {
    for is_clean in [false, true] {
        let node = Node::new();
        let (manager, replica) = restart_after_flood(&node, is_clean, 2 * RETRY_MS);
        assert!(replica.producers().len() < ROOM && !replica.producers().contains(i64::MAX));
        assert_eq!(send(&manager, &replica, 999, 0), Ok(1000), "a retry is still known");
        assert_eq!(send(&manager, &replica, 1000, 0), Ok(1001));
    }
}

#[test]
fn keeps_recent_producers_at_a_start_with_less_memory() {
    for is_clean in [false, true] {
        let node = Node::new();
        let (manager, replica) = restart_after_flood(&node, is_clean, RETRY_MS - 1);
        (0..1000).for_each(|id| assert_eq!(send(&manager, &replica, id, 0), Ok(id + 1)));
        assert_eq!(send(&manager, &replica, 1000, 0), Err(ProduceRefusal::no_memory()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_in_sync_knows_retries_with_old_timestamps() {
    let cluster = Cluster::start(2, 1, 3_600_000);
    flood(&cluster.broker(1).expect("it runs"), &cluster.replica(1, 0));
    cluster.in_step(0).await;
    cluster.kill(1).await;
    let manager = cluster.broker(2).expect("it runs");
    (0..1000).for_each(|id| assert_eq!(send(&manager, &cluster.replica(2, 0), id, 0), Ok(id)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admits_new_producers_after_copying_many_old_ones() {
    let cluster = Cluster::start(2, 1, 3_600_000);
    cluster.kill(2).await;
    flood(&cluster.broker(1).expect("it runs"), &cluster.replica(1, 0));
    cluster.boot(2);
    cluster.in_step(0).await;
    cluster.until("broker 2 is in sync", || cluster.partition(0).isr.contains(&2)).await;
    cluster.kill(1).await;
    let manager = cluster.broker(2).expect("it runs");
    assert_eq!(send(&manager, &cluster.replica(2, 0), 999, 0), Ok(999), "a retry is still known");
    assert_eq!(send(&manager, &cluster.replica(2, 0), 1000, 0), Ok(1000));
}
