//! In-memory disks for simulations and tests. A simulated power failure discards unsynced data.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use ottla_records::{Batch, StampedBatch};
use ottla_types::{LeaderEpoch, NodeId, Offset};

use crate::{
    Disk, MetadataLog, RaftError, SnapshotId,
    disk::{Files, KeyChange, KeyValueStore, Pair, Visitor},
};

mod kraft;

pub use kraft::run_kafka;

/// A metadata log in memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryLog {
    start: Offset,
    batches: Vec<Batch>,
}

impl MemoryLog {
    /// Returns all batches, in order.
    pub fn batches(&self) -> &[Batch] {
        &self.batches
    }

    /// Removes the last `count` batches, as a crash may.
    pub fn forget_last(&mut self, count: usize) {
        self.batches.truncate(self.batches.len().saturating_sub(count));
    }
}

impl MetadataLog for MemoryLog {
    fn start(&self) -> Offset {
        self.start
    }

    fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |batch| batch.header.next_offset())
    }

    fn append(&mut self, batches: &[StampedBatch]) -> Result<(), RaftError> {
        for stamped in batches {
            assert_eq!(stamped.header.base_offset, self.end(), "offsets are not consecutive");
            self.batches.push(stamped.to_batch());
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), RaftError> {
        Ok(())
    }

    fn read(
        &self,
        from: Offset,
        each: &mut dyn FnMut(Batch) -> Result<(), RaftError>,
    ) -> Result<(), RaftError> {
        self.batches.iter().filter(|batch| batch.header.next_offset() > from).cloned().try_for_each(each)
    }

    fn epoch_at(&self, offset: Offset) -> Result<Option<LeaderEpoch>, RaftError> {
        let batch = self.batches.iter().find(|batch| batch.header.next_offset() > offset);
        Ok(batch.map(|batch| batch.header.partition_leader_epoch))
    }

    fn truncate(&mut self, end: Offset) -> Result<(), RaftError> {
        self.batches.retain(|batch| batch.header.next_offset() <= end);
        Ok(())
    }

    fn reset(&mut self, start: Offset) -> Result<(), RaftError> {
        *self = Self { start, batches: Vec::new() };
        Ok(())
    }

    fn advance_start(&mut self, start: Offset) -> Result<(), RaftError> {
        self.start = self.start.max(start.min(self.end()));
        self.batches.retain(|batch| batch.header.next_offset() > start);
        Ok(())
    }

    fn size(&self) -> u64 {
        self.batches.iter().map(|batch| batch.header.size_in_bytes() as u64).sum()
    }
}

/// The written data, and the synced copy of it that survives a power failure.
#[derive(Default)]
struct Contents {
    keys: BTreeMap<Vec<u8>, Vec<u8>>,
    synced_keys: BTreeMap<Vec<u8>, Vec<u8>>,
    log: MemoryLog,
    synced_log: MemoryLog,
    files: BTreeMap<SnapshotId, Bytes>,
    recorded_epoch: Option<LeaderEpoch>,
    refuses_epochs: bool,
    ignores_log_syncs: bool,
    /// Number of writes that still succeed; `None` for no limit.
    writes_left: Option<u64>,
}

impl Contents {
    /// Counts a write. Fails if the limit is reached.
    fn write(&mut self) -> Result<(), RaftError> {
        match &mut self.writes_left {
            Some(0) => Err(RaftError::Log("the disk accepts no more writes".into())),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }
}

/// A disk that outlives the member that writes to it. Clones share the same data.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<Contents>>);

impl MemoryDisk {
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Changes the contents, unless the disk accepts no more writes.
    fn change(&self, change: impl FnOnce(&mut Contents) -> Result<(), RaftError>) -> Result<(), RaftError> {
        let mut contents = self.contents();
        contents.write()?;
        change(&mut contents)
    }

    /// Returns the disk in the form that a member needs.
    pub fn open(&self) -> Disk {
        Disk {
            keys: Box::new(self.clone()),
            log: Box::new(self.clone()),
            files: Box::new(self.clone()),
            stopping: Arc::default(),
        }
    }

    /// Simulates a power failure: discards all unsynced data, and accepts writes again.
    pub fn crash(&self) {
        let mut contents = self.contents();
        contents.keys = contents.synced_keys.clone();
        contents.log = contents.synced_log.clone();
        contents.writes_left = None;
    }

    /// Makes every write after the next `writes` fail, as if the process had been killed at that point.
    /// Writes succeed again after [`crash`](Self::crash) or
    /// [`restart_without_data_loss`](Self::restart_without_data_loss).
    pub fn fail_after(&self, writes: u64) {
        self.contents().writes_left = Some(writes);
    }

    /// Simulates the restart of a killed process: keeps the unsynced data, and accepts writes again.
    pub fn restart_without_data_loss(&self) {
        self.contents().writes_left = None;
    }

