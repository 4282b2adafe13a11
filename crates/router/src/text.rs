//! Converts strings and bytes between the types of Kafka protocol messages and those of the broker's logic.
//!
//! A decoded request has [`StrBytes`] and [`Bytes`] that point into its network buffer, whereas coordinators
//! and other long-lived state need their own copies. [`shared`] and [`copy_bytes`] make those. In the other
//! direction, [`wire`] copies a `&str` into a [`StrBytes`] for a response.

use std::sync::Arc;

use bytes::Bytes;
use ottla_codec::StrBytes;
pub(crate) use ottla_codec::text::wire;
use ottla_types::{ApiError, ErrorCode};

/// Kafka's text for INVALID_REQUEST.
pub(crate) const MALFORMED: &str = "This most likely occurs because of a request being malformed by the client library \
    or the message was sent to an incompatible broker. See the broker logs for more details.";

/// The reason for closing a connection if an ACL or an ACL filter contains the enum value 0 (UNKNOWN).
/// Kafka closes it too, because it fails to parse such a request.
pub(crate) const UNKNOWN_ACL_CODE: &str =
    "a resource type, pattern type, operation or permission type is UNKNOWN (0)";

/// Copies a string of a request into an `Arc<str>`, which is cheap to share and does not keep the request's
/// frame in memory.
pub(crate) fn shared(text: &StrBytes) -> Arc<str> {
    Arc::from(text.as_str())
}

/// Copies bytes of a request, so that the copy does not keep the request's frame in memory.
pub(crate) fn copy_bytes(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Copies an optional string into a nullable string field of a response.
pub(crate) fn wire_option(text: Option<&Arc<str>>) -> Option<StrBytes> {
    text.map(|text| wire(text))
}

/// Converts an error into the `error_message` field of a response: its message, truncated to fit, or `None`
/// if it has no message.
pub(crate) fn message(error: &ApiError) -> Option<StrBytes> {
    error.message.as_deref().map(wire_truncated)
}

/// Same as [`message`], but an error without a message gets Kafka's default text for its code, or else the
/// code's name. The share group offset APIs need this, because they always send a message.
pub(crate) fn explanation(error: &ApiError) -> Option<StrBytes> {
    let text = match error.code {
        _ if error.message.is_some() => return message(error),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::GROUP_AUTHORIZATION_FAILED => {
            return message(&crate::access::denied::denied(error.code));
        }
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => "This server does not host this topic-partition.",
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
            "The coordinator is loading and hence can't process requests."
        }
        ErrorCode::COORDINATOR_NOT_AVAILABLE => "The coordinator is not available.",
        ErrorCode::NOT_COORDINATOR => "This is not the correct coordinator.",
        ErrorCode::INVALID_GROUP_ID => "The group id is invalid.",
        ErrorCode::UNSUPPORTED_VERSION => "The version of API is not supported.",
        ErrorCode::NON_EMPTY_GROUP => "The group is not empty.",
        ErrorCode::GROUP_ID_NOT_FOUND => "The group id does not exist.",
        code => code.name(),
    };
    Some(StrBytes::from_static_str(text))
}

/// Truncates a text to the maximum length of a protocol string. Messages that quote a request can exceed it.
pub(crate) fn wire_truncated(text: &str) -> StrBytes {
    wire(truncate(text, i16::MAX as usize))
}

/// Truncates a text to at most `max_bytes`, at a character boundary.
pub(crate) fn truncate(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}
