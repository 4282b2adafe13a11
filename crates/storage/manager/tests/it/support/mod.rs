//! Helpers for the tests: a formatted temporary log directory, a stopped clock, and batches.
#![allow(dead_code, missing_docs, unreachable_pub, reason = "each test file uses a part")]

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use ottla_records::{Batch, BatchBuilder, BatchHeader, Codec, Producer, StampedBatch};
use ottla_storage::{
    CollectingLoader, DirOptions, LoadReport, Loader, Log, LogConfig, LogDir, LogReader, LogSlice,
    MetaProperties, PartitionLoader, SalvagePlan, SliceChunk,
};
use ottla_types::{Clock, Millis, Offset, TopicId, TopicPartition};

pub const STORE: &str = "__cluster_metadata-2147483647";

#[derive(Debug, Default)]
pub struct StoppedClock(pub AtomicI64);

impl Clock for StoppedClock {
    fn wall(&self) -> Millis {
        Millis(self.0.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed).unsigned_abs())
    }
}

pub struct TestDir {
    pub temporary: tempfile::TempDir,
    pub clock: Arc<StoppedClock>,
}

pub fn meta() -> MetaProperties {
    MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: None }
}

impl TestDir {
    pub fn new() -> Self {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        meta().format(temporary.path()).expect("formats");
        Self { temporary, clock: Arc::default() }
    }

    pub fn path(&self) -> &Path {
        self.temporary.path()
    }

    /// Opens the log directory. Each read from a file is verified, so that all tests also check the digests
    /// of the indexes.
    pub fn open(&self, options: DirOptions) -> LogDir {
        let options = DirOptions { verify_interval: Duration::ZERO, ..options };
        LogDir::open(self.path(), options, Arc::clone(&self.clock) as Arc<dyn Clock>).expect("opens")
    }

    /// Opens the log directory and its only log.
    pub fn reopen(&self, options: DirOptions, config: &LogConfig) -> (LogDir, Log, LoadReport) {
        let dir = self.open(options);
        let collect = CollectingLoader::new(config.clone());
        let report = dir.load(&collect).expect("loads");
        let mut logs = collect.into_logs();
        assert_eq!(logs.len(), 1);
        (dir, logs.remove(0), report)
    }

    /// Returns the `-stray` directories.
    pub fn strays(&self) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.path()).expect("lists").map(|entry| entry.expect("lists").path());
        paths.filter(|path| path.to_string_lossy().ends_with("-stray")).collect()
    }

    /// Returns the files of the only log.
    pub fn log_files(&self) -> Contents {
        contents(&self.path().join("topic-0"))
    }
}

/// The bytes of files by their names.
pub type Contents = BTreeMap<OsString, Vec<u8>>;

pub fn contents(dir: &Path) -> Contents {
    let entries = fs::read_dir(dir).expect("lists").map(|entry| entry.expect("lists"));
    entries.map(|entry| (entry.file_name(), fs::read(entry.path()).expect("reads"))).collect()
}

/// Replaces a closed log by the salvaged one. Returns what the salvage has discarded and aborted.
pub fn salvage(log: &mut Log) -> SalvagePlan {
    assert!(log.is_closed());
    let collect = CollectingLoader::new(LogConfig::clone(log.config()));
    let mut price = None;
    let loader = collect.begin(log.partition(), log.topic_id());
    assert!(log.salvage(loader, &mut |shown| price.replace(shown.clone()).is_none()).expect("salvages"));
    *log = collect.into_logs().pop().expect("there is a log");
    assert!(!log.is_closed());
    price.expect("has asked for consent")
}

/// Copies a directory's files, but no directories in it. RocksDB replaces files in the background, so the
/// copy begins again until no file has changed meanwhile.
pub fn copy(from: &Path, to: &Path) {
    let list = || {
        let files = fs::read_dir(from).expect("lists").map(|entry| entry.expect("lists").path());
        let files = files.filter(|file| !file.is_dir());
        files.map(|file| (file.metadata().ok().map(|found| found.len()), file)).collect::<BTreeSet<_>>()
    };
    fs::create_dir_all(to).expect("creates");
    loop {
        let files = list();
        let target = |file: &Path| to.join(file.file_name().expect("has a name"));
        let copied = files.iter().try_for_each(|(_, file)| fs::copy(file, target(file)).map(drop));
        if list() == files {
            return copied.expect("copies");
        }
        files.iter().for_each(|(_, file)| drop(fs::remove_file(target(file))));
    }
}

