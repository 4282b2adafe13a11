//! Startup with unexpected logs: stray logs, interrupted creations, lost topic ids and corruption.

use std::{fs, path::Path, sync::Arc};

use ottla_codec::persisted::metadata::NoOpRecord;
use ottla_replica_manager::{AppendOptions, ReplicaManager};
use ottla_storage_core::Origin;

use crate::support::{Node, batch};

const ONE: AppendOptions<'static> =
    AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
const SEGMENT: &str = "00000000000000000000.log";

/// Returns a killed broker with a topic `a`, which has `records` records per partition.
fn killed(partitions: i32, records: usize) -> Node {
    let node = Node::new();
    let manager = node.start();
    node.create(&manager, "a", partitions);
    if records > 0 {
        manager.each(|replica| {
            manager.append(replica, &batch(records), &ONE).expect("appended");
        });
    }
    node.kill(manager);
    node
}

fn end(manager: &ReplicaManager, partition: i32) -> Option<i64> {
    Some(manager.topic("a")?.partition(partition)?.view().log_end)
}

#[test]
fn keeps_log_when_running_broker_gets_older_metadata() {
    let node = Node::new();
    let manager = node.start();
    let older = Arc::new(node.change(NoOpRecord::default()));
    manager.append(&node.create(&manager, "a", 1), &batch(4), &ONE).expect("appended");
    let before = fs::read(node.path().join("a-0").join(SEGMENT)).expect("reads");
    manager.apply_image(&older, &manager.config());
    assert_eq!(end(&manager, 0), None);
    let kept = node.names(|name| name.starts_with("a-0") && name.ends_with("-stray"));
    assert_eq!(fs::read(node.path().join(&kept[0]).join(SEGMENT)).expect("reads"), before);
}

#[test]
fn keeps_strays_when_their_topic_is_deleted() {
    let node = killed(1, 4);
    let before = fs::read(node.path().join("a-0").join(SEGMENT)).expect("reads");
    node.forget("a");
    let manager = node.start();
    let strays = |node: &Node| node.names(|name| name.starts_with("a-0"));
    let kept = strays(&node);
    assert!(kept.len() == 1 && kept[0].ends_with("-stray"), "{kept:?}");
    assert_eq!(fs::read(node.path().join(&kept[0]).join(SEGMENT)).expect("reads"), before);

    // A second topic with the same name starts empty. Its log becomes a stray, too, when a third topic takes
    // the name.
    let replica = node.create(&manager, "a", 1);
    assert_eq!(replica.view().log_end, 0);
    manager.append(&replica, &batch(2), &ONE).expect("appended");
    drop(replica);
    node.kill(manager);
    node.clock_to(20_000);
    node.forget("a");
    node.declare("a", 1);
    let manager = node.start();
    assert_eq!(end(&manager, 0), Some(0));
    manager.close(1).expect("closes");
    node.kill(manager);
    let mut all = strays(&node);
    all.sort();
    assert!(all.len() == 3 && all[0] == "a-0", "{all:?}");
    assert!(all[1].ends_with("-stray") && all[2].ends_with("-stray"), "{all:?}");
    assert_eq!(fs::read(node.path().join(&kept[0]).join(SEGMENT)).expect("reads"), before);
}

#[test]
fn repeats_a_creation_when_it_was_interrupted() {
    let unfinished: [fn(&Path); 4] = [
        |dir| fs::remove_file(dir.join("partition.metadata")).expect("removes"),
        |dir| fs::write(dir.join("partition.metadata"), "").expect("writes"),
        |dir| fs::write(dir.join("partition.metadata"), [0; 40]).expect("writes"),
        |dir| {
            let file = dir.join("partition.metadata");
            fs::rename(&file, dir.join("partition.metadata.tmp")).expect("renames");
            fs::write(dir.join(SEGMENT), "").expect("writes");
        },
    ];
    for leave in unfinished {
        let node = killed(2, 0);
        leave(&node.path().join("a-0"));
        let manager = node.start();
        let replica = manager.topic("a").and_then(|topic| topic.partition(0).cloned()).expect("hosted");
        manager.append(&replica, &batch(3), &ONE).expect("appended");
        assert_eq!((manager.failed_dirs(), end(&manager, 1)), (0, Some(0)));
        drop(replica);
        node.kill(manager);
        let manager = node.start();
        assert_eq!(end(&manager, 0), Some(3), "the log has its topic id");
        assert_eq!(node.names(|name| name.ends_with("-stray")), [] as [&str; 0]);
    }
}

#[test]
fn assigns_a_topic_id_when_a_log_has_lost_it() {
    for text in [None, Some(""), Some("\0\0\0\0")] {
        let node = killed(1, 4);
        let file = node.path().join("a-0/partition.metadata");
        let before = fs::read_to_string(&file).expect("reads");
        match text {
            None => fs::remove_file(&file).expect("removes"),
            Some(text) => fs::write(&file, text).expect("writes"),
        }
        let manager = node.start();
        assert_eq!(end(&manager, 0), Some(4));
        assert_eq!(fs::read_to_string(&file).expect("reads"), before);
        let replica = manager.topic("a").and_then(|topic| topic.partition(0).cloned()).expect("hosted");
        manager.append(&replica, &batch(1), &ONE).expect("appended");
        manager.checkpoint();
        drop(replica);
        node.kill(manager);
        assert_eq!(end(&node.start(), 0), Some(5));
    }
}

#[test]
fn serves_other_partitions_when_one_is_corrupt() {
    let corruptions: [fn(&Path); 2] = [
        |dir| fs::write(dir.join("partition.metadata"), "version: 0\ntopic").expect("writes"),
        |dir| {
            // Turns the batch into a keyless message of an old format, which the broker must reject rather
            // than truncate.
            let mut bytes = fs::read(dir.join(SEGMENT)).expect("reads");
            let size = i32::from_be_bytes(bytes[8..12].try_into().expect("four"));
            bytes[16] = 1;
            bytes[26..30].copy_from_slice(&(-1i32).to_be_bytes());
            bytes[30..34].copy_from_slice(&(size + 12 - 34).to_be_bytes());
            fs::write(dir.join(SEGMENT), bytes).expect("writes");
        },
    ];
    for corrupt in corruptions {
        let node = killed(2, 4);
        let dir = node.path().join("a-0");
        corrupt(&dir);
        let content = || ["partition.metadata", SEGMENT].map(|name| fs::read(dir.join(name)).expect("reads"));
        let before = content();
        for _ in 0..2 {
            let manager = node.start();
            assert_eq!((end(&manager, 0), end(&manager, 1)), (None, Some(4)));
            let replica = manager.topic("a").and_then(|topic| topic.partition(1).cloned()).expect("hosted");
            assert!(replica.view().is_leader);
            drop(replica);
            assert_eq!((manager.failed_dirs(), content()), (0, before.clone()));
            manager.close(1).expect("closes");
            node.kill(manager);
        }
    }
}
