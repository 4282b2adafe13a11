//! A replica whose log is closed, because it lacks synced records (docs/adr/0081).

use std::fs;

use ottla_codec::persisted::metadata::PartitionChangeRecord;
use ottla_metadata::directory;

use super::{A, Node, TOPIC, TestController, append, content, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn salvages_a_log_only_when_it_is_elected_while_ineligible() {
    let node = Node::new(1);
    node.assigned(0, A);
    let manager = node.start();
    for at in 0..3 {
        assert_eq!(append(&manager, 0), Ok(at * 10));
    }
    manager.close(1).expect("closes");
    Node::kill(manager);
    let segment = node.path("a").join("t-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).expect("reads");
    let two_batches = bytes.len() / 3 * 2;
    bytes.pop();
    fs::write(&segment, &bytes).expect("writes");

    let manager = node.start();
    let controller = TestController::default();
    controller.start(&manager);
    let reports = |dir| until("the dir is reported", || controller.dirs.lock().last() == Some(&(0, dir)));
    let elect = |leader: i32, dir| {
        node.change(
            PartitionChangeRecord::default()
                .with_topic_id(TOPIC)
                .with_partition_id(0)
                .with_isr(Some(if leader == 1 { vec![1] } else { Vec::new() }))
                .with_leader(leader)
                .with_directories(Some(vec![dir])),
        );
        node.apply(&manager);
    };
    reports(directory::INELIGIBLE);
    // An election does not count as consent to salvage if the controller did not yet know that the replica is
    // ineligible.
    for (leader, dir) in [(-1, A), (1, A), (-1, directory::INELIGIBLE)] {
        elect(leader, dir);
        assert!(append(&manager, 0).is_err(), "{leader} {dir}");
        assert_eq!(fs::read(&segment).expect("reads"), bytes, "{leader} {dir}");
    }
    elect(1, directory::INELIGIBLE);
    assert_eq!(append(&manager, 0), Ok(20));
    assert!(content(&manager, 0).starts_with(&bytes[..two_batches]));
    reports(A);
    manager.close(1).expect("closes");
}
