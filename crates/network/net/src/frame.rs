//! Responses that consist of several pieces, which are sent without being concatenated in memory.

use std::{fs::File, sync::Arc};

use bytes::Bytes;
use smallvec::SmallVec;

/// A piece of a response.
#[derive(Clone, Debug)]
pub enum FramePart {
    /// Bytes in memory.
    Bytes(Bytes),
    /// A range of a file. The kernel sends the range without copying it into this process, if the transport
    /// permits.
    File {
        /// The file. The file stays open as long as this value exists, even after the file was deleted.
        file: Arc<File>,
        /// Start of the range, in bytes.
        offset: u64,
        /// Length of the range, in bytes.
        len: usize,
    },
}

impl FramePart {
    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File { len, .. } => *len,
        }
    }

    /// True if there are no bytes to send.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A whole response, including its four-byte length prefix.
#[derive(Clone, Debug, Default)]
pub struct Frame(pub SmallVec<FramePart, 2>);

impl Frame {
    /// Returns the length in bytes, including the prefix.
    pub fn len(&self) -> usize {
        self.0.iter().map(FramePart::len).sum()
    }

    /// True if there are no bytes to send.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Bytes> for Frame {
    fn from(bytes: Bytes) -> Self {
        Self(SmallVec::from_iter([FramePart::Bytes(bytes)]))
    }
}
