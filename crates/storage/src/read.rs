//! Results of a read.

use std::{fs::File, sync::Arc};

use bytes::Bytes;
use ottla_types::Offset;
use smallvec::SmallVec;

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
}

impl Slice {
    /// True if there is no batch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }
}
