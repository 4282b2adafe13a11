//! Persistent data of a member, as the core sees it: raft's keys, the Kafka-format log, and files beside it.
//!
//! The core relies on these guarantees: synced writes survive a power failure, and of the unsynced writes,
//! only the most recent ones may be lost. A write is never lost partially, nor lost while a later one
//! survives.

use std::{
    ops::ControlFlow,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_storage::{Family, Store};
use ottla_types::{LeaderEpoch, NodeId};

use crate::{MetadataLog, RaftError, SnapshotId, checkpoint, quorum_state};

/// Time between two attempts to write after a temporary error.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Receives keys and values until it returns `Break`.
pub type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A change to the key-value store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// Sets a key.
    Put(Vec<u8>, Vec<u8>),
    /// Removes all keys from the first one (inclusive) to the second (exclusive).
    DeleteRange(Vec<u8>, Vec<u8>),
}

/// Ordered key-value store for raft's entries, hard state and voters.
pub trait KeyValueStore: Send + Sync + 'static {
    /// Returns the value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RaftError>;
    /// Returns the pair with the greatest key in `from <= key < to`.
    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, RaftError>;
    /// Passes every pair with `from <= key < to` to `visit`, in order, until `visit` returns `Break`.
    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<(), RaftError>;
    /// Applies all changes in order, or none of them.
    fn write(&self, changes: Vec<KeyChange>, sync: bool) -> Result<(), RaftError>;
}

/// Snapshots, and the `quorum-state` file.
pub trait Files: Send + 'static {
    /// Returns all snapshots, oldest first, without the bootstrap snapshot.
    fn snapshots(&self) -> Result<Vec<SnapshotId>, RaftError>;
    /// Reads a snapshot.
    fn read(&self, id: SnapshotId) -> Result<Bytes, RaftError>;
    /// Returns the size of a snapshot in bytes.
    fn size(&self, id: SnapshotId) -> Result<u64, RaftError>;
    /// Writes a snapshot atomically and syncs it. Waits for free space if the disk is full.
    fn write(&mut self, id: SnapshotId, batches: &[Bytes]) -> Result<(), RaftError>;
    /// Same as [`write`](Self::write), but writes nothing and returns false on a full disk.
    fn write_unless_full(&mut self, id: SnapshotId, batches: &[Bytes]) -> Result<bool, RaftError> {
        self.write(id, batches).map(|()| true)
    }
    /// Deletes a snapshot.
    fn remove(&mut self, id: SnapshotId) -> Result<(), RaftError>;
    /// Takes a corrupt snapshot out of use, and logs the reason `why`.
    fn quarantine(&mut self, id: SnapshotId, why: &str) -> Result<(), RaftError>;
    /// Returns the path of a snapshot, for messages.
    fn path(&self, id: SnapshotId) -> PathBuf;
    /// Records durably that this node has taken part in an epoch, for a Kafka controller that takes over the
    /// directory.
    fn record_epoch(&mut self, epoch: LeaderEpoch, leader: Option<NodeId>) -> Result<(), RaftError>;
    /// Returns the recorded leader epoch.
    fn recorded_epoch(&self) -> Result<Option<LeaderEpoch>, RaftError>;
}

/// All persistent data of a member.
pub struct Disk {
    /// The key-value store with raft's log and hard state.
    pub keys: Box<dyn KeyValueStore>,
    /// The Kafka-format log.
    pub log: Box<dyn MetadataLog>,
    /// Snapshots and `quorum-state`.
    pub files: Box<dyn Files>,
    /// Set to true at shutdown. Writes then fail instead of waiting for disk space or a file descriptor.
    pub stopping: Arc<AtomicBool>,
}

