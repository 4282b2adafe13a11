//! Names of a segment's three objects.

use ottla_codec::get_varint;
use ottla_types::{Offset, TopicId, TopicPartitionId, show_id};

use crate::{FormatError, RemoteSegment, SegmentId, require};

/// Suffix of a manifest's name.
const MANIFEST: &str = ".rsm-manifest";
/// Number of digits of the base offset in a name.
const OFFSET_DIGITS: usize = 20;
/// Length of a topic id in a name.
const ID_CHARACTERS: usize = 22;
/// Tag of the key prefix in the plug-in's custom metadata.
const PREFIX_TAG: u32 = 1;
/// Tag of the name between prefix and suffix in the plug-in's custom metadata.
const KEY_TAG: u32 = 2;

/// Names of the objects of a segment, below the bucket's prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectNames {
    /// The batches.
    pub log: String,
    /// The indexes.
    pub indexes: String,
    /// The manifest, which is written last and deleted first.
    pub manifest: String,
}

impl ObjectNames {
    /// Returns the names of a segment's objects. They begin with `prefix`, unless [`RemoteSegment::custom`]
    /// overrides it.
    ///
    /// # Errors
    /// If the custom metadata is malformed, or names an object outside of the bucket.
    pub fn for_segment(prefix: &str, segment: &RemoteSegment) -> Result<Self, FormatError> {
        let custom = CustomNames::parse(segment.custom.as_deref().unwrap_or_default()).ok_or_else(|| {
            FormatError("the segment's custom metadata is not from Aiven's plug-in".to_owned())
        })?;
        let key = custom.key.map_or_else(|| usual_key(segment), str::to_owned);
        let stem = format!("{}{key}", custom.prefix.unwrap_or(prefix));
        // Validate only the part that comes from the segment's metadata, because the configured prefix is
        // trusted.
        let foreign = if custom.prefix.is_some() { &stem } else { &key };
        let is_inside = foreign.split('/').all(|part| !matches!(part, "" | "." | ".."));
        require(
            is_inside && !foreign.contains(char::is_control),
            "the segment's metadata names an object outside of the bucket",
        )?;
        Ok(Self::with_stem(&stem))
    }

    /// Returns the names that differ from `stem` only by their suffixes.
    pub(crate) fn with_stem(stem: &str) -> Self {
        Self {
            log: format!("{stem}.log"),
            indexes: format!("{stem}.indexes"),
            manifest: format!("{stem}{MANIFEST}"),
        }
    }

    /// Returns the name of the empty object that marks the segment as deleted, during the grace period.
    pub fn marker(&self) -> String {
        format!("{}{}", self.manifest.trim_end_matches(MANIFEST), crate::scan::MARKER)
    }

    /// Returns the name of the object with the log start offset, which exists only if that has been within
    /// the segment.
    pub fn log_start(&self) -> String {
        format!("{}.log-start", self.manifest.trim_end_matches(MANIFEST))
    }

    /// Returns the names of all objects that a segment can have. The manifest comes first, because a restore
    /// takes it as proof that the other objects exist.
    pub fn in_deletion_order(self) -> [String; 5] {
        let [log_start, marker] = [self.log_start(), self.marker()];
        [self.manifest, self.indexes, self.log, log_start, marker]
    }

    /// Like [`Self::for_segment`], but also checks that the objects belong to the segment. Clients can write
    /// the custom metadata, and must not be able to make a broker delete arbitrary objects.
    ///
    /// # Errors
    /// As [`Self::for_segment`]. Also if the names lack the topic's id, or lack both `prefix` and the
    /// segment's id.
    pub fn for_deletion(prefix: &str, segment: &RemoteSegment) -> Result<Self, FormatError> {
        let names = Self::for_segment(prefix, segment)?;
        let is_near = names.log.starts_with(prefix) || names.log.contains(&show_id(segment.id.0));
        let is_own = is_near && names.log.contains(&segment.partition.topic.to_string());
        require(is_own, "the segment's metadata names a foreign object")?;
        Ok(names)
    }
}

