//! The format version of a log directory's store (ADR 0073).
//!
//! The version must be checked before RocksDB opens the store, because opening modifies it, so it is kept in
//! a separate file that RocksDB and Kafka ignore. A checksum keeps a corrupt file from looking like another
//! version.

use std::{fs, io::Read as _, path::Path};

use crate::{disk::text, error::StorageError, names, store};

/// The format that this version reads and writes. A store whose format file is lost is assumed to have it.
const FORMAT: u32 = 1;
/// The same format, in a directory whose journal may have records. Versions without a journal refuse this
/// number, because they would lose those records, and would truncate logs without removing their keys.
const FORMAT_WITH_JOURNAL: u32 = 2;
/// Name of the file in the store's directory.
const FILE: &str = "FORMAT";
/// Maximum length of the file's first line in bytes. A longer line counts as corrupt.
const MAX_LINE_BYTES: u64 = 64;

/// Refuses the log directory `dir` if its store has another format. The check only reads, so it needs no
/// lock. A store that is missing or corrupt passes.
///
/// # Errors
/// [`StorageError::OtherVersion`].
pub fn check_format(dir: &Path) -> Result<(), StorageError> {
    if let Some(found) = read(dir).filter(|found| ![FORMAT, FORMAT_WITH_JOURNAL].contains(found)) {
        return Err(StorageError::other_format(dir, found, FORMAT));
    }
    let Some(family) = store::unknown_family(&dir.join(names::STORE)) else { return Ok(()) };
    let what = format!("has the column family {family:?}, which this version of Ottla does not know");
    Err(StorageError::OtherVersion { path: dir.to_path_buf(), what })
}

/// Keeps versions without a journal from using the directory until [`reset`] is called.
pub(crate) fn require_journal(dir: &Path) -> Result<(), StorageError> {
    text::replace_synced(&dir.join(names::STORE).join(FILE), line(FORMAT_WITH_JOURNAL).as_bytes())
}

/// Writes the format file of a directory whose journal is empty. The store must have passed [`check_format`].
pub(crate) fn reset(dir: &Path) {
    if read(dir) != Some(FORMAT) {
        // A store without this file can still be opened, so the write needs no sync and may fail on a full
        // disk. A future format version, however, must be synced before the first write that depends on it.
        let _ = fs::write(dir.join(names::STORE).join(FILE), line(FORMAT));
    }
}

/// Returns the stored format version. `None` if the file is missing, unreadable or corrupt.
fn read(dir: &Path) -> Option<u32> {
    let file = fs::File::open(dir.join(names::STORE).join(FILE)).ok()?;
    let mut bytes = Vec::new();
    file.take(MAX_LINE_BYTES).read_to_end(&mut bytes).ok()?;
    parse(&bytes)
}

/// Returns the number in decimal digits, and the CRC-32C of these digits.
fn line(format: u32) -> String {
    let digits = format.to_string();
    format!("{digits} {:08x}\n", crc32c::crc32c(digits.as_bytes()))
}

/// Parses the first line. Later versions may add further lines.
fn parse(bytes: &[u8]) -> Option<u32> {
    let digits = bytes.split(|byte| *byte == b' ').next()?;
    let format = std::str::from_utf8(digits).ok()?.parse().ok()?;
    bytes.starts_with(line(format).as_bytes()).then_some(format)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

    use ottla_types::SystemClock;
    use tempfile::TempDir;

    use super::*;
    use crate::{DirOptions, Family, LogDir, MetaProperties};

    fn open(dir: &TempDir) -> Result<LogDir, StorageError> {
        LogDir::open(dir.path(), DirOptions::default(), Arc::new(SystemClock::new()))
    }

    /// Returns a closed log directory whose store has a vote, and the path of that store.
    fn used() -> (TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: None };
        meta.format(dir.path()).expect("formats");
        let opened = open(&dir).expect("opens");
        let mut changes = opened.store().changes();
        changes.put(Family::Raft, b"h", b"vote");
        changes.commit_synced().expect("commits");
        opened.close(1).expect("closes");
        let store = dir.path().join(names::STORE);
        (dir, store)
    }

    /// Returns the checksums of all files below `dir`.
    fn contents(dir: &Path) -> BTreeMap<PathBuf, u32> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(dir).expect("lists") {
            let path = entry.expect("lists").path();
            if path.is_dir() {
                found.extend(contents(&path));
            } else {
                let checksum = crc32c::crc32c(&fs::read(&path).expect("reads"));
                found.insert(path, checksum);
            }
        }
        found
    }

    #[test]
    fn keeps_the_first_line_of_the_file_forever() {
        assert_eq!(line(1), "1 90f599e3\n");
        assert_eq!(parse(b"2 83a56a17\nmore text"), Some(2));
    }

    #[test]
    fn finds_no_number_when_a_bit_is_flipped() {
        let intact = line(FORMAT).into_bytes();
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse(&bytes), None, "bit {bit}");
        }
    }

    #[test]
    fn changes_nothing_when_the_format_is_older_or_newer() {
        for other in [FORMAT - 1, FORMAT_WITH_JOURNAL + 1] {
            let (dir, store) = used();
            fs::write(store.join(FILE), line(other)).expect("writes");
            // Only the other version can tell whether its store is corrupt.
            fs::write(store.join(store::CORRUPTION_MARKER), b"").expect("writes");
            let before = contents(dir.path());
            let error = open(&dir).expect_err("is refused");
            assert!(matches!(error, StorageError::OtherVersion { .. }), "{error}");
            assert!(error.to_string().contains(&format!("has format {other},")), "{error}");
            assert_eq!(contents(dir.path()), before);
        }
    }

    #[test]
    fn changes_nothing_when_a_column_family_is_unknown() {
        let (dir, store) = used();
        let mut options = rocksdb::Options::default();
        options.create_missing_column_families(true);
        drop(rocksdb::DB::open_cf(&options, &store, ["default", "raft", "later"]).expect("opens"));
        let before = contents(dir.path());
        let error = open(&dir).expect_err("is refused");
        assert!(
            matches!(&error, StorageError::OtherVersion { what, .. } if what.contains("later")),
            "{error}"
        );
        assert_eq!(contents(dir.path()), before);
    }

    #[test]
    fn keeps_the_store_when_its_number_is_lost_or_corrupt() {
        for text in [None, Some(&b""[..]), Some(b"3 90f599e3\n"), Some(&[0xff; 500])] {
            let (dir, store) = used();
            let file = store.join(FILE);
            fs::remove_file(&file).expect("was written");
            if let Some(text) = text {
                fs::write(&file, text).expect("writes");
            }
            let opened = open(&dir).expect("opens");
            assert_eq!(opened.store().get(Family::Raft, b"h").expect("reads"), Some(b"vote".to_vec()));
            assert_eq!(read(dir.path()), Some(FORMAT), "{text:?}");
        }
    }

    #[test]
    fn replaces_the_store_when_all_its_files_are_corrupt() {
        let (dir, store) = used();
        contents(&store).keys().for_each(|file| fs::write(file, b"7 garbage\n").expect("writes"));
        let opened = open(&dir).expect("opens");
        assert_eq!(opened.store().get(Family::Raft, b"h").expect("reads"), None);
        assert_eq!(read(dir.path()), Some(FORMAT));
    }
}
