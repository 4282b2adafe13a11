//! Exports the records of a list as JSON Lines.

use std::io::{self, Cursor, Write};

use ottla_record_text::write_contents;
use serde_json::json;

use super::records::{readers, select_offsets, select_partitions, write_cursor};
use crate::{
    records::{DecodedRecord, Decoder, MAX_WINDOW_BYTES, ScannedRecord, TransactionOutcome, filter_of},
    request::{PageError, Reply, Request, Result},
};

/// Time in milliseconds after which the file is sent with the records collected so far.
const EXPORT_MS: i64 = 10_000;

/// Returns the maximum bytes of records in a file, chosen so that the largest value fits when encoded in
/// Base64.
pub(crate) fn file_limit(record_limit: usize) -> usize {
    record_limit / 2 * 3
}

/// Exports the selected records, partition by partition, until the file is full or the time is up. If records
/// remain, the last line links to the next file. The name of a file that may lack records ends in
/// `-incomplete`.
pub(crate) async fn file(request: &Request) -> Result<Reply> {
    let filter = filter_of(request)?;
    let decoder = Decoder::of(request);
    let partitions = select_partitions(request, decoder.as_ref()).await?;
    if let Some(partition) = partitions.unreachable().next() {
        let text = format!("No leader answers for partition {partition}. Export another one, or try again.");
        return Err(PageError::busy(text));
    }
    let clock = &request.shared.dependencies.clock;
    let end = clock.ticks().plus(EXPORT_MS);
    let has_time =
        || clock.ticks() < end && !decoder.as_ref().is_some_and(|it| it.registry.is_short_of_time());
    let mut file = File::new(file_limit(request.shared.memory.record_limit));
    let mut left = Vec::new();
    // `false` reads forward, from the oldest record.
    for reader in readers(&partitions, select_offsets(request, &partitions).await?, false) {
        let partition = reader.source.partition;
        let mut offsets = reader.remaining_offsets();
        while !offsets.is_empty() && !file.is_full && has_time() {
            let mut bytes = 0;
            let mut add = |item: &ScannedRecord<'_>| {
                let decoded = DecodedRecord::of(decoder.as_ref(), item.record);
                bytes += item.bytes + decoded.bytes;
                if item.record.is_none_or(|record| filter.matches(&record, &decoded.json)) {
                    file.add(partition, item, &decoded);
                }
                !file.is_full && bytes < MAX_WINDOW_BYTES
            };
            // If the file is full, the last record was visited but not written, so the next file begins with
            // it.
            offsets.start = reader.source.each(offsets.clone(), &mut add).await? - i64::from(file.is_full);
        }
        left.extend((!offsets.is_empty()).then_some((partition, offsets)));
    }
    // A search may have missed a record that could not be decoded.
    let may_miss = !filter.matches_everything() && !Decoder::decode_errors(decoder.as_ref()).await.is_empty();
    let is_complete = left.is_empty() && !file.has_omissions && !may_miss;
    let mut bytes = file.finish();
    let name = format!("{}{}.jsonl", request.text("topic"), if is_complete { "" } else { "-incomplete" });
    if !left.is_empty() {
        let next = request.url_with(&[("cursor", &write_cursor(left.into_iter()))]);
        let line = format!("{}\n", json!({ "next": format!("{}{next}", request.shared.prefix) }));
        bytes.reserve_exact(line.len());
        bytes.extend_from_slice(line.as_bytes());
    }
    Ok(Reply::File { name, bytes })
}

/// The lines of the export, in a buffer of fixed size.
struct File {
    out: Cursor<Box<[u8]>>,
    /// True if the last record did not fit and must go into the next file.
    is_full: bool,
    /// True if the contents of a record were omitted because it is too large.
    has_omissions: bool,
}

impl File {
    fn new(limit: usize) -> Self {
        Self { out: Cursor::new(vec![0; limit].into()), is_full: false, has_omissions: false }
    }

    /// Appends a record's line, or marks the file as full if it does not fit. A record that does not even fit
    /// into an empty file is written without its contents, so that the export can continue after it.
    fn add(&mut self, partition: i32, item: &ScannedRecord<'_>, decoded: &DecodedRecord) {
        let start = self.out.position();
        self.has_omissions |= item.record.is_none();
        if line(&mut self.out, partition, item, decoded).is_err() {
            self.out.set_position(start);
            self.has_omissions |= start == 0;
            self.is_full = start > 0
                || line(&mut self.out, partition, &ScannedRecord { record: None, ..*item }, decoded).is_err();
        }
    }

    fn finish(self) -> Vec<u8> {
        let length = self.out.position() as usize;
        let mut bytes = self.out.into_inner().into_vec();
        bytes.truncate(length);
        bytes
    }
}

fn line(
    out: &mut dyn Write,
    partition: i32,
    item: &ScannedRecord<'_>,
    decoded: &DecodedRecord,
) -> io::Result<()> {
    write!(out, r#"{{"partition":{partition},"offset":{},"timestamp":{},"#, item.offset, item.timestamp)?;
    match item.outcome {
        TransactionOutcome::Committed => {}
        TransactionOutcome::Aborted => write!(out, r#""transaction":"aborted","#)?,
        TransactionOutcome::Undecided => write!(out, r#""transaction":"undecided","#)?,
    }
    match &item.record {
        Some(record) => write_contents(out, record, &decoded.json),
        None => writeln!(out, r#""omitted":"too large"}}"#),
    }
}
