//! Prints the batches and records of a log segment or of a metadata snapshot.

use std::io::Write;

use anyhow::{Context, Result};
use ottla_codec::persisted::{
    control::{ControlType, decode_marker},
    json,
};
use ottla_records::{Batch, BatchHeader, RecordView, TimestampType};

use super::{
    Settings, java_optional,
    legacy::Message,
    problems::Problems,
    segment::{Entry, Segment},
};

/// The start of a record's line.
const INDENT: &str = "|";

/// Prints a file. `path` names it in error messages, and `absolute` in the list of problems at the end.
pub(super) fn dump(
    path: &str,
    absolute: &str,
    settings: &Settings,
    problems: &mut Problems,
    out: &mut dyn Write,
) -> Result<()> {
    let segment = Segment::open(path)?;
    let end = settings.max_bytes.map_or(segment.size(), |limit| limit.min(segment.size()));
    let mut printer = RecordPrinter { settings, problems, file: absolute, last_offset: -1, out };
    let mut position = 0;
    while let Some(entry) = segment.entry(position, end)? {
        match &entry {
            Entry::Batch(batch) => {
                batch_line(batch, position, printer.out)?;
                if settings.deep {
                    printer.print_batch(batch).with_context(|| format!("{path}, position {position}"))?;
                }
            }
            Entry::Legacy(message) => {
                message_line(message, position, printer.out)?;
                if settings.deep {
                    printer.print_message(message).with_context(|| format!("{path}, position {position}"))?;
                }
            }
        }
        position += entry.size();
    }
    if position < end && settings.max_bytes.is_none() {
        let name = path.rsplit('/').next().unwrap_or(path);
        writeln!(out, "Found {} invalid bytes at the end of {name}", end - position)?;
    }
    Ok(())
}

fn batch_line(batch: &Batch, position: u64, out: &mut dyn Write) -> Result<()> {
    let header = &batch.header;
    let BatchHeader { base_offset, base_sequence, producer_id, producer_epoch, .. } = header;
    let BatchHeader { records_count, partition_leader_epoch, max_timestamp, crc, .. } = header;
    let codec = header.compression()?;
    writeln!(
        out,
        "baseOffset: {base_offset} lastOffset: {} count: {records_count} baseSequence: {base_sequence} \
         lastSequence: {} producerId: {producer_id} producerEpoch: {producer_epoch} \
         partitionLeaderEpoch: {partition_leader_epoch} isTransactional: {} isControl: {} \
         deleteHorizonMs: {} position: {position} {}: {max_timestamp} size: {} magic: 2 \
         compresscodec: {codec} crc: {crc} isvalid: {}",
        header.last_offset(),
        header.last_sequence(),
        header.is_transactional(),
        header.is_control(),
        java_optional(header.delete_horizon()),
        timestamp_name(Some(header.timestamp_type())),
        batch.bytes.len(),
        batch.verify_crc().is_ok(),
    )?;
    Ok(())
}

fn message_line(message: &Message, position: u64, out: &mut dyn Write) -> Result<()> {
    let Message { offset, timestamp, magic, crc, .. } = message;
    let kind = timestamp_name(message.timestamp_type());
    let codec = message.codec().context("the compression type does not exist")?;
    let size = message.size();
    let valid = message.is_valid();
    writeln!(
        out,
        "offset: {offset} position: {position} {kind}: {timestamp} size: {size} magic: {magic} \
         compresscodec: {codec} crc: {crc} isvalid: {valid}"
    )?;
    Ok(())
}

const fn timestamp_name(kind: Option<TimestampType>) -> &'static str {
    match kind {
        None => "NoTimestampType",
        Some(TimestampType::CreateTime) => "CreateTime",
        Some(TimestampType::LogAppendTime) => "LogAppendTime",
    }
}

/// Prints the records of a file.
struct RecordPrinter<'a> {
    settings: &'a Settings,
    problems: &'a mut Problems,
    file: &'a str,
    last_offset: i64,
    out: &'a mut dyn Write,
}

