//! Uses a directory as an object store. object_store writes each file under a staging name, syncs it, and
//! then renames it. Listings are our own, because the library's fail at a file name that it cannot represent.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::Arc,
};

use object_store::{ObjectStore, local::LocalFileSystem, prefix::PrefixStore};
use ottla_types::Millis;

use crate::{ObjectInfo, error::Cause};

/// Maximum length of a file's name in bytes.
const MAX_FILE_NAME_BYTES: usize = 255;
/// A longer part of an object's name is split after this many bytes, which become a directory with the suffix
/// `+`. This happens to the longest topic names, because the topic's id is appended to them.
const SPLIT_BYTES: usize = 200;

/// Returns the store. Its writes create missing directories, so call `Store::check_root` before each write.
pub(crate) fn open(root: &Path) -> Result<Arc<dyn ObjectStore>, Cause> {
    let root = object_store::path::Path::from_absolute_path(root).map_err(|_| Cause::InvalidName)?;
    Ok(Arc::new(PrefixStore::new(LocalFileSystem::new().with_fsync(true), root)))
}

/// Returns the path of an object or a directory, relative to the root.
pub(crate) fn file_path(name: &str) -> String {
    let split = |part: &str| match part.split_at_checked(SPLIT_BYTES) {
        Some((first, rest)) if part.len() > MAX_FILE_NAME_BYTES => format!("{first}+/{}", file_path(rest)),
        _ => part.to_owned(),
    };
    name.split('/').map(split).collect::<Vec<_>>().join("/")
}

/// Returns the names of the objects and directories at `path`, each after `prefix`. Directories end with a
/// slash. Staging files are skipped, and so are files whose names no object can have.
pub(crate) fn children(path: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in unless_absent(fs::read_dir(path))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().into_string().ok().filter(|name| is_valid_name(name));
        let Some((name, kind)) = name.zip(unless_absent(entry.file_type())?) else { continue };
        let is_directory = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
        let is_staged = name.split_once('#').is_some_and(|(_, number)| number.parse::<u32>().is_ok());
        match name.strip_suffix('+') {
            Some(first) if is_directory && first.len() == SPLIT_BYTES => {
                names.extend(children(&entry.path(), &format!("{prefix}{first}"))?);
            }
            _ if is_directory => names.push(format!("{prefix}{name}/")),
            _ if is_staged => {}
            _ => names.push(format!("{prefix}{name}")),
        }
    }
    Ok(names)
}

/// Returns the sizes and times of those objects that still exist.
pub(crate) fn describe(root: &Path, names: Vec<String>) -> io::Result<Vec<ObjectInfo>> {
    let mut objects = Vec::new();
    for name in names {
        if let Some(file) = unless_absent(fs::metadata(root.join(file_path(&name))))? {
            let modified = Millis(file.mtime().saturating_mul(1000)).plus(file.mtime_nsec() / 1_000_000);
            objects.push(ObjectInfo { name, size: file.len(), modified });
        }
    }
    Ok(objects)
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// True if all stores keep the name unchanged, and it cannot escape from a root directory.
pub(crate) fn is_valid_name(name: &str) -> bool {
    !name.contains(|c: char| c.is_ascii_control())
        && name.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// Cleans up after a deletion: removes the staging files of killed uploads and any parent directories that
/// are now empty, then syncs the closest remaining directory.
pub(crate) fn clean_up_after_delete(root: &Path, name: &str) -> io::Result<()> {
    let name = file_path(name);
    let is_gone = |result: io::Result<()>| result.is_err_and(|error| error.kind() == ErrorKind::NotFound);
    // Staging files are named `<name>#1`, `<name>#2` and so on. Remove them until a removal fails.
    let mut staged = (1..).map(|number| root.join(format!("{name}#{number}")));
    staged.find(|path| fs::remove_file(path).is_err());
    let file = root.join(name);
    // Tries to remove a directory, which only succeeds if it is empty. True if the directory remains.
    let stays = |path: &&Path| *path == root || !is_gone(fs::remove_dir(path)) && path.exists();
    let remaining = file.ancestors().skip(1).find(stays).unwrap_or(root);
    unless_absent(File::open(remaining).and_then(|dir| dir.sync_all())).map(drop)
}
