//! The headers of a dead letter.

use ottla_records::RecordView;

/// The record that a dead letter stands for. Its producer may have forged all of this.
#[derive(Debug, PartialEq, Eq)]
pub struct Origin<'a> {
    /// The share group that has given up. Empty if the dead letter names none.
    pub group: &'a str,
    /// Topic of the record.
    pub topic: &'a str,
    /// Partition of the record.
    pub partition: i32,
    /// Offset of the record.
    pub offset: i64,
    /// The record with its own headers. `None` unless the dead letter has a whole copy.
    pub copy: Option<RecordView<'a>>,
}

/// Maximum length of a topic's name in bytes. A record with a longer one is no dead letter.
const MAX_TOPIC: usize = 249;

impl<'a> Origin<'a> {
    /// Returns `None` if the record is no dead letter.
    pub fn of(letter: &RecordView<'a>) -> Option<Self> {
        // The broker's headers come last, so those of the job's producer never count.
        let own = letter.headers.enumerate().filter(|(_, header)| !header.key.starts_with(b"__dlq."));
        let own = own.last().map_or(0, |(index, _)| index + 1);
        let mut added = letter.headers;
        added.by_ref().take(own).for_each(drop);
        let header = |key: &str| {
            str::from_utf8(added.filter(|header| header.key == key.as_bytes()).last()?.value?).ok()
        };
        // A dead letter has the key and the value only if its group copies them.
        let has_content = letter.key.is_some() || letter.value.is_some();
        let is_whole = has_content && header("__dlq.ottla.omitted").is_none();
        Some(Self {
            topic: header("__dlq.errors.topic").filter(|name| name.len() <= MAX_TOPIC)?,
            partition: header("__dlq.errors.partition")?.parse().ok().filter(|index| *index >= 0)?,
            offset: header("__dlq.errors.offset")?.parse().ok().filter(|at| (0..i64::MAX).contains(at))?,
            group: header("__dlq.errors.group").filter(|id| id.len() <= i16::MAX as usize).unwrap_or(""),
            copy: is_whole.then(|| RecordView { headers: letter.headers.first(own), ..*letter }),
        })
    }
}
