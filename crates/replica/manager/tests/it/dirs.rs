//! Several log directories: moves between them, failures, and reports to the controller.

mod closed;
mod compacted;
mod ineligible;
mod many;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use ottla_codec::{
    messages::{
        AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
        AssignReplicasToDirsResponse, assign_replicas_to_dirs_response as response,
    },
    persisted::metadata::{
        FeatureLevelRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord,
        TopicRecord,
    },
};
use ottla_metadata::{Image, MetadataEntry, directory};
use ottla_net::peer::{Connections, PeerOptions};
use ottla_replica_manager::{
    AppendOptions, ControllerClient, LongPoll, ReplicaManager, ReplicaOptions, ReplicationContext,
};
use ottla_storage::{DirOptions, LogDir, MetaProperties};
use ottla_storage_core::Origin;
use ottla_types::{Clock, ErrorCode, TopicPartition};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::support::{TestClock, batch};

const ONE: AppendOptions<'static> =
    AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
const TOPIC: Uuid = Uuid::from_u128(77);
/// Id of the directory `a`.
const A: Uuid = Uuid::from_u128(1000);
/// Id of the directory `b`.
const B: Uuid = Uuid::from_u128(1001);

/// A broker with the log directories `a` and `b`.
struct Node {
    temporary: tempfile::TempDir,
    clock: Arc<TestClock>,
    image: Mutex<Image>,
    dir_options: DirOptions,
}

impl Node {
    /// Returns a broker with a topic `t`. The controller does not know the directories of its partitions.
    fn new(partitions: i32) -> Self {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        for (name, id) in [("a", A), ("b", B)] {
            let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: Some(id) };
            meta.format(&temporary.path().join(name)).expect("formats");
        }
        let node = Self {
            temporary,
            clock: Arc::default(),
            image: Mutex::new(Image::new()),
            dir_options: DirOptions::default(),
        };
        node.change(
            FeatureLevelRecord::default()
                .with_name("metadata.version".to_owned().into())
                .with_feature_level(27),
        );
        node.change(TopicRecord::default().with_name("t".to_owned().into()).with_topic_id(TOPIC));
        (0..partitions).for_each(|number| node.add(number));
        node
    }

    fn add(&self, number: i32) {
        self.change(
            PartitionRecord::default()
                .with_topic_id(TOPIC)
                .with_partition_id(number)
                .with_replicas(vec![1])
                .with_isr(vec![1])
                .with_leader(1)
                .with_leader_epoch(0)
                .with_partition_epoch(0)
                .with_directories(vec![directory::UNASSIGNED]),
        );
    }

    fn change(&self, record: impl Into<MetadataRecord>) {
        self.image.lock().apply(&MetadataEntry::at_level(record, 27));
    }

    /// Lets the controller assign a directory to a partition.
    fn assigned(&self, number: i32, dir: Uuid) {
        self.change(
            PartitionChangeRecord::default()
                .with_topic_id(TOPIC)
                .with_partition_id(number)
                .with_directories(Some(vec![dir])),
        );
    }

    fn apply(&self, manager: &ReplicaManager) {
        manager.apply_image(&Arc::new(self.image.lock().clone()), &manager.config());
    }

    fn path(&self, name: &str) -> PathBuf {
        self.temporary.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        self.path(name).to_string_lossy().into_owned()
    }

    fn start(&self) -> Arc<ReplicaManager> {
        self.start_with(&["a", "b"], |_| {})
    }

    fn start_with(&self, dirs: &[&str], set: impl FnOnce(&mut ReplicaOptions)) -> Arc<ReplicaManager> {
        let manager = self.open(dirs, set);
        self.apply(&manager);
        manager
    }

    /// Opens the broker without an image.
    fn open(&self, dirs: &[&str], set: impl FnOnce(&mut ReplicaOptions)) -> Arc<ReplicaManager> {
        let clock = Arc::clone(&self.clock) as Arc<dyn Clock>;
        let open = |name: &&str| {
            LogDir::open(self.path(name), self.dir_options.clone(), Arc::clone(&clock)).expect("opens")
        };
        let opened = dirs.iter().map(open).collect();
        let mut options = ReplicaOptions::new(1);
        set(&mut options);
        ReplicaManager::open(options, opened, clock).expect("opens")
    }

    fn kill(manager: Arc<ReplicaManager>) {
        manager.halt();
        Arc::into_inner(manager).expect("the threads that held it have ended");
    }

    /// Returns the names of the partition directories in a log directory, without their unique ids.
    fn names(&self, dir: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(dir)).expect("lists");
        let names = entries.map(|entry| entry.expect("lists").file_name().to_string_lossy().into_owned());
        let mut names: Vec<_> = names
            .filter(|name| name.starts_with("t-") && !name.ends_with("-delete"))
            .map(|name| match name.split_once('.') {
                Some((partition, rest)) => format!("{partition}.{}", rest.rsplit('-').next().unwrap_or(rest)),
                None => name,
            })
            .collect();
        names.sort();
        names
    }
}

