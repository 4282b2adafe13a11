//! A broker on a temporary directory, with a clock and an image that the test controls.
#![allow(dead_code, missing_docs, unreachable_pub, reason = "each test file uses a part")]

use std::{
    os::unix::fs::FileExt,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use ottla_codec::persisted::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ottla_metadata::{Image, MetadataEntry};
use ottla_net::FramePart;
use ottla_records::{BatchBuilder, Producer};
use ottla_replica_manager::{Replica, ReplicaManager, ReplicaOptions};
use ottla_storage::{DirOptions, LogDir, MetaProperties};
use ottla_types::{Clock, Millis};
use parking_lot::Mutex;
use uuid::Uuid;

/// `leader.replication.throttled.rate`.
pub const THROTTLED_RATE: i64 = 1_000;

#[derive(Debug, Default)]
pub struct TestClock(AtomicI64);

impl TestClock {
    pub fn set(&self, ms: i64) {
        self.0.store(ms, Ordering::Relaxed);
    }
}

impl Clock for TestClock {
    fn wall(&self) -> Millis {
        Millis(self.0.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed).unsigned_abs())
    }
}

pub struct Node {
    temporary: tempfile::TempDir,
    clock: Arc<TestClock>,
    image: Mutex<(Image, u128)>,
}

/// Applies an image, together with the dynamic broker configuration in it.
fn publish(manager: &ReplicaManager, image: Image) {
    let config = manager.config().reconfigure(image.configs.broker_default(), image.configs.broker(1));
    manager.apply_image(&Arc::new(image), &config);
}

