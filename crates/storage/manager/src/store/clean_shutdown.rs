//! Detects how the last run ended, and marks the beginning and the end of this one.
//!
//! The checkpoints in the RocksDB store are invalid if a Kafka broker has used the log directory since they
//! were written. Kafka and Ottla write the same `.kafka_cleanshutdown` marker, so Ottla records the inode and
//! modification time of its own marker in the store. A marker that does not match that record is treated as
//! Kafka's.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::Path,
};

use rustix::io::Errno;

use crate::{
    disk::text,
    error::{Operation, StorageError, unless_gone},
    names,
    store::{Family, Store, codec::Reader},
};

/// How the last run ended, which decides whether the store's checkpoints are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastShutdown {
    /// Ottla ran last and shut down cleanly. Checkpoints are valid up to their recovery points, which are the
    /// log ends for logs that were closed at shutdown.
    Clean,
    /// Ottla ran last and has crashed. Checkpoints are valid up to their recovery points.
    Unclean,
    /// Kafka ran last and shut down cleanly. Checkpoints are invalid, but segments are intact.
    KafkaClean,
    /// Kafka ran last and was killed, or the store is new. Checkpoints are invalid, and segments must be
    /// verified.
    KafkaUncleanOrUnknown,
}

impl LastShutdown {
    /// True if Ottla ran last, not Kafka.
    pub(crate) fn was_ottla(self) -> bool {
        matches!(self, Self::Clean | Self::Unclean)
    }
}

/// The store entry that records whether the broker is running or has shut down cleanly.
#[derive(Debug, PartialEq, Eq)]
struct ShutdownRecord {
    /// Inode and modification time of the clean-shutdown marker; `None` while the broker runs.
    marker: Option<(u64, i64)>,
}

impl ShutdownRecord {
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![1, u8::from(self.marker.is_some())];
        let (inode, time) = self.marker.unwrap_or_default();
        out.extend_from_slice(&inode.to_le_bytes());
        out.extend_from_slice(&time.to_le_bytes());
        out
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        if reader.u8()? != 1 {
            return None;
        }
        let clean = reader.u8()? == 1;
        let marker = (reader.u64()?, reader.i64()?);
        Some(Self { marker: clean.then_some(marker) })
    }
}

/// Locks the directory against other Ottla processes and against Kafka.
pub(crate) fn lock(dir: &Path) -> Result<File, StorageError> {
    let path = dir.join(names::LOCK);
    let file = File::options()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(&path)
        .map_err(StorageError::io(Operation::Open, &path))?;
    match ottla_os::try_lock(&file) {
        Ok(()) => Ok(file),
        Err(Errno::AGAIN | Errno::ACCESS) => Err(StorageError::Locked { path: dir.to_path_buf() }),
        Err(errno) => Err(StorageError::os("lock", &path)(errno)),
    }
}

/// State at the beginning of a run.
pub(crate) struct StartupState {
    pub(crate) last_shutdown: LastShutdown,
    /// Broker epoch from the clean-shutdown marker.
    pub(crate) broker_epoch: Option<i64>,
}