fn name(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

fn append(manager: &ReplicaManager, partition: i32) -> Result<i64, ErrorCode> {
    let replica = manager.by_name(&name(partition)).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    manager
        .append(&replica, &batch(10), &ONE)
        .map(|appended| appended.base_offset)
        .map_err(|refused| refused.code)
}

fn content(manager: &ReplicaManager, partition: i32) -> Vec<u8> {
    let replica = manager.by_name(&name(partition)).expect("hosted");
    let batches = replica.batches(0).map(|batch| batch.expect("sound").bytes.to_vec());
    batches.collect::<Vec<_>>().concat()
}

fn until(what: &str, mut good: impl FnMut() -> bool) {
    for _ in 0..24_000 {
        if good() {
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    panic!("not in time: {what}");
}

/// Lets a move copy one batch per minute, so that it cannot end during a test.
fn slow(options: &mut ReplicaOptions) {
    Arc::make_mut(&mut options.config).dirs.move_rate = 1;
}

#[test]
fn moves_a_replica_during_appends_and_reads() {
    let node = Node::new(2);
    let manager = node.start();
    assert_eq!((node.names("a"), node.names("b")), (vec!["t-0".to_owned()], vec!["t-1".to_owned()]));
    for _ in 0..200 {
        append(&manager, 0).expect("appended");
    }
    let replica = manager.by_name(&name(0)).expect("hosted");
    let done = AtomicBool::new(false);
    let appended = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut appended = 200;
            while !done.load(Ordering::Relaxed) {
                assert_eq!(append(&manager, 0), Ok(appended * 10));
                appended += 1;
            }
            appended
        });
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                let read = replica.batches(0).map(|batch| batch.expect("sound").header.last_offset()).last();
                assert!(read >= Some(1_999));
            }
        });
        for to in ["b", "a", "b"] {
            assert_eq!(manager.alter_log_dir(&name(0), &node.text(to)), Ok(()));
            let from = if to == "a" { "b" } else { "a" };
            let moved = || {
                node.names(to).contains(&"t-0".to_owned()) && !node.names(from).contains(&"t-0".to_owned())
            };
            until("moved", moved);
        }
        done.store(true, Ordering::Relaxed);
        writer.join().expect("no panic")
    });
    assert_eq!(manager.failed_dirs(), 0);
    assert_eq!(replica.view().log_end, appended * 10);
    let before = content(&manager, 0);
    drop(replica);
    Node::kill(manager);
    let manager = node.start();
    assert!(content(&manager, 0) == before);
    manager.close(1).expect("closes");
}

