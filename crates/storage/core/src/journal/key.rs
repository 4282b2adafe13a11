//! The key that ties the journal's entries to one segment file.

use bytes::{Buf, BufMut};
use ottla_types::Offset;

const FIELD_BYTES: usize = 24;

/// Says which entries may be written into a log. It is stored in a file in the log's directory.
///
/// The file also shows that the log depends on a journal, so that startup notices if that journal is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogKey {
    /// The [id](super::Header::id) of the journal.
    pub journal: u64,
    /// A random number, which a log changes whenever its old entries must no longer be applied.
    pub nonce: u64,
    /// The base offset of the segment that the entries belong to.
    pub segment: Offset,
}

impl LogKey {
    /// Returns the content of the key file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u64(self.journal);
        bytes.put_u64(self.nonce);
        bytes.put_i64(self.segment);
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes
    }

    /// Decodes a key file. Returns `None` if it is corrupt.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut fields, checksum) = bytes.split_at_checked(FIELD_BYTES)?;
        (checksum == crc32c::crc32c(fields).to_be_bytes()).then(|| Self {
            journal: fields.get_u64(),
            nonce: fields.get_u64(),
            segment: fields.get_i64(),
        })
    }
}
