//! Moves of compacted logs.

use ottla_codec::persisted::metadata::ConfigRecord;
use ottla_records::{BatchBuilder, Producer};
use ottla_replica_manager::{FetchIsolation, FetchPosition, ReadRequest};

use super::*;

/// Starts the broker without cleaner threads. The topic has small segments.
fn start(node: &Node, move_rate: i64) -> Arc<ReplicaManager> {
    let settings = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "600"),
        ("delete.retention.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    for (key, value) in settings {
        node.change(
            ConfigRecord::default()
                .with_resource_type(2)
                .with_resource_name("t".to_owned().into())
                .with_name(key.to_owned().into())
                .with_value(Some(value.to_owned().into())),
        );
    }
    node.clock.set(10_000);
    node.start_with(&["a", "b"], |options| {
        let config = Arc::make_mut(&mut options.config);
        config.dirs.move_rate = move_rate;
        config.cleaner.enable = false;
    })
}

fn put(manager: &ReplicaManager, key: u8, value: Option<&[u8]>) {
    let replica = manager.by_name(&name(0)).expect("hosted");
    let mut builder = BatchBuilder::new(0);
    builder.append(5_000, Some(&[key]), value, &[]);
    manager.append(&replica, &builder.build(), &ONE).expect("appended");
}

fn fill(manager: &ReplicaManager, count: u32) {
    (0..count).for_each(|number| put(manager, (number % 50) as u8, Some(&[1; 50])));
}

/// Returns the keys that a consumer with read_committed sees, as the Java client finds them.
fn committed_keys(manager: &ReplicaManager) -> BTreeMap<u8, bool> {
    let replica = manager.by_name(&name(0)).expect("hosted");
    let mut from = 0;
    let mut keys = BTreeMap::new();
    loop {
        let position =
            FetchPosition { from, current_leader_epoch: -1, last_fetched_epoch: -1, leader_only: true };
        let fetched = replica.read(&ReadRequest {
            position,
            max_bytes: 1 << 20,
            at_least_one_batch: true,
            reader: FetchIsolation::Committed,
        });
        assert_eq!(fetched.error, ErrorCode::NONE);
        if fetched.bytes == 0 {
            keys.retain(|_, has_value| *has_value);
            return keys;
        }
        let aborted = fetched.aborted.expect("a list");
        for batch in ottla_records::batches(crate::support::bytes_of(&fetched.records)) {
            let batch = batch.expect("whole batches");
            let header = &batch.header;
            from = header.next_offset();
            let is_aborted = header.is_transactional()
                && aborted.iter().any(|ended| {
                    ended.producer_id == header.producer_id
                        && (ended.first_offset..=ended.last_offset).contains(&header.base_offset)
                });
            if header.is_control() || is_aborted {
                continue;
            }
            let mut records = batch.records().expect("opens");
            while let Some(record) = records.try_next().expect("reads") {
                keys.insert(record.key.expect("a key")[0], record.value.is_some());
            }
        }
    }
}

fn begin_move(node: &Node, manager: &ReplicaManager) {
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    until("a part is copied", || {
        let dirs = manager.describe_dirs(|_| true);
        dirs.iter().flat_map(|dir| &dir.logs).any(|log| log.is_future && log.size > 0 && log.lag > 0)
    });
}

fn is_moved(node: &Node, from: &str, to: &str) -> bool {
    node.names(from).is_empty() && node.names(to) == ["t-0"]
}

/// Lets the cleaner run while a part of the log is copied, and until delete horizons have passed.
fn clean_during_move(node: &Node, manager: &ReplicaManager) {
    assert!(!committed_keys(manager).contains_key(&99));
    begin_move(node, manager);
    for round in 1..4 {
        manager.compact_logs();
        node.clock.set(10_000 + round * 200);
        fill(manager, 20);
    }
    let mut fast = manager.config();
    Arc::make_mut(&mut fast).dirs.move_rate = i64::MAX;
    manager.apply_image(&Arc::new(node.image.lock().clone()), &fast);
    until("moved", || is_moved(node, "a", "b"));
    assert!(!committed_keys(manager).contains_key(&99));
    manager.compact_logs();
    assert!(!committed_keys(manager).contains_key(&99));
}

#[test]
fn keeps_keys_deleted_when_cleaned_during_a_move() {
    let node = Node::new(1);
    let manager = start(&node, 1_000);
    put(&manager, 99, Some(b"deleted"));
    fill(&manager, 400);
    put(&manager, 99, None);
    fill(&manager, 20);
    clean_during_move(&node, &manager);
}

#[test]
fn keeps_records_aborted_when_cleaned_during_a_move() {
    let node = Node::new(1);
    let manager = start(&node, 1_000);
    let replica = manager.by_name(&name(0)).expect("hosted");
    let batch = |base_sequence, in_transaction| {
        let producer = Producer { id: 7, epoch: 0, base_sequence };
        BatchBuilder::new(0).producer(producer).transactional(in_transaction)
    };
    let mut records = batch(0, true);
    records.append(5_000, Some(&[99]), Some(b"aborted"), &[]);
    let verified = replica.verify(7, 0);
    manager.append(&replica, &records.build(), &ONE).expect("appended");
    drop(verified);
    let mut abort = batch(-1, true).control(true);
    abort.append(5_000, Some(&[0, 0, 0, 0]), Some(&[0; 6]), &[]);
    let origin = Origin::Marker { coordinator_epoch: 0, transaction_version: 0 };
    manager.append(&replica, &abort.build(), &AppendOptions { origin, ..ONE }).expect("appended");
    // Compaction keeps the last batch of each producer, so the producer needs a later one.
    let mut later = batch(1, false);
    later.append(5_000, Some(&[98]), Some(b"later"), &[]);
    manager.append(&replica, &later.build(), &ONE).expect("appended");
    drop(replica);
    fill(&manager, 400);
    clean_during_move(&node, &manager);
}

/// The first offsets of a compacted log have no records any more.
#[test]
fn keeps_the_log_start_when_a_compacted_log_moves() {
    let node = Node::new(1);
    let manager = start(&node, i64::MAX);
    fill(&manager, 200);
    manager.compact_logs();
    let replica = manager.by_name(&name(0)).expect("hosted");
    let first = replica.batches(0).next().expect("a batch").expect("sound").header.base_offset;
    assert!(first > 0);
    let before = committed_keys(&manager);
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    until("moved", || is_moved(&node, "a", "b"));
    assert_eq!((replica.view().log_start, committed_keys(&manager)), (0, before));
}

#[test]
fn keeps_dirs_online_when_moves_meet_cleanings() {
    let node = Node::new(1);
    let manager = start(&node, i64::MAX);
    std::thread::scope(|scope| {
        let moves = scope.spawn(|| {
            for (from, to) in [("a", "b"), ("b", "a")].repeat(10) {
                assert_eq!(manager.alter_log_dir(&name(0), &node.text(to)), Ok(()));
                until("moved", || is_moved(&node, from, to));
                // Long enough for a cleaning to begin.
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        while !moves.is_finished() {
            // No cleaning begins during a move, so the log would grow without this limit.
            if manager.by_name(&name(0)).expect("hosted").size() < 30_000 {
                fill(&manager, 100);
            }
            manager.compact_logs();
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    assert_eq!(manager.failed_dirs(), 0);
}
