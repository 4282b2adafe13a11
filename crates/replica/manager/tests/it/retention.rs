//! Retention and DeleteRecords on a real directory.

use std::{sync::Arc, thread, time::Duration};

use ottla_codec::persisted::metadata::ConfigRecord;
use ottla_replica_manager::{
    AppendOptions, FetchIsolation, FetchPosition, Isolation, OffsetQuery, ReadRequest, Replica,
    ReplicaManager,
};
use ottla_storage::Family;
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, Offset};

use crate::support::{Node, batch_at, idempotent};

const ONE: AppendOptions<'static> =
    AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };

/// Starts a broker without background compaction and retention, so that logs change only when the test runs a
/// retention check itself.
fn start(node: &Node) -> Arc<ReplicaManager> {
    node.start_with(|options| {
        let config = Arc::make_mut(&mut options.config);
        config.cleaner.enable = false;
        config.dirs.log_initial_task_delay_ms = 86_400_000;
    })
}

/// A broker with the topic `a`. Each append begins a new segment.
struct Broker {
    node: Node,
    manager: Arc<ReplicaManager>,
    replica: Arc<Replica>,
}

impl Broker {
    fn new() -> Self {
        let node = Node::new();
        let manager = start(&node);
        let replica = node.create(&manager, "a", 1);
        let broker = Self { node, manager, replica };
        broker.set("segment.ms", "1");
        broker
    }

    fn set(&self, key: &str, value: &str) {
        self.set_on("a", key, value);
    }

    fn set_on(&self, topic: &str, key: &str, value: &str) {
        let record = ConfigRecord {
            resource_type: 2,
            resource_name: topic.to_owned().into(),
            name: key.to_owned().into(),
            value: Some(value.to_owned().into()),
            ..Default::default()
        };
        self.node.apply(&self.manager, record);
    }

    /// Appends one record per timestamp, each into its own segment.
    fn append(&self, timestamps: impl IntoIterator<Item = i64>) {
        for at in timestamps {
            self.manager.append(&self.replica, &batch_at(&[at]), &ONE).expect("appended");
        }
    }

    /// Checks retention at the time `ms`. Returns the new log start.
    fn check_at(&self, ms: i64) -> Offset {
        self.node.clock_to(ms);
        self.manager.delete_old_segments();
        self.replica.view().log_start
    }

    /// Returns the number of `.log` files, and the number of `.log.deleted` files that are not yet removed.
    fn files(&self) -> (usize, usize) {
        let names = std::fs::read_dir(self.node.path().join("a-0")).expect("lists");
        let names: Vec<_> = names.map(|entry| entry.expect("lists").file_name()).collect();
        let count = |end: &str| names.iter().filter(|name| name.to_string_lossy().ends_with(end)).count();
        (count(".log"), count(".log.deleted"))
    }

    fn delete(&self, before: Offset) -> Result<Option<ErrorCode>, ErrorCode> {
        let results = self.manager.delete_records(&[(&self.replica, before)]);
        results.into_iter().next().expect("one").map(|done| done.ready())
    }

    fn restart(self) -> Self {
        let Self { node, manager, replica } = self;
        drop(replica);
        node.kill(manager);
        let manager = start(&node);
        let replica = node.create(&manager, "a", 1);
        Self { node, manager, replica }
    }
}

fn read(replica: &Arc<Replica>, from: Offset) -> (ErrorCode, usize) {
    let fetched = replica.read(&ReadRequest {
        position: FetchPosition { from, current_leader_epoch: -1, last_fetched_epoch: -1, leader_only: true },
        max_bytes: 1 << 20,
        at_least_one_batch: true,
        reader: FetchIsolation::Uncommitted,
    });
    (fetched.error, fetched.bytes)
}

/// True if `done` holds within 30 s.
fn soon(done: &dyn Fn() -> bool) -> bool {
    (0..3_000).any(|_| {
        thread::sleep(Duration::from_millis(10));
        done()
    })
}

