//! Creates, renames and removes the logs of a log directory, together with their entries in its RocksDB
//! store.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_types::{TopicId, TopicPartition};

use super::LogDir;
use crate::{
    config::LogConfig,
    disk::{gradual_delete::OpenFiles, text},
    error::StorageError,
    log::{Log, state::LogState},
    names::{self, RetiredDirKind},
    recovery::{
        examine::LogLocation,
        load,
        loader::{LoadReport, PartitionLoader},
    },
    segment::partition_files,
};

impl LogDir {
    /// Opens one log, or creates it if it does not exist. The metadata log is opened this way. `loader`
    /// receives the log before the call returns.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn open_log(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        loader: Box<dyn PartitionLoader>,
    ) -> Result<LoadReport, StorageError> {
        if self.shared.path.join(partition.to_string()).is_dir() {
            load::load_one(&self.shared, &LogLocation::current(partition), loader, topic_id)
        } else {
            let config = loader.config();
            loader.done(self.create_log(partition, topic_id, config)?);
            Ok(LoadReport { logs: 1, ..LoadReport::default() })
        }
    }

    /// Creates a log: a directory with its `partition.metadata`. The first sync of the log syncs both, and
    /// the first append creates the first segment. The directory of an interrupted creation is reused.
    ///
    /// # Errors
    /// [`StorageError::Exists`] if the partition already has a log, or if a file has the directory's name;
    /// another [`StorageError`] if the disk fails.
    pub fn create_log(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
    ) -> Result<Log, StorageError> {
        let path = self.shared.path.join(partition.to_string());
        match fs::create_dir(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => {
                if !path.is_dir() {
                    return Err(StorageError::Exists { path });
                }
                // `None` means that the directory is left over from an interrupted creation.
                if load::read_topic_id(&self.shared, &LogLocation::current(partition))?.is_some() {
                    return Err(StorageError::Exists { path });
                }
                partition_files::clear(&path)?;
            }
            created => created.map_err(StorageError::io("create", &path))?,
        }
        self.begin_log(&path, partition, topic_id, config, None)
    }

    /// Creates a future log: a copy that will replace the partition's log in another log directory.
    /// [`promote`](Self::promote) completes the replacement. The directory is named as in Kafka.
    ///
    /// # Errors
    /// [`StorageError::Exists`] if the partition has a log in this log directory; another [`StorageError`] if
    /// the disk fails.
    pub fn create_future(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
    ) -> Result<Log, StorageError> {
        let current_dir = self.shared.path.join(partition.to_string());
        if self.shared.is_open(partition) || current_dir.exists() {
            return Err(StorageError::Exists { path: current_dir });
        }
        let future = names::future(partition, self.shared.unique_dir_suffix(topic_id));
        let path = self.shared.path.join(&future);
        fs::create_dir(&path).map_err(StorageError::io("create", &path))?;
        self.begin_log(&path, partition, topic_id, config, Some(future))
    }

    /// Creates the log in the empty directory `path`. Removes the directory if that fails.
    fn begin_log(
        &self,
        path: &Path,
        partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        future: Option<String>,
    ) -> Result<Log, StorageError> {
        let file = path.join(names::PARTITION_METADATA);
        let text = text::partition_metadata_text(topic_id);
        let prepared = self.shared.forget_previous(partition).and_then(|()| {
            // The file is not synced here, but by the first sync of the log.
            self.shared.files.with_descriptor_retry(|| text::replace_unsynced(&file, text.as_bytes()))
        });
        prepared.inspect_err(|_| {
            // If this cleanup fails too, the next creation or the next startup removes the directory.
            let _ = partition_files::clear(path);
            let _ = fs::remove_dir(path);
        })?;
        let state = LogState::empty(0, self.shared.clock.wall().0);
        let log = Log::new(&self.shared, partition, topic_id, state, future, config);
        log.reader().mark_dirty();
        Ok(log)
    }

    /// Turns a log of [`create_future`](Self::create_future) into the partition's own log: renames its
    /// directory and syncs the name. Sync the log's content first.
    ///
    /// # Errors
    /// [`StorageError::Exists`] if the partition has a log in this log directory; another [`StorageError`] if
    /// the disk fails.
    pub fn promote(&self, log: &Log) -> Result<(), StorageError> {
        let reader = log.reader();
        let _checkpoint = self.shared.checkpointing.lock();
        let _sync = reader.syncing.lock();
        if !reader.is_future() {
            return Ok(());
        }
        self.shared.sync_store()?;
        let from = reader.path();
        let to = self.shared.path.join(reader.partition().to_string());
        if to.exists() {
            return Err(StorageError::Exists { path: to });
        }
        fs::rename(&from, &to).map_err(StorageError::io("rename", &from))?;
        if let Err(error) = text::sync_path(&self.shared.path) {
            // Revert the rename, because the partition's own log is still in the other log directory.
            let _ = fs::rename(&to, &from);
            return Err(error);
        }
        reader.set_promoted();
        reader.mark_dirty();
        Ok(())
    }

    /// Removes a log. Its directory is renamed at once, so that a new log can use the name, and deleted in
    /// the background. Readers that still use its files can finish.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the store fails.
    pub fn remove_log(&self, log: Log) -> Result<(), StorageError> {
        let (to, open_files) = self.retire_log(&log, RetiredDirKind::Delete)?;
        self.shared.deleter.delete(to, open_files);
        Ok(())
    }

    /// Syncs a log and durably renames its directory to `-delete`, so that a copy in another log directory
    /// can replace it. Returns the new path. If the directory still has this name at the next startup, it is
    /// deleted. The log counts as removed until [`revert_replacement`](Self::revert_replacement) is called.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails. The directory then keeps its old name, unless reverting the rename
    /// fails too.
    pub fn rename_for_replacement(&self, log: &Log) -> Result<PathBuf, StorageError> {
        let reader = log.reader();
        // Sync now, because acknowledgements may be waiting for a sync, which would fail after the rename. An
        // error does not matter, because the copy is complete.
        let _ = reader.sync_up_to(reader.log_end());
        let _checkpoint = self.shared.checkpointing.lock();
        let _sync = reader.syncing.lock();
        let from = reader.path();
        let to = self.shared.retired_path(reader.partition(), reader.topic_id(), RetiredDirKind::Delete);
        reader.set_removed(true);
        let renamed = fs::rename(&from, &to).map_err(StorageError::io("rename", &from));
        if let Err(error) = renamed.and_then(|()| text::sync_path(&self.shared.path)) {
            let _ = fs::rename(&to, &from);
            reader.set_removed(false);
            return Err(error);
        }
        Ok(to)
    }

    /// Reverts [`rename_for_replacement`](Self::rename_for_replacement) if the replacement failed.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn revert_replacement(&self, log: &Log, renamed_dir: &Path) -> Result<(), StorageError> {
        let reader = log.reader();
        fs::rename(renamed_dir, reader.path()).map_err(StorageError::io("rename", renamed_dir))?;
        reader.set_removed(false);
        text::sync_path(&self.shared.path)
    }

    /// Removes a log after [`rename_for_replacement`](Self::rename_for_replacement): deletes its entries in
    /// the store at once, and its directory in the background. Readers that still use its files can finish.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn remove_replaced(&self, log: Log, renamed_dir: PathBuf) -> Result<(), StorageError> {
        let reader = log.reader();
        let _checkpoint = self.shared.checkpointing.lock();
        let _sync = reader.syncing.lock();
        reader.forget_journal();
        self.shared.deleter.delete(renamed_dir, reader.remove());
        self.shared.forget(&reader)
    }

    /// Marks a log that is not in the cluster metadata as stray, as Kafka does. Its directory is renamed to
    /// `<topic>-<partition>.<unique>-stray`, keeps its content, and is ignored at startup. Returns the new
    /// path.
    ///
    /// # Errors
    /// [`StorageError`] if the disk or the store fails.
    pub fn stray_log(&self, log: Log) -> Result<PathBuf, StorageError> {
        // The journal is not replayed into a stray directory, so its segments must have all records.
        log.reader.leave_journal().or_else(StorageError::ignore_if_temporary)?;
        self.retire_log(&log, RetiredDirKind::Stray).map(|(path, _)| path)
    }

    /// Renames a log's directory. Returns the new path, and the files that readers have not finished with.
    fn retire_log(&self, log: &Log, why: RetiredDirKind) -> Result<(PathBuf, OpenFiles), StorageError> {
        let reader = log.reader();
        let _checkpoint = self.shared.checkpointing.lock();
        let _sync = reader.syncing.lock();
        reader.forget_journal();
        let to = self.shared.retired_path(reader.partition(), reader.topic_id(), why);
        let from = reader.path();
        // Mark the log before the rename, because other threads may open its files by name.
        reader.set_removed(true);
        if let Err(error) = fs::rename(&from, &to) {
            reader.set_removed(false);
            return Err(StorageError::io("rename", &from)(error));
        }
        let open_files = reader.remove();
        self.shared.forget(&reader)?;
        Ok((to, open_files))
    }

    /// Deletes the store's entries of a missing log, so that it is not reported again after a restart. Does
    /// nothing if the partition has a new log in this log directory.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn forget_missing(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        self.shared.forget_closed(partition)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_records::{Batch, BatchBuilder, StampedBatch};
    use ottla_types::SystemClock;

    use super::*;
    use crate::{DirOptions, Family, MetaProperties};

    fn open() -> (tempfile::TempDir, LogDir) {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: None };
        meta.format(temporary.path()).expect("formats");
        let clock = Arc::new(SystemClock::new());
        let dir = LogDir::open(temporary.path(), DirOptions::default(), clock).expect("opens");
        (temporary, dir)
    }

    fn batch() -> StampedBatch {
        let mut builder = BatchBuilder::new(0);
        builder.append(1, None, Some(b"value"), &[]);
        let built: Bytes = builder.build();
        Batch::parse(&built, 0).expect("it was just built").stamp(0, 0)
    }

    /// Without the sync, a power failure could bring back the store's entries of a removed log, and a new log
    /// with the same name would use them.
    #[test]
    fn syncs_store_deletions_before_a_name_is_reused() {
        let (temporary, dir) = open();
        let id = TopicId::METADATA;
        let name = |n| TopicPartition::new("t", n);
        let syncs_of = |work: &mut dyn FnMut() -> Result<Log, StorageError>| {
            let before = dir.store().syncs();
            let log = work().expect("creates");
            (dir.store().syncs() - before, log)
        };
        let create = |n| syncs_of(&mut || dir.create_log(&name(n), id, Arc::default()));
        let create_future = |n| syncs_of(&mut || dir.create_future(&name(n), id, Arc::default()));

        let (syncs, first) = create(0);
        assert_eq!(syncs, 1, "a killed broker may have left unsynced deletions");
        let (syncs, second) = create(1);
        assert_eq!(syncs, 0, "the store has no entries of this log");
        dir.checkpoint().expect("checkpoints");

        dir.remove_log(first).expect("removes");
        dir.remove_log(second).expect("removes");
        let (syncs, first) = create(0);
        assert_eq!(syncs, 1);
        assert_eq!(create(1).0, 0, "one sync covers both logs");

        // A move to another log directory and back needs a sync, too.
        dir.checkpoint().expect("checkpoints");
        let renamed_dir = dir.rename_for_replacement(&first).expect("renames");
        dir.remove_replaced(first, renamed_dir).expect("removes");
        let (syncs, first) = create_future(0);
        assert_eq!(syncs, 1);
        dir.remove_log(first).expect("removes");

        // Reusing the directory of an interrupted creation needs a sync.
        fs::create_dir(temporary.path().join("t-0")).expect("creates");
        assert_eq!(create(0).0, 1);

        // Replacing a corrupt copy that was renamed to `-stray` needs a sync, too.
        dir.shared.forget_checkpoint(&name(2)).expect("forgets");
        assert_eq!([create_future(2).0, create_future(3).0], [1, 0]);
    }

    /// The future log of a deleted topic may be in the log directory that the new topic uses.
    #[test]
    fn keeps_entries_of_new_log_when_old_copy_is_removed() {
        let (temporary, dir) = open();
        let name = TopicPartition::new("t", 0);
        let copy = dir.create_future(&name, TopicId::ZERO, Arc::default()).expect("creates");
        let mut log = dir.create_log(&name, TopicId::METADATA, Arc::default()).expect("creates");
        log.append(&[batch()]).expect("appends");
        log.set_high_watermark(1);
        dir.checkpoint().expect("checkpoints");
        dir.remove_log(copy).expect("removes");
        dir.write_kafka_checkpoints().expect("writes");
        let text = fs::read_to_string(temporary.path().join(names::HIGH_WATERMARKS)).expect("reads");
        assert_eq!(text, "0\n1\nt 0 1\n");
        let checkpoint = dir.store().get(Family::Index, &names::checkpoint_key(&name)).expect("reads");
        assert!(checkpoint.is_some());
    }

    #[test]
    fn syncs_log_starts_of_many_logs_once() {
        let (_temporary, dir) = open();
        let mut logs = [0, 1, 2].map(|number| {
            let name = TopicPartition::new("t", number);
            let mut log = dir.create_log(&name, TopicId::METADATA, Arc::default()).expect("creates");
            log.append(&[batch()]).expect("appends");
            log.roll().expect("rolls");
            log
        });
        let before = dir.store().syncs();
        logs.iter_mut().for_each(|log| log.advance_log_start(1, b"").expect("moves"));
        assert_eq!(dir.store().syncs() - before, 0);
        for log in &mut logs {
            assert_eq!(log.delete_below_start().expect("deletes").segments, 1);
        }
        assert_eq!(dir.store().syncs() - before, 1);
    }
}
