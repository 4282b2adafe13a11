//! Read-only access to segment files without locking the log directory. Another process may be writing them
//! at the same time.

use std::{
    fs::{self, DirEntry, File},
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use ottla_records::{Batch, BatchHeader};
use ottla_types::{Offset, TopicPartition};

pub use crate::disk::text::parse_partition_metadata;
use crate::{
    error::{Operation, StorageError, unless_gone},
    names,
    segment::scan::{self, ScanResult, Scanner},
};

/// Receives each batch with its position. Returns false to stop at this batch.
type Visit<'a> = &'a mut dyn FnMut(&mut Scanner<'_>, u64, &BatchHeader) -> io::Result<bool>;

/// The file of a segment, as it was when its directory was listed.
#[derive(Clone, Debug)]
pub struct SegmentFile {
    /// Path of the file.
    pub path: PathBuf,
    /// The offset in its name.
    pub base: Offset,
    /// Size in bytes.
    pub size: u64,
}

/// Returns the partitions that have a directory in the log directory `dir`, in order.
///
/// # Errors
/// [`StorageError::Io`] if the directory exists and cannot be listed.
pub fn list_logs(dir: &Path) -> Result<Vec<TopicPartition>, StorageError> {
    let logs = entries(dir)?.into_iter().filter(|entry| entry.path().is_dir());
    let mut logs: Vec<_> =
        logs.filter_map(|entry| names::parse_partition(entry.file_name().to_str()?)).collect();
    logs.sort();
    Ok(logs)
}

/// Returns the offset up to which each log in the log directory `dir` was synced, according to Kafka's
/// checkpoint file. The list is empty if that file is missing or malformed.
pub fn recovery_points(dir: &Path) -> Vec<(TopicPartition, Offset)> {
    let text = fs::read_to_string(dir.join(names::RECOVERY_POINTS)).unwrap_or_default();
    crate::disk::text::parse_offsets(&text).unwrap_or_default()
}

/// Returns the segments in the directory of a log, oldest first.
///
/// # Errors
/// [`StorageError::Io`] if the directory exists and cannot be listed.
pub fn list_segments(log: &Path) -> Result<Vec<SegmentFile>, StorageError> {
    let mut segments = Vec::new();
    for entry in entries(log)? {
        let name = entry.file_name();
        let Some((base, "log")) = name.to_str().and_then(names::parse_segment) else { continue };
        let path = entry.path();
        if let Some(file) =
            unless_gone(fs::metadata(&path)).map_err(StorageError::io(Operation::Read, &path))?
        {
            segments.push(SegmentFile { path, base, size: file.len() });
        }
    }
    segments.sort_by_key(|segment| segment.base);
    Ok(segments)
}

impl SegmentFile {
    /// True if the file has a message of format 0 or 1. Reads only the headers of batches.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the file exists and cannot be read.
    pub fn has_old_format(&self) -> Result<bool, StorageError> {
        Ok(matches!(self.walk(scan::HEADER_WINDOW, &mut |_, _, _| Ok(true))?, ScanResult::OldFormat))
    }

    /// Passes the batches to `visit`, up to the first one that is not intact. Returns true if all are.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the file exists and cannot be read.
    pub fn read(&self, visit: &mut dyn FnMut(Batch)) -> Result<bool, StorageError> {
        let end = self.walk(scan::CHECKSUM_WINDOW, &mut |scanner, position, header| {
            // Verify the checksum before loading the batch, because a corrupt length could exhaust memory.
            if !scanner.is_checksum_valid(position, header)? {
                return Ok(false);
            }
            let bytes = Bytes::copy_from_slice(scanner.bytes(position, header.size_in_bytes())?);
            Ok(Batch::parse(&bytes, 0).map(&mut *visit).is_ok())
        })?;
        Ok(matches!(end, ScanResult::End))
    }

    /// Returns the content at which the walk has stopped.
    fn walk(&self, window_bytes: usize, visit: Visit<'_>) -> Result<ScanResult, StorageError> {
        let mut walk = || {
            let Some(file) = unless_gone(File::open(&self.path))? else { return Ok(ScanResult::End) };
            let mut window = Vec::new();
            let mut scanner = Scanner::new(&file, self.size, window_bytes, &mut window);
            let mut position = 0;
            loop {
                match scanner.at(position)? {
                    ScanResult::Batch(header) if visit(&mut scanner, position, &header)? => {
                        position += header.size_in_bytes() as u64;
                    }
                    other => return Ok(other),
                }
            }
        };
        walk().map_err(StorageError::io(Operation::Read, &self.path))
    }
}

fn entries(dir: &Path) -> Result<Vec<DirEntry>, StorageError> {
    let listed = unless_gone(fs::read_dir(dir).and_then(Iterator::collect));
    Ok(listed.map_err(StorageError::io("list", dir))?.unwrap_or_default())
}
