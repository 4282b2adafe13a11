//! Errors of decoding and encoding.

use crate::guard::GuardError;

/// The reason why a request, response or record could not be decoded. Kafka closes the connection for each of
/// them.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The header of the frame is truncated or malformed. The text says where.
    #[error("malformed header: {0}")]
    Head(&'static str),
    /// No API or record type has this key.
    #[error("unknown key {0}")]
    UnknownKey(i16),
    /// The API or record type exists, but not in this version.
    #[error("key {key} has no version {version}")]
    UnsupportedVersion {
        /// The API key or record type.
        key: i16,
        /// The requested version.
        version: i16,
    },
    /// The body declares lengths that exceed its size, or it exceeds one of Kafka's limits.
    #[error("refused before decoding: {0}")]
    Guard(#[from] GuardError),
    /// The body does not match the format of its version.
    #[error("malformed body: {0}")]
    Body(#[source] anyhow::Error),
    /// There are extra bytes after the end of the body.
    #[error("{0} extra bytes after the body")]
    Trailing(usize),
}

/// The reason why a message could not be encoded. The cause is always a bug in the code that filled the
/// message, such as a field that the version does not have.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// No API has this key.
    #[error("unknown key {0}")]
    UnknownKey(i16),
    /// The message does not match the version.
    #[error("cannot write key {key} version {version}: {source}")]
    Body {
        /// The API key or record type.
        key: i16,
        /// The requested version.
        version: i16,
        /// The field that does not match, and why.
        source: anyhow::Error,
    },
    /// The frame is too long for its 4-byte length.
    #[error("a frame of {0} bytes is too long for its 4-byte length")]
    TooLong(usize),
}
