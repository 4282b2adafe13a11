//! Results of a read.

use std::{fs::File, ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_records::BatchHeader;
use ottla_types::Offset;
use smallvec::SmallVec;

use crate::{
    BacklogRead, LogReader, Operation, StorageError,
    segment::scan::{HEADER_WINDOW, ScanResult, Scanner, read_range},
};

/// A contiguous run of bytes to send.
#[derive(Clone, Debug)]
pub enum SliceChunk {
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

impl SliceChunk {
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
pub struct LogSlice {
    /// The batches' bytes, to be sent one after the other.
    pub parts: SmallVec<SliceChunk, 2>,
    /// Total size in bytes.
    pub bytes: usize,
    /// Base offset of the first batch, which may be lower than the requested offset. 0 if there is no batch.
    pub first_batch_offset: Offset,
    /// All records in `parts` are before this offset. The log has no whole batch between them and this
    /// offset. 0 if there is no batch.
    pub end: Offset,
    /// Set if the batches were not written or read recently.
    pub backlog: Option<BacklogRead>,
}

impl LogSlice {
    /// True if there is no batch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }
}

impl LogReader {
    /// Returns the headers of the batches of a [`SliceChunk::File`]. The list ends early if the log was
    /// truncated.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn headers(&self, file: &File, bytes: Range<u64>) -> Result<Vec<BatchHeader>, StorageError> {
        let mut window = Vec::new();
        let mut headers = Vec::new();
        let mut at = bytes.start;
        let mut scanner = Scanner::new(file, bytes.end, HEADER_WINDOW, &mut window);
        while let ScanResult::Batch(header) =
            scanner.at(at).map_err(|e| StorageError::io(Operation::Read, self.path())(e))?
        {
            at += header.size_in_bytes() as u64;
            headers.push(header);
        }
        Ok(headers)
    }

    /// Returns the bytes of a [`SliceChunk::File`], or fewer if the log was truncated.
    ///
    /// # Errors
    /// [`StorageError`] if the disk fails.
    pub fn bytes(&self, file: &File, offset: u64, len: usize) -> Result<Bytes, StorageError> {
        read_range(file, offset, len).map_err(|e| StorageError::io(Operation::Read, self.path())(e))
    }
}
