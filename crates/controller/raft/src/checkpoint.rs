//! Kafka's checkpoint files: a snapshot of the metadata as record batches, named by the log position that it
//! covers (KIP-630).

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use ottla_records::{Batch, batches};
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{Membership, RaftError, control};

/// Position that a snapshot covers: all records before `end_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// First offset that is not in the snapshot.
    pub end_offset: Offset,
    /// Leader epoch of the last record in the snapshot.
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    /// Id of the bootstrap snapshot, which `storage format` writes. It covers no record of the log.
    pub const BOOTSTRAP: Self = Self { end_offset: 0, epoch: 0 };

    /// Returns the path of the snapshot's file in a directory.
    pub fn path(self, dir: &Path) -> PathBuf {
        dir.join(format!("{:020}-{:010}.checkpoint", self.end_offset, self.epoch))
    }

    fn parse(name: &str) -> Option<Self> {
        let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        let all_digits = |s: &str, len| s.len() == len && s.bytes().all(|b| b.is_ascii_digit());
        if !all_digits(offset, 20) || !all_digits(epoch, 10) {
            return None;
        }
        Some(Self { end_offset: offset.parse().ok()?, epoch: epoch.parse().ok()? })
    }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> RaftError {
    let path = path.to_owned();
    move |source| RaftError::File { path, source }
}

/// Returns the newest snapshot in a directory, without the bootstrap snapshot.
///
/// # Errors
/// If the directory cannot be listed.
pub fn newest(dir: &Path) -> Result<Option<SnapshotId>, RaftError> {
    Ok(list(dir)?.pop())
}

/// Returns all snapshots in a directory, oldest first, without the bootstrap snapshot.
pub(crate) fn list(dir: &Path) -> Result<Vec<SnapshotId>, RaftError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(io_error(dir)(error)),
    };
    let mut snapshot_ids = Vec::new();
    for entry in entries {
        let name = entry.map_err(io_error(dir))?.file_name();
        snapshot_ids.extend(name.to_str().and_then(SnapshotId::parse).filter(|id| id.end_offset > 0));
    }
    snapshot_ids.sort_unstable();
    Ok(snapshot_ids)
}

/// Reads a snapshot and checks its batches.
///
/// # Errors
/// [`RaftError::CorruptSnapshot`], or [`RaftError::File`] if the file cannot be read.
pub fn read(dir: &Path, id: SnapshotId) -> Result<Vec<Batch>, RaftError> {
    split(bytes(dir, id)?).map_err(|why| RaftError::CorruptSnapshot { path: id.path(dir), why })
}

/// Renames a corrupt snapshot, so that neither this node nor others read it again. Logs the reason `why`.
///
/// # Errors
/// If the file cannot be renamed.
pub fn quarantine(dir: &Path, id: SnapshotId, why: &str) -> Result<(), RaftError> {
    let path = id.path(dir);
    let to = path.with_extension("checkpoint.damaged");
    fs::rename(&path, &to).map_err(io_error(&path))?;
    tracing::warn!(
        "The metadata snapshot {} is corrupt ({why}). It was renamed to {} and may be deleted. This node gets \
         the records from an older snapshot, its logs or the active controller",
        path.display(),
        to.display()
    );
    Ok(())
}

/// Reads the bytes of a snapshot.
pub(crate) fn bytes(dir: &Path, id: SnapshotId) -> Result<Bytes, RaftError> {
    let path = id.path(dir);
    fs::read(&path).map(Bytes::from).map_err(io_error(&path))
}

/// Returns the size of a snapshot in bytes.
pub(crate) fn size(dir: &Path, id: SnapshotId) -> Result<u64, RaftError> {
    let path = id.path(dir);
    fs::metadata(&path).map(|metadata| metadata.len()).map_err(io_error(&path))
}

/// Deletes a snapshot.
pub(crate) fn remove(dir: &Path, id: SnapshotId) -> Result<(), RaftError> {
    let path = id.path(dir);
    fs::remove_file(&path).map_err(io_error(&path))
}

/// Splits a snapshot into its batches and checks each.
///
/// # Errors
/// If a batch is corrupt, or the footer is missing.
pub fn parse(bytes: Bytes) -> Result<Vec<Batch>, RaftError> {
    split(bytes).map_err(|why| RaftError::InvalidRecords { offset: 0, why })
}

/// Like [`parse`], but returns only the reason of an error.
pub(crate) fn split(bytes: Bytes) -> Result<Vec<Batch>, String> {
    let mut checked = Vec::new();
    for batch in batches(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.verify_crc().map_err(|error| error.to_string())?;
        checked.push(batch);
    }
    // If a file was truncated exactly between two batches, the missing footer is the only sign of it.
    match checked.last().is_some_and(control::is_snapshot_footer) {
        true => Ok(checked),
        false => Err("its last batch is missing".into()),
    }
}