impl RecordPrinter<'_> {
    fn print_batch(&mut self, batch: &Batch) -> Result<()> {
        let header = &batch.header;
        let mut records = batch.records()?;
        while let Some(record) = records.try_next()? {
            self.check_for_gap(record.offset);
            if !self.settings.skip_metadata {
                self.print_metadata(header, &record)?;
            }
            if !header.is_control() {
                self.print_contents(record.offset, record.key, record.value)?;
            }
            writeln!(self.out)?;
        }
        Ok(())
    }

    fn print_message(&mut self, message: &Message) -> Result<()> {
        let kind = timestamp_name(message.timestamp_type());
        for record in message.records()? {
            let Message { offset, timestamp, crc, .. } = record;
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            self.check_for_gap(offset);
            if !self.settings.skip_metadata {
                let key_size = size(key);
                let value_size = size(value);
                let valid = record.is_valid();
                write!(
                    self.out,
                    "{INDENT} offset: {offset} {kind}: {timestamp} keySize: {key_size} valueSize: {value_size} \
                     isValid: {valid} crc: {crc}"
                )?;
            }
            self.print_contents(offset, key, value)?;
            writeln!(self.out)?;
        }
        Ok(())
    }

    /// Records a gap if `offset` does not directly follow the previous offset.
    fn check_for_gap(&mut self, offset: i64) {
        if offset != self.last_offset.wrapping_add(1) {
            self.problems.gaps.of(self.file).insert(self.last_offset, offset);
        }
        self.last_offset = offset;
    }

    /// Prints a record's offset, timestamp, sizes, sequence number and header keys, and the contents of a
    /// control record.
    fn print_metadata(&mut self, header: &BatchHeader, record: &RecordView<'_>) -> Result<()> {
        let RecordView { offset, timestamp, key, value, headers, .. } = *record;
        let kind = timestamp_name(Some(header.timestamp_type()));
        let key_size = size(key);
        let value_size = size(value);
        let sequence = sequence(header, offset);
        write!(
            self.out,
            "{INDENT} offset: {offset} {kind}: {timestamp} keySize: {key_size} valueSize: {value_size} \
             sequence: {sequence} headerKeys: ["
        )?;
        for (index, header) in headers.enumerate() {
            let comma = if index > 0 { "," } else { "" };
            write!(self.out, "{comma}{}", String::from_utf8_lossy(header.key))?;
        }
        write!(self.out, "]")?;
        if header.is_control() { self.print_control(record) } else { Ok(()) }
    }

    /// Prints a record of a control batch. Unknown types are only named.
    fn print_control(&mut self, record: &RecordView<'_>) -> Result<()> {
        let key = record.key.unwrap_or_default();
        let value = record.value.unwrap_or_default();
        let Some(kind) = ControlType::from_key(key)? else {
            let number = i16::from_be_bytes([key[2], key[3]]);
            write!(self.out, " controlType: UNKNOWN({number})")?;
            return Ok(());
        };
        let title = match kind {
            ControlType::Abort | ControlType::Commit => {
                let name = if kind == ControlType::Commit { "COMMIT" } else { "ABORT" };
                let epoch = decode_marker(value)?.coordinator_epoch;
                write!(self.out, " endTxnMarker: {name} coordinatorEpoch: {epoch}")?;
                return Ok(());
            }
            ControlType::LeaderChange => "LeaderChange:",
            ControlType::SnapshotHeader => "SnapshotHeader",
            ControlType::SnapshotFooter => "SnapshotFooter",
            ControlType::KRaftVersion => "KRaftVersion",
            ControlType::KRaftVoters => "KRaftVoters",
        };
        write!(self.out, " {title} {}", json::read_control(kind, &value.to_vec().into())?)?;
        Ok(())
    }

    /// Prints the key and the value, if the options select a decoder.
    fn print_contents(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<()> {
        let Some(decoder) = self.settings.decoder else { return Ok(()) };
        let mut prefix = if self.settings.skip_metadata { "| " } else { " " };
        let (key, value) = decoder.print(offset, key, value)?;
        if let Some(key) = key {
            write!(self.out, "{prefix}key: {key}")?;
            prefix = " ";
        }
        if let Some(value) = value {
            write!(self.out, "{prefix}payload: {value}")?;
        }
        Ok(())
    }
}

/// Returns the size of a key or value, or -1 if there is none.
fn size(field: Option<&[u8]>) -> i64 {
    field.map_or(-1, |field| field.len() as i64)
}

/// Returns the sequence number of the record at `offset`, or -1 if the producer has no id. Sequence numbers
/// wrap around to 0 after `i32::MAX`.
fn sequence(header: &BatchHeader, offset: i64) -> i64 {
    if header.base_sequence < 0 {
        return -1;
    }
    let sum = i64::from(header.base_sequence) + offset.wrapping_sub(header.base_offset);
    if sum > i64::from(i32::MAX) { sum - i64::from(i32::MAX) - 1 } else { sum }
}