impl Disk {
    /// Combines a log directory's RocksDB store, the metadata log, and the directory of that log. `stopping`
    /// must be the log's own flag ([`SegmentLog::stopping`](crate::SegmentLog::stopping)).
    pub fn new(store: Store, log: impl MetadataLog, dir: PathBuf, stopping: Arc<AtomicBool>) -> Self {
        let keys = Box::new(StoreKeys(store, Arc::clone(&stopping)));
        Self { keys, log: Box::new(log), files: Box::new(DirFiles(dir, Arc::clone(&stopping))), stopping }
    }
}

/// Raft's column family in the log directory's RocksDB store, and [`Disk::stopping`].
struct StoreKeys(Store, Arc<AtomicBool>);

impl KeyValueStore for StoreKeys {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RaftError> {
        Ok(self.0.get(Family::Raft, key)?)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, RaftError> {
        Ok(self.0.last(Family::Raft, from, to)?)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<(), RaftError> {
        Ok(self.0.scan(Family::Raft, from, to, visit)?)
    }

    fn write(&self, changes: Vec<KeyChange>, sync: bool) -> Result<(), RaftError> {
        retry_temporary_errors(&self.1, || {
            let mut batch = self.0.changes();
            for change in &changes {
                match change {
                    KeyChange::Put(key, value) => batch.put(Family::Raft, key, value),
                    KeyChange::DeleteRange(from, to) => batch.delete_range(Family::Raft, from, to),
                }
            }
            if sync { batch.commit_synced() } else { batch.commit() }
        })
    }
}

/// Retries a write while the disk is full or the process is out of file descriptors, until the node shuts
/// down, because the quorum cannot continue without it.
pub(crate) fn retry_temporary_errors<T, E: Into<RaftError>>(
    stopping: &AtomicBool,
    mut write: impl FnMut() -> Result<T, E>,
) -> Result<T, RaftError> {
    let mut is_reported = false;
    loop {
        match write().map_err(Into::into) {
            Err(error) if error.is_temporary() && !stopping.load(Ordering::Relaxed) => {
                if !is_reported {
                    let lacking = if error.is_disk_full() { "disk space" } else { "a free file descriptor" };
                    tracing::error!("The metadata quorum waits for {lacking}: {error}");
                    is_reported = true;
                }
                std::thread::sleep(RETRY_PAUSE);
            }
            done => return done,
        }
    }
}

/// Files in the metadata log's directory, and [`Disk::stopping`].
struct DirFiles(PathBuf, Arc<AtomicBool>);

impl Files for DirFiles {
    fn snapshots(&self) -> Result<Vec<SnapshotId>, RaftError> {
        checkpoint::list(&self.0)
    }

    fn read(&self, id: SnapshotId) -> Result<Bytes, RaftError> {
        checkpoint::bytes(&self.0, id)
    }

    fn size(&self, id: SnapshotId) -> Result<u64, RaftError> {
        checkpoint::size(&self.0, id)
    }

    fn write(&mut self, id: SnapshotId, batches: &[Bytes]) -> Result<(), RaftError> {
        retry_temporary_errors(&self.1, || checkpoint::add(&self.0, id, batches))
    }

    fn write_unless_full(&mut self, id: SnapshotId, batches: &[Bytes]) -> Result<bool, RaftError> {
        checkpoint::write_if_space(&self.0, batches, || checkpoint::add(&self.0, id, batches))
    }

    fn remove(&mut self, id: SnapshotId) -> Result<(), RaftError> {
        checkpoint::remove(&self.0, id)
    }

    fn quarantine(&mut self, id: SnapshotId, why: &str) -> Result<(), RaftError> {
        checkpoint::quarantine(&self.0, id, why)
    }

    fn path(&self, id: SnapshotId) -> PathBuf {
        id.path(&self.0)
    }

    fn record_epoch(&mut self, epoch: LeaderEpoch, leader: Option<NodeId>) -> Result<(), RaftError> {
        quorum_state::write(&self.0, epoch, leader)
    }

    fn recorded_epoch(&self) -> Result<Option<LeaderEpoch>, RaftError> {
        quorum_state::epoch(&self.0)
    }
}
