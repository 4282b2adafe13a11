//! Errors of the metadata quorum: disk failures, and logs that contradict each other.

use std::path::PathBuf;

use ottla_types::Offset;

/// An error that stops the driver.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    /// The log directory's RocksDB store or the log failed.
    #[error("metadata log dir: {0}")]
    Storage(#[from] ottla_storage::StorageError),
    /// The store holds data that this version cannot read.
    #[error("raft store: cannot read {what}; the store is corrupt or was written by a newer version")]
    BadStore {
        /// Kind of the unreadable data.
        what: &'static str,
    },
    /// raft-rs returned an error.
    #[error("raft: {0}")]
    Raft(#[from] raft::Error),
    /// The Kafka-format log could not be read or written.
    #[error("metadata log: {0}")]
    Log(String),
    /// The callback of a read stopped it early. This is not a failure.
    #[error("the read of the metadata log was stopped")]
    ReadStopped,
    /// A file beside the log could not be read or written.
    #[error("{path}: {source}", path = .path.display())]
    File {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: std::io::Error,
    },
    /// A batch in a log or snapshot has no valid metadata records.
    #[error("metadata records at offset {offset} are invalid: {why}")]
    InvalidRecords {
        /// Base offset of the batch.
        offset: Offset,
        /// Description of the problem.
        why: String,
    },
    /// A range of metadata records is missing from all snapshots and logs.
    #[error(
        "{}: restore the metadata directory from a copy, or add a metadata snapshot (a .checkpoint file) that \
         ends after these records",
        self.problem()
    )]
    Gap {
        /// First missing offset.
        from: Offset,
        /// First offset after the missing records.
        to: Offset,
    },
    /// A snapshot is corrupt.
    #[error(
        "{}. No other snapshot or log has its records. Restore this file from a copy, or copy a newer \
         .checkpoint file from the __cluster_metadata-0 of another node",
        self.problem()
    )]
    CorruptSnapshot {
        /// Path of the file.
        path: PathBuf,
        /// Description of the problem.
        why: String,
    },
    /// The newest snapshot ends within a batch, as one of Kafka 3 can (KAFKA-17713). A raft entry is a whole
    /// batch, so raft's log cannot begin there.
    #[error(
        "the newest metadata snapshot ends within a batch, at offset {offset}, which is a bug of Kafka 3. \
         Run Kafka on all controllers again until this one has a newer .checkpoint file, which takes an hour \
         by default (metadata.log.max.snapshot.interval.ms)"
    )]
    SnapshotWithinBatch {
        /// End offset of the snapshot.
        offset: Offset,
    },
    /// The metadata log is corrupt, and raft's log no longer has that part.
    #[error(
        "{}, and raft's log does not reach back to it: restore the metadata directory from a copy, or add a \
         metadata snapshot (a .checkpoint file) that ends after this offset",
        self.problem()
    )]
    Corrupt {
        /// First unreadable offset.
        offset: Offset,
        /// Description of the problem.
        why: String,
    },
    /// The metadata log and raft's log have different batches at the same offset.
    #[error("{}: one of them is corrupt; restore the metadata directory from a copy", self.problem())]
    Contradiction {
        /// Base offset of the batch.
        offset: Offset,
    },
}

impl RaftError {
    /// True if the write failed because the disk is full, and can be retried once there is free space.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        match self {
            Self::Storage(error) => error.is_disk_full(),
            Self::File { source, .. } => matches!(source.kind(), StorageFull | QuotaExceeded),
            _ => false,
        }
    }

    /// True if the write can be retried, because the disk is full or the storage lacked a file descriptor.
    pub(crate) fn is_temporary(&self) -> bool {
        self.is_disk_full() || matches!(self, Self::Storage(error) if error.is_out_of_descriptors())
    }

    /// Returns the message without the advice for the operator, for a member that repairs the problem by
    /// itself.
    #[must_use]
    pub fn problem(&self) -> String {
        match self {
            Self::Gap { from, to } => format!("the metadata records from offset {from} up to {to} are lost"),
            Self::CorruptSnapshot { path, why } => {
                format!("the metadata snapshot {} is corrupt ({why})", path.display())
            }
            Self::Corrupt { offset, why } => {
                format!("the metadata log is corrupt at offset {offset} ({why})")
            }
            Self::Contradiction { offset } => {
                format!("the metadata log differs from raft's log at offset {offset}")
            }
            other => other.to_string(),
        }
    }
}