    /// Makes syncs of the metadata log do nothing from now on, to inject a bug.
    pub fn ignore_log_syncs(&self) {
        self.contents().ignores_log_syncs = true;
    }

    /// Sets whether writes of `quorum-state` fail.
    pub fn refuse_epochs(&self, refuses: bool) {
        self.contents().refuses_epochs = refuses;
    }

    /// Returns a copy of the log.
    pub fn log(&self) -> MemoryLog {
        self.contents().log.clone()
    }
}

impl KeyValueStore for MemoryDisk {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RaftError> {
        Ok(self.contents().keys.get(key).cloned())
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, RaftError> {
        let contents = self.contents();
        let pair = contents.keys.range(from.to_vec()..to.to_vec()).next_back();
        Ok(pair.map(|(key, value)| (key.clone(), value.clone())))
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<(), RaftError> {
        let contents = self.contents();
        let _ =
            contents.keys.range(from.to_vec()..to.to_vec()).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn write(&self, changes: Vec<KeyChange>, sync: bool) -> Result<(), RaftError> {
        let mut contents = self.contents();
        contents.write()?;
        for change in changes {
            match change {
                KeyChange::Put(key, value) => {
                    contents.keys.insert(key, value);
                }
                KeyChange::DeleteRange(from, to) => {
                    contents.keys.retain(|key, _| *key < from || *key >= to);
                }
            }
        }
        if sync {
            contents.synced_keys = contents.keys.clone();
        }
        Ok(())
    }
}

impl MetadataLog for MemoryDisk {
    fn start(&self) -> Offset {
        self.contents().log.start()
    }

    fn end(&self) -> Offset {
        self.contents().log.end()
    }

    fn append(&mut self, batches: &[StampedBatch]) -> Result<(), RaftError> {
        self.change(|contents| contents.log.append(batches))
    }

    fn sync(&mut self) -> Result<(), RaftError> {
        let mut contents = self.contents();
        contents.write()?;
        if !contents.ignores_log_syncs {
            contents.synced_log = contents.log.clone();
        }
        Ok(())
    }

    fn read(
        &self,
        from: Offset,
        each: &mut dyn FnMut(Batch) -> Result<(), RaftError>,
    ) -> Result<(), RaftError> {
        let log = self.log();
        log.read(from, each)
    }

    fn epoch_at(&self, offset: Offset) -> Result<Option<LeaderEpoch>, RaftError> {
        self.contents().log.epoch_at(offset)
    }

    fn truncate(&mut self, end: Offset) -> Result<(), RaftError> {
        self.change(|contents| contents.log.truncate(end))
    }

    fn reset(&mut self, start: Offset) -> Result<(), RaftError> {
        self.change(|contents| contents.log.reset(start))
    }

    fn advance_start(&mut self, start: Offset) -> Result<(), RaftError> {
        self.change(|contents| {
            contents.log.advance_start(start)?;
            contents.synced_log.advance_start(start)
        })
    }

    fn size(&self) -> u64 {
        self.contents().log.size()
    }
}

impl Files for MemoryDisk {
    fn snapshots(&self) -> Result<Vec<SnapshotId>, RaftError> {
        Ok(self.contents().files.keys().copied().filter(|id| *id != SnapshotId::BOOTSTRAP).collect())
    }

    fn read(&self, id: SnapshotId) -> Result<Bytes, RaftError> {
        self.contents().files.get(&id).cloned().ok_or_else(|| missing(id))
    }

    fn size(&self, id: SnapshotId) -> Result<u64, RaftError> {
        Files::read(self, id).map(|bytes| bytes.len() as u64)
    }

    fn write(&mut self, id: SnapshotId, batches: &[Bytes]) -> Result<(), RaftError> {
        let mut contents = self.contents();
        contents.write()?;
        contents.files.insert(id, batches.concat().into());
        Ok(())
    }

    fn remove(&mut self, id: SnapshotId) -> Result<(), RaftError> {
        self.contents().files.remove(&id).map(drop).ok_or_else(|| missing(id))
    }

    fn quarantine(&mut self, id: SnapshotId, _: &str) -> Result<(), RaftError> {
        self.remove(id)
    }

    fn path(&self, id: SnapshotId) -> PathBuf {
        id.path(Path::new(""))
    }

    fn record_epoch(&mut self, epoch: LeaderEpoch, _: Option<NodeId>) -> Result<(), RaftError> {
        let mut contents = self.contents();
        if contents.refuses_epochs {
            return Err(RaftError::Log("the disk refuses quorum-state".into()));
        }
        contents.recorded_epoch = Some(epoch);
        Ok(())
    }

    fn recorded_epoch(&self) -> Result<Option<LeaderEpoch>, RaftError> {
        Ok(self.contents().recorded_epoch)
    }
}

fn missing(id: SnapshotId) -> RaftError {
    RaftError::Log(format!("there is no snapshot {id:?}"))
}
