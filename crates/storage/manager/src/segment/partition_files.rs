//! Lists a partition's directory, and cleans up after Kafka: unfinished compactions and outdated files.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

use ottla_types::Offset;

use crate::{
    error::{Operation, StorageError},
    names,
    segment::scan::{HEADER_WINDOW, ScanResult, Scanner},
};

/// Content of a partition's directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// Base offsets and sizes in bytes of the log files, oldest first.
    pub(crate) segments: Vec<(Offset, u64)>,
    /// Base offset of the newest `.index` file. Only Kafka writes these files.
    pub(crate) newest_kafka_index: Option<Offset>,
    /// True if there may be index files or producer snapshots in Kafka's format.
    pub(crate) has_kafka_files: bool,
    /// True if there is a `leader-epoch-checkpoint`.
    pub(crate) has_epochs: bool,
    /// True if there is a key file for the journal.
    pub(crate) has_journal_key: bool,
}

/// Lists `dir`. As in Kafka, this also finishes an interrupted compaction: incomplete new segments are
/// removed, and complete ones replace the old segments.
pub(crate) fn list(dir: &Path) -> Result<Listing, StorageError> {
    let mut listing = Listing::default();
    let mut swaps = Vec::new();
    // The lowest base offset of a `.cleaned` file. Only `.swap` files before it count as complete.
    let mut cleaned = Offset::MAX;
    let mut unfinished = Vec::new();
    for entry in fs::read_dir(dir).map_err(StorageError::io("list", dir))? {
        let entry = entry.map_err(StorageError::io("list", dir))?;
        let name = entry.file_name();
        let Some((base, kind)) = name.to_str().and_then(names::parse_segment) else {
            listing.has_epochs |= name == names::EPOCHS;
            listing.has_journal_key |= name == names::JOURNAL_KEY;
            continue;
        };
        listing.has_kafka_files |= kind != "log";
        match kind {
            "log" => {
                let size =
                    entry.metadata().map_err(StorageError::io("read the size of", entry.path()))?.len();
                listing.segments.push((base, size));
            }
            "index" => listing.newest_kafka_index = listing.newest_kafka_index.max(Some(base)),
            "log.swap" => swaps.push(base),
            kind if kind.ends_with(".cleaned") => {
                cleaned = cleaned.min(base);
                unfinished.push(entry.path());
            }
            kind if kind.ends_with(".deleted") || kind.ends_with(".swap") => unfinished.push(entry.path()),
            _ => {}
        }
    }
    remove_all(unfinished)?;
    swaps.sort_unstable();
    for base in swaps {
        swap(dir, base, base < cleaned, &mut listing)?;
    }
    listing.segments.sort_unstable();
    Ok(listing)
}

/// Removes the files of an interrupted creation from `dir`, which holds no batches. Other files stay.
pub(crate) fn clear(dir: &Path) -> Result<(), StorageError> {
    for entry in fs::read_dir(dir).map_err(StorageError::io("list", dir))? {
        let entry = entry.map_err(StorageError::io("list", dir))?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        let plain = name.strip_suffix(".tmp").unwrap_or(name);
        if matches!(plain, names::PARTITION_METADATA | names::EPOCHS | names::JOURNAL_KEY)
            || names::parse_segment(name).is_some()
        {
            fs::remove_file(entry.path()).map_err(StorageError::io("remove", entry.path()))?;
        }
    }
    Ok(())
}

/// Replaces segments by the compacted segment that was made from them. Removes the compacted segment if
/// `complete` is false: Kafka had not finished the other segments of that compaction.
fn swap(dir: &Path, base: Offset, complete: bool, listing: &mut Listing) -> Result<(), StorageError> {
    let path = dir.join(format!("{base:020}.log.swap"));
    if !complete {
        return fs::remove_file(&path).map_err(StorageError::io("remove", &path));
    }
    let (end, size) = end_of(&path)?;
    let offsets = base..end.max(base + 1);
    // The index files describe the old segments. Kafka rebuilds missing index files.
    remove_kafka_indexes(dir, offsets.clone())?;
    let replaced = listing.segments.extract_if(.., |(old, _)| offsets.contains(old));
    remove_all(replaced.map(|(old, _)| dir.join(names::segment(old))).collect())?;
    fs::rename(&path, dir.join(names::segment(base))).map_err(StorageError::io("rename", &path))?;
    listing.segments.push((base, size));
    Ok(())
}

