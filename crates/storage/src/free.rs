//! Frees the disk space of large deleted files in small steps.
//!
//! A file system frees the space of a removed file at once. Other syncs of the disk wait meanwhile, for up to
//! 200 ms with a file of 256 MB (docs/benchmarks.md). So large files are shortened before they are removed.

use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::SystemTime,
};

use ottla_types::Offset;

use crate::{fault::Fault, files::Handle, names, reader::LogReader};

/// Maximum number of bytes that are freed at once. The page cache's largest unit has the same size, see
/// [`shorten`].
const STEP: u64 = 2 << 20;

/// Files that readers have not finished with, with the base offsets of their segments.
pub(crate) type OpenFiles = Vec<(Offset, Weak<File>)>;

/// A segment that a log has replaced or deleted. Its file ends in `.deleted`. A start removes such files.
#[derive(Debug)]
pub(crate) struct OldSegment {
    log: Weak<LogReader>,
    base: Offset,
    /// The renamed file. A newer segment's file may get the same name.
    file: Option<FileId>,
    /// The file, if readers have not finished with it.
    read: Weak<File>,
}

/// Inode number and time of creation. File systems use the numbers of removed files again.
type FileId = (u64, Option<SystemTime>);

fn id_of(file: &Metadata) -> FileId {
    (file.ino(), file.created().ok())
}

impl OldSegment {
    /// Closes a segment's file, which has been renamed. The caller holds the log's lock `syncing`.
    pub(crate) fn new(log: &Arc<LogReader>, handle: &Handle) -> Self {
        let renamed = fs::symlink_metadata(deleted(&log.segment_path(handle.base)));
        let file = renamed.ok().map(|renamed| id_of(&renamed));
        Self { log: Arc::downgrade(log), base: handle.base, file, read: handle.close() }
    }

    /// Removes the file and frees its disk space: in small steps as long as `gently` returns true, otherwise
    /// at once. Does nothing if the log was closed or removed. A new log may then have a file with the same
    /// name.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails.
    pub(crate) fn remove(&self, gently: &dyn Fn() -> bool) -> Result<(), Fault> {
        let Some(log) = self.log.upgrade() else { return Ok(()) };
        let path = deleted(&log.segment_path(self.base));
        let unread = {
            // Removals take this lock.
            let _not_removed = log.syncing.lock();
            if log.is_removed() {
                return Ok(());
            }
            let unread = open_unread(&path, &self.read, |found| self.file == Some(id_of(found)));
            if unread.is_some() {
                // A power cut could otherwise restore the old name of a shortened file. The next start would
                // then delete all records after that file.
                log.sync_names()?;
            }
            unread
        };
        unread.iter().for_each(|file| shorten(file, gently));
        remove_if_there(&path)
    }
}

/// Deletes a log's directory, after it was renamed. `read` has the files that readers have not finished with.
/// For `gently` see [`OldSegment::remove`].
///
/// # Errors
/// Any error of the disk.
pub(crate) fn remove_dir(
    dir: &Path,
    read: &[(Offset, Weak<File>)],
    gently: &dyn Fn() -> bool,
) -> io::Result<()> {
    // The removal of a symbolic link keeps the files behind the link.
    if fs::symlink_metadata(dir)?.is_dir() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some((base, "log")) = name.to_str().and_then(names::parse_segment) else { continue };
            let read =
                read.iter().find(|(read, _)| *read == base).map_or_else(Weak::new, |(_, file)| file.clone());
            open_unread(&entry.path(), &read, |_| true).iter().for_each(|file| shorten(file, gently));
        }
    }
    fs::remove_dir_all(dir)
}

/// Opens a large file to shorten it. Returns `None` if a reader uses the file, if `expected` refuses it, or
/// if it cannot be opened. Also returns `None` for links: backups may share the file with this log dir.
fn open_unread(path: &Path, read: &Weak<File>, expected: impl Fn(&Metadata) -> bool) -> Option<File> {
    let found = fs::symlink_metadata(path).ok()?;
    let own = found.is_file() && found.nlink() == 1 && expected(&found);
    let unread = own && found.len() > STEP && read.strong_count() == 0;
    unread.then(|| File::options().write(true).open(path).ok()).flatten()
}

/// Shortens a file step by step, until the rest can be freed at once.
fn shorten(file: &File, gently: &dyn Fn() -> bool) {
    let mut size = file.metadata().map_or(0, |found| found.len());
    while size > STEP && gently() {
        // Responses in socket buffers still use the file's pages. Truncating the file within a page would
        // fill the rest of that page with zeros.
        size = (size - 1) / STEP * STEP;
        if file.set_len(size).and_then(|()| file.sync_data()).is_err() {
            // The rest is freed when the file is removed.
            return;
        }
    }
}

/// Returns the name of a deleted file, with Kafka's ending. A start removes such files.
pub(crate) fn deleted(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".deleted");
    name.into()
}

pub(crate) fn remove_if_there(path: &Path) -> Result<(), Fault> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Fault::io("remove", path)(e)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
