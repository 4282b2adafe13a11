//! Builds one batch of dead letters from the batches of their source, without I/O.

use bytes::Bytes;
use ottla_records::{Batch, BatchBuilder, BatchError, Header, Headers, RecordView};
use ottla_share_core::delivery::{DeadLetter, DeadLetterCause};
use ottla_types::{Millis, Offset, TopicPartition};

/// The header that marks a dead letter from which parts were omitted, for example because it was too large
/// for its topic. Its value is [`VALUE`] or [`RECORD`].
const OMITTED: &str = "__dlq.ottla.omitted";

/// The dead letter lacks the record's value.
const VALUE: &str = "value";

/// The dead letter lacks the record's key, value and headers.
const RECORD: &str = "record";

/// The data that all dead letters of a batch have in common.
#[derive(Clone, Copy, Debug)]
pub(super) struct LetterContext<'a> {
    /// The partition of the records.
    pub(super) source: &'a TopicPartition,
    pub(super) group: &'a str,
    /// True if dead letters have the key and the value of their records.
    pub(super) copies_record: bool,
    /// The timestamp. As in Kafka, it is the current time and not the record's, so that retention starts
    /// again.
    pub(super) now: Millis,
}

/// Size limits of a batch in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    /// Maximum size with several dead letters. Further ones wait for the next batch.
    pub(super) several_letters_bytes: usize,
    /// Maximum size with one dead letter. Parts of a larger one are omitted.
    pub(super) single_letter_bytes: usize,
}

impl Limits {
    /// Returns the limits for the next attempt, after the leader has refused `batch` as too large. `None` if
    /// the batch cannot become smaller.
    pub(super) fn lowered_after(self, batch: &EncodedLetters) -> Option<Self> {
        let size = batch.bytes.len();
        if batch.letters > 1 {
            return Some(Self { several_letters_bytes: size / 2, ..self });
        }
        (size <= self.single_letter_bytes)
            .then_some(Self { several_letters_bytes: 0, single_letter_bytes: size - 1 })
    }
}

/// A complete batch.
#[derive(Debug)]
pub(super) struct EncodedLetters {
    pub(super) bytes: Bytes,
    /// Number of dead letters. It is 0 if all offsets were transaction markers.
    pub(super) letters: i32,
    /// The batch has all dead letters for the records before this offset.
    pub(super) end: Offset,
}

/// The parts of a record that are copied into its dead letter.
#[derive(Clone, Copy, Debug, Default)]
struct Content<'a> {
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: Headers<'a>,
    /// Value of the header [`OMITTED`].
    omitted: Option<&'static str>,
}

/// A builder for one batch of dead letters.
#[derive(Debug)]
pub(super) struct LetterBatchBuilder<'a> {
    context: LetterContext<'a>,
    limits: Limits,
    /// The ranges that still have offsets at or after `end`.
    pending: &'a [DeadLetter],
    end: Offset,
    builder: BatchBuilder,
    is_full: bool,
}

impl<'a> LetterBatchBuilder<'a> {
    /// Begins a batch. `letters` are sorted, and none has an empty range.
    pub(super) fn new(context: LetterContext<'a>, letters: &'a [DeadLetter], limits: Limits) -> Self {
        Self { context, limits, pending: letters, end: 0, builder: BatchBuilder::new(0), is_full: false }
    }

    /// Returns the offset of the next dead letter. `None` if the batch takes no more.
    pub(super) fn next_offset(&self) -> Option<Offset> {
        if self.is_full { None } else { Some(self.pending.first()?.offsets.start.max(self.end)) }
    }

    /// Adds the dead letters for the offsets below `end`, whose records the log no longer has.
    pub(super) fn add_missing(&mut self, end: Offset) {
        self.add_all(end, Content::default());
    }

    /// Adds the dead letters up to the end of the source's next batch.
    pub(super) fn add_batch(&mut self, batch: &Batch) {
        // A decompression bomb or a malformed record makes the remainder of the batch unreadable. Write those
        // dead letters without content, so that the share partition does not stall.
        if self.add_records(batch).is_err() {
            self.add_all(batch.header.next_offset(), Content { omitted: Some(RECORD), ..Content::default() });
        }
    }