#[test]
fn continues_a_move_after_a_restart() {
    for clean in [false, true] {
        let node = Node::new(1);
        let manager = node.start_with(&["a", "b"], slow);
        for _ in 0..200 {
            append(&manager, 0).expect("appended");
        }
        assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
        let copied = |manager: &ReplicaManager| {
            let dirs = manager.describe_dirs(|_| true);
            dirs.iter().flat_map(|dir| &dir.logs).find(|log| log.is_future).map(|log| (log.size, log.lag))
        };
        until("a part is copied", || copied(&manager).is_some_and(|(size, lag)| size > 0 && lag > 0));
        assert_eq!(node.names("b"), ["t-0.future"]);
        let before = content(&manager, 0);
        if clean {
            manager.close(1).expect("closes");
        }
        Node::kill(manager);
        let manager = node.start();
        until("moved", || node.names("a").is_empty() && node.names("b") == ["t-0"]);
        assert!(content(&manager, 0) == before);
        assert_eq!(append(&manager, 0), Ok(2_000));
        manager.close(1).expect("closes");
    }
}

#[test]
fn cancels_a_move_when_its_topic_is_deleted() {
    let node = Node::new(1);
    let manager = node.start_with(&["a", "b"], slow);
    for _ in 0..200 {
        append(&manager, 0).expect("appended");
    }
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()), "a repeated request");
    assert_eq!(node.names("b"), ["t-0.future"]);
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("a")), Ok(()));
    assert_eq!((node.names("a"), node.names("b")), (vec!["t-0".to_owned()], vec![]));
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    node.change(RemoveTopicRecord::default().with_topic_id(TOPIC));
    node.apply(&manager);
    assert_eq!((node.names("a"), node.names("b")), (vec![], vec![]));
    assert_eq!(manager.failed_dirs(), 0);
    manager.close(1).expect("closes");
}

/// The process died between the two renames that replace a log.
#[test]
fn uses_the_future_log_when_the_log_is_gone() {
    let node = Node::new(1);
    let manager = node.start();
    append(&manager, 0).expect("appended");
    let before = content(&manager, 0);
    Node::kill(manager);
    let copy = format!("t-0.{}-future", "0123456789abcdef".repeat(2));
    fs::rename(node.path("a").join("t-0"), node.path("b").join(copy)).expect("renames");
    // The future log is not used while the log may be in an offline directory.
    node.assigned(0, A);
    let manager = node.start_with(&["b"], |options| options.offline_dirs = vec![node.path("a")]);
    assert!(manager.by_name(&name(0)).is_none());
    assert_eq!(node.names("b"), ["t-0.future"]);
    Node::kill(manager);
    let manager = node.start();
    assert!(content(&manager, 0) == before);
    assert_eq!((node.names("a"), node.names("b")), (vec![], vec!["t-0".to_owned()]));
    manager.close(1).expect("closes");
}

#[test]
fn keeps_a_future_log_as_stray_when_the_log_lost_files() {
    let node = Node::new(1);
    let manager = node.start_with(&["a", "b"], slow);
    for _ in 0..200 {
        append(&manager, 0).expect("appended");
    }
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    manager.close(1).expect("closes");
    Node::kill(manager);
    fs::remove_file(node.path("a").join("t-0/00000000000000000000.log")).expect("removes");
    let manager = node.start();
    assert_eq!(node.names("b"), ["t-0.stray"]);
    manager.close(1).expect("closes");
}

#[test]
fn keeps_a_future_log_as_stray_when_its_topic_is_gone() {
    let node = Node::new(1);
    let manager = node.start_with(&["a", "b"], slow);
    append(&manager, 0).expect("appended");
    for _ in 0..200 {
        append(&manager, 0).expect("appended");
    }
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    Node::kill(manager);
    node.change(RemoveTopicRecord::default().with_topic_id(TOPIC));
    let manager = node.start();
    assert_eq!(
        (node.names("a"), node.names("b")),
        (vec!["t-0.stray".to_owned()], vec!["t-0.stray".to_owned()])
    );
    manager.close(1).expect("closes");
}

/// Makes a log directory fail at the next append.
fn pull(node: &Node, dir: &str, partition: &str) {
    fs::rename(node.path(dir).join(partition), node.temporary.path().join("gone")).expect("renames");
}

