//! Uses a directory as an object store. object_store writes each file under a staging name, syncs it, and
//! then renames it.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::Path,
    sync::Arc,
};

use object_store::{ObjectStore, local::LocalFileSystem, prefix::PrefixStore};

use crate::error::Cause;

/// Returns the store. Its writes create missing directories, so call `Store::check_root` before each write.
pub(crate) fn open(root: &Path) -> Result<Arc<dyn ObjectStore>, Cause> {
    let root = object_store::path::Path::from_absolute_path(root).map_err(|_| Cause::InvalidName)?;
    Ok(Arc::new(PrefixStore::new(LocalFileSystem::new().with_fsync(true), root)))
}

/// Cleans up after a deletion: removes the staging files of killed uploads and any parent directories that
/// are now empty, then syncs the closest remaining directory.
pub(crate) fn clean_up_after_delete(root: &Path, name: &str) -> io::Result<()> {
    let is_gone = |result: io::Result<()>| result.is_err_and(|error| error.kind() == ErrorKind::NotFound);
    // Staging files are named `<name>#1`, `<name>#2` and so on. Remove them until a removal fails.
    let mut staged = (1..).map(|number| root.join(format!("{name}#{number}")));
    staged.find(|path| fs::remove_file(path).is_err());
    let file = root.join(name);
    // Tries to remove a directory, which only succeeds if it is empty. True if the directory remains.
    let stays = |path: &&Path| *path == root || !is_gone(fs::remove_dir(path)) && path.exists();
    let synced =
        File::open(file.ancestors().skip(1).find(stays).unwrap_or(root)).and_then(|dir| dir.sync_all());
    synced.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