/// Returns the offset after the last batch of a file, and the file's size.
fn end_of(path: &Path) -> Result<(Offset, u64), StorageError> {
    let file = fs::File::open(path).map_err(StorageError::io(Operation::Open, path))?;
    let size = file.metadata().map_err(StorageError::io("read the size of", path))?.len();
    let mut window = Vec::new();
    let mut scanner = Scanner::new(&file, size, HEADER_WINDOW, &mut window);
    let mut at = 0;
    let mut end = 0;
    while let ScanResult::Batch(header) = scanner.at(at).map_err(StorageError::io(Operation::Read, path))? {
        end = header.next_offset();
        at += header.size_in_bytes() as u64;
    }
    Ok((end, size))
}

/// Removes the files.
pub(crate) fn remove_all(paths: Vec<PathBuf>) -> Result<(), StorageError> {
    paths.into_iter().try_for_each(|path| fs::remove_file(&path).map_err(StorageError::io("remove", &path)))
}

/// Returns the files of a directory that are named after an offset, each as its offset, suffix and path.
fn numbered_files(dir: &Path) -> Result<Vec<(Offset, String, PathBuf)>, StorageError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(StorageError::io("list", dir))? {
        let name = entry.map_err(StorageError::io("list", dir))?.file_name();
        let parsed = name.to_str().and_then(names::parse_segment);
        found.extend(parsed.map(|(offset, kind)| (offset, kind.to_owned(), dir.join(&name))));
    }
    Ok(found)
}

fn is_kafka_index(kind: &str) -> bool {
    matches!(kind, "index" | "timeindex" | "txnindex")
}

/// Returns Kafka's files that no longer fit a log that ends at `log_end`, and that Kafka rebuilds. These are
/// indexes of the active segment or of missing ones, and producer snapshots beyond the log's end.
/// `last_segment` is the base offset of the log's last segment after a pending change; `None` takes the last
/// segment file in the directory.
pub(crate) fn stale_kafka_files(
    dir: &Path,
    last_segment: Option<Offset>,
    log_end: Offset,
) -> Result<Vec<PathBuf>, StorageError> {
    let mut files = numbered_files(dir)?;
    let last_found = files.iter().filter(|(_, kind, _)| kind == "log").map(|(base, ..)| *base).max();
    let last_segment = last_segment.or(last_found).unwrap_or(Offset::MIN);
    files.retain(|(offset, kind, _)| match kind.as_str() {
        "snapshot" => *offset > log_end,
        kind => is_kafka_index(kind) && *offset >= last_segment,
    });
    Ok(files.into_iter().map(|(.., path)| path).collect())
}

/// Removes Kafka's index files of segments with a base offset in `range`.
pub(crate) fn remove_kafka_indexes(dir: &Path, range: Range<Offset>) -> Result<(), StorageError> {
    let mut files = numbered_files(dir)?;
    files.retain(|(base, kind, _)| range.contains(base) && is_kafka_index(kind));
    remove_all(files.into_iter().map(|(.., path)| path).collect())
}

/// True if a partition's directory holds a producer snapshot in Kafka's format.
pub(crate) fn has_snapshot(dir: &Path) -> Result<bool, StorageError> {
    Ok(numbered_files(dir)?.iter().any(|(_, kind, _)| kind == "snapshot"))
}

/// Returns Kafka's indexes and producer snapshots of segments up to the one at `last`.
pub(crate) fn kafka_files(dir: &Path, last: Offset) -> Result<Vec<PathBuf>, StorageError> {
    let mut files = numbered_files(dir)?;
    files.retain(|(offset, kind, _)| *offset <= last && (is_kafka_index(kind) || kind == "snapshot"));
    Ok(files.into_iter().map(|(.., path)| path).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completes_or_reverts_kafkas_compaction() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let touch = |name: &str| fs::write(dir.path().join(name), b"").expect("writes");
        for name in [
            "00000000000000000000.log",
            "00000000000000000005.log",
            "00000000000000000000.index",
            "00000000000000000005.log.swap",
            "00000000000000000009.log.cleaned",
            "00000000000000000003.log.deleted",
            "partition.metadata",
        ] {
            touch(name);
        }
        let listing = list(dir.path()).expect("lists");
        assert_eq!(listing.segments, [(0, 0), (5, 0)]);
        assert_eq!(listing.newest_kafka_index, Some(0));
        let left = fs::read_dir(dir.path()).expect("lists").count();
        assert_eq!(left, 4);
    }
}
