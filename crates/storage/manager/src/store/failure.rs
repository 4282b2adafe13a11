//! Classifies the errors of RocksDB.

use rocksdb::ErrorKind;

/// The meaning of an error of RocksDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreFailure {
    /// The disk or a quota is full.
    DiskFull,
    /// Files of the store are corrupt or missing.
    Corrupt,
    /// A system error, such as a lack of memory or permissions, which says nothing about the files.
    Temporary,
}

impl StoreFailure {
    /// Returns the meaning of `error`.
    pub(crate) fn of(error: &rocksdb::Error) -> Self {
        classify(&error.kind(), error.as_ref())
    }
}

/// Reads the message as well as the kind, because RocksDB's C API does not pass on the `errno`.
fn classify(kind: &ErrorKind, message: &str) -> StoreFailure {
    if ["No space left on device", "Disk quota exceeded"].iter().any(|reason| message.contains(reason)) {
        return StoreFailure::DiskFull;
    }
    match kind {
        // RocksDB says "Invalid argument" if the column families or the comparator differ from ours. This
        // means that the manifest is corrupt, because a store with additional families has already been
        // refused.
        ErrorKind::Corruption | ErrorKind::InvalidArgument | ErrorKind::NotFound => StoreFailure::Corrupt,
        ErrorKind::IOError if message.contains("No such file or directory") => StoreFailure::Corrupt,
        _ => StoreFailure::Temporary,
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustix::io::Errno;

    use super::*;

    #[test]
    fn finds_full_disks_and_missing_files_in_messages() {
        let failure = |errno: Errno| {
            let cause = io::Error::from(errno);
            classify(&ErrorKind::IOError, &format!("IO error: While appending to file: 000004.log: {cause}"))
        };
        assert_eq!(failure(Errno::NOSPC), StoreFailure::DiskFull);
        assert_eq!(failure(Errno::DQUOT), StoreFailure::DiskFull);
        assert_eq!(failure(Errno::NOENT), StoreFailure::Corrupt);
        assert_eq!(failure(Errno::IO), StoreFailure::Temporary);
    }
}