/// Returns the name prefix of a topic's objects, with a trailing slash.
pub fn topic_prefix(prefix: &str, topic: &str, id: TopicId) -> String {
    format!("{prefix}{topic}-{id}/")
}

/// Returns the name prefix of all backups of compacted topics, with a trailing slash.
pub fn all_compacted_prefix(prefix: &str) -> String {
    format!("{prefix}ottla-logs/")
}

/// Returns the name prefix of one compacted topic's backup, with a trailing slash.
pub fn compacted_prefix(prefix: &str, id: TopicId) -> String {
    format!("{}{id}/", all_compacted_prefix(prefix))
}

/// Returns the directory of a partition, and the name after which a listing must start to find the segments
/// from `base` on.
pub fn segments_from(prefix: &str, topic: &str, id: TopicPartitionId, base: Offset) -> (String, String) {
    let directory = format!("{}{}/", topic_prefix(prefix, topic, id.topic), id.partition);
    let first = format!("{directory}{base:0OFFSET_DIGITS$}");
    (directory, first)
}

/// Returns the partition, base offset and id of the segment with this manifest. `None` for other objects.
pub fn parse_manifest_name(name: &str) -> Option<(i32, Offset, SegmentId)> {
    let mut parts = name.strip_suffix(MANIFEST)?.rsplit('/');
    let (base, id) = parts.next()?.split_once('-')?;
    let partition = parts.next()?;
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if base.len() != OFFSET_DIGITS || !is_number(base) || !is_number(partition) {
        return None;
    }
    Some((partition.parse().ok()?, base.parse().ok()?, parse_segment_id(id)?))
}

/// Returns the topic's name and id in a result of [`topic_prefix`]. `None` for other directories.
pub fn parse_topic_prefix<'a>(prefix: &str, directory: &'a str) -> Option<(&'a str, TopicId)> {
    let both = directory.strip_prefix(prefix)?.strip_suffix('/')?;
    let (name, id) = both.split_at_checked(both.len().checked_sub(ID_CHARACTERS)?)?;
    Some((name.strip_suffix('-')?, id.parse().ok()?))
}

/// Parses a segment id. It has the same text form as a topic id.
pub(crate) fn parse_segment_id(text: &str) -> Option<SegmentId> {
    text.parse::<TopicId>().ok().map(|id| SegmentId(id.0))
}

/// Returns the part of a segment's names between the prefix and the suffix.
fn usual_key(segment: &RemoteSegment) -> String {
    let topic = topic_prefix("", &segment.topic, segment.partition.topic);
    let partition = segment.partition.partition;
    let base = segment.offsets.start;
    let id = show_id(segment.id.0);
    format!("{topic}{partition}/{base:0OFFSET_DIGITS$}-{id}")
}

/// The names in the plug-in's custom metadata (`custom.metadata.fields.include`).
#[derive(Default)]
struct CustomNames<'a> {
    prefix: Option<&'a str>,
    key: Option<&'a str>,
}

impl<'a> CustomNames<'a> {
    /// Parses a section of tagged fields (KIP-482), or no bytes at all. `None` if they are malformed.
    fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let mut names = Self::default();
        let count = if bytes.is_empty() { 0 } else { get_varint(&mut bytes)? };
        for _ in 0..count {
            let tag = get_varint(&mut bytes)?;
            let size = get_varint(&mut bytes)?;
            let field = bytes.split_off(..size as usize)?;
            match tag {
                PREFIX_TAG => names.prefix = Some(compact_string(field)?),
                KEY_TAG => names.key = Some(compact_string(field)?),
                _ => {}
            }
        }
        bytes.is_empty().then_some(names)
    }
}

