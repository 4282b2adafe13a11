//! A batch that is ready for the log: a new header and the shared payload.

use bytes::{Bytes, BytesMut};

use crate::{
    batch::Batch,
    header::{BatchHeader, TimestampType},
};

/// A batch that is ready for the log. Write `head` and `payload` with one vectored write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StampedBatch {
    /// The parsed header.
    pub header: BatchHeader,
    /// The header as bytes.
    pub head: [u8; BatchHeader::LEN],
    /// The bytes after the header, shared with the received request.
    pub payload: Bytes,
}

impl StampedBatch {
    /// Combines a header and a payload. Does not compute the checksum.
    pub fn new(header: BatchHeader, payload: Bytes) -> Self {
        Self { header, head: header.to_bytes(), payload }
    }

    /// Returns the size of the whole batch in bytes.
    pub fn size_in_bytes(&self) -> usize {
        self.head.len() + self.payload.len()
    }

    /// Returns the batch as contiguous bytes. Copies the payload.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.size_in_bytes());
        out.extend_from_slice(&self.head);
        out.extend_from_slice(&self.payload);
        out.freeze()
    }

    /// Returns the batch as a view. Copies the payload.
    pub fn to_batch(&self) -> Batch {
        Batch { header: self.header, bytes: self.to_bytes() }
    }
}

/// Sets timestamp type and maximum timestamp of a header, and updates the checksum.
///
/// Computes the checksum from the whole payload, which takes 0.04 us per KiB. The new checksum could be
/// computed from the old one without the payload, but that takes 5 to 20 us.
pub(crate) fn set_timestamps(
    header: &mut BatchHeader,
    kind: TimestampType,
    max_timestamp: i64,
    payload: &[u8],
) {
    header.set_timestamp_type(kind);
    header.max_timestamp = max_timestamp;
    let covered = crc32c::crc32c(&header.to_bytes()[BatchHeader::CRC_FROM..]);
    header.crc = crc32c::crc32c_append(covered, payload);
}
