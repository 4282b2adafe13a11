//! Request headers: API key, version, correlation id, client id.
//!
//! A header must be readable even if its version is unknown. An ApiVersions request of an unknown version
//! gets a response, not a closed connection (KIP-511). [`peek`] therefore reads only the eight bytes that
//! every header starts with. [`parse`] reads the whole header of a known version.

use bytes::{Buf, Bytes};

use crate::guard::{self, Limits};
use crate::{DecodeError, StrBytes, api, text};

/// The header of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedRequestHeader {
    /// The API key.
    pub key: i16,
    /// The version of the body.
    pub version: i16,
    /// An id that the response repeats.
    pub correlation_id: i32,
    /// The name that the client gives itself, which may be null or empty. Malformed UTF-8 is replaced by
    /// U+FFFD.
    pub client_id: Option<StrBytes>,
}

/// Reads `(key, version, correlation id)` from the start of a frame, without its 4-byte length.
///
/// # Errors
/// Returns an error if the frame has fewer than eight bytes.
pub fn peek(frame: &[u8]) -> Result<(i16, i16, i32), DecodeError> {
    let Some(head) = frame.first_chunk::<8>() else {
        return Err(DecodeError::Head("shorter than eight bytes"));
    };
    let [k0, k1, v0, v1, c0, c1, c2, c3] = *head;
    Ok((i16::from_be_bytes([k0, k1]), i16::from_be_bytes([v0, v1]), i32::from_be_bytes([c0, c1, c2, c3])))
}

/// Reads the client id from the start of a frame, whatever its key and version. `None` if it is null.
///
/// # Errors
/// Returns an error if the frame ends before the client id does.
pub fn peek_client_id(frame: &Bytes) -> Result<Option<StrBytes>, DecodeError> {
    peek(frame)?;
    client_id(&mut frame.slice(8..))
}

/// Removes the header from a frame, which starts after its 4-byte length. The body remains.
///
/// In both header versions the client id is a string with a 2-byte length. In version 2 (flexible APIs) a tag
/// section follows, which is skipped.
///
/// # Errors
/// Returns an error if the key or version is unknown, or the header is truncated or malformed.
pub fn parse(frame: &mut Bytes) -> Result<ParsedRequestHeader, DecodeError> {
    let (key, version, correlation_id) = peek(frame)?;
    let api = api::by_key(key).ok_or(DecodeError::UnknownKey(key))?;
    if !api.has(version) {
        return Err(DecodeError::UnsupportedVersion { key, version });
    }
    frame.advance(8);
    let client_id = client_id(frame)?;
    if api.request_header_version(version) >= 2 {
        let len = guard::tag_section_len(frame, &Limits::KAFKA)?;
        frame.advance(len);
    }
    Ok(ParsedRequestHeader { key, version, correlation_id, client_id })
}

fn client_id(frame: &mut Bytes) -> Result<Option<StrBytes>, DecodeError> {
    let len = frame.try_get_i16().map_err(|_| DecodeError::Head("truncated before the client id"))?;
    match usize::try_from(len) {
        // In Kafka, every negative length is null.
        Err(_) => Ok(None),
        Ok(len) if len > frame.remaining() => Err(DecodeError::Head("truncated in the client id")),
        Ok(len) => Ok(Some(text::read(frame.split_to(len)))),
    }
}

/// Removes the header from a response frame, which starts after its 4-byte length. Returns the correlation
/// id.
///
/// # Errors
/// Returns an error if the key is unknown, or the header is truncated or malformed.
pub fn parse_response(key: i16, version: i16, frame: &mut Bytes) -> Result<i32, DecodeError> {
    let header = api::response_header_version(key, version).ok_or(DecodeError::UnknownKey(key))?;
    let correlation_id =
        frame.try_get_i32().map_err(|_| DecodeError::Head("truncated before the correlation id"))?;
    if header >= 1 {
        let len = guard::tag_section_len(frame, &Limits::KAFKA)?;
        frame.advance(len);
    }
    Ok(correlation_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(key: i16, version: i16, rest: &[u8]) -> Bytes {
        [&key.to_be_bytes()[..], &version.to_be_bytes(), &7_i32.to_be_bytes(), rest].concat().into()
    }

    #[test]
    fn skips_the_tag_section_of_flexible_headers() {
        let mut plain = frame(api::METADATA, 8, &[0, 2, b'm', b'e', 9]);
        let head = parse(&mut plain).expect("a valid header");
        assert_eq!((head.key, head.version, head.correlation_id), (api::METADATA, 8, 7));
        assert_eq!(head.client_id.as_deref(), Some("me"));
        assert_eq!(plain[..], [9]);

        let mut flexible = frame(api::METADATA, 9, &[0, 2, b'm', b'e', 1, 5, 2, 0xaa, 0xbb, 9]);
        assert_eq!(parse(&mut flexible).expect("a valid header").client_id.as_deref(), Some("me"));
        assert_eq!(flexible[..], [9]);
    }

    #[test]
    fn accepts_null_and_empty_client_ids() {
        assert_eq!(parse(&mut frame(api::METADATA, 1, &[0xff, 0xff])).expect("null").client_id, None);
        let empty = parse(&mut frame(api::METADATA, 1, &[0, 0])).expect("empty").client_id;
        assert_eq!(empty.as_deref(), Some(""));
    }

    #[test]
    fn serves_client_ids_that_are_not_utf_8() {
        for version in [1, 12] {
            let mut latin_1 = frame(api::METADATA, version, b"\0\x06M\xfcller\0rest");
            let client_id = parse(&mut latin_1).expect("Kafka accepts it").client_id;
            assert_eq!(client_id.as_deref(), Some("M\u{fffd}ller"));
        }
        // Kafka treats every negative length as null.
        assert_eq!(
            parse(&mut frame(api::METADATA, 1, &[0x80, 0])).expect("Kafka accepts it").client_id,
            None
        );
    }

    #[test]
    fn peeks_at_headers_of_unknown_versions() {
        let mut unknown = frame(api::API_VERSIONS, 99, &[]);
        assert_eq!(peek(&unknown).expect("eight bytes"), (api::API_VERSIONS, 99, 7));
        assert!(matches!(
            parse(&mut unknown),
            Err(DecodeError::UnsupportedVersion { key: api::API_VERSIONS, version: 99 })
        ));
        assert!(matches!(parse(&mut frame(4, 0, &[0, 0])), Err(DecodeError::UnknownKey(4))));
    }

    #[test]
    fn refuses_malformed_headers() {
        assert!(matches!(peek(&[0; 7]), Err(DecodeError::Head(_))));
        for rest in [&[][..], &[0], &[0, 3, b'a'], &[0x7f, 0xff]] {
            let result = parse(&mut frame(api::METADATA, 1, rest));
            assert!(matches!(result, Err(DecodeError::Head(_))), "{rest:?}: {result:?}");
        }
        for tags in [&[][..], &[1], &[1, 0], &[1, 0, 5, 1], &[0xff, 0xff, 0xff, 0xff, 0x0f], &[0x80; 6]] {
            let result = parse(&mut frame(api::METADATA, 9, &[&[0xff, 0xff][..], tags].concat()));
            assert!(matches!(result, Err(DecodeError::Guard(_))), "{tags:?}: {result:?}");
        }
    }
}
