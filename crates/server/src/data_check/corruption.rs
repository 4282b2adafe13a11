//! Finds corrupt files, and special files such as FIFOs, whose reading would never end.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::Path,
};

use ottla_config::BrokerConfig;
use ottla_records::{Batch, BatchHeader};
use ottla_storage::{
    StorageError,
    inspect::{self, SegmentFile},
};

/// What follows the valid batches of a segment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SegmentTail {
    Clean,
    /// An incomplete write at the end of the log, which is normal while a node runs and after a crash.
    Torn,
    /// Corrupt data, starting at this byte position.
    Corrupt(u64),
}

/// Returns a line for each FIFO, socket or device where a regular file is expected. Unreadable paths are left
/// to later checks.
pub(super) fn special_files(config: &BrokerConfig) -> Vec<String> {
    let mut paths = Vec::new();
    for dir in config.dirs.log_dirs.iter().chain([&config.dirs.metadata_log_dir]).map(Path::new) {
        paths.extend(["meta.properties", "ottla-journal"].map(|name| dir.join(name)));
        for log in inspect::list_logs(dir).unwrap_or_default() {
            let entries = fs::read_dir(dir.join(log.to_string())).into_iter().flatten().flatten();
            paths.extend(entries.map(|entry| entry.path()));
        }
    }
    paths.retain(|path| fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir()));
    paths.sort();
    paths.dedup();
    let remedy = "Restore or remove it, and repeat the check: no log was read";
    paths.iter().map(|path| format!("{} is not a regular file. {remedy}", path.display())).collect()
}

/// Checks `partition.metadata` in the directory of a log. A missing or blank file is accepted, because
/// startup replaces it.
pub(super) fn check_topic_id(log: &Path) -> Result<(), String> {
    let path = log.join("partition.metadata");
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
    };
    let text = String::from_utf8_lossy(&bytes);
    let has_id = inspect::parse_partition_metadata(&text).is_some_and(|id| !id.is_zero());
    if has_id || text.chars().all(|c| c == '\0' || c.is_whitespace()) {
        return Ok(());
    }
    Err(format!(
        "{} has no topic id, so the partition may stay offline. While the node is stopped, remove this file to \
         assign the log to the topic of that name",
        path.display()
    ))
}

/// Passes the intact batches to `visit`. Only the last segment of a log may be torn.
pub(super) fn read(
    listed: &SegmentFile,
    is_last: bool,
    visit: &mut dyn FnMut(Batch),
) -> Result<SegmentTail, StorageError> {
    // Compaction may have replaced the file since it was listed.
    let size = fs::metadata(&listed.path).map_or(listed.size, |file| file.len());
    let mut position = 0;
    let is_whole = SegmentFile { size, ..listed.clone() }.read(&mut |batch| {
        position += batch.header.size_in_bytes() as u64;
        visit(batch);
    })?;
    if is_whole {
        return Ok(SegmentTail::Clean);
    }
    // The tail of the last segment is torn rather than corrupt if it is shorter than a header, has a
    // plausible header whose batch extends beyond the file, or begins with zeros, which are preallocated
    // space.
    let mut header_bytes = [0; BatchHeader::LEN];
    let is_short =
        File::open(&listed.path).and_then(|file| file.read_exact_at(&mut header_bytes, position)).is_err();
    let offsets = listed.base..=listed.base.saturating_add(i32::MAX.into());
    let is_truncated = BatchHeader::parse(&header_bytes)
        .is_ok_and(|it| offsets.contains(&it.base_offset) && position + it.size_in_bytes() as u64 > size);
    let is_torn = is_last && (is_short || is_truncated || header_bytes == [0; BatchHeader::LEN]);
    Ok(if is_torn { SegmentTail::Torn } else { SegmentTail::Corrupt(position) })
}

/// Returns the finding for [`SegmentTail::Corrupt`].
pub(super) fn describe(segment: &SegmentFile, position: u64) -> String {
    format!(
        "{} is corrupt at byte {position}, so starting the node can lose records. Copy the directory first. \
         Then restore it from a backup or another replica",
        segment.path.display()
    )
}
