//! Errors of log directories, logs and reads.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use ottla_types::Offset;

/// The remedy in errors about a log directory that was written by a different version of Ottla.
const OTHER_VERSION: &str = "start the version that last used the directory, or see docs/formats.md. \
                             The directory was not changed";

/// The file operation that has failed. Those that callers treat differently have their own variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Opening an existing file.
    Open,
    /// Reading a file.
    Read,
    /// Syncing a file or a directory. After a failure, earlier writes may be lost.
    Sync,
    /// Any other operation, as a verb for the error message.
    Other(&'static str),
}

impl From<&'static str> for Operation {
    fn from(verb: &'static str) -> Self {
        debug_assert!(!matches!(verb, "open" | "read" | "sync"), "{verb} has a variant of its own");
        Self::Other(verb)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Read => "read",
            Self::Sync => "sync",
            Self::Other(verb) => verb,
        })
    }
}

/// A storage error in a log directory or a log. The message names the path and the remedy. The owner of the
/// log must handle it, usually by taking the log directory offline.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A system call failed.
    #[error("cannot {op} {}: {source}{}", path.display(), remedy_for(source))]
    Io {
        /// The attempted operation.
        op: Operation,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another process holds the lock of the log directory.
    #[error("log dir {} is in use by another process, which locked its .lock file: stop that process, or set another log.dirs", path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The log directory has no `meta.properties`.
    #[error("log dir {} is not formatted (no meta.properties): run `ottla storage format` on it", path.display())]
    NotFormatted {
        /// The directory.
        path: PathBuf,
    },
    /// The log directory already has a `meta.properties`.
    #[error("log dir {} is already formatted", path.display())]
    AlreadyFormatted {
        /// The directory.
        path: PathBuf,
    },
    /// The index store or the journal was written by a version of Ottla that uses a different format.
    #[error("{} {what}: {OTHER_VERSION}", path.display())]
    OtherVersion {
        /// The log directory or the journal.
        path: PathBuf,
        /// Description of the difference.
        what: String,
    },
    /// `meta.properties` has a version that Ottla does not read.
    #[error("cannot use {}: {what}", path.display())]
    Unsupported {
        /// The file.
        path: PathBuf,
        /// The version, and the remedy.
        what: String,
    },
    /// A metadata file in the log directory has invalid content.
    #[error("{} is corrupt: {what}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Description of the corruption, and the remedy.
        what: String,
    },
    /// A segment holds bytes that this broker cannot read.
    #[error("{} at byte {position}: {what}", path.display())]
    Segment {
        /// The segment file.
        path: PathBuf,
        /// Byte position in the segment file.
        position: u64,
        /// Description of the corruption, and the remedy.
        what: &'static str,
    },
    /// A restored segment file overlaps another file. The log stays closed until the operator removes one.
    #[error("{} {what}", path.display())]
    Overlap {
        /// The later of the two files.
        path: PathBuf,
        /// Description of the overlap, and the remedy.
        what: String,
    },
    /// RocksDB failed.
    #[error("index store {} failed: {source}", path.display())]
    Store {
        /// The index store's directory.
        path: PathBuf,
        /// RocksDB's error.
        source: rocksdb::Error,
    },
    /// The offsets of an append do not continue the log.
    #[error("cannot append to {} at offset {given}: the log ends at {log_end}", path.display())]
    OutOfOrder {
        /// The partition's directory.
        path: PathBuf,
        /// First offset that does not fit.
        given: Offset,
        /// End offset of the log.
        log_end: Offset,
    },
    /// An earlier write or sync of this log failed, so the content on disk is unknown.
    #[error("log {} accepts no writes because an earlier write failed: restart the broker to recover it", path.display())]
    EarlierWriteFailed {
        /// The partition's directory.
        path: PathBuf,
    },
    /// The partition's directory exists already.
    #[error("{} already exists", path.display())]
    Exists {
        /// The partition's directory.
        path: PathBuf,
    },
}

