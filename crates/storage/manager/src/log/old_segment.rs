//! Removes the file of a segment that an open log has replaced or deleted.

use std::{
    fs::{self, File, Metadata},
    os::unix::fs::MetadataExt,
    sync::{Arc, Weak},
    time::SystemTime,
};

use ottla_types::Offset;

use crate::{
    disk::gradual_delete::{deleted_path, open_if_unused, remove_if_there, shorten},
    error::StorageError,
    log::reader::LogReader,
    segment::file_cache::SegmentHandle,
};

/// A segment that a log has replaced or deleted. Its file ends in `.deleted`, and any such files that remain
/// are removed at startup.
#[derive(Debug)]
pub(crate) struct OldSegment {
    log: Weak<LogReader>,
    base: Offset,
    /// Identifies the renamed file, because the file of a newer segment may get the same name.
    file: Option<FileId>,
    /// The file, if readers have not finished with it.
    open_file: Weak<File>,
}

/// Inode number and creation time. The number alone is not enough, because file systems reuse it.
type FileId = (u64, Option<SystemTime>);

fn id_of(file: &Metadata) -> FileId {
    (file.ino(), file.created().ok())
}

impl OldSegment {
    /// Closes a segment's file, which has been renamed. The caller must hold the log's `syncing` lock.
    pub(crate) fn new(log: &Arc<LogReader>, handle: &SegmentHandle) -> Self {
        let renamed = fs::symlink_metadata(deleted_path(&log.segment_path(handle.base)));
        let file = renamed.ok().map(|renamed| id_of(&renamed));
        Self { log: Arc::downgrade(log), base: handle.base, file, open_file: handle.close() }
    }

    /// Removes the file and frees its disk space: in small steps as long as `is_gradual` returns true,
    /// otherwise at once. Does nothing if the log was closed or removed, because a new log may then have a
    /// file with the same name.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub(crate) fn remove(&self, is_gradual: &dyn Fn() -> bool) -> Result<(), StorageError> {
        let Some(log) = self.log.upgrade() else { return Ok(()) };
        let path = deleted_path(&log.segment_path(self.base));
        let unread = {
            // Removing the log takes this lock, too.
            let _not_removed = log.syncing.lock();
            if log.is_removed() {
                return Ok(());
            }
            let unread =
                open_if_unused(&path, &self.open_file, |metadata| self.file == Some(id_of(metadata)));
            if unread.is_some() {
                // Make the rename durable before the file is shortened. A power failure could otherwise bring
                // back the shortened file under its old name, and recovery would delete all records after it.
                log.sync_dir()?;
            }
            unread
        };
        unread.iter().for_each(|file| shorten(file, is_gradual));
        remove_if_there(&path)
    }
}
