//! A replica that becomes ineligible while it is moving to another log directory.

use std::{
    fs,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_codec::persisted::metadata::PartitionChangeRecord;
use ottla_metadata::directory::{INELIGIBLE, UNASSIGNED};
use ottla_replica_manager::ReplicaManager;
use ottla_storage::DirOptions;
use uuid::Uuid;

use super::{A, B, Node, TOPIC, TestController, copied_to_b, name, until};

/// Gives the partition three in-sync replicas, and assigns `dir` to the one on this broker.
fn assign(node: &Node, manager: &ReplicaManager, dir: Uuid) {
    node.change(
        PartitionChangeRecord::default()
            .with_topic_id(TOPIC)
            .with_partition_id(0)
            .with_replicas(Some(vec![1, 2, 3]))
            .with_isr(Some(vec![1, 2, 3]))
            .with_directories(Some(vec![dir, UNASSIGNED, UNASSIGNED])),
    );
    node.apply(manager);
}

/// Returns a broker whose replica has requested directory `b`, and has then become ineligible because it is
/// corrupt. The controller still refuses all requests. The repair does not continue, because the clock stands
/// still.
fn corrupt_during_a_move() -> (Node, Arc<ReplicaManager>, TestController) {
    let dir_options = DirOptions { tail_bytes: 0, verify_interval: Duration::ZERO, ..DirOptions::default() };
    let node = Node { dir_options, ..Node::new(1) };
    let (manager, controller) = copied_to_b(&node);
    let requests = |dir| until("the dir is requested", || controller.refused.lock().last() == Some(&dir));
    requests(B);
    assign(&node, &manager, A);

    let segment = node.path("a").join("t-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).expect("reads");
    bytes[100] ^= 1;
    fs::write(&segment, bytes).expect("writes");
    let replica = manager.by_name(&name(0)).expect("hosted");
    assert!(replica.batches(0).any(|batch| batch.is_err()));
    requests(INELIGIBLE);
    (node, manager, controller)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stays_ineligible_when_its_move_is_cancelled() {
    let (node, manager, controller) = corrupt_during_a_move();
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("a")), Ok(()));
    controller.refuses.store(false, Ordering::Relaxed);
    manager.dirs_assigned().await;
    assert_eq!(controller.take_last().get(&0), Some(&INELIGIBLE));
    manager.close(1).expect("closes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stays_ineligible_when_the_request_of_its_move_arrives_late() {
    let (node, manager, controller) = corrupt_during_a_move();
    controller.refuses.store(false, Ordering::Relaxed);
    manager.dirs_assigned().await;
    assert_eq!(controller.take_last().get(&0), Some(&INELIGIBLE));
    assign(&node, &manager, B);
    manager.dirs_assigned().await;
    assert_eq!(controller.take(), [(0, INELIGIBLE)]);
    manager.close(1).expect("closes");
}
