//! Finds batches for another replica that wants to repair its corrupt log, in files that a normal Fetch does
//! not read (docs/adr/0081).
//!
//! Such batches are *unconfirmed*, because this replica does not know whether they were committed. They may
//! still be the last intact copy, and can be in two places:
//!
//! - The partition's own directory, beyond the high watermark or in a *closed* log. A log is closed if
//!   startup found files missing or changed, left the remaining ones untouched, and used an empty log in
//!   their place.
//! - A `-stray` directory, to which this replica moved its old segments before it replicated the log again.
//!
//! Neither closed logs nor stray segments have a loaded index, so the files are scanned directly. Serving
//! these batches is safe because the corrupt replica only uses those that match the digests in its own index.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use ottla_types::Offset;

use crate::{
    log::reader::LogReader,
    names,
    segment::{
        inspect::list_segments,
        scan::{HEADER_WINDOW, ScanResult, Scanner, read_range},
    },
};

/// Maximum number of bytes that a read returns, unless its first batch is larger.
const MAX_BYTES: usize = 1 << 20;

impl LogReader {
    /// Returns the batch that contains `offset`, if its checksum is valid, followed by unverified bytes up to
    /// a total of `max_bytes`. Returns `None` if no readable file has such a batch. This is slow, because it
    /// scans the batch headers from the beginning of the segment.
    #[must_use]
    pub fn read_unconfirmed(&self, offset: Offset, max_bytes: usize) -> Option<Bytes> {
        let id = self.topic_id().0.as_u128();
        let entries = fs::read_dir(&self.shared.path).ok()?.flatten();
        let strays =
            entries.filter(|it| names::is_stray_of(&it.file_name().to_string_lossy(), self.partition(), id));
        let mut dirs = [self.path()].into_iter().chain(strays.map(|entry| entry.path()));
        dirs.find_map(|dir| {
            read_from_segment(&segment_with(&dir, offset)?, offset, max_bytes.min(MAX_BYTES)).ok()?
        })
    }
}

/// Returns the last segment in a directory that begins at or before `offset`.
fn segment_with(dir: &Path, offset: Offset) -> Option<PathBuf> {
    list_segments(dir).ok()?.into_iter().rfind(|file| file.base <= offset).map(|file| file.path)
}

fn read_from_segment(path: &Path, offset: Offset, max_bytes: usize) -> io::Result<Option<Bytes>> {
    let file = File::open(path)?;
    let mut window = Vec::new();
    let mut scanner = Scanner::new(&file, file.metadata()?.len(), HEADER_WINDOW, &mut window);
    let mut position = 0;
    while let ScanResult::Batch(header) = scanner.at(position)?
        && header.base_offset <= offset
    {
        if offset < header.next_offset() && scanner.is_checksum_valid(position, &header)? {
            return read_range(&file, position, max_bytes.max(header.size_in_bytes())).map(Some);
        }
        position += header.size_in_bytes() as u64;
    }
    Ok(None)
}
