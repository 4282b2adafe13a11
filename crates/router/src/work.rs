//! Estimates the work of a request before it is decoded (docs/adr/0029).

use bytes::Bytes;
use ottla_codec::{
    Decodable,
    guard::{self, Limits},
    header,
};
use ottla_net::WorkClass;

/// Maximum number of entries, such as topics and partitions, in a request that is served directly on a Tokio
/// worker thread.
pub(crate) const MAX_INLINE_ENTRIES: u32 = 256;
/// Maximum length in bytes of a string in such a request.
const SHORT_STRING: u32 = 1024;

/// The undecoded frame of a request whose version is supported.
#[derive(Clone, Copy)]
pub struct RawRequest<'a>(pub(crate) &'a Bytes);

impl RawRequest<'_> {
    /// Classifies a request by its number of entries. Use this only if each entry is cheap regardless of the
    /// node's state.
    pub(crate) fn work_by_entries(self, max_entries: u32) -> WorkClass {
        if self.0.len() <= max_entries as usize || self.is_small(max_entries) {
            WorkClass::Quick
        } else {
            WorkClass::Large
        }
    }

    /// Decodes the request if it is valid and has few entries. Also returns its version.
    pub(crate) fn decode_if_small<R: Decodable>(self) -> Option<(R, i16)> {
        let mut body = self.is_small(MAX_INLINE_ENTRIES).then(|| self.0.clone())?;
        let head = header::parse(&mut body).ok()?;
        Some((ottla_codec::decode(head.key, head.version, &mut body).ok()?, head.version))
    }

    /// True if the request is valid, and has few entries and only short strings. The scan stops as soon as a
    /// limit is exceeded.
    fn is_small(self, max_entries: u32) -> bool {
        let limits = Limits {
            max_elements: max_entries,
            max_numbers: max_entries,
            max_unknown_tags: max_entries,
            max_string: SHORT_STRING,
            ..Limits::KAFKA
        };
        let mut body = self.0.clone();
        header::parse(&mut body)
            .is_ok_and(|head| guard::check(head.key, head.version, &body, &limits).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        StrBytes,
        messages::{WriteTxnMarkersRequest, write_txn_markers_request::*},
    };

    use super::*;

    fn work(topics: usize, partitions: usize, name: usize) -> WorkClass {
        let topic = WritableTxnMarkerTopic::default()
            .with_name(StrBytes::from_string("t".repeat(name)).into())
            .with_partition_indexes(vec![0; partitions]);
        let marker = WritableTxnMarker::default().with_topics(vec![topic; topics]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let frame = ottla_codec::encode_request(1, 0, None, &request).expect("the version has the fields");
        RawRequest(&frame.slice(4..)).work_by_entries(MAX_INLINE_ENTRIES)
    }

    #[test]
    fn finds_large_work_when_any_kind_of_entry_is_many() {
        assert_eq!((work(1, 1, 1), work(100, 2, 249)), (WorkClass::Quick, WorkClass::Quick));
        assert_eq!([work(300, 0, 1), work(20, 20, 1), work(1, 1, 2000)], [WorkClass::Large; 3]);
    }
}
