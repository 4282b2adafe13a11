//! Frees the disk space of large deleted files in small steps.
//!
//! A file system frees the space of a removed file at once. Other syncs of the disk wait meanwhile, for up to
//! 200 ms with a file of 256 MB (docs/benchmarks.md). So large files are shortened before they are removed.

use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Weak,
};

use ottla_types::Offset;

use crate::{error::Fault, names};

/// Maximum number of bytes that are freed at once. The page cache's largest unit has the same size, see
/// [`shorten`].
const STEP: u64 = 2 << 20;

/// Files that readers have not finished with, with the base offsets of their segments.
pub(crate) type OpenFiles = Vec<(Offset, Weak<File>)>;

/// Deletes a log's directory, after it was renamed. `read` has the files that readers have not finished with.
/// Disk space is freed in small steps as long as `gently` returns true.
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
pub(crate) fn open_unread(
    path: &Path,
    read: &Weak<File>,
    expected: impl Fn(&Metadata) -> bool,
) -> Option<File> {
    let found = fs::symlink_metadata(path).ok()?;
    let own = found.is_file() && found.nlink() == 1 && expected(&found);
    let unread = own && found.len() > STEP && read.strong_count() == 0;
    unread.then(|| File::options().write(true).open(path).ok()).flatten()
}

/// Shortens a file step by step, until the rest can be freed at once.
pub(crate) fn shorten(file: &File, gently: &dyn Fn() -> bool) {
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

pub(crate) fn rename_if_there(path: &Path) -> Result<(), Fault> {
    match fs::rename(path, deleted(path)) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Fault::io("rename", path)(e)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