/// Assembles a snapshot: a header with the voters, batches of metadata records, and a footer. Every batch in
/// `records` must have base offset 0. `last` is the append time of the last record; `at` is the current time.
pub fn assemble(
    quorum: &Membership,
    records: impl IntoIterator<Item = Bytes>,
    last: Millis,
    at: Millis,
) -> Vec<Bytes> {
    let mut batches = vec![control::snapshot_header(quorum, last, at)];
    let mut offset = offset_after(&batches[0], 0);
    for records in records {
        let batch = set_offset(records, offset);
        offset = offset_after(&batch, offset);
        batches.push(batch);
    }
    batches.push(control::snapshot_footer(offset, at));
    batches
}

/// Sets the base offset of a batch in a snapshot. Batches in snapshots have leader epoch 0.
fn set_offset(batch: Bytes, offset: Offset) -> Bytes {
    Batch::parse(&batch, 0).expect("this node built the batch").stamp(offset, 0).to_bytes()
}

fn offset_after(batch: &Bytes, offset: Offset) -> Offset {
    let batch = Batch::parse(batch, 0).expect("this node built the batch");
    offset + i64::from(batch.header.last_offset_delta) + 1
}

/// Writes a snapshot atomically, and deletes older ones.
///
/// # Errors
/// If the file cannot be written.
pub fn write(dir: &Path, id: SnapshotId, batches: &[Bytes]) -> Result<(), RaftError> {
    add(dir, id, batches)?;
    for older in list(dir)?.into_iter().filter(|other| *other < id) {
        if let Err(error) = remove(dir, older) {
            tracing::warn!("Cannot delete an old snapshot: {error}");
        }
    }
    Ok(())
}

/// Runs `write` if `dir` has enough free space for the snapshot in addition to its reserve.
///
/// Otherwise logs a warning and returns false. It does not wait for space, because that would block the
/// deletions that free some.
///
/// # Errors
/// If the disk fails.
pub fn write_if_space(
    dir: &Path,
    batches: &[Bytes],
    write: impl FnOnce() -> Result<(), RaftError>,
) -> Result<bool, RaftError> {
    let space_check =
        ottla_storage::check_free_space(dir, batches.iter().map(|batch| batch.len() as u64).sum());
    match space_check.map_err(RaftError::from).and_then(|()| write()) {
        Err(io_error) if io_error.is_disk_full() => {
            tracing::warn!("The metadata snapshot was skipped until the next one is due: {io_error}");
            Ok(false)
        }
        written => written.map(|()| true),
    }
}

/// Writes a snapshot atomically: after a crash the file is complete or absent.
pub(crate) fn add(dir: &Path, id: SnapshotId, batches: &[Bytes]) -> Result<(), RaftError> {
    let path = id.path(dir);
    // Kafka uses the same name for unfinished checkpoints, and deletes them at startup.
    let part = path.with_extension("checkpoint.part");
    let mut file = File::create(&part).map_err(io_error(&part))?;
    let written = batches.iter().try_for_each(|batch| file.write_all(batch)).and_then(|()| file.sync_all());
    // Delete the partial file after an error, so that it does not keep the disk full.
    written.map_err(io_error(&part)).inspect_err(|_| drop(fs::remove_file(&part)))?;
    fs::rename(&part, &path).map_err(io_error(&path))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_kafkas_file_names() {
        let id = SnapshotId { end_offset: 42, epoch: 7 };
        let path = id.path(Path::new("d"));
        assert_eq!(path, Path::new("d/00000000000000000042-0000000007.checkpoint"));
        assert_eq!(SnapshotId::parse("00000000000000000042-0000000007.checkpoint"), Some(id));
        assert_eq!(SnapshotId::parse("00000000000000000042-0000000007.checkpoint.part"), None);
        assert_eq!(SnapshotId::parse("+0000000000000000042-0000000007.checkpoint"), None);
    }

    #[test]
    fn lists_and_deletes_snapshots() {
        let dir = tempfile::tempdir().expect("a directory");
        let ids = [(0, 0), (9, 1), (5, 1)].map(|(end_offset, epoch)| SnapshotId { end_offset, epoch });
        for id in ids {
            add(dir.path(), id, &[Bytes::from_static(b"abc")]).expect("written");
        }
        assert_eq!(
            list(dir.path()).expect("read"),
            [ids[2], ids[1]],
            "the bootstrap snapshot must not be listed"
        );
        assert_eq!(size(dir.path(), ids[1]).expect("there"), 3);
        remove(dir.path(), ids[2]).expect("deleted");
        assert_eq!(list(dir.path()).expect("read"), [ids[1]]);
        let newer = SnapshotId { end_offset: 10, epoch: 2 };
        write(dir.path(), newer, &[]).expect("written");
        assert_eq!(list(dir.path()).expect("read"), [newer]);
        assert_eq!(newest(dir.path()).expect("read"), Some(newer));
        assert!(SnapshotId::BOOTSTRAP.path(dir.path()).exists(), "the bootstrap snapshot was deleted");
        assert_eq!(list(&dir.path().join("none")).expect("a missing directory has no snapshots"), []);
    }
}
