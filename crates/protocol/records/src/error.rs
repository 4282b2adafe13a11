//! Errors in the bytes of a batch.

use crate::compression::{Codec, DecompressError};

/// An error in the bytes of a batch of format 2.
///
/// In a producer's batch, the error becomes a [`crate::BatchRejection`]. In a log file, it is a storage error
/// of the log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("the batch needs {needed} bytes, but only {have} remain")]
    Truncated {
        /// Size of the header, or of the whole batch if its header is complete.
        needed: usize,
        /// Available bytes.
        have: usize,
    },
    /// The length field is smaller than a header, or negative.
    #[error("a batch cannot have a length field of {0}")]
    Length(i32),
    /// The magic byte is not 2.
    #[error("unsupported magic byte {0}, expected 2")]
    Magic(i8),
    /// The checksum is wrong.
    #[error("CRC-32C is {computed:#010x}, but the header says {stored:#010x}")]
    Crc {
        /// Checksum in the header.
        stored: u32,
        /// Checksum of the bytes.
        computed: u32,
    },
    /// Bits 0 to 2 of the attributes are not the code of a codec.
    #[error("compression type {0} does not exist")]
    UnknownCodec(u8),
    /// The header has a negative record count.
    #[error("a batch cannot have {0} records")]
    Count(i32),
    /// A record is malformed.
    #[error("record {index} of the batch: {error}")]
    Record {
        /// Index of the record in the batch, from 0.
        index: i32,
        /// The error in the record.
        error: RecordError,
    },
    /// The batch has fewer records than its header says.
    #[error("the batch ends after {found} of {announced} records")]
    TooFewRecords {
        /// Record count in the header.
        announced: i32,
        /// Number of records in the payload.
        found: i32,
    },
    /// More bytes follow after the last record.
    #[error("bytes follow the last of {announced} records")]
    TrailingBytes {
        /// Record count in the header.
        announced: i32,
    },
    /// The payload cannot be decompressed.
    #[error("{codec} payload: {error}")]
    Decompress {
        /// Codec of the payload.
        codec: Codec,
        /// Error of the decompressor.
        error: DecompressError,
    },
    /// The decompressed payload exceeds the caller's limit.
    #[error("the payload decompresses to more than {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// A compressed record exceeds the topic's `max.decompressed.message.bytes`.
    #[error("a record decompresses to more than {limit} bytes (max.decompressed.message.bytes)")]
    RecordTooLarge {
        /// The limit in bytes.
        limit: usize,
    },
}

/// An error in the bytes of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The length of the record, or a length inside it, exceeds the available bytes.
    #[error("a length exceeds the remaining bytes")]
    PastEnd,
    /// A variable-length number has too many bytes for its type.
    #[error("a varint is too long")]
    Varint,
    /// The record is shorter or longer than its length field says.
    #[error("the record's length does not match its fields")]
    Size,
    /// The header count is negative, or too large for the size of the record.
    #[error("the header count is invalid")]
    HeaderCount,
    /// A header's key has a negative length.
    #[error("a header key has a negative length")]
    HeaderKey,
}