    /// Adds the dead letters up to the end of `batch`. Transaction markers get none, and offsets whose
    /// records are missing get one without content.
    fn add_records(&mut self, batch: &Batch) -> Result<(), BatchError> {
        let end = batch.header.next_offset();
        self.add_missing(batch.header.base_offset);
        while batch.header.is_control()
            && let Some(marker) = self.next_offset_below(end)
        {
            self.advance_past(marker);
        }
        if self.next_offset_below(end).is_none() {
            return Ok(());
        }
        let mut records = batch.records()?;
        while self.next_offset_below(end).is_some() {
            match records.try_next()? {
                Some(record) => self.add_record(&record),
                None => self.add_missing(end),
            }
        }
        Ok(())
    }

    /// Returns the batch. As in Kafka, it is not compressed and has no producer id.
    pub(super) fn build(self) -> EncodedLetters {
        EncodedLetters { letters: self.builder.records_count(), end: self.end, bytes: self.builder.build() }
    }

    fn next_offset_below(&self, end: Offset) -> Option<Offset> {
        self.next_offset().filter(|offset| *offset < end)
    }

    fn add_all(&mut self, end: Offset, content: Content<'_>) {
        while let Some(offset) = self.next_offset_below(end) {
            self.add(offset, content);
        }
    }

    fn add_record(&mut self, record: &RecordView<'_>) {
        self.add_missing(record.offset);
        if self.next_offset() == Some(record.offset) {
            let copies = self.context.copies_record;
            let (key, value) = if copies { (record.key, record.value) } else { (None, None) };
            self.add(record.offset, Content { key, value, headers: record.headers, omitted: None });
        }
    }

    /// Adds the dead letter for the next offset, or marks the batch as full. Parts are only omitted from the
    /// first dead letter of a batch, because any later one may fit completely into the next batch.
    fn add(&mut self, offset: Offset, complete: Content<'_>) {
        let kafka_headers = self.kafka_headers(offset, &self.pending[0]);
        let now = self.context.now.0;
        let size = |content: &Content<'_>| {
            self.builder.size_with(now, content.key, content.value, headers(*content, &kafka_headers))
        };
        let content = if self.builder.is_empty() {
            let shorter = Content { value: None, omitted: Some(VALUE), ..complete };
            let fitting = [complete, shorter]
                .into_iter()
                .find(|content| size(content) <= self.limits.single_letter_bytes);
            fitting.unwrap_or(Content { omitted: Some(RECORD), ..Content::default() })
        } else if size(&complete) <= self.limits.several_letters_bytes {
            complete
        } else {
            self.is_full = true;
            return;
        };
        let headers: Vec<Header<'_>> = headers(content, &kafka_headers).collect();
        self.builder.append(now, content.key, content.value, &headers);
        self.advance_past(offset);
    }

    /// Advances past `offset`, which needs no further work.
    fn advance_past(&mut self, offset: Offset) {
        self.end = offset + 1;
        if self.pending[0].offsets.end <= self.end {
            self.pending = &self.pending[1..];
        }
    }

    /// Returns Kafka's headers, in Kafka's order.
    fn kafka_headers(&self, offset: Offset, letter: &DeadLetter) -> [(&'static str, String); 6] {
        let message = match letter.cause {
            DeadLetterCause::Rejected => "Offset rejected by client.",
            DeadLetterCause::LimitReached => "Offset delivery count exceeded the threshold.",
        };
        [
            ("__dlq.errors.topic", self.context.source.topic.to_string()),
            ("__dlq.errors.partition", self.context.source.partition.to_string()),
            ("__dlq.errors.offset", offset.to_string()),
            ("__dlq.errors.group", self.context.group.to_owned()),
            ("__dlq.errors.delivery.count", letter.delivery_count.to_string()),
            ("__dlq.errors.message", message.to_owned()),
        ]
    }
}

/// Returns all headers of a dead letter. Kafka's come last, because clients take the last header of a key.
fn headers<'a>(
    content: Content<'a>,
    kafka_headers: &'a [(&'static str, String)],
) -> impl Iterator<Item = Header<'a>> + Clone {
    let omitted = content.omitted.map(|parts| header(OMITTED, parts));
    content.headers.chain(omitted).chain(kafka_headers.iter().map(|(key, value)| header(key, value)))
}

fn header<'a>(key: &'a str, value: &'a str) -> Header<'a> {
    Header { key: key.as_bytes(), value: Some(value.as_bytes()) }
}

#[cfg(test)]
mod tests;