#[test]
fn deletes_old_segments_and_later_their_files() {
    let broker = Broker::new();
    broker.set("retention.ms", "10000");
    broker.append([10_000, 11_000, 12_000, 13_000]);
    assert_eq!((broker.check_at(20_000), broker.files()), (0, (4, 0)));
    assert_eq!((broker.check_at(21_001), broker.files()), (2, (2, 2)));
    let earliest = broker.replica.list_offset(OffsetQuery::Earliest, Isolation::Replica, -1);
    assert_eq!(earliest.expect("answered").offset, 2);
    assert_eq!(read(&broker.replica, 1).0, ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(read(&broker.replica, 2), (ErrorCode::NONE, 2 * batch_at(&[0]).len()));
    // file.delete.delay.ms is one minute.
    assert_eq!((broker.check_at(81_000), broker.files()), (4, (1, 4)), "the active segment goes, too");
    assert_eq!((broker.check_at(81_001), broker.files()), (4, (1, 2)));
    let broker = broker.restart();
    assert_eq!((broker.replica.view().log_start, broker.replica.view().log_end), (4, 4));
    assert_eq!(broker.files(), (1, 0), "a start removes deleted files");
    broker.append([90_000]);
    assert_eq!(read(&broker.replica, 4), (ErrorCode::NONE, batch_at(&[0]).len()));
}

#[test]
fn uses_changed_settings_at_the_next_check() {
    let broker = Broker::new();
    broker.append([10_000, 11_000, 12_000, 13_000]);
    broker.set("cleanup.policy", "compact");
    broker.set("retention.bytes", "1");
    assert_eq!(broker.check_at(14_000), 0);
    broker.set("cleanup.policy", "");
    assert_eq!(broker.check_at(14_000), 0);
    broker.set("cleanup.policy", "compact,delete");
    assert_eq!(broker.check_at(14_000), 3);
    broker.set("retention.ms", "0");
    assert_eq!(broker.check_at(14_000), 4);
}

#[test]
fn keeps_producers_whose_records_were_deleted() {
    let broker = Broker::new();
    for sequence in 0..3 {
        broker.manager.append(&broker.replica, &idempotent(7, 0, sequence), &ONE).expect("appended");
    }
    broker.set("retention.ms", "1");
    assert_eq!(broker.check_at(14_000), 3);
    let broker = broker.restart();
    let duplicate = broker.manager.append(&broker.replica, &idempotent(7, 0, 2), &ONE).expect("known");
    assert_eq!((duplicate.base_offset, broker.replica.view().log_end), (2, 3));
}

#[test]
fn syncs_once_when_records_of_many_partitions_are_deleted() {
    let node = Node::new();
    let dir = node.open_dir();
    let manager = node.start_on(dir.clone(), |_| {});
    node.create(&manager, "a", 5);
    let topic = manager.topic("a").expect("created");
    let replicas: Vec<_> = topic.replicas().collect();
    for replica in &replicas {
        manager.append(replica, &batch_at(&[10_000, 11_000]), &ONE).expect("appended");
    }
    let before = dir.store().syncs();
    let deletions: Vec<(&Replica, Offset)> = replicas.iter().map(|replica| (&***replica, 1)).collect();
    let results = manager.delete_records(&deletions);
    assert!(results.iter().all(|result| result.as_ref().is_ok_and(|done| done.ready().is_some())));
    assert_eq!(dir.store().syncs() - before, 1);
}

#[test]
fn deletes_records_on_request() {
    let broker = Broker::new();
    broker.append([10_000, 11_000, 12_000]);
    let delete = |before| broker.delete(before);
    assert_eq!(delete(2), Ok(Some(ErrorCode::NONE)));
    assert_eq!(delete(1), Ok(Some(ErrorCode::NONE)), "they are gone already");
    assert_eq!(
        (delete(4), delete(-2)),
        (Err(ErrorCode::OFFSET_OUT_OF_RANGE), Err(ErrorCode::OFFSET_OUT_OF_RANGE))
    );
    assert_eq!((broker.replica.low_watermark(), broker.files()), (2, (3, 0)));
    broker.set("retention.ms", "-1");
    assert_eq!((broker.check_at(14_000), broker.files()), (2, (1, 2)));
    broker.set("cleanup.policy", "compact");
    assert_eq!(delete(-1), Err(ErrorCode::POLICY_VIOLATION));
    broker.set("cleanup.policy", "compact,delete");
    assert_eq!(delete(-1), Ok(Some(ErrorCode::NONE)));
    let broker = broker.restart();
    assert_eq!((broker.replica.view().log_start, broker.replica.view().log_end), (3, 3));
}

#[test]
fn accepts_appends_while_retention_waits_for_the_disk() {
    let broker = Broker::new();
    broker.append([10_000, 11_000, 12_000]);
    // Retention writes this file last. Opening a pipe blocks until the pipe has a reader.
    let pipe = broker.node.path().join("a-0/leader-epoch-checkpoint.tmp");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).expect("creates");
    broker.set("retention.bytes", "1");
    let (appended, _reader) = thread::scope(|scope| {
        scope.spawn(|| broker.manager.delete_old_segments());
        let renamed = soon(&|| broker.files().1 == 2);
        let append = scope.spawn(|| broker.append([12_000]));
        let appended = renamed && soon(&|| append.is_finished());
        (appended, std::fs::File::options().read(true).write(true).open(&pipe).expect("opens"))
    });
    assert!(appended);
}

/// Both corrupt segments of `a` lack their indexes, and retention deletes the one whose corruption was
/// detected last.
#[test]
fn repair_goes_on_when_one_unindexed_segment_is_deleted() {
    let broker = Broker::new();
    let other = broker.node.create(&broker.manager, "b", 1);
    broker.set_on("b", "segment.ms", "1");
    for at in [10_000, 11_000, 12_000] {
        broker.append([at]);
        broker.manager.append(&other, &batch_at(&[at]), &ONE).expect("appended");
    }
    let Broker { node, manager, replica } = broker;
    drop((replica, other));
    manager.close(1).expect("closes");
    node.kill(manager);
    let dir = node.open_dir();
    let mut changes = dir.store().changes();
    // The keys of the indexes of sealed segments begin with this letter.
    changes.delete_range(Family::Index, b"s", b"t");
    changes.commit().expect("deletes");
    let manager = node.start_on(dir, |options| {
        let dirs = &mut Arc::make_mut(&mut options.config).dirs;
        dirs.log_initial_task_delay_ms = 86_400_000;
    });
    let status = || manager.dir_status().remove(0);
    let corrupt = |topic: &str, base: Offset| {
        let found = status().corruption_found;
        let path = node.path().join(format!("{topic}-0/{base:020}.log"));
        let size = std::fs::read(&path).expect("reads").len();
        std::fs::write(path, vec![0; size]).expect("writes");
        assert_ne!(read(&node.create(&manager, topic, 1), base).0, ErrorCode::NONE);
        assert!(soon(&|| status().corruption_found > found), "segment {base} of {topic} is not found");
    };
    corrupt("a", 1);
    corrupt("a", 0);
    let replica = node.create(&manager, "a", 1);
    manager.delete_records(&[(&replica, 1)]).remove(0).map(drop).expect("deletes");
    manager.delete_old_segments();
    assert_eq!(replica.segment_count(), 2);
    // Between detecting these two corruptions, the repair thread advances all pending repairs.
    corrupt("b", 0);
    corrupt("b", 1);
    assert_eq!(status().corrupt_replicas, 2);
}
