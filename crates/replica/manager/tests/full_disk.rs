//! Tests a broker on a full disk, which is a small tmpfs in a separate mount namespace.

#[path = "it/support/mod.rs"]
mod support;

use std::{fs, os::unix::fs::FileExt, process::Command, sync::Arc, thread, time::Duration};

use ottla_codec::persisted::metadata::{ConfigRecord, PartitionChangeRecord};
use ottla_records::BatchBuilder;
use ottla_replica_core::FollowerFetch;
use ottla_replica_manager::{AppendOptions, Replica, ReplicaManager};
use ottla_storage::{CollectingLoader, Family};
use ottla_storage_core::{Origin, recovery::LogLoss};
use ottla_types::Millis;
use support::{Node, batch};

const ONE: AppendOptions<'static> =
    AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
/// Environment variable that is set in the child process.
const CHILD: &str = "OTTLA_REPLICA_FULL_DISK";

/// Runs one test of this file in a child process whose temporary directories are on a disk of 96 MB. The
/// names of the callers end with `_a_small_disk`, so that `scripts/test` can skip them where user namespaces
/// are unavailable.
fn on_a_small_disk(test: &str) {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let script = "mount -t tmpfs -o size=96m tmpfs \"$0\" && exec \"$@\"";
    let ran = Command::new("unshare")
        .args(["--map-root-user", "--mount", "sh", "-c", script])
        .arg(disk.path())
        .arg(std::env::current_exe().expect("this test"))
        .args(["--exact", test, "--nocapture"])
        .env(CHILD, "1")
        .env("TMPDIR", disk.path())
        .output()
        .expect("unshare is installed");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

/// Starts the broker without cleaner threads, and waits until the disk space for the RocksDB store is
/// reserved.
fn start(node: &Node) -> Arc<ReplicaManager> {
    let manager = node.start_with(|options| Arc::make_mut(&mut options.config).cleaner.enable = false);
    let reserve = node.path().join("__cluster_metadata-2147483647/reserve");
    while !fs::metadata(&reserve).is_ok_and(|file| file.len() > 0) {
        thread::sleep(Duration::from_millis(5));
    }
    manager
}

/// Writes another file of up to `bytes` bytes to the disk.
fn write_other_file(node: &Node, bytes: u64) {
    let other = fs::File::create(node.path().join("other")).expect("creates");
    (0..bytes / 4096).take_while(|at| other.write_all_at(&[1; 4096], at * 4096).is_ok()).for_each(drop);
}

#[test]
fn closes_cleanly_after_filling_a_small_disk() {
    on_a_small_disk("child_closes_on_a_full_disk");
}

/// Runs in the child process.
#[test]
fn child_closes_on_a_full_disk() {
    if std::env::var_os(CHILD).is_none() {
        return;
    }
    let node = Node::new();
    let manager = start(&node);
    for number in 0..100 {
        let replica = node.create(&manager, &format!("t{number}"), 1);
        manager.append(&replica, &batch(10), &ONE).expect("appended");
    }
    // The upkeep thread would free the reserve on a nearly full disk, and the other file would take its
    // space.
    manager.halt();
    write_other_file(&node, u64::MAX);
    manager.close(1).expect("closes");
    node.kill(manager);
    assert!(node.open_dir().was_clean());
}

#[test]
fn commits_only_after_a_stored_election_on_a_small_disk() {
    on_a_small_disk("child_is_elected_on_a_full_disk");
}

/// Runs in the child process.
#[test]
fn child_is_elected_on_a_full_disk() {
    if std::env::var_os(CHILD).is_none() {
        return;
    }
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let id = replica.id();
    let elect = |leader| {
        PartitionChangeRecord::default().with_topic_id(id.topic.0).with_partition_id(0).with_leader(leader)
    };
    for _ in 0..2 {
        manager.append(&replica, &batch(1), &ONE).expect("appended");
    }
    node.apply(&manager, elect(2));
    drop(replica);
    node.kill(manager);
    lose_first_record(&node);

    let dir = node.open_dir();
    let manager = node.start_on(dir.clone(), |_| {});
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    // The upkeep thread would free the reserve.
    manager.halt();
    write_other_file(&node, u64::MAX);
    let fill_store = || {
        let mut changes = dir.store().changes();
        changes.put(Family::Raft, b"other", &[7; 50_000]);
        changes.commit()
    };
    while fill_store().is_ok() {}

    node.apply(&manager, elect(1));
    manager.follower_fetched(
        &replica,
        2,
        FollowerFetch { broker: 2, broker_epoch: -1, offset: 2, log_start: 1 },
    );
    assert_eq!((replica.view().is_leader, replica.view().high_watermark), (true, 1));
    fs::remove_file(node.path().join("other")).expect("removes");
    manager.run_scheduled_jobs(Millis(10_000));
    assert_eq!(replica.view().high_watermark, 2);
}

#[test]
fn salvages_when_space_is_freed_on_a_small_disk() {
    on_a_small_disk("child_salvages_on_a_full_disk");
}

/// Runs in the child process.
#[test]
fn child_salvages_on_a_full_disk() {
    if std::env::var_os(CHILD).is_none() {
        return;
    }
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let id = replica.id();
    let elect = |leader| {
        PartitionChangeRecord::default().with_topic_id(id.topic.0).with_partition_id(0).with_leader(leader)
    };
    // Each batch fills a segment.
    set(&node, &manager, "internal.segment.bytes", "150000");
    for _ in 0..3 {
        let mut builder = BatchBuilder::new(0);
        builder.append(5_000, None, Some(&[7; 100_000]), &[]);
        manager.append(&replica, &builder.build(), &ONE).expect("appended");
    }
    node.apply(&manager, elect(-1));
    drop(replica);
    manager.close(1).expect("closes");
    node.kill(manager);
    fs::remove_file(node.path().join("a-0/00000000000000000001.log")).expect("removes");

    let manager = start(&node);
    manager.halt();
    let view = || manager.by_id(id).expect("hosted").view();
    write_other_file(&node, u64::MAX);
    let ineligible = vec![ottla_metadata::directory::INELIGIBLE; 2];
    node.apply(&manager, elect(1).with_isr(Some(vec![1])).with_directories(Some(ineligible)));
    let filled = || node.path().join("a-0/00000000000000000001.log").exists();
    assert!(!view().is_leader && !filled());

    // The next run frees the reserve. That is enough to fill the gap, but not to rewrite a segment.
    manager.run_scheduled_jobs(Millis(1_000_000));
    assert!(!view().is_leader && filled());

    fs::remove_file(node.path().join("other")).expect("removes");
    manager.run_scheduled_jobs(Millis(2_000_000));
    assert_eq!((view().is_leader, view().log_end), (true, 3));
}

/// Flags the only log of a stopped node as having lost records. An election must clear that flag in the
/// RocksDB store.
fn lose_first_record(node: &Node) {
    let dir = node.open_dir();
    let collect = CollectingLoader::default();
    dir.load(&collect).expect("loads");
    let mut log = collect.into_logs().remove(0);
    log.advance_log_start(1, b"").expect("moves");
    log.set_loss(Some(LogLoss::Start { former_start: 0 })).expect("stores");
}

#[test]
fn compacts_single_segments_on_a_small_disk() {
    on_a_small_disk("child_compacts_on_a_nearly_full_disk");
}

/// Runs in the child process.
#[test]
fn child_compacts_on_a_nearly_full_disk() {
    if std::env::var_os(CHILD).is_none() {
        return;
    }
    let node = Node::new();
    let manager = start(&node);
    let replica = compacted(&node, &manager, "2000000", 5);
    // One cleaned segment could now replace all others, but the disk has too little space to copy them all at
    // once.
    set(&node, &manager, "internal.segment.bytes", "1000000000");
    write_other_file(&node, 40_000_000);
    manager.compact_logs();
    assert!(replica.size() < 5_000_000, "{} bytes are left", replica.size());
}

/// Changes a setting of the topic `a`.
fn set(node: &Node, manager: &Arc<ReplicaManager>, key: &str, value: &str) {
    let record = ConfigRecord::default()
        .with_resource_type(2)
        .with_resource_name("a".to_owned().into())
        .with_name(key.to_owned().into())
        .with_value(Some(value.to_owned().into()));
    node.apply(manager, record);
}

/// Creates the compacted topic `a`, with 30 MB in records of `keys` different keys.
fn compacted(node: &Node, manager: &Arc<ReplicaManager>, segment_bytes: &str, keys: u32) -> Arc<Replica> {
    let replica = node.create(manager, "a", 1);
    set(node, manager, "cleanup.policy", "compact");
    set(node, manager, "internal.segment.bytes", segment_bytes);
    for number in 0..300u32 {
        let mut builder = BatchBuilder::new(0);
        builder.append(5_000, Some(&(number % keys).to_be_bytes()), Some(&[7; 100_000]), &[]);
        manager.append(&replica, &builder.build(), &ONE).expect("appended");
    }
    replica
}

#[test]
fn compacts_segment_larger_than_room_on_a_small_disk() {
    on_a_small_disk("child_compacts_a_large_segment");
}

/// Runs in the child process.
#[test]
fn child_compacts_a_large_segment() {
    if std::env::var_os(CHILD).is_none() {
        return;
    }
    let node = Node::new();
    let manager = start(&node);
    let replica = compacted(&node, &manager, "29000000", 20);
    write_other_file(&node, 40_000_000);
    manager.compact_logs();
    assert!(replica.size() < 5_000_000, "{} bytes are left", replica.size());
}