impl Node {
    pub fn new() -> Self {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: None };
        meta.format(temporary.path()).expect("formats");
        let clock = Arc::new(TestClock(AtomicI64::new(10_000)));
        Self { temporary, clock, image: Mutex::new((Image::new(), 1)) }
    }

    /// Starts the broker on its directory, with the current image.
    pub fn start(&self) -> Arc<ReplicaManager> {
        self.start_with(|_| {})
    }

    pub fn start_with(&self, set: impl FnOnce(&mut ReplicaOptions)) -> Arc<ReplicaManager> {
        self.start_on(self.open_dir(), set)
    }

    pub fn open_dir(&self) -> LogDir {
        let clock = Arc::clone(&self.clock) as Arc<dyn Clock>;
        LogDir::open(self.temporary.path(), DirOptions::default(), clock).expect("opens")
    }

    /// Starts the broker on a log directory from [`open_dir`](Self::open_dir).
    pub fn start_on(&self, dir: LogDir, set: impl FnOnce(&mut ReplicaOptions)) -> Arc<ReplicaManager> {
        let clock = Arc::clone(&self.clock) as Arc<dyn Clock>;
        let mut options = ReplicaOptions::new(1);
        Arc::make_mut(&mut options.config).replication_throttle.leader_rate = THROTTLED_RATE;
        set(&mut options);
        let manager = ReplicaManager::open(options, vec![dir], clock).expect("opens");
        publish(&manager, self.image.lock().0.clone());
        manager
    }

    /// Returns the path of the log directory.
    pub fn path(&self) -> &std::path::Path {
        self.temporary.path()
    }

    /// Returns the names of the entries in the log directory that match `wanted`.
    pub fn names(&self, wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let entries = std::fs::read_dir(self.path()).expect("lists");
        let names = entries.map(|entry| entry.expect("lists").file_name().to_string_lossy().into_owned());
        names.filter(|name| wanted(name)).collect()
    }

    /// Stops the broker without closing anything, to simulate a crash.
    pub fn kill(&self, manager: Arc<ReplicaManager>) {
        manager.halt();
        Arc::into_inner(manager).expect("the threads that held it have ended");
    }

    pub fn clock_to(&self, ms: i64) {
        self.clock.set(ms);
    }

    pub fn apply(&self, manager: &Arc<ReplicaManager>, record: impl Into<MetadataRecord>) {
        let image = self.change(record);
        publish(manager, image);
    }

    /// Applies a metadata record to the test's image and returns the result, without publishing it to the
    /// broker.
    pub fn change(&self, record: impl Into<MetadataRecord>) -> Image {
        let mut image = self.image.lock();
        image.0.apply(&MetadataEntry::at_level(record, i16::MAX));
        image.0.clone()
    }

    /// Creates the topic unless it exists. Returns its first partition.
    pub fn create(&self, manager: &Arc<ReplicaManager>, name: &str, partitions: i32) -> Arc<Replica> {
        self.make(manager, name, partitions, &[1])
    }

    pub fn create_replicated(
        &self,
        manager: &Arc<ReplicaManager>,
        name: &str,
        replicas: &[i32],
    ) -> Arc<Replica> {
        self.make(manager, name, 1, replicas)
    }

    fn make(
        &self,
        manager: &Arc<ReplicaManager>,
        name: &str,
        partitions: i32,
        replicas: &[i32],
    ) -> Arc<Replica> {
        self.declare_on(name, partitions, replicas);
        publish(manager, self.image.lock().0.clone());
        Arc::clone(manager.topic(name).expect("hosted").partition(0).expect("hosted"))
    }

    /// Applies the current image.
    pub fn publish(&self, manager: &Arc<ReplicaManager>) {
        publish(manager, self.image.lock().0.clone());
    }

    /// Creates the topic in the image only, unless it exists.
    pub fn declare(&self, name: &str, partitions: i32) {
        self.declare_on(name, partitions, &[1]);
    }

    fn declare_on(&self, name: &str, partitions: i32, replicas: &[i32]) {
        let known = self.image.lock().0.topic(name).is_some();
        if !known {
            let id = {
                let mut image = self.image.lock();
                image.1 += 1;
                Uuid::from_u128(image.1)
            };
            self.change(TopicRecord::default().with_name(name.to_owned().into()).with_topic_id(id));
            for partition in 0..partitions {
                self.change(
                    PartitionRecord::default()
                        .with_topic_id(id)
                        .with_partition_id(partition)
                        .with_replicas(replicas.to_vec())
                        .with_isr(replicas.to_vec())
                        .with_leader(1)
                        .with_leader_epoch(0)
                        .with_partition_epoch(0),
                );
            }
        }
    }

    /// Deletes the topic and applies the image.
    pub fn delete(&self, manager: &Arc<ReplicaManager>, name: &str) {
        self.forget(name);
        publish(manager, self.image.lock().0.clone());
    }

    /// Deletes the topic in the image only.
    pub fn forget(&self, name: &str) {
        let id = self.image.lock().0.topic(name).expect("there").id;
        self.change(RemoveTopicRecord::default().with_topic_id(id.0));
    }
}

/// Returns the bytes of a fetched partition.
pub fn bytes_of(parts: &[FramePart]) -> Bytes {
    let mut records = BytesMut::new();
    for part in parts {
        match part {
            FramePart::Bytes(bytes) => records.extend_from_slice(bytes),
            FramePart::File { file, offset, len } => {
                let mut bytes = vec![0; *len];
                file.read_exact_at(&mut bytes, *offset).expect("a whole range");
                records.extend_from_slice(&bytes);
            }
        }
    }
    records.freeze()
}

pub fn batch(records: usize) -> Bytes {
    batch_at(&vec![5_000; records])
}

pub fn batch_at(timestamps: &[i64]) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    for timestamp in timestamps {
        builder.append(*timestamp, None, Some(b"value"), &[]);
    }
    builder.build()
}

/// Returns a batch with one record of an idempotent producer.
pub fn idempotent(id: i64, epoch: i16, base_sequence: i32) -> Bytes {
    let mut builder = BatchBuilder::new(0).producer(Producer { id, epoch, base_sequence });
    builder.append(5_000, None, Some(b"value"), &[]);
    builder.build()
}
