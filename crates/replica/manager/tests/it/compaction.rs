//! Compacts logs between appends, deletions and restarts, and compares the result with a map of the latest
//! values.

mod cleaner;

use std::{collections::BTreeMap, fs, sync::Arc, thread, time::Duration};

use ottla_codec::persisted::metadata::ConfigRecord;
use ottla_records::{BatchBuilder, Codec};
use ottla_replica_manager::{
    AppendOptions, FetchIsolation, FetchPosition, Isolation, OffsetQuery, ReadRequest, Replica,
    ReplicaManager,
};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, Offset};
use proptest::prelude::*;

use crate::support::{Node, bytes_of};

const ONE: AppendOptions<'static> =
    AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };

type Value = Option<Vec<u8>>;
/// Offset, key and value.
type Record = (Offset, u8, Value);

/// Starts the broker without cleaner threads.
fn start(node: &Node) -> Arc<ReplicaManager> {
    node.start_with(|options| Arc::make_mut(&mut options.config).cleaner.enable = false)
}

/// Creates a compacted topic with small segments.
fn create(node: &Node, manager: &Arc<ReplicaManager>, name: &str, settings: &[(&str, &str)]) -> Arc<Replica> {
    let replica = node.create(manager, name, 1);
    let small = [("cleanup.policy", "compact"), ("internal.segment.bytes", "600")];
    for (key, value) in small.iter().chain(settings) {
        set(node, manager, name, key, value);
    }
    replica
}

/// Changes a setting of a topic.
fn set(node: &Node, manager: &Arc<ReplicaManager>, name: &str, key: &str, value: &str) {
    let record = ConfigRecord::default()
        .with_resource_type(2)
        .with_resource_name(name.to_owned().into())
        .with_name(key.to_owned().into())
        .with_value(Some(value.to_owned().into()));
    node.apply(manager, record);
}

fn append(manager: &ReplicaManager, replica: &Arc<Replica>, records: &[(u8, Value)]) -> Offset {
    let mut builder = BatchBuilder::new(0);
    for (key, value) in records {
        builder.append(5_000, Some(&[*key]), value.as_deref(), &[]);
    }
    manager.append(replica, &builder.build(), &ONE).expect("appended").base_offset
}

/// Reads all records as a consumer does. Offsets must grow.
fn read_all(replica: &Replica) -> Vec<Record> {
    let mut out: Vec<Record> = Vec::new();
    let mut from = replica.view().log_start;
    loop {
        let fetched = replica.read(&ReadRequest {
            position: FetchPosition {
                from,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                leader_only: true,
            },
            max_bytes: 500,
            at_least_one_batch: true,
            reader: FetchIsolation::Uncommitted,
        });
        assert_eq!(fetched.error, ErrorCode::NONE);
        if fetched.bytes == 0 {
            return out;
        }
        for batch in ottla_records::batches(bytes_of(&fetched.records)) {
            let batch = batch.expect("whole batches");
            assert!(batch.header.next_offset() > from, "readers always get further");
            let mut records = batch.records().expect("opens");
            while let Some(record) = records.try_next().expect("reads") {
                assert!(out.last().is_none_or(|last| last.0 < record.offset), "offsets grow");
                if record.offset >= from {
                    let key = record.key.expect("a key")[0];
                    let value = record.value.map(<[u8]>::to_vec);
                    out.push((record.offset, key, value));
                }
            }
            from = batch.header.next_offset();
        }
    }
}

/// Returns the last value of each key. Keys whose last record is a tombstone have none.
fn latest(records: impl IntoIterator<Item = Record>) -> BTreeMap<u8, (Offset, Value)> {
    let mut map: BTreeMap<_, _> = records.into_iter().map(|(at, key, value)| (key, (at, value))).collect();
    map.retain(|_, (_, value)| value.is_some());
    map
}

#[derive(Clone, Debug)]
enum Step {
    /// Keys, and whether each has a value. Without one it is a tombstone.
    Append(Vec<(u8, bool)>),
    Compact,
    /// Deletes old segments, because of `retention.bytes`.
    DeleteOld,
    /// Moves the clock, so that delete horizons pass.
    Wait,
    Kill,
    Close,
}

