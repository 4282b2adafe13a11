//! Frees the disk space of large deleted files in small steps.
//!
//! A file system frees all the space of a removed file at once, and other syncs on the disk wait until it is
//! done, which can take more than 200 ms for a file of 256 MB (ADR 0008). Large files are therefore
//! truncated step by step before they are removed.

use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Weak,
};

use ottla_types::Offset;

use crate::{
    error::{StorageError, unless_gone},
    names,
};

/// Maximum number of bytes that are freed at once. This is also the size of the largest folio in the page
/// cache, which [`shorten`] relies on.
const STEP: u64 = 2 << 20;

/// Segment files that readers may still be using, with their base offsets.
pub(crate) type OpenFiles = Vec<(Offset, Weak<File>)>;

/// Deletes the renamed directory of a removed log. `in_use` lists the files that readers may still be using.
/// Disk space is freed in small steps as long as `is_gradual` returns true.
///
/// # Errors
/// Any I/O error.
pub(crate) fn remove_dir(
    dir: &Path,
    in_use: &[(Offset, Weak<File>)],
    is_gradual: &dyn Fn() -> bool,
) -> io::Result<()> {
    // Removing a symbolic link must leave the files behind it intact, so do not truncate them.
    if fs::symlink_metadata(dir)?.is_dir() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some((base, "log")) = name.to_str().and_then(names::parse_segment) else { continue };
            let in_use = in_use
                .iter()
                .find(|(in_use, _)| *in_use == base)
                .map_or_else(Weak::new, |(_, file)| file.clone());
            // The directory has been renamed, so any segment file in it may be truncated (`|_| true`).
            open_if_unused(&entry.path(), &in_use, |_| true)
                .iter()
                .for_each(|file| shorten(file, is_gradual));
        }
    }
    fs::remove_dir_all(dir)
}

/// Opens a large file for truncation. Returns `None` if a reader is using the file, if `expected` rejects it,
/// or if it cannot be opened. Also returns `None` for hard and symbolic links, because a backup may share the
/// file with this log directory.
pub(crate) fn open_if_unused(
    path: &Path,
    open_file: &Weak<File>,
    expected: impl Fn(&Metadata) -> bool,
) -> Option<File> {
    let metadata = fs::symlink_metadata(path).ok()?;
    let is_unshared = metadata.is_file() && metadata.nlink() == 1 && expected(&metadata);
    let may_truncate = is_unshared && metadata.len() > STEP && open_file.strong_count() == 0;
    if may_truncate { File::options().write(true).open(path).ok() } else { None }
}

/// Truncates a file step by step, until the remainder is small enough to be freed at once.
pub(crate) fn shorten(file: &File, is_gradual: &dyn Fn() -> bool) {
    let mut size = file.metadata().map_or(0, |metadata| metadata.len());
    while size > STEP && is_gradual() {
        // Truncate at multiples of `STEP`. Responses in socket buffers still reference the file's pages, and
        // truncating within a page would fill the rest of that page with zeros.
        size = (size - 1) / STEP * STEP;
        if file.set_len(size).and_then(|()| file.sync_data()).is_err() {
            // The rest is freed when the file is removed.
            return;
        }
    }
}

/// Returns the path with Kafka's `.deleted` suffix. Such files are removed during startup.
pub(crate) fn deleted_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".deleted");
    name.into()
}

pub(crate) fn remove_if_there(path: &Path) -> Result<(), StorageError> {
    unless_gone(fs::remove_file(path)).map(drop).map_err(StorageError::io("remove", path))
}

pub(crate) fn mark_deleted_if_exists(path: &Path) -> Result<(), StorageError> {
    unless_gone(fs::rename(path, deleted_path(path))).map(drop).map_err(StorageError::io("rename", path))
}

#[cfg(test)]
mod tests;
