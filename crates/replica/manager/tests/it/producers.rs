//! The memory for producers: on leaders, on followers, and at a start.

use std::sync::Arc;

use ottla_config::{Creator, MemoryPart, StateMemory};
use ottla_replica_core::PRODUCER_BYTES;
use ottla_replica_manager::{AppendOptions, Origin, ProduceRefusal, Replica, ReplicaManager};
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

pub(crate) fn small_memory() -> Arc<StateMemory> {
    StateMemory::new(MemoryPart::Producers, ROOM * PRODUCER_BYTES)
}

/// Sends the batch of a producer as a client. Returns its offset.
fn send(
    manager: &ReplicaManager,
    replica: &Arc<Replica>,
    id: i64,
    sequence: i32,
) -> Result<i64, ProduceRefusal> {
    let client = Creator::Client { principal: "User:ann", id: "flood", address: ([10, 0, 0, 1], 7).into() };
    manager
        .append_for(Some(&client), replica, &idempotent(id, 0, sequence), &ONE, None)
        .map(|it| it.base_offset)
}

/// Appends the batches of 1000 producers, as a leader with more memory does.
fn flood(manager: &ReplicaManager, replica: &Arc<Replica>) {
    for id in 0..1000 {
        manager.append(replica, &idempotent(id, 0, 0), &ONE).expect("appended");
    }
}

/// Checks that the replica is small again, and that it appends no retry of [`flood`].
fn assert_bounded_without_duplicates(manager: &ReplicaManager, replica: &Arc<Replica>) {
    assert!((ROOM..=2 * ROOM).contains(&replica.producers().len()), "{}", replica.producers().len());
    assert_eq!(send(manager, replica, 0, 0), Err(ProduceRefusal::no_memory()));
    assert_eq!(send(manager, replica, 999, 0), Ok(999));
    for id in 0..1000 {
        // Without a client, only the table decides.
        let _ = manager.append(replica, &idempotent(id, 0, 0), &ONE);
    }
    assert_eq!(replica.view().log_end, 1000);
}

fn upkeep_at(node: &Node, manager: &ReplicaManager, ms: i64) {
    node.clock_to(ms);
    manager.upkeep(Millis(ms));
}

#[test]
fn refuses_new_producers_until_idle_ones_expire() {
    let node = Node::new();
    let memory = small_memory();
    let manager = node.start_with(|options| options.producer_memory = Arc::clone(&memory));
    let replica = node.create(&manager, "a", 1);
    let admitted = (0..1000).take_while(|id| send(&manager, &replica, *id, 0).is_ok()).count();
    assert_eq!((admitted, memory.used()), (ROOM * 3 / 4, memory.limit() * 3 / 4));
    upkeep_at(&node, &manager, 200_000);
    upkeep_at(&node, &manager, RETRY_MS);
    assert_eq!(send(&manager, &replica, 1000, 0), Err(ProduceRefusal::no_memory()));
    assert_eq!(send(&manager, &replica, 3, 0), Ok(3), "a retry is still known");
    assert_eq!(send(&manager, &replica, 7, 1), Ok(admitted as i64), "a known producer goes on");
    upkeep_at(&node, &manager, 200_000 + RETRY_MS);
    assert_eq!(replica.producers().iter().map(|(id, _)| id).collect::<Vec<_>>(), [7]);
    assert!(send(&manager, &replica, 1000, 0).is_ok());
    upkeep_at(&node, &manager, 10 * RETRY_MS);
    assert_eq!(replica.producers().len(), 2, "nothing expires early while memory is free");
}

#[test]
fn forgets_producers_at_a_start_with_less_memory() {
    for is_clean in [false, true] {
        let node = Node::new();
        let manager = node.start();
        flood(&manager, &node.create(&manager, "a", 1));
        if is_clean {
            manager.close(-1).expect("closes");
        }
        node.kill(manager);
        let manager = node.start_with(|options| options.producer_memory = small_memory());
        let replica = node.create(&manager, "a", 1);
        assert_bounded_without_duplicates(&manager, &replica);
        upkeep_at(&node, &manager, 2 * RETRY_MS);
        assert!(send(&manager, &replica, 0, 0).is_err(), "the timestamps of batches prove no age");
        upkeep_at(&node, &manager, 3 * RETRY_MS);
        assert_eq!(send(&manager, &replica, 0, 1), Ok(1000));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_no_retry_when_a_forgetful_follower_leads() {
    let cluster = Cluster::start(2, 1, 3_600_000);
    flood(&cluster.broker(1).expect("it runs"), &cluster.replica(1, 0));
    cluster.in_step(0).await;
    cluster.kill(1).await;
    assert_bounded_without_duplicates(&cluster.broker(2).expect("it runs"), &cluster.replica(2, 0));
}
