//! Topics with many partitions, whose logs are created on several threads.

use std::fs;

use ottla_types::ErrorCode;

use super::{A, Node, append, content, name};

#[test]
fn spreads_many_new_logs_over_the_dirs() {
    let node = Node::new(200);
    let manager = node.start();
    let a = node.names("a");
    let b = node.names("b");
    assert_eq!((a.len(), b.len()), (100, 100));
    for partition in 0..200 {
        assert_eq!(append(&manager, partition), Ok(0));
    }
    let before: Vec<_> = (0..200).map(|partition| content(&manager, partition)).collect();
    Node::kill(manager);

    // More partitions are added while the broker is down.
    (200..300).for_each(|number| node.add(number));
    let manager = node.start();
    assert!((0..200).all(|partition| content(&manager, partition) == before[partition as usize]));
    assert!((200..300).all(|partition| append(&manager, partition) == Ok(0)));
    assert_eq!((node.names("a").len(), node.names("b").len()), (150, 150));
    assert!(a.iter().all(|name| node.names("a").contains(name)), "no log has moved");
    manager.close(1).expect("closes");
}

#[test]
fn keeps_chosen_dirs_when_some_logs_exist() {
    let node = Node::new(10);
    Node::kill(node.start());
    // 60 logs must be created, which is too few to use several threads.
    (10..70).for_each(|number| node.add(number));
    let manager = node.open(&["a", "b"], |_| {});
    for number in 10..70 {
        let chosen = manager.alter_log_dir(&name(number), &node.text("b"));
        assert_eq!(chosen, Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), "kept for later");
    }
    node.apply(&manager);
    assert_eq!((node.names("a").len(), node.names("b").len()), (5, 65));
    manager.close(1).expect("closes");
}

#[test]
fn creates_many_logs_elsewhere_when_a_dir_fails() {
    let node = Node::new(0);
    let manager = node.start();
    fs::rename(node.path("a"), node.path("gone")).expect("renames");
    (0..100).for_each(|number| node.add(number));
    node.apply(&manager);
    assert_eq!((node.names("b").len(), manager.offline_dir_ids()), (100, vec![A]));
    assert!((0..100).all(|partition| append(&manager, partition) == Ok(0)));
    manager.close(1).expect("closes the online dir");
}