/// Detects how the last run ended, records the new run, and removes the clean-shutdown marker.
///
/// If Kafka ran last and the directory `has_logs`, the new run is recorded only by [`take_over`]. Until the
/// logs are loaded, the store's entries about them are outdated, and a later startup must not trust them.
pub(crate) fn begin(dir: &Path, store: &Store, has_logs: bool) -> Result<StartupState, StorageError> {
    let path = dir.join(names::CLEAN_SHUTDOWN);
    let marker = marker_identity(&path)?;
    let broker_epoch = text::read_optional(&path)?.and_then(|text| parse_marker(&text));
    let last = store.get(Family::Index, names::DIR_KEY)?.and_then(|bytes| ShutdownRecord::from_bytes(&bytes));
    let last_shutdown = match (last, marker) {
        (Some(ShutdownRecord { marker: Some(ours) }), Some(found)) if ours == found => LastShutdown::Clean,
        (_, Some(_)) => LastShutdown::KafkaClean,
        (Some(ShutdownRecord { marker: None }), None) => LastShutdown::Unclean,
        (_, None) => LastShutdown::KafkaUncleanOrUnknown,
    };
    let mut changes = store.changes();
    if has_logs && !last_shutdown.was_ottla() {
        changes.delete(Family::Index, names::DIR_KEY);
    } else {
        changes.put(Family::Index, names::DIR_KEY, &ShutdownRecord { marker: None }.to_bytes());
    }
    if !last_shutdown.was_ottla() {
        // Kafka has changed the files since. Delete the checkpoints, because recovery after a crash would
        // otherwise use them.
        changes.delete_range(Family::Index, names::CHECKPOINTS.start, names::CHECKPOINTS.end);
        changes.delete_range(Family::Index, names::LOSSES.start, names::LOSSES.end);
    }
    if marker.is_some() {
        // Synced, because a power failure could otherwise bring back the record of the clean shutdown.
        changes.commit_synced()?;
        fs::remove_file(&path).map_err(StorageError::io("remove", &path))?;
        text::sync_path(dir)?;
    } else {
        changes.commit()?;
    }
    // Every clean shutdown writes the recovery points. Without that file, missing logs cannot be detected, so
    // the shutdown must not be reported as clean through its broker epoch.
    let has_recovery_points =
        last_shutdown == LastShutdown::Clean || dir.join(names::RECOVERY_POINTS).exists();
    Ok(StartupState { last_shutdown, broker_epoch: if has_recovery_points { broker_epoch } else { None } })
}

/// Records that Ottla runs, once it has loaded the logs that Kafka left.
pub(crate) fn take_over(store: &Store) -> Result<(), StorageError> {
    record(store, None)
}

/// Writes the clean-shutdown marker, and records that Ottla wrote it.
pub(crate) fn end(dir: &Path, store: &Store, broker_epoch: i64) -> Result<(), StorageError> {
    record(store, write_marker(dir, broker_epoch)?)
}

fn record(store: &Store, marker: Option<(u64, i64)>) -> Result<(), StorageError> {
    let mut changes = store.changes();
    changes.put(Family::Index, names::DIR_KEY, &ShutdownRecord { marker }.to_bytes());
    changes.commit_synced()
}

/// Writes the clean-shutdown marker. Without a record in the store, it counts as Kafka's.
pub(crate) fn write_marker(dir: &Path, broker_epoch: i64) -> Result<Option<(u64, i64)>, StorageError> {
    let path = dir.join(names::CLEAN_SHUTDOWN);
    let text = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
    text::replace_synced(&path, text.as_bytes())?;
    marker_identity(&path)
}

/// Returns the marker's inode and its modification time in nanoseconds, or `None` if there is no marker.
fn marker_identity(path: &Path) -> Result<Option<(u64, i64)>, StorageError> {
    let metadata = unless_gone(fs::metadata(path)).map_err(StorageError::io("read the time of", path))?;
    Ok(metadata.map(|it| (it.ino(), it.mtime().wrapping_mul(1_000_000_000).wrapping_add(it.mtime_nsec()))))
}

/// Parses the number after `"brokerEpoch":`.
fn parse_marker(text: &str) -> Option<i64> {
    let (_, rest) = text.split_once("\"brokerEpoch\"")?;
    let number = rest.trim_start_matches([':', ' ']);
    number.split([',', '}', ' ']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_run_record_and_marker() {
        for run in [ShutdownRecord { marker: None }, ShutdownRecord { marker: Some((7, -5)) }] {
            assert_eq!(ShutdownRecord::from_bytes(&run.to_bytes()), Some(run));
        }
        assert_eq!(ShutdownRecord::from_bytes(&[1, 0]), None);
        assert_eq!(parse_marker("{\"version\":0,\"brokerEpoch\":17}"), Some(17));
        assert_eq!(parse_marker(""), None);
    }

    #[test]
    fn refuses_a_second_lock() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let first = lock(dir.path()).expect("locks");
        assert!(matches!(lock(dir.path()), Err(StorageError::Locked { .. })));
        drop(first);
        lock(dir.path()).expect("locks again");
    }
}