#[test]
fn serves_other_dirs_when_one_fails() {
    let node = Node::new(2);
    let manager = node.start();
    append(&manager, 1).expect("appended");
    pull(&node, "a", "t-0");
    let mut failed = manager.watch_failed_dirs();
    failed.mark_unchanged();
    let replica = manager.by_name(&name(0)).expect("hosted");
    let poll = LongPoll::new(1);
    assert!(poll.watch(&replica, &replica.view(), false));
    assert_eq!(append(&manager, 0), Err(ErrorCode::KAFKA_STORAGE_ERROR));
    until("the failure is published", || failed.has_changed().expect("the manager is there"));
    assert!(poll.is_over(), "the failure wakes waiting consumers");
    assert!(!LongPoll::new(1).watch(&replica, &replica.view(), false), "new polls must not wait");
    drop(replica);
    assert_eq!((manager.failed_dirs(), *failed.borrow()), (1, 1));
    assert_eq!((manager.offline_dir_ids(), manager.online_dir_ids()), (vec![A], vec![B]));
    assert!(manager.is_dir_offline(&node.path("a")) && !manager.is_dir_offline(&node.path("b")));
    assert_eq!(append(&manager, 1), Ok(10));
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Err(ErrorCode::KAFKA_STORAGE_ERROR));
    assert_eq!(manager.alter_log_dir(&name(1), &node.text("a")), Err(ErrorCode::KAFKA_STORAGE_ERROR));
    assert_eq!(manager.describe_dirs(|_| true).len(), 1);
    // New partitions go to the online directory, unless their log may be in the offline one.
    node.add(2);
    node.add(3);
    node.assigned(3, A);
    node.apply(&manager);
    assert_eq!(append(&manager, 2), Ok(0));
    assert!(manager.by_name(&name(3)).is_none());
    manager.close(1).expect("closes the online dir");
}

#[test]
fn starts_without_a_dir_that_cannot_be_loaded() {
    let node = Node::new(2);
    let manager = node.start();
    append(&manager, 0).expect("appended");
    append(&manager, 1).expect("appended");
    Node::kill(manager);
    node.assigned(0, A);
    let metadata = node.path("a").join("t-0/partition.metadata");
    fs::remove_file(&metadata).expect("removes");
    fs::create_dir(&metadata).expect("creates");
    let manager = node.start();
    assert_eq!((manager.failed_dirs(), manager.offline_dir_ids()), (1, vec![A]));
    assert!(manager.by_name(&name(0)).is_none(), "not recreated in the other dir");
    assert_eq!(append(&manager, 1), Ok(10));
    manager.close(1).expect("closes the online dir");
}

/// Unlike a dangling link, a segment that is simply missing would not take the directory offline.
#[test]
fn takes_a_dir_offline_when_a_segment_is_a_dangling_link() {
    let node = Node::new(2);
    let manager = node.start();
    append(&manager, 0).expect("appended");
    Node::kill(manager);
    let segment = node.path("a").join("t-0/00000000000000000000.log");
    fs::remove_file(&segment).expect("removes");
    std::os::unix::fs::symlink("nowhere", segment).expect("links");
    let manager = node.start();
    assert_eq!(manager.offline_dir_ids(), [A]);
    manager.close(1).expect("closes the online dir");
}

#[test]
fn places_replicas_by_request_or_by_number_of_logs() {
    let node = Node::new(4);
    let manager = node.start();
    assert_eq!((node.names("a").len(), node.names("b").len()), (2, 2));
    assert_eq!(
        manager.alter_log_dir(&name(4), &node.text("b")),
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        "the choice is kept for later"
    );
    node.add(4);
    node.add(5);
    node.assigned(5, B);
    node.apply(&manager);
    assert_eq!((node.names("a").len(), node.names("b").len()), (2, 4));
    manager.close(1).expect("closes");
    Node::kill(manager);
    let manager = node.start_with(&["a", "b"], |options| {
        Arc::make_mut(&mut options.config).dirs.cordoned = vec![node.text("a")];
    });
    assert_eq!(manager.cordoned_dir_ids(), [A]);
    node.add(6);
    node.apply(&manager);
    assert_eq!((node.names("a").len(), node.names("b").len()), (2, 5));
    assert_eq!(manager.alter_log_dir(&name(6), &node.text("a")), Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT));
    manager.close(1).expect("closes");
}

