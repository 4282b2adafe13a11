//! Parses the headers of a dead letter.

use ottla_records::RecordView;

/// The original record of a dead letter. All fields are untrusted, because the dead letter's producer may
/// have forged them.
#[derive(Debug, PartialEq, Eq)]
pub struct Origin<'a> {
    /// The share group that failed to process the record. Empty if the dead letter names none.
    pub group: &'a str,
    /// Topic of the record.
    pub topic: &'a str,
    /// Partition of the record.
    pub partition: i32,
    /// Offset of the record.
    pub offset: i64,
    /// The record with its original headers. `None` unless the dead letter contains a complete copy.
    pub copy: Option<RecordView<'a>>,
}

/// Maximum length of a topic name in bytes. A record that names a longer one is not a dead letter.
const MAX_TOPIC: usize = 249;

impl<'a> Origin<'a> {
    /// Returns `None` if the record is not a dead letter.
    pub fn of(letter: &RecordView<'a>) -> Option<Self> {
        // The broker appends its headers last. Only those count, not any that the original producer has set.
        let original_header_count =
            letter.headers.enumerate().filter(|(_, header)| !header.key.starts_with(b"__dlq."));
        let original_header_count = original_header_count.last().map_or(0, |(index, _)| index + 1);
        let mut added = letter.headers;
        added.by_ref().take(original_header_count).for_each(drop);
        let header = |key: &str| {
            str::from_utf8(added.filter(|header| header.key == key.as_bytes()).last()?.value?).ok()
        };
        // A dead letter contains the key and the value only if its group is configured to copy them.
        let has_content = letter.key.is_some() || letter.value.is_some();
        let is_complete = has_content && header("__dlq.ottla.omitted").is_none();
        Some(Self {
            topic: header("__dlq.errors.topic").filter(|name| name.len() <= MAX_TOPIC)?,
            partition: header("__dlq.errors.partition")?.parse().ok().filter(|index| *index >= 0)?,
            offset: header("__dlq.errors.offset")?.parse().ok().filter(|at| (0..i64::MAX).contains(at))?,
            group: header("__dlq.errors.group").filter(|id| id.len() <= i16::MAX as usize).unwrap_or(""),
            copy: is_complete
                .then(|| RecordView { headers: letter.headers.first(original_header_count), ..*letter }),
        })
    }
}
