//! Preserves segments that may hold the only copy of their records in `-stray` directories, which startup
//! never deletes.
//!
//! [`Log::keep_segments`] saves the oldest segments for the operator.
//!
//! [`Log::move_segments_to_stray`] prepares a *resync*, in which a replica that has lost records discards its
//! log and replicates it again from the leader. The leader may turn out to lack some of the discarded
//! records, so they are kept until the resync is over:
//!
//! 1. The segments move to a `-stray` directory. A marker file makes it an [`OldLog`], which
//!    [`LogDir::old_logs`] finds again after a restart.
//! 2. A [`LogLoss`] is written to the log directory's RocksDB store. This entry says which part of the log is
//!    missing, so that the replica is still known to be incomplete after a restart.
//! 3. The caller truncates the log, and replicates it again.
//! 4. If the resync has replaced all records, the caller deletes the old log with [`LogDir::delete_old_log`].
//!    Otherwise it leaves it to the operator with [`OldLog::keep`].

use std::{
    fs,
    path::{Path, PathBuf},
};

use ottla_storage_core::{EpochEnd, recovery::LogLoss};
use ottla_types::{Offset, TopicId, TopicPartition, TopicPartitionId};

use crate::{
    disk::{gradual_delete::remove_if_there, space::check_free_space, text},
    error::StorageError,
    log::Log,
    log_dir::LogDir,
    names::{self, RetiredDirKind},
    segment::inspect::list_segments,
};

/// The file that marks a directory as an [`OldLog`]. It contains the topic id, the partition, the last leader
/// epoch and the log end offset.
const RESYNC_FILE: &str = "refill";

/// The files of a log that is being replaced by a resync from the leader.
#[derive(Debug)]
pub struct OldLog {
    /// The `-stray` directory.
    pub path: PathBuf,
    /// The partition.
    pub id: TopicPartitionId,
    /// The epoch of the last batch, and the offset after it.
    pub end: EpochEnd,
}

impl OldLog {
    fn read(path: PathBuf) -> Option<Self> {
        let contents = fs::read_to_string(path.join(RESYNC_FILE)).ok()?;
        let [topic, partition, epoch, end] = contents.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let id =
            TopicPartitionId { topic: topic.parse::<TopicId>().ok()?, partition: partition.parse().ok()? };
        Some(Self { path, id, end: EpochEnd { epoch: epoch.parse().ok()?, end_offset: end.parse().ok()? } })
    }

    /// Keeps the directory for the operator as an ordinary `-stray` directory, which is no longer listed as
    /// an old log.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn keep(&self) -> Result<(), StorageError> {
        remove_if_there(&self.path.join(RESYNC_FILE))
    }
}

impl LogDir {
    /// Returns the logs that [`Log::move_segments_to_stray`] has left in this run or an earlier one.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn old_logs(&self) -> Result<Vec<OldLog>, StorageError> {
        let entries = fs::read_dir(self.path()).map_err(StorageError::io("list", self.path()))?.flatten();
        let strays = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with("-stray"));
        Ok(strays.filter_map(|entry| OldLog::read(entry.path())).collect())
    }

    /// Deletes an old log in the background.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn delete_old_log(&self, old: &OldLog) -> Result<(), StorageError> {
        self.delete_dir(&old.path, &TopicPartition::new("refilled", old.id.partition), old.id.topic)
    }
}

impl Log {
    /// Creates an empty `-stray` directory beside this log.
    pub(crate) fn create_stray(&self) -> Result<PathBuf, StorageError> {
        let path = self.reader.shared.retired_path(self.partition(), self.topic_id(), RetiredDirKind::Stray);
        fs::create_dir(&path).map_err(StorageError::io("create", &path))?;
        Ok(path)
    }

    /// Preserves the segments that begin before `end` in a new `-stray` directory, and returns its path. They
    /// are hard-linked if possible, so the log may delete them but must not truncate them.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails or is full.
    pub fn keep_segments(&self, end: Offset) -> Result<PathBuf, StorageError> {
        let shared = &self.reader.shared;
        let files = list_segments(&self.reader.path())?;
        let stray = self.create_stray()?;
        let mut kept = files.iter().filter(|file| file.base < end);
        kept.try_for_each(|file| keep(&file.path, &stray.join(names::segment(file.base))))
            .and_then(|()| text::sync_path(&stray))
            .and_then(|()| text::sync_path(&shared.path))
            .inspect_err(|_| drop(fs::remove_dir_all(&stray)))?;
        Ok(stray)
    }

    /// Moves all segments into an [`OldLog`] and returns its path, or `None` if they are all empty. The
    /// caller must then truncate the whole log and store [`LogLoss::End`]. A failed call can be retried.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails, or has no space for a second log of this size.
    pub fn move_segments_to_stray(&mut self) -> Result<Option<PathBuf>, StorageError> {
        self.reader.leave_journal()?;
        let shared = std::sync::Arc::clone(&self.reader.shared);
        let files = list_segments(&self.reader.path())?;
        let size = files.iter().map(|file| file.size).sum();
        let mut stray = None;
        if size > 0 {
            check_free_space(&shared.path, size)?;
            let path = stray.insert(self.keep_segments(Offset::MAX)?);
            let EpochEnd { epoch, end_offset } = self.reader.state.read().end_of_files();
            let contents =
                format!("{} {} {epoch} {end_offset}\n", self.topic_id(), self.partition().partition);
            text::replace_synced(&path.join(RESYNC_FILE), contents.as_bytes())?;
        }
        // Remove the files before the loss is stored. `LogLoss::End` means that the log is a valid prefix of
        // the partition and lacks only its end, which is true of an empty log but not of these files.
        files.iter().rev().try_for_each(|file| remove_if_there(&file.path))?;
        // The key of a lost journal would close the log again.
        remove_if_there(&self.reader.path().join(names::JOURNAL_KEY))?;
        text::sync_path(&self.reader.path())?;
        // If the log had already lost its oldest segments, its checkpoint may keep the raised log start until
        // the caller truncates it, so the log is not a prefix yet. `Salvaged` with a `gap` of `Offset::MAX`
        // is the value for a log that lacks both its start and its end, and it remembers where the log used
        // to start.
        self.set_loss(Some(match self.loss() {
            None | Some(LogLoss::End) => LogLoss::End,
            Some(earlier) => LogLoss::Salvaged { former_start: earlier.former_start(), gap: Offset::MAX },
        }))?;
        // A closed log is an empty placeholder for files that recovery refused to open. Those files are gone
        // now, so the high watermark and the cleaner offset that Kafka's checkpoint files have kept for them
        // must not apply to new records.
        if self.reader.state.write().closed.take().is_some() {
            shared.high_watermarks_file.record_lowered(self.partition());
            shared.write_cleaned_if(|file| file.names.contains(self.partition()))?;
        }
        Ok(stray)
    }
}

/// Creates a hard link to a file, or a copy if the file system does not support hard links.
fn keep(from: &Path, to: &Path) -> Result<(), StorageError> {
    if fs::hard_link(from, to).is_err() {
        let size = fs::metadata(from).map_err(StorageError::io("read the size of", from))?.len();
        check_free_space(from, size)?;
        fs::copy(from, to).map_err(StorageError::io("create", to))?;
    }
    text::sync_path(to)
}