/// A controller that records the reported directories. It refuses requests while `refuses` is set.
#[derive(Clone, Default)]
struct TestController {
    dirs: Arc<Mutex<Vec<(i32, Uuid)>>>,
    refuses: Arc<AtomicBool>,
    /// The directories in the requests that it has refused.
    refused: Arc<Mutex<Vec<Uuid>>>,
    /// Responses wait while a test holds this lock.
    responses: Arc<tokio::sync::Mutex<()>>,
}

impl ControllerClient for TestController {
    fn alter_partition(
        &self,
        _: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, ErrorCode>> {
        Box::pin(async { Err(ErrorCode::NOT_CONTROLLER) })
    }

    fn assign_dirs(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> BoxFuture<'_, Result<AssignReplicasToDirsResponse, ErrorCode>> {
        Box::pin(async move {
            assert_eq!((request.broker_id.0, request.broker_epoch), (1, 5));
            if self.refuses.load(Ordering::Relaxed) {
                self.refused.lock().extend(request.directories.iter().map(|dir| dir.id));
                return Err(ErrorCode::NOT_CONTROLLER);
            }
            let mut answer = AssignReplicasToDirsResponse::default();
            for dir in &request.directories {
                let mut reported = response::DirectoryData::default().with_id(dir.id);
                for topic in &dir.topics {
                    let mut partitions = Vec::new();
                    for partition in &topic.partitions {
                        self.dirs.lock().push((partition.partition_index, dir.id));
                        partitions.push(
                            response::PartitionData::default()
                                .with_partition_index(partition.partition_index),
                        );
                    }
                    reported.topics.push(
                        response::TopicData::default()
                            .with_topic_id(topic.topic_id)
                            .with_partitions(partitions),
                    );
                }
                answer.directories.push(reported);
            }
            drop(self.responses.lock().await);
            Ok(answer)
        })
    }
}

impl TestController {
    fn start(&self, manager: &Arc<ReplicaManager>) {
        manager.start_replication(ReplicationContext {
            connector: Arc::new(Connections::new(PeerOptions::default(), 0)),
            controller: Arc::new(self.clone()),
            runtime: tokio::runtime::Handle::current(),
        });
        manager.set_broker_epoch(5);
    }

    /// Returns the last reported directory of each partition.
    fn take_last(&self) -> BTreeMap<i32, Uuid> {
        std::mem::take(&mut *self.dirs.lock()).into_iter().collect()
    }

