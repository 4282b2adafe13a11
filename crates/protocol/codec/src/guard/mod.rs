//! Checks bodies before they are decoded.
//!
//! Five bytes are enough to make a trusting decoder allocate gigabytes. [`check`] therefore compares a body
//! with the format that its schema prescribes. It checks every length, count and tag against the remaining
//! bytes and the limits of Apache Kafka 4.4, before anything is allocated. In an accepted body, each array
//! has at least the bytes that its smallest possible elements need. Decoding such a body allocates at most a
//! constant multiple of the received bytes.
//!
//! The check reads lengths and tests whether strings are UTF-8, but skips the contents of bytes and records
//! fields. Its recursion depth is bounded by the schema, not by the input.
//!
//! Kafka accepts some requests that the decoders refuse. For these, the check collects [`Corrections`] that
//! make them decodable.

mod corrections;
mod shape;
mod walk;

pub use corrections::Corrections;
pub(crate) use shape::{Field, FieldType, MessageShape, Shape};

use crate::generated::shapes;
use walk::Walk;

/// Limits for the contents of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of elements in one array.
    pub max_array_elements: u32,
    /// The maximum total number of structures, strings and byte strings in all arrays of a body. Numeric
    /// elements are not counted, because they take no more space in memory than in the frame.
    pub max_elements: u32,
    /// The maximum total number of numeric elements in all arrays of a body.
    pub max_numbers: u32,
    /// The maximum number of tags in one tag section.
    pub max_tags: u32,
    /// The maximum length of a string in bytes, because a longer string would not fit into any response or
    /// record. A string that is not UTF-8 is measured after its malformed parts are replaced by U+FFFD, which
    /// takes three bytes.
    pub max_string: u32,
    /// The maximum number of unknown tags in a whole body. An unknown tag costs the sender only two bytes,
    /// but costs the decoder an entry in a map. Regular clients send none.
    pub max_unknown_tags: u32,
}

impl Limits {
    /// The limits of Apache Kafka 4.4, plus two of our own for the whole body. Kafka limits each array and
    /// each tag section, but nested arrays can multiply these limits.
    pub const KAFKA: Self = Self {
        max_array_elements: 1_000_000,
        max_elements: 4_000_000,
        max_numbers: u32::MAX,
        max_tags: 10_000,
        max_string: i16::MAX as u32,
        max_unknown_tags: 10_000,
    };
}

/// Where and why a body was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{error} (at byte {at})")]
pub struct GuardError {
    /// The byte offset of the error in the body.
    pub at: usize,
    /// The kind of error.
    pub error: BodyError,
}

/// The ways in which a body can be invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// No API has this key.
    #[error("unknown API key {0}")]
    UnknownKey(i16),
    /// The API does not have this version.
    #[error("version {0} does not exist")]
    UnsupportedVersion(i16),
    /// The body ends in the middle of a field.
    #[error("the body is truncated in a field that needs {needed} bytes")]
    Truncated {
        /// The number of bytes that the field needs.
        needed: usize,
    },
    /// A variable-length integer has more than five bytes.
    #[error("a varint has more than five bytes")]
    Varint,
    /// A field is null, but the version does not allow it.
    #[error("a field is null, but must not be")]
    Null,
    /// A string is longer than the limit.
    #[error("a string has {0} bytes, which is too long")]
    StringTooLong(u32),
    /// One array, or all arrays together, have more elements than the limit.
    #[error("{0} array elements are too many")]
    TooManyElements(u32),
    /// The elements of an array cannot fit into the remaining bytes.
    #[error("an array claims {count} elements, but only {remaining} bytes remain")]
    ArrayBeyondBody {
        /// The number of elements that the body claims.
        count: u32,
        /// The number of remaining bytes.
        remaining: usize,
    },
    /// There are more tags than the limit.
    #[error("too many tagged fields: {0}")]
    TooManyTags(u32),
    /// The schema has this tag, but not in this version.
    #[error("this version has no tag {0}")]
    MisplacedTag(u32),
}

/// Checks the body of a request of API `key` in `version`, and returns the corrections that it needs.
///
/// Only corrections allocate memory: at most the length of the body, and three times the length of each
/// malformed string plus about 32 bytes. `body` starts after the request header. Bytes after the end of the
/// body are ignored, as in Kafka.
///
/// # Errors
/// Returns an error if the body is truncated, declares lengths that exceed its size, or exceeds `limits`, or
/// if the API or version is unknown.
pub fn check(key: i16, version: i16, body: &[u8], limits: &Limits) -> Result<Corrections, GuardError> {
    run(shapes::request(key), key, version, body, limits)
}

/// Checks the body of a response of API `key` in `version`, as [`check`] does for requests.
///
/// # Errors
/// The same as [`check`].
pub fn check_response(
    key: i16,
    version: i16,
    body: &[u8],
    limits: &Limits,
) -> Result<Corrections, GuardError> {
    run(shapes::response(key), key, version, body, limits)
}

fn run(
    message: Option<&'static MessageShape>,
    key: i16,
    version: i16,
    body: &[u8],
    limits: &Limits,
) -> Result<Corrections, GuardError> {
    let message = message.ok_or(GuardError { at: 0, error: BodyError::UnknownKey(key) })?;
    if version < message.min || version > message.max {
        return Err(GuardError { at: 0, error: BodyError::UnsupportedVersion(version) });
    }
    let mut walk = Walk::new(body, version, version >= message.flexible, limits);
    walk.structure(message.root)?;
    Ok(walk.into_corrections())
}

/// Returns the length in bytes of the tag section at the start of `bytes`. All tags count as unknown, as in
/// headers.
///
/// # Errors
/// Returns an error if the section is truncated or has too many tags.
pub fn tag_section_len(bytes: &[u8], limits: &Limits) -> Result<usize, GuardError> {
    let mut walk = Walk::new(bytes, 0, true, limits);
    walk.tags(&Shape::EMPTY)?;
    Ok(walk.at())
}
