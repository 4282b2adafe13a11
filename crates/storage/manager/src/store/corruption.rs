//! Replaces a store that cannot be opened.
//!
//! The corrupt store is renamed and a new one is created. The broker keeps running, because the store can be
//! rebuilt: indexes, producer state and recovery points come from the segments, as for a directory that Kafka
//! wrote, and log start offsets come from Kafka's `log-start-offset-checkpoint`. The Raft log is lost with
//! the store, but a voter gets it back from its metadata log or from the other voters (ADR 0009 and 0025).

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{
    error::{StorageError, unless_gone},
    names,
    store::{CORRUPTION_MARKER, Store, failure::StoreFailure},
};

/// Opens the store of the log directory `dir`, and replaces it if it is corrupt. The timestamp `wall` makes
/// the old store's new name unique.
pub(crate) fn open_or_replace(dir: &Path, wall: i64) -> Result<Store, StorageError> {
    let path = dir.join(names::STORE);
    let why = match find_corruption(&path)? {
        Some(why) => why,
        None => match open_intact(&path) {
            Err(StorageError::Store { source, .. }) if StoreFailure::of(&source) == StoreFailure::Corrupt => {
                source.to_string()
            }
            Err(error) => return Err(error),
            Ok(Ok(store)) => return Ok(store),
            Ok(Err(table)) => format!("{} is missing or truncated", table.display()),
        },
    };
    let to = dir.join(names::corrupt_store(wall));
    fs::rename(&path, &to).map_err(StorageError::io("rename", &path))?;
    tracing::warn!(
        "The index store {} is corrupt ({why}). It was renamed to {} and may be deleted. A new store is \
         built from the segments, which makes this startup slow. Log start offsets come from the last {}",
        path.display(),
        to.display(),
        names::LOG_STARTS
    );
    Store::open(&path)
}

/// Opens a store and checks its tables, which RocksDB does not do. The inner error is the path of a table
/// that is missing or truncated.
fn open_intact(path: &Path) -> Result<Result<Store, PathBuf>, StorageError> {
    let store = Store::open(path)?;
    match store.lost_table()? {
        Some(table) => Ok(Err(table)),
        None => store.verify().map(|()| Ok(store)),
    }
}

/// Describes corruption that RocksDB would not report. For example, if the file `CURRENT` is missing, RocksDB
/// would create a new store and delete the old files.
fn find_corruption(store: &Path) -> Result<Option<String>, StorageError> {
    if is_file(&store.join(CORRUPTION_MARKER)) {
        return Ok(Some("an earlier run could not read it".into()));
    }
    if is_file(&store.join("CURRENT")) {
        return Ok(None);
    }
    let entries = unless_gone(fs::read_dir(store)).map_err(StorageError::io("list", store))?;
    for entry in entries.into_iter().flatten() {
        let name = entry.map_err(StorageError::io("list", store))?.file_name();
        // A new store gets `CURRENT` before its first table, so a table without `CURRENT` indicates
        // corruption.
        if Path::new(&name).extension().is_some_and(|kind| kind == "sst" || kind == "log") {
            return Ok(Some("its file CURRENT is missing".into()));
        }
    }
    Ok(None)
}

fn is_file(path: &PathBuf) -> bool {
    fs::metadata(path).is_ok_and(|found| found.is_file())
}
