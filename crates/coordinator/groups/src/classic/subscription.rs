//! Reads the topics of a consumer's subscription, as Kafka's coordinator does.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use ottla_codec::text;

/// Returns the topics of an encoded `ConsumerProtocolSubscription` of any version. `None` if the bytes are
/// malformed.
///
/// Layout: version (i16), topic count (i32), topics (i16 length and string), user data (i32 length and
/// bytes). Kafka reads only these fields, which all versions have, and ignores the version. Malformed UTF-8
/// in a name is replaced by U+FFFD.
pub(super) fn topics(mut bytes: Bytes) -> Option<Vec<Arc<str>>> {
    bytes.try_get_i16().ok()?;
    let topics = array(&mut bytes, string)?;
    user_data(&mut bytes).map(|_| topics)
}

/// Reads a count (i32) and that many items. The count comes from the client, so it is not used to preallocate
/// memory.
pub(crate) fn array<T>(bytes: &mut Bytes, item: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let count = usize::try_from(bytes.try_get_i32().ok()?).ok()?;
    (0..count).map(|_| item(bytes)).collect()
}

/// Reads a length (i16) and a string. Returns `None` if the string is null or truncated.
pub(crate) fn string(bytes: &mut Bytes) -> Option<Arc<str>> {
    let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    (length <= bytes.len()).then(|| text::read(bytes.split_to(length)).as_str().into())
}

/// Reads a length (i32) and bytes. A negative length stands for no bytes.
pub(crate) fn user_data(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or(0);
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_topics_in_all_versions() {
        let version_3 = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0";
        assert_eq!(topics(Bytes::from_static(version_3)), Some(vec!["a".into(), "bc".into()]));
        let unknown_version = b"\xff\xff\0\0\0\x01\0\x01a\0\0\0\x01x";
        assert_eq!(topics(Bytes::from_static(unknown_version)), Some(vec!["a".into()]));
    }

    #[test]
    fn replaces_malformed_text_in_topic_names() {
        let bytes = b"\0\0\0\0\0\x02\0\x02a\xff\0\x01b\xff\xff\xff\xff";
        assert_eq!(topics(Bytes::from_static(bytes)), Some(vec!["a\u{fffd}".into(), "b".into()]));
    }

    #[test]
    fn returns_none_when_bytes_are_malformed() {
        let whole = b"\0\0\0\0\0\x02\0\x01a\0\x02bc\0\0\0\x01x";
        for cut in 0..whole.len() {
            assert_eq!(topics(Bytes::from_static(&whole[..cut])), None, "cut at {cut}");
        }
        assert_eq!(topics(Bytes::from_static(b"\0\0\x7f\xff\xff\xff\0\0")), None);
        assert_eq!(topics(Bytes::from_static(b"\0\0\xff\xff\xff\xff\xff\xff\xff\xff")), None);
    }
}
