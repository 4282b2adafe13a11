//! The errors that many requests share, and their form in a response.

use std::borrow::Cow;

use ottla_codec::{StrBytes, text::wire};
use ottla_types::{ApiError, ErrorCode};

pub(crate) fn invalid_request(message: impl Into<Cow<'static, str>>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

pub(crate) fn invalid_config(message: impl Into<Cow<'static, str>>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_CONFIG, message)
}

pub(crate) fn invalid_assignment(message: impl Into<Cow<'static, str>>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message)
}

/// Returns the fields `error_code` and `error_message` of a response. A success has no message.
pub(crate) fn error_fields(result: Result<(), ApiError>) -> (i16, Option<StrBytes>) {
    result.map_or_else(|error| (error.code.0, error.message.as_deref().map(wire)), |()| (0, None))
}
