//! The first block of the journal, which identifies it and says which frames are still needed.

use bytes::{Buf, BufMut};

use super::MAX_FRAME_NUMBER;

/// The only format that this version reads and writes.
pub const FORMAT: u32 = 1;

const MAGIC: [u8; 8] = *b"OttlaWAL";
/// The checksum covers this many bytes, and follows them. Later formats must keep it there, so that this
/// version can tell them from corruption. The header fits into one sector, which disks write atomically.
const CHECKED_BYTES: usize = 508;

/// The journal's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// A random number that stays the same for the life of the file. Each frame repeats it, so that a client
    /// cannot produce a record that looks like a frame.
    pub id: u64,
    /// The number of the oldest live frame. The records of all earlier frames are synced in their segments.
    pub first_live: u64,
}

/// The reason why a header cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderError {
    /// It is incomplete, or its checksum is wrong.
    Corrupt,
    /// Another version of Ottla has written it, in the format with this number.
    OtherFormat(u32),
}

impl Header {
    /// Returns the encoding, which is shorter than a block.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(FORMAT);
        bytes.put_u64(self.id);
        bytes.put_u64(self.first_live);
        bytes.resize(CHECKED_BYTES, 0);
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes
    }

    /// Decodes the beginning of a journal.
    ///
    /// # Errors
    /// [`HeaderError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        let (checked, mut rest) = bytes.split_at_checked(CHECKED_BYTES).ok_or(HeaderError::Corrupt)?;
        let is_intact = rest.try_get_u32() == Ok(crc32c::crc32c(checked));
        let (true, Some(mut fields)) = (is_intact, checked.strip_prefix(&MAGIC)) else {
            return Err(HeaderError::Corrupt);
        };
        match fields.get_u32() {
            FORMAT => {
                let header = Self { id: fields.get_u64(), first_live: fields.get_u64() };
                if header.first_live <= MAX_FRAME_NUMBER { Ok(header) } else { Err(HeaderError::Corrupt) }
            }
            other => Err(HeaderError::OtherFormat(other)),
        }
    }
}