pub fn partition() -> TopicPartition {
    TopicPartition::new("topic", 0)
}

pub fn topic_id() -> TopicId {
    "aaaaaaaaaaaaaaaaaaaaaA".parse().expect("an id")
}

/// Builds a batch with one record per timestamp.
pub fn batch(
    base: Offset,
    epoch: i32,
    timestamps: &[i64],
    value: &[u8],
    producer: Producer,
    codec: Codec,
) -> Batch {
    let mut builder = BatchBuilder::new(base).leader_epoch(epoch).producer(producer).compression(codec, None);
    for timestamp in timestamps {
        builder.append(*timestamp, Some(b"k"), Some(value), &[]);
    }
    Batch::parse(&builder.build(), 0).expect("parses")
}

/// Builds a batch with one record of `size` bytes.
pub fn simple(base: Offset, size: usize) -> StampedBatch {
    batch(base, 0, &[base], &vec![7; size], Producer::NONE, Codec::None).stamped()
}

pub fn bytes_of(slice: &LogSlice) -> Bytes {
    let mut out = BytesMut::new();
    for part in &slice.parts {
        match part {
            SliceChunk::Memory(bytes) => out.extend_from_slice(bytes),
            SliceChunk::File { file, offset, len } => {
                let mut bytes = vec![0; *len];
                file.read_exact_at(&mut bytes, *offset).expect("reads");
                out.extend_from_slice(&bytes);
            }
        }
    }
    assert_eq!(out.len(), slice.bytes);
    out.freeze()
}

/// Reads everything from `from` on, in steps of `step` bytes.
pub fn read_all(reader: &Arc<LogReader>, mut from: Offset, step: usize) -> Vec<u8> {
    let mut out = Vec::new();
    loop {
        let slice = reader.read(from, step, Offset::MAX, true).expect("reads");
        if slice.is_empty() {
            return out;
        }
        let bytes = bytes_of(&slice);
        for batch in ottla_records::batches(bytes.clone()) {
            from = batch.expect("whole batches").header.next_offset();
        }
        out.extend_from_slice(&bytes);
    }
}

/// Calls that a recording loader received for its log.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Loaded {
    pub restored: Option<(Offset, Vec<u8>)>,
    pub batches: Vec<Offset>,
    pub controls: usize,
}

/// A loader that records its calls.
#[derive(Default)]
pub struct Recording {
    pub config: LogConfig,
    pub loaded: Arc<parking_lot::Mutex<Loaded>>,
    pub log: Arc<parking_lot::Mutex<Option<Log>>>,
}

/// Opens the log directory and loads its only log. Also returns the calls that the loader received.
pub fn load(files: &TestDir, options: DirOptions) -> (LogDir, Log, Loaded) {
    let dir = files.open(options);
    let recording = Recording::default();
    dir.load(&recording).expect("loads");
    let log = recording.log.lock().take().expect("there is a log");
    let loaded = recording.loaded.lock().clone();
    (dir, log, loaded)
}

impl Loader for Recording {
    fn begin(&self, _: &TopicPartition, _: TopicId) -> Box<dyn PartitionLoader> {
        Box::new(Self {
            config: self.config.clone(),
            loaded: Arc::clone(&self.loaded),
            log: Arc::clone(&self.log),
        })
    }
}

impl PartitionLoader for Recording {
    fn config(&self) -> Arc<LogConfig> {
        Arc::new(self.config.clone())
    }

    fn restore(&mut self, offset: Offset, snapshot: &[u8]) -> bool {
        self.loaded.lock().restored = Some((offset, snapshot.to_vec()));
        snapshot != b"not understood"
    }

    fn batch(&mut self, header: &BatchHeader, control: Option<&Batch>) {
        let mut loaded = self.loaded.lock();
        loaded.batches.push(header.base_offset);
        loaded.controls += usize::from(control.is_some());
    }

    fn done(self: Box<Self>, log: Log) {
        *self.log.lock() = Some(log);
    }
}