fn step() -> impl Strategy<Value = Step> {
    let records = prop::collection::vec((0u8..15, prop::bool::weighted(0.8)), 1..8);
    prop_oneof![
        20 => records.prop_map(Step::Append),
        4 => Just(Step::Compact),
        1 => Just(Step::DeleteOld),
        2 => Just(Step::Wait),
        1 => Just(Step::Kill),
        1 => Just(Step::Close),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 25, ..ProptestConfig::default() })]

    #[test]
    fn readers_see_the_last_value_of_each_key(steps in prop::collection::vec(step(), 10..80)) {
        let node = Node::new();
        let mut manager = start(&node);
        let settings = [
            ("cleanup.policy", "compact,delete"),
            ("retention.bytes", "4000"),
            ("delete.retention.ms", "100"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let mut replica = create(&node, &manager, "a", &settings);
        let mut written: Vec<Record> = Vec::new();
        let mut now = 10_000;
        for step in steps {
            match &step {
                Step::Append(keys) => {
                    let value = (written.len() as u64).to_be_bytes().repeat(5);
                    let records: Vec<_> =
                        keys.iter().map(|(key, has_value)| (*key, has_value.then(|| value.clone()))).collect();
                    let base = append(&manager, &replica, &records);
                    written.extend((base..).zip(records).map(|(at, (key, value))| (at, key, value)));
                }
                Step::Compact => manager.compact_logs(),
                Step::DeleteOld => manager.delete_old_segments(),
                Step::Wait => {
                    now += 60;
                    node.clock_to(now);
                }
                Step::Kill | Step::Close => {
                    drop(replica);
                    if matches!(step, Step::Close) {
                        manager.close(1).expect("closes");
                    }
                    node.kill(manager);
                    manager = start(&node);
                    replica = node.create(&manager, "a", 1);
                }
            }
            let start = replica.view().log_start;
            let end = replica.view().log_end;
            prop_assert_eq!(end, written.last().map_or(0, |last| last.0 + 1), "after {:?}", step);
            let readable = written.iter().filter(|record| record.0 >= start).cloned();
            prop_assert_eq!(latest(read_all(&replica)), latest(readable), "after {:?}", step);
        }
    }
}

#[test]
fn cleans_other_logs_when_one_is_corrupt() {
    let node = Node::new();
    let manager = start(&node);
    let logs = ["bad", "good"].map(|name| create(&node, &manager, name, &[]));
    for replica in &logs {
        for number in 0..50u8 {
            append(&manager, replica, &[(number % 5, Some(vec![number; 50]))]);
        }
    }
    let path = node.path().join("bad-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).expect("reads");
    bytes[100] ^= 1;
    fs::write(&path, &bytes).expect("writes");
    let size = |replica: &Arc<Replica>| read_all(replica).len();
    manager.compact_logs();
    assert!(size(&logs[1]) < 15, "the other log is clean");
    assert_eq!(fs::read(&path).expect("reads"), bytes, "the damaged log stays as it is");
}

#[test]
fn compacts_by_the_settings_of_each_topic() {
    let node = Node::new();
    let manager = start(&node);
    node.clock_to(5_000 + 99);
    let young = create(&node, &manager, "young", &[("min.compaction.lag.ms", "100")]);
    let neither = create(&node, &manager, "neither", &[("cleanup.policy", "")]);
    let overdue = [("min.cleanable.dirty.ratio", "1"), ("max.compaction.lag.ms", "100")];
    let overdue = create(&node, &manager, "overdue", &overdue);
    let fill = |replica: &Arc<Replica>| {
        for number in 0..50u8 {
            append(&manager, replica, &[(number % 5, Some(vec![number; 50]))]);
        }
    };
    [&young, &neither, &overdue].into_iter().for_each(fill);
    let counts = || [&young, &neither, &overdue].map(|replica| read_all(replica).len());
    manager.compact_logs();
    assert_eq!(counts(), [50, 50, 50]);
    node.clock_to(5_000 + 101);
    manager.compact_logs();
    let [young, neither, overdue] = counts();
    assert!(young < 15 && overdue < 15, "{young}, {overdue}");
    assert_eq!(neither, 50);
}

/// A consumer may look for a timestamp or an offset whose record is gone.
#[test]
fn finds_next_record_when_offsets_are_gone() {
    let node = Node::new();
    let manager = start(&node);
    let replica = create(&node, &manager, "a", &[]);
    for number in 0..50u8 {
        append(&manager, &replica, &[(number % 5, Some(vec![number; 50]))]);
    }
    manager.compact_logs();
    let first = read_all(&replica)[0].0;
    assert!(first > 20);
    let query = OffsetQuery::At(5_000);
    let found = replica.list_offset(query, Isolation::Uncommitted, -1).expect("finds");
    assert_eq!(found.offset, first);
}

#[test]
fn cleaning_goes_on_when_its_rate_is_raised() {
    let node = Node::new();
    let manager = node.start_with(|options| {
        let cleaner = &mut Arc::make_mut(&mut options.config).cleaner;
        cleaner.enable = false;
        cleaner.io_max_bytes_per_second = 1.0;
    });
    let replica = create(&node, &manager, "a", &[]);
    for number in 0..50u8 {
        append(&manager, &replica, &[(number % 5, Some(vec![number; 50]))]);
    }
    let cleaning = {
        let manager = Arc::clone(&manager);
        thread::spawn(move || manager.compact_logs())
    };
    thread::sleep(Duration::from_millis(100));
    assert!(!cleaning.is_finished(), "would take an hour");
    let mut config = manager.config();
    Arc::make_mut(&mut config).cleaner.io_max_bytes_per_second = f64::MAX;
    manager.apply_image(&manager.image(), &config);
    let is_finished = (0..2_000).any(|_| {
        thread::sleep(Duration::from_millis(10));
        cleaning.is_finished()
    });
    assert!(is_finished, "the cleaning still waits");
    assert!(read_all(&replica).len() < 15);
}

/// Consumers may have committed offsets within the emptied segments.
#[test]
fn retention_keeps_segments_that_compaction_emptied() {
    let node = Node::new();
    let manager = start(&node);
    node.clock_to(5_000);
    let settings =
        [("cleanup.policy", "compact,delete"), ("retention.ms", "5000"), ("min.cleanable.dirty.ratio", "0")];
    let replica = create(&node, &manager, "a", &settings);
    for number in 0..12u8 {
        append(&manager, &replica, &[(1, Some(vec![number; 50]))]);
    }
    manager.compact_logs();
    let first = node.path().join("a-0").join(format!("{:020}.log", 0));
    assert_eq!(fs::metadata(first).expect("there").len(), 0, "all its records are gone");
    manager.delete_old_segments();
    assert_eq!(replica.view().log_start, 0);
}

#[test]
fn keeps_dir_online_when_topics_go_during_a_cleaning() {
    let node = Node::new();
    let manager = start(&node);
    for round in 0..60 {
        let name = format!("t{round}");
        let replica = create(&node, &manager, &name, &[]);
        for number in 0..200u8 {
            append(&manager, &replica, &[(number % 50, Some(vec![number; 50]))]);
        }
        drop(replica);
        thread::scope(|scope| {
            scope.spawn(|| manager.compact_logs());
            thread::sleep(Duration::from_micros(500 + round * 300));
            node.delete(&manager, &name);
        });
        assert_eq!(manager.failed_dirs(), 0, "round {round}");
    }
}

#[test]
fn keeps_keys_deleted_when_a_topic_is_created_again() {
    let node = Node::new();
    let mut manager = start(&node);
    let settings = [("delete.retention.ms", "100"), ("min.cleanable.dirty.ratio", "0")];
    let fill = |manager: &ReplicaManager, replica: &Arc<Replica>, count: u8| {
        for number in 0..count {
            append(manager, replica, &[(number % 5, Some(vec![number; 50]))]);
        }
    };
    let first = create(&node, &manager, "a", &settings);
    fill(&manager, &first, 150);
    manager.compact_logs();
    drop(first);
    node.delete(&manager, "a");
    let mut replica = create(&node, &manager, "a", &settings);
    append(&manager, &replica, &[(99, Some(b"deleted".to_vec()))]);
    fill(&manager, &replica, 50);
    append(&manager, &replica, &[(99, None)]);
    fill(&manager, &replica, 110);
    drop(replica);
    manager.close(1).expect("closes");
    node.kill(manager);
    manager = start(&node);
    replica = node.create(&manager, "a", 1);
    for round in 1..4 {
        fill(&manager, &replica, 20);
        manager.compact_logs();
        node.clock_to(10_000 + round * 200);
        assert!(!latest(read_all(&replica)).contains_key(&99), "round {round}");
    }
}

/// A small compressed batch can contain a record that is too large to decompress.
#[test]
fn cleans_other_batches_when_a_record_is_too_large() {
    let node = Node::new();
    let manager = start(&node);
    let replica = create(&node, &manager, "a", &[("internal.segment.bytes", "100000")]);
    let mut builder = BatchBuilder::new(0).compression(Codec::Zstd, None);
    builder.append(5_000, Some(&[99]), Some(&vec![0; 130 << 20]), &[]);
    manager.append(&replica, &builder.build(), &ONE).expect("appended");
    for number in 0..2000u32 {
        append(&manager, &replica, &[((number % 5) as u8, Some(vec![1; 500]))]);
    }
    let size = replica.size();
    manager.compact_logs();
    assert!(replica.size() < size / 2, "{} of {size}", replica.size());
}
