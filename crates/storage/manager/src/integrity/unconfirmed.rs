//! Reads batches that no leader has confirmed: in a closed log, or in one that was set aside (docs/adr/0081).
//!
//! They may be the last healthy copy for a repair. The damaged replica verifies them with its own index.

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
        scan::{At, HEADERS, Scanner, read_range},
        survey::list_segments,
    },
};

/// Maximum number of bytes that a read returns, unless its first batch is larger.
const MAX_BYTES: usize = 1 << 20;

impl LogReader {
    /// Returns the sound batch that contains `offset`, and unverified later bytes up to `max_bytes` in all.
    /// `None` if no readable file has such a batch. Reads the segment's earlier headers, so it is slow.
    #[must_use]
    pub fn read_unconfirmed(&self, offset: Offset, max_bytes: usize) -> Option<Bytes> {
        let id = self.topic_id().0.as_u128();
        let entries = fs::read_dir(&self.shared.path).ok()?.flatten();
        let strays =
            entries.filter(|it| names::is_stray_of(&it.file_name().to_string_lossy(), self.partition(), id));
        let mut dirs = [self.path()].into_iter().chain(strays.map(|entry| entry.path()));
        dirs.find_map(|dir| read(&segment_with(&dir, offset)?, offset, max_bytes.min(MAX_BYTES)).ok()?)
    }
}

/// Returns the last segment in a directory that begins at or before `offset`.
fn segment_with(dir: &Path, offset: Offset) -> Option<PathBuf> {
    list_segments(dir).ok()?.into_iter().rfind(|file| file.base <= offset).map(|file| file.path)
}

fn read(path: &Path, offset: Offset, max_bytes: usize) -> io::Result<Option<Bytes>> {
    let file = File::open(path)?;
    let mut window = Vec::new();
    let mut scanner = Scanner::new(&file, file.metadata()?.len(), HEADERS, &mut window);
    let mut position = 0;
    while let At::Batch(header) = scanner.at(position)?
        && header.base_offset <= offset
    {
        if offset < header.next_offset() && scanner.is_checksum_valid(position, &header)? {
            return read_range(&file, position, max_bytes.max(header.size_in_bytes())).map(Some);
        }
        position += header.size_in_bytes() as u64;
    }
    Ok(None)
}
