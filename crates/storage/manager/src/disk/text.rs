//! Kafka's small text files: offset checkpoints, `leader-epoch-checkpoint` and `partition.metadata`.

use std::{fs, path::Path};

pub(crate) use ottla_storage_core::checkpoint_files::{
    epochs_text, offsets_text, parse_epochs, parse_offsets,
};
use ottla_types::TopicId;

use crate::error::{Operation, StorageError, unless_gone};

/// Reads a file as text, or returns `None` if it does not exist. Invalid UTF-8 is replaced, so that it is the
/// parser that reports the corruption.
pub(crate) fn read_optional(path: &Path) -> Result<Option<String>, StorageError> {
    let bytes = unless_gone(fs::read(path)).map_err(StorageError::io(Operation::Read, path))?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Replaces a file atomically, by writing a new one and renaming it. Readers see either the old or the new
/// text. With `sync`, this also holds after a power failure.
pub(crate) fn replace(path: &Path, bytes: &[u8], sync: bool) -> Result<(), StorageError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    fs::write(temporary, bytes).map_err(StorageError::io("write", temporary))?;
    if sync {
        sync_path(temporary)?;
    }
    fs::rename(temporary, path).map_err(StorageError::io("rename", temporary))?;
    if sync && let Some(parent) = path.parent() {
        sync_path(parent)?;
    }
    Ok(())
}

/// Calls [`replace`], and syncs the file and its directory.
pub(crate) fn replace_synced(path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    replace(path, bytes, true)
}

/// Calls [`replace`] without a sync, for files that may be lost in a power failure.
pub(crate) fn replace_unsynced(path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    replace(path, bytes, false)
}

/// Syncs a file or a directory.
pub(crate) fn sync_path(path: &Path) -> Result<(), StorageError> {
    fs::File::open(path).and_then(|file| file.sync_all()).map_err(StorageError::io(Operation::Sync, path))
}

/// Syncs the data of a file if it exists.
pub(crate) fn sync_data_if_there(path: &Path) -> Result<(), StorageError> {
    let synced = unless_gone(fs::File::open(path).and_then(|file| file.sync_data()));
    synced.map(drop).map_err(StorageError::io(Operation::Sync, path))
}

/// Formats `partition.metadata` (KIP-516).
pub(crate) fn partition_metadata_text(id: TopicId) -> String {
    format!("version: 0\ntopic_id: {id}")
}

/// Parses the topic id in `partition.metadata`. Returns `None` if the text has no valid id.
#[must_use]
pub fn parse_partition_metadata(text: &str) -> Option<TopicId> {
    text.lines().find_map(|line| line.strip_prefix("topic_id:")).and_then(|id| id.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_texts_it_formats() {
        assert_eq!(
            parse_partition_metadata(&partition_metadata_text(TopicId::METADATA)),
            Some(TopicId::METADATA)
        );
        assert_eq!(parse_partition_metadata("version: 0\n"), None);
    }
}
