//! Decodes request and response bodies, and encodes whole frames.
//!
//! [`guard`] checks each body before it is decoded.

use std::mem;

use bytes::{BufMut, Bytes, BytesMut};

use crate::api;
use crate::error::{DecodeError, EncodeError};
use crate::guard::{self, Corrections, Limits};
use crate::{Decodable, Encodable, HeaderVersion, Message, Request};

/// Decodes the body of a request of API `key` in `version`, after a [`guard::check`] with Kafka's limits.
///
/// `body` starts after the request header. Bytes after the request remain in `body`. Strings and records of
/// the result are slices of `body`. In strings that are not UTF-8, malformed parts become U+FFFD, as in
/// Kafka.
///
/// # Errors
/// Returns an error if [`guard::check`] refuses the body, or the body does not match the version.
pub fn decode<T: Decodable>(key: i16, version: i16, body: &mut Bytes) -> Result<T, DecodeError> {
    let corrections = guard::check(key, version, body, &Limits::KAFKA)?;
    decode_corrected(version, body, corrections)
}

/// Decodes the body of a response, as [`decode`] does for requests.
///
/// Responses of peers are checked as strictly as requests of clients.
///
/// # Errors
/// The same as [`decode`].
pub fn decode_response<T: Decodable>(key: i16, version: i16, body: &mut Bytes) -> Result<T, DecodeError> {
    let corrections = guard::check_response(key, version, body, &Limits::KAFKA)?;
    decode_corrected(version, body, corrections)
}

fn decode_corrected<T: Decodable>(
    version: i16,
    body: &mut Bytes,
    corrections: Corrections,
) -> Result<T, DecodeError> {
    let mut corrected = corrections.apply(mem::take(body));
    let message = T::decode(&mut corrected, version);
    *body = corrected.rest;
    message.map_err(DecodeError::Body)
}

/// Returns a whole response frame: 4-byte length, response header, body.
///
/// The header has the correlation id, and an empty tag section if the API's response is flexible.
///
/// # Errors
/// Returns an error if `response` has a field that `version` does not have. This is a bug in the handler.
pub fn encode_response<T: Encodable>(
    key: i16,
    version: i16,
    correlation_id: i32,
    response: &T,
) -> Result<Bytes, EncodeError> {
    response_frame(key, version, correlation_id, response)
}

fn response_frame(
    key: i16,
    version: i16,
    correlation_id: i32,
    body: &dyn Body,
) -> Result<Bytes, EncodeError> {
    let tags = api::response_header_version(key, version).ok_or(EncodeError::UnknownKey(key))? >= 1;
    frame(key, version, &[&correlation_id.to_be_bytes()], tags, body)
}

/// Returns a whole request frame: 4-byte length, request header, body.
///
/// Brokers and controllers send such frames to each other.
///
/// # Errors
/// Returns an error if `request` has a field that `version` does not have, or the client id is longer than
/// 32,767 bytes.
pub fn encode_request<R: Request + Message + HeaderVersion>(
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    request: &R,
) -> Result<Bytes, EncodeError> {
    request_frame(R::KEY, version, correlation_id, client_id, R::header_version(version) >= 2, request)
}

fn request_frame(
    key: i16,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    tags: bool,
    body: &dyn Body,
) -> Result<Bytes, EncodeError> {
    let id_length = match client_id {
        None => -1,
        Some(id) => i16::try_from(id.len()).map_err(|_| EncodeError::TooLong(id.len()))?,
    };
    let id = client_id.unwrap_or_default().as_bytes();
    let header = [
        &key.to_be_bytes()[..],
        &version.to_be_bytes(),
        &correlation_id.to_be_bytes(),
        &id_length.to_be_bytes(),
        id,
    ];
    frame(key, version, &header, tags, body)
}

/// A type-erased message, which lets the framing code be compiled only once.
trait Body {
    fn size(&self, version: i16) -> anyhow::Result<usize>;
    fn write(&self, out: &mut BytesMut, version: i16) -> anyhow::Result<()>;
}

impl<T: Encodable> Body for T {
    fn size(&self, version: i16) -> anyhow::Result<usize> {
        self.compute_size(version)
    }

    fn write(&self, out: &mut BytesMut, version: i16) -> anyhow::Result<()> {
        self.encode(out, version)
    }
}

/// Joins the length, the fields of the header, an empty tag section if `tags` is true, and the body.
fn frame(
    key: i16,
    version: i16,
    header: &[&[u8]],
    tags: bool,
    body: &dyn Body,
) -> Result<Bytes, EncodeError> {
    let fail = |source| EncodeError::Body { key, version, source };
    let header_size: usize = header.iter().map(|field| field.len()).sum();
    let size = header_size + usize::from(tags) + body.size(version).map_err(fail)?;
    let length = i32::try_from(size).map_err(|_| EncodeError::TooLong(size))?;
    let mut out = BytesMut::with_capacity(size + 4);
    out.put_i32(length);
    for field in header {
        out.put_slice(field);
    }
    if tags {
        out.put_u8(0);
    }
    body.write(&mut out, version).map_err(fail)?;
    debug_assert_eq!(out.len(), size + 4, "compute_size and encode disagree on key {key} version {version}");
    Ok(out.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::header;
    use crate::messages::{ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse};

    #[test]
    fn writes_length_header_and_body() {
        let response = HeartbeatResponse::default().with_error_code(27).with_throttle_time_ms(5);
        let plain = encode_response(api::HEARTBEAT, 3, 9, &response).expect("version 3 has these fields");
        assert_eq!(plain[..], [0, 0, 0, 10, 0, 0, 0, 9, 0, 0, 0, 5, 0, 27]);
        let flexible = encode_response(api::HEARTBEAT, 4, 9, &response).expect("version 4 has these fields");
        assert_eq!(flexible[..], [0, 0, 0, 12, 0, 0, 0, 9, 0, 0, 0, 0, 5, 0, 27, 0]);
    }

    #[test]
    fn writes_no_tags_into_the_header_of_api_versions() {
        let response = ApiVersionsResponse::default();
        let frame = encode_response(api::API_VERSIONS, 3, 9, &response).expect("version 3 has these fields");
        // The error code follows the correlation id directly.
        assert_eq!(frame[4..], [0, 0, 0, 9, 0, 0, 1, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn refuses_fields_that_the_version_does_not_have() {
        let response = ApiVersionsResponse::default().with_zk_migration_ready(true);
        encode_response(api::API_VERSIONS, 0, 9, &response).expect("ignorable");
        let response = crate::messages::FindCoordinatorResponse::default().with_host("h".into());
        assert!(matches!(
            encode_response(api::FIND_COORDINATOR, 4, 9, &response),
            Err(EncodeError::Body { key: api::FIND_COORDINATOR, version: 4, .. })
        ));
        assert!(matches!(encode_response(4, 0, 9, &response), Err(EncodeError::UnknownKey(4))));
    }

    #[test]
    fn decodes_its_own_request_frames() {
        let request = HeartbeatRequest::default().with_generation_id(3);
        for version in [0, 4] {
            let mut frame =
                encode_request(version, 9, Some("peer"), &request).expect("all versions have these fields");
            assert_eq!(frame.split_to(4)[..], (frame.len() as i32).to_be_bytes());
            let head = header::parse(&mut frame).expect("our own header");
            assert_eq!((head.key, head.version, head.correlation_id), (api::HEARTBEAT, version, 9));
            assert_eq!(head.client_id.as_deref(), Some("peer"));
            assert_eq!(
                decode::<HeartbeatRequest>(head.key, version, &mut frame).expect("our own body"),
                request
            );
        }
    }
}