    fn take(&self) -> Vec<(i32, Uuid)> {
        let mut dirs = std::mem::take(&mut *self.dirs.lock());
        dirs.sort();
        dirs
    }
}

/// Creates a corrupt log.
fn corrupt(node: &Node, dir: &str, partition: &str) {
    let log = node.path(dir).join(partition);
    fs::create_dir(&log).expect("creates");
    fs::write(log.join("partition.metadata"), "version: 0\ntopic_id: nonsense").expect("writes");
    fs::write(log.join("00000000000000000000.log"), [1; 100]).expect("writes");
}

#[test]
fn stores_no_epoch_while_cluster_needs_a_corrupt_log() {
    let node = Node::new(2);
    corrupt(&node, "a", "t-1");
    let epoch = 2;
    let ends_with = |expected: i64| {
        let manager = node.start();
        manager.close(epoch).expect("closes");
        Node::kill(manager);
        for dir in ["a", "b"] {
            let clock = Arc::clone(&node.clock) as Arc<dyn Clock>;
            let opened = LogDir::open(node.path(dir), DirOptions::default(), clock).expect("opens");
            assert_eq!(opened.previous_broker_epoch(), Some(expected), "{dir}");
        }
    };
    let leaves = |elr: Vec<i32>| {
        node.change(
            PartitionChangeRecord::default()
                .with_topic_id(TOPIC)
                .with_partition_id(1)
                .with_isr(Some(Vec::new()))
                .with_leader(-1)
                .with_eligible_leader_replicas(Some(elr)),
        );
    };
    // The corrupt replica is first in the ISR, and then in the ELR.
    ends_with(-1);
    leaves(vec![1]);
    ends_with(-1);
    // The cluster no longer counts on the corrupt replica.
    leaves(Vec::new());
    ends_with(epoch);
    // Without a current image, the broker cannot know that.
    *node.image.lock() = Image::new();
    ends_with(-1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_dirs_and_lost_replicas_to_the_controller() {
    let node = Node::new(3);
    corrupt(&node, "a", "t-2");
    let manager = node.start();
    let controller = TestController::default();
    controller.start(&manager);
    manager.dirs_assigned().await;
    assert!(manager.by_name(&name(2)).is_none(), "damaged");
    assert_eq!(controller.take(), [(0, A), (1, B), (2, directory::LOST)]);
    // When directory `a` fails, the controller knows the directory of partition 0 but not that of partition
    // 3.
    for (number, dir) in [(0, A), (1, B), (2, directory::LOST)] {
        node.assigned(number, dir);
    }
    node.apply(&manager);
    controller.refuses.store(true, Ordering::Relaxed);
    node.add(3);
    node.apply(&manager);
    pull(&node, "a", "t-0");
    assert_eq!(append(&manager, 0), Err(ErrorCode::KAFKA_STORAGE_ERROR));
    let mut failed = manager.watch_failed_dirs();
    failed.wait_for(|failed| *failed == 1).await.expect("the manager is there");
    controller.refuses.store(false, Ordering::Relaxed);
    manager.dirs_assigned().await;
    let lost = if node.names("a").contains(&"t-3".to_owned()) { directory::LOST } else { B };
    // A report from before the failure may have arrived first.
    assert_eq!(controller.take_last(), BTreeMap::from([(3, lost)]));
    manager.close(1).expect("closes the online dir");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_its_dir_again_after_a_late_request_to_be_ineligible() {
    let node = Node::new(1);
    node.assigned(0, A);
    let manager = node.start();
    let controller = TestController::default();
    controller.start(&manager);
    let responses = controller.responses.lock().await;
    node.assigned(0, directory::INELIGIBLE);
    node.apply(&manager);
    until("the dir is reported", || !controller.dirs.lock().is_empty());
    // An old request undoes the report, and the broker sees that before it gets the response.
    for dir in [A, directory::INELIGIBLE] {
        node.assigned(0, dir);
        node.apply(&manager);
    }
    drop(responses);
    manager.dirs_assigned().await;
    assert_eq!(controller.take(), [(0, A), (0, A)]);
    manager.close(1).expect("closes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn completes_a_move_after_the_controllers_assignment() {
    let node = Node::new(1);
    node.assigned(0, A);
    let manager = node.start();
    let controller = TestController::default();
    controller.start(&manager);
    append(&manager, 0).expect("appended");
    controller.refuses.store(true, Ordering::Relaxed);
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    let copied = || {
        manager
            .describe_dirs(|_| true)
            .iter()
            .flat_map(|dir| &dir.logs)
            .any(|log| log.is_future && log.size > 0)
    };
    until("copied", copied);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!((node.names("a"), node.names("b")), (vec!["t-0".to_owned()], vec!["t-0.future".to_owned()]));
    assert!(controller.take().is_empty());
    controller.refuses.store(false, Ordering::Relaxed);
    until("moved", || node.names("b") == ["t-0"]);
    assert_eq!(controller.take(), [(0, B)]);
    // An older image does not move the replica back, and the newer one causes no report.
    node.add(1);
    node.apply(&manager);
    node.assigned(0, B);
    node.apply(&manager);
    manager.dirs_assigned().await;
    assert_eq!(append(&manager, 0), Ok(10));
    assert!(Path::new(&node.path("b").join("t-0")).exists());
    manager.close(1).expect("closes");
}

/// Copies a partition from `a` to `b`. The copy then waits for the controller before it replaces the log.
fn copied_to_b(node: &Node) -> (Arc<ReplicaManager>, TestController) {
    node.assigned(0, A);
    let manager = node.start();
    let controller = TestController::default();
    controller.start(&manager);
    for at in 0..20 {
        assert_eq!(append(&manager, 0), Ok(at * 10));
    }
    controller.refuses.store(true, Ordering::Relaxed);
    assert_eq!(manager.alter_log_dir(&name(0), &node.text("b")), Ok(()));
    until("copied", || {
        let dirs = manager.describe_dirs(|_| true);
        dirs.iter().flat_map(|dir| &dir.logs).any(|log| log.is_future && log.size > 0)
    });
    (manager, controller)
}

/// Checks that directory `b` fails when the copy replaces the log, and that the log stays complete in `a`.
async fn checks_failed_move(node: &Node, manager: Arc<ReplicaManager>, controller: &TestController) {
    let before = content(&manager, 0);
    controller.refuses.store(false, Ordering::Relaxed);
    until("the dir has failed", || manager.is_dir_offline(&node.path("b")));
    until("the log accepts appends", || append(&manager, 0) == Ok(200));
    assert!(!manager.is_dir_offline(&node.path("a")));
    assert_eq!((node.names("a"), manager.offline_dir_ids()), (vec!["t-0".to_owned()], vec![B]));
    assert!(content(&manager, 0).starts_with(&before));
    // The controller had already assigned the new directory, so the broker reports the old one again.
    node.assigned(0, B);
    node.apply(&manager);
    manager.dirs_assigned().await;
    until("the old dir is assigned", || controller.dirs.lock().last() == Some(&(0, A)));
    node.assigned(0, A);
    node.apply(&manager);
    let before = content(&manager, 0);
    manager.close(1).expect("closes the online dir");
    drop(manager);
    let manager = node.start_with(&["a"], |options| options.offline_dirs = vec![node.path("b")]);
    assert!(content(&manager, 0) == before);
    manager.close(1).expect("closes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_the_log_when_its_copy_cannot_be_renamed() {
    let node = Node::new(1);
    let (manager, controller) = copied_to_b(&node);
    fs::create_dir(node.path("b").join("t-0")).expect("creates");
    checks_failed_move(&node, manager, &controller).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_the_log_when_its_copy_is_lost() {
    let node = Node::new(1);
    let (manager, controller) = copied_to_b(&node);
    let mut entries = fs::read_dir(node.path("b")).expect("lists").map(|entry| entry.expect("lists").path());
    let copy = entries.find(|path| path.to_string_lossy().ends_with("-future")).expect("there is a copy");
    fs::rename(copy, node.temporary.path().join("gone")).expect("renames");
    checks_failed_move(&node, manager, &controller).await;
}

/// Returns a stopped broker with two logs of `t-0`: one with 20 records in `a`, and one with 10 in `b`.
fn with_two_logs() -> Node {
    let node = Node::new(1);
    for (dir, batches) in [("a", 2), ("b", 1)] {
        let manager = node.start_with(&[dir], |_| {});
        (0..batches).for_each(|_| _ = append(&manager, 0).expect("appended"));
        Node::kill(manager);
    }
    node
}

#[test]
fn keeps_one_log_when_two_dirs_have_a_partition() {
    for (assigned, end, stray) in [(A, 20, "b"), (B, 10, "a"), (directory::UNASSIGNED, 20, "b")] {
        let node = with_two_logs();
        node.assigned(0, assigned);
        assert_eq!(append(&node.start(), 0), Ok(end));
        assert_eq!(node.names(stray), ["t-0.stray"]);
    }
}

#[test]
fn uses_the_assigned_log_when_an_old_one_is_corrupt() {
    let node = with_two_logs();
    node.assigned(0, B);
    fs::write(node.path("a").join("t-0/partition.metadata"), "version: 0\ntopic").expect("writes");
    assert_eq!(append(&node.start(), 0), Ok(10));
    assert_eq!(node.names("a"), ["t-0"]);
}
