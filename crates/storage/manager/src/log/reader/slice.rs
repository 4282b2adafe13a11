//! Results of a read.

use std::{fs::File, ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_records::BatchHeader;
use ottla_types::Offset;
use smallvec::SmallVec;

use crate::{
    Backlog, Fault, LogReader,
    segment::scan::{At, HEADERS, Scanner, read_range},
};

/// A contiguous run of bytes to send.
#[derive(Clone, Debug)]
pub enum Part {
    /// Recently appended batches, still in memory.
    Memory(Bytes),
    /// A range of a segment file. The file stays open as long as this value exists, even if the log closes or
    /// deletes it.
    File {
        /// Segment file.
        file: Arc<File>,
        /// First byte of the range.
        offset: u64,
        /// Length in bytes.
        len: usize,
    },
}

impl Part {
    /// Returns the length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File { len, .. } => *len,
        }
    }

    /// True if the part has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Whole batches, in order.
#[derive(Clone, Debug, Default)]
pub struct Slice {
    /// The batches' bytes, to be sent one after the other.
    pub parts: SmallVec<[Part; 2]>,
    /// Total size in bytes.
    pub bytes: usize,
    /// Base offset of the first batch, which may be lower than the requested offset. 0 if there is no batch.
    pub first_batch_offset: Offset,
    /// All records in `parts` are before this offset. The log has no whole batch between them and this
    /// offset. 0 if there is no batch.
    pub end: Offset,
    /// Set if the batches were not written or read recently.
    pub backlog: Option<Backlog>,
}

impl Slice {
    /// True if there is no batch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }
}

impl LogReader {
    /// Returns the headers of the batches of a [`Part::File`]. The list ends early if the log was truncated.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails.
    pub fn headers(&self, file: &File, bytes: Range<u64>) -> Result<Vec<BatchHeader>, Fault> {
        let mut window = Vec::new();
        let mut headers = Vec::new();
        let mut at = bytes.start;
        let mut scanner = Scanner::new(file, bytes.end, HEADERS, &mut window);
        while let At::Batch(header) = scanner.at(at).map_err(|e| Fault::io("read", self.path())(e))? {
            at += header.size_in_bytes() as u64;
            headers.push(header);
        }
        Ok(headers)
    }

    /// Returns the bytes of a [`Part::File`], or fewer if the log was truncated.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails.
    pub fn bytes(&self, file: &File, offset: u64, len: usize) -> Result<Bytes, Fault> {
        read_range(file, offset, len).map_err(|e| Fault::io("read", self.path())(e))
    }
}
