//! The bootstrap snapshot: `storage format` writes a node's initial voters and metadata into it (KIP-853).

use std::path::Path;

use bytes::Bytes;
use ottla_types::Millis;

use crate::{Membership, RaftError, SnapshotId, checkpoint};

impl Membership {
    /// Reads the initial voters from the bootstrap snapshot in a metadata log's directory. `storage format`
    /// writes this snapshot on the first controllers. Returns `None` if the snapshot is missing or has no
    /// voters.
    ///
    /// # Errors
    /// If the snapshot cannot be read.
    pub fn bootstrap(dir: &Path) -> Result<Option<Self>, RaftError> {
        let batches = match checkpoint::read(dir, SnapshotId::BOOTSTRAP) {
            Ok(batches) => batches,
            Err(RaftError::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let mut membership = Self::default();
        for batch in batches {
            membership.apply_batch(&batch).map_err(|why| RaftError::InvalidRecords { offset: 0, why })?;
        }
        Ok(Some(membership).filter(|membership| !membership.voters.is_empty()))
    }
}

/// Renames the bootstrap snapshot if it is corrupt. Call this only if the metadata log has records, because
/// the log then contains everything that the snapshot did.
///
/// # Errors
/// If the file cannot be renamed.
pub fn quarantine_corrupt_bootstrap(dir: &Path) -> Result<(), RaftError> {
    match checkpoint::read(dir, SnapshotId::BOOTSTRAP) {
        Err(RaftError::CorruptSnapshot { why, .. }) => {
            checkpoint::quarantine(dir, SnapshotId::BOOTSTRAP, &why)
        }
        _ => Ok(()),
    }
}

/// Writes the bootstrap snapshot of a node that is being formatted. Creates the metadata log's directory if
/// necessary.
///
/// `quorum` has the initial voters; it is empty for a node that joins later. `records` is one batch of
/// metadata records.
///
/// # Errors
/// If the snapshot cannot be written.
pub fn write_bootstrap(dir: &Path, quorum: &Membership, records: Bytes, at: Millis) -> Result<(), RaftError> {
    std::fs::create_dir_all(dir).map_err(|source| RaftError::File { path: dir.to_owned(), source })?;
    checkpoint::add(dir, SnapshotId::BOOTSTRAP, &checkpoint::assemble(quorum, [records], at, at))
}