impl StorageError {
    /// True if the error indicates localized corruption, so that other logs in the log directory may be
    /// intact.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Corrupt { .. } | Self::Segment { .. } | Self::Overlap { .. } => true,
            Self::Io { source, .. } => {
                source.kind() == io::ErrorKind::UnexpectedEof
                    || ottla_os::CORRUPTION_ERRORS
                        .iter()
                        .any(|errno| source.raw_os_error() == Some(errno.raw_os_error()))
            }
            _ => false,
        }
    }

    /// Returns the base offset of a segment that could not be read. Other segments may be intact.
    #[must_use]
    pub fn unreadable_segment(&self) -> Option<Offset> {
        let path = match self {
            Self::Segment { path, .. } => path,
            Self::Io { op: Operation::Open | Operation::Read, path, .. }
                if self.is_corruption() || self.is_not_found() =>
            {
                path
            }
            _ => return None,
        };
        crate::names::parse_segment(path.file_name()?.to_str()?).map(|(base, _)| base)
    }

    /// True if a file or directory does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// True if the process or the machine is out of file descriptors. This is transient, and not a disk
    /// failure.
    #[must_use]
    pub fn is_out_of_descriptors(&self) -> bool {
        const FULL: [rustix::io::Errno; 2] = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE];
        matches!(self, Self::Io { source, .. }
            if FULL.iter().any(|errno| source.raw_os_error() == Some(errno.raw_os_error())))
    }

    /// True if the disk is full or a disk quota is exceeded. This is transient, and not a disk failure.
    /// Returns false for a failed sync, because unsynced batches may have been lost.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        const FULL: [io::ErrorKind; 2] = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        matches!(self, Self::Io { op, source, .. } if *op != Operation::Sync && FULL.contains(&source.kind()))
    }

    /// True if the operation may succeed later, without a repair of the disk.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.is_out_of_descriptors() || self.is_disk_full()
    }

    /// Returns `Ok` for a transient error (a full disk, or no file descriptors), and any other error
    /// unchanged. Steps that are optional or will be retried use it as
    /// `.or_else(StorageError::ignore_if_temporary)`.
    pub(crate) fn ignore_if_temporary(self) -> Result<(), Self> {
        if self.is_temporary() { Ok(()) } else { Err(self) }
    }

    /// Returns the error for a file or directory whose format `found` is not the `known` one.
    pub(crate) fn other_format(path: &Path, found: u32, known: u32) -> Self {
        let what = format!("has format {found}, but this version of Ottla reads only format {known}");
        Self::OtherVersion { path: path.to_path_buf(), what }
    }

    /// Wraps an error of the operating system: `.map_err(StorageError::io("rename", &path))`.
    pub(crate) fn io(op: impl Into<Operation>, path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { op: op.into(), path: path.as_ref().to_path_buf(), source }
    }

    /// Same as [`StorageError::io`], for error numbers.
    pub(crate) fn os(
        op: impl Into<Operation>,
        path: impl AsRef<Path>,
    ) -> impl FnOnce(rustix::io::Errno) -> Self {
        move |errno| Self::io(op, path)(errno.into())
    }
}

/// Returns the remedy that follows an error of the operating system in a message, or else an empty string.
fn remedy_for(error: &io::Error) -> &'static str {
    if error.raw_os_error() == Some(rustix::io::Errno::ACCESS.raw_os_error()) {
        ": the log dir and everything in it must belong to the user that runs the broker, and be writable"
    } else {
        ""
    }
}

/// Returns `None` in place of the error that a file or directory does not exist.
pub(crate) fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Reason for a failed read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is outside the log: `OFFSET_OUT_OF_RANGE`.
    #[error("offset {offset} is outside the log ({log_start} to {log_end})")]
    OutOfRange {
        /// Requested offset.
        offset: Offset,
        /// First readable offset.
        log_start: Offset,
        /// Offset of the next record.
        log_end: Offset,
    },
    /// The disk failed, or the log is corrupt.
    #[error(transparent)]
    StorageError(#[from] StorageError),
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn names_the_owner_only_when_permission_is_denied() {
        let message = |errno: Errno| StorageError::os(Operation::Open, "/data/.lock")(errno).to_string();
        assert!(message(Errno::ACCESS).contains("must belong to the user that runs the broker"));
        assert!(message(Errno::IO).ends_with("(os error 5)"));
    }
}
