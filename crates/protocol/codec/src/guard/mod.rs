//! Checks bodies before they are decoded.
//!
//! Five bytes are enough to make a trusting decoder allocate gigabytes. [`check`] therefore compares a body
//! with the format that its schema prescribes. It checks every length, count and tag against the remaining
//! bytes and the limits of Apache Kafka 4.4, before anything is allocated. In an accepted body, each array
//! has at least the bytes that its smallest possible elements need. Decoding such a body allocates at most a
//! constant multiple of the received bytes.
//!
//! The check reads lengths and tests if strings are UTF-8. It skips bytes and records. Its recursion follows
//! the schema, so no input can make it deeper.
//!
//! Kafka accepts some requests that the decoders refuse. The check collects the [`Corrections`] for these.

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
    /// The maximum number of structures, strings and byte strings in all arrays of a body together. Numbers
    /// are not counted, because they need no more memory than bytes in the frame.
    pub max_elements: u32,
    /// The maximum number of numbers in all arrays of a body together.
    pub max_numbers: u32,
    /// The maximum number of tags in one tag section.
    pub max_tags: u32,
    /// The maximum length of a string in bytes. Strings that are not UTF-8 are measured after U+FFFD was
    /// inserted, which has three bytes. A longer string would not fit into any response or record.
    pub max_string: u32,
    /// The maximum number of unknown tags in a whole body. An unknown tag costs the sender two bytes, but
    /// here an entry in a map. Clients send none.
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

/// The place and the reason of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{fault} (at byte {at})")]
pub struct GuardError {
    /// The number of bytes before the fault.
    pub at: usize,
    /// The kind of fault.
    pub fault: BodyError,
}

/// The faults that a body can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// No API has this key.
    #[error("unknown API key {0}")]
    UnknownKey(i16),
    /// The API does not have this version.
    #[error("version {0} does not exist")]
    UnsupportedVersion(i16),
    /// The body ends in the middle of a field.
    #[error("the body ends, but {needed} more bytes are needed")]
    Ends {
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
    /// An array has more elements than the limit, or all arrays together have.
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
    #[error("{0} tags are too many")]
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
/// Returns an error if the body is truncated, has larger lengths than its bytes can hold or exceeds `limits`.
/// The same is true for an unknown API or version.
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
    let message = message.ok_or(GuardError { at: 0, fault: BodyError::UnknownKey(key) })?;
    if version < message.min || version > message.max {
        return Err(GuardError { at: 0, fault: BodyError::UnsupportedVersion(version) });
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