fn compact_string(mut field: &[u8]) -> Option<&str> {
    let length = get_varint(&mut field)?.checked_sub(1)?;
    str::from_utf8(field).ok().filter(|text| text.len() == length as usize)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::samples;

    /// The plug-in 1.0.0 returned this name.
    const NAME: &str =
        "pre/orders-ASNFZ4mrze_-3LqYdlQyEQ/7/00000000000000000100--_AAAAAAAAGAAAAAAAAA_w.rsm-manifest";

    fn log_name(custom: &[u8]) -> Result<String, FormatError> {
        let segment = RemoteSegment { custom: Some(Bytes::copy_from_slice(custom)), ..samples::segment() };
        ObjectNames::for_segment("pre/", &segment).map(|names| names.log)
    }

    fn field(tag: u8, text: &str) -> Vec<u8> {
        let length = text.len() as u8 + 1;
        [&[1, tag, length, length], text.as_bytes()].concat()
    }

    #[test]
    fn names_objects_as_the_plug_in() {
        let segment = samples::segment();
        let names = ObjectNames::for_segment("pre/", &segment).expect("no custom bytes");
        assert_eq!(names.manifest, NAME);
        assert_eq!(names.log, NAME.replace("rsm-manifest", "log"));
        assert_eq!(names.indexes, NAME.replace("rsm-manifest", "indexes"));
        assert_eq!(topic_prefix("pre/", "orders", segment.partition.topic), NAME[..34]);
    }

    #[test]
    fn parses_only_names_of_manifests() {
        assert_eq!(parse_manifest_name(NAME), Some((7, 100, samples::segment().id)));
        for (from, to) in [("rsm-manifest", "log"), ("/7/", "/+7/"), ("/000", "/00"), ("_w.", ".")] {
            assert_eq!(parse_manifest_name(&NAME.replace(from, to)), None, "{to}");
        }
    }

    #[test]
    fn takes_names_from_custom_bytes() {
        assert_eq!(log_name(samples::CUSTOM), Ok("old/x/y.log".to_owned()));
        assert_eq!(log_name(&field(2, "x")), Ok("pre/x.log".to_owned()));
        let usual = NAME.replace("rsm-manifest", "log");
        assert_eq!(log_name(&field(1, "")), Ok(usual.replace("pre/", "")));
        assert_eq!(log_name(&[]), Ok(usual));
    }

    #[test]
    fn refuses_names_when_they_leave_the_bucket() {
        for (tag, text) in [(1, "../"), (1, "/etc/"), (2, "a/../../b"), (2, ""), (2, "a\0")] {
            assert!(log_name(&field(tag, text)).is_err(), "{text}");
        }
        assert!(log_name(&samples::CUSTOM[..10]).is_err());
    }

    #[test]
    fn refuses_deletion_when_names_are_foreign() {
        let may_delete = |prefix: &str, key: &str| {
            let custom = [&[2][..], &field(1, prefix)[1..], &field(2, key)[1..]].concat();
            let segment = RemoteSegment { custom: Some(Bytes::from(custom)), ..samples::segment() };
            assert!(ObjectNames::for_segment("pre/", &segment).is_ok());
            ObjectNames::for_deletion("pre/", &segment).is_ok()
        };
        let usual = usual_key(&samples::segment());
        let (topic, rest) = usual.split_once('/').expect("a slash");
        assert!(may_delete("pre/", &usual) && may_delete("old/", &usual) && may_delete("pre/", topic));
        assert!(!may_delete("pre/", rest) && !may_delete("old/", topic));
    }

    proptest! {
        #[test]
        fn stays_in_the_bucket_with_any_custom_bytes(at in 0..samples::CUSTOM.len(), byte: u8) {
            let mut custom = samples::CUSTOM.to_vec();
            custom[at] = byte;
            if let Ok(name) = log_name(&custom) {
                prop_assert!(!name.starts_with('/') && !name.contains("/./") && !name.contains("//"));
            }
        }
    }
}
