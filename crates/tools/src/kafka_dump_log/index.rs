//! Prints and checks offset indexes and time indexes for `kafka-dump-log`.
//!
//! An entry of an offset index has 8 bytes: an offset relative to the segment's base offset, and a position
//! in the log file, with 4 bytes each. An entry of a time index has 12 bytes: a timestamp of 8 bytes, and a
//! relative offset. An index of an active segment may end with zeros, because Kafka reserves its space in
//! advance.
//!
//! Each entry is compared with the log segment of the same name: its offset must be the last offset of a
//! batch, and its timestamp must be the largest in that batch. Mismatches are collected in [`Problems`],
//! which the tool prints at the end. With `--index-sanity-check`, only the file's length and its first and
//! last entries are checked.

use std::{fs, io::Write};

use anyhow::{Context, Result, bail};

use super::{
    Settings,
    problems::Problems,
    segment::{Entry, Segment},
};
use crate::Exception;

/// The path of an index file, from which the paths of the segment's other files are derived.
pub(super) struct IndexPaths<'a> {
    /// The path as the user wrote it.
    pub(super) path: &'a str,
    /// The absolute path.
    pub(super) absolute: &'a str,
    /// The offset in the file's name.
    pub(super) base: i64,
}

impl IndexPaths<'_> {
    /// Returns the path of the file with another extension.
    fn with_extension(&self, extension: &str) -> String {
        let directory = self.absolute.rsplit_once('/').map_or("", |(directory, _)| directory);
        let name = self.absolute[directory.len()..].trim_start_matches('/');
        format!("{directory}/{}.{extension}", name.split('.').next().unwrap_or(name))
    }
}

/// The entries of an index file, with `N` bytes each.
struct Entries<const N: usize>(Vec<u8>);

impl<const N: usize> Entries<N> {
    fn read(path: &str) -> Result<Self> {
        fs::read(path).map(Self).with_context(|| path.to_owned())
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = &[u8; N]> + ExactSizeIterator {
        self.0.as_chunks::<N>().0.iter()
    }

    fn has_extra_bytes(&self) -> bool {
        !self.0.len().is_multiple_of(N)
    }
}

/// Reads a big-endian integer of 4 or 8 bytes.
fn number(bytes: &[u8]) -> i64 {
    match *bytes {
        [a, b, c, d] => i32::from_be_bytes([a, b, c, d]).into(),
        [a, b, c, d, e, f, g, h] => i64::from_be_bytes([a, b, c, d, e, f, g, h]),
        _ => 0,
    }
}

/// Returns the offset and the position of an offset index's entry.
fn offset_entry(base: i64, entry: &[u8; 8]) -> (i64, i64) {
    (base.wrapping_add(number(&entry[..4])), number(&entry[4..]))
}

/// Returns the offset and the timestamp of a time index's entry.
fn time_entry(base: i64, entry: &[u8; 12]) -> (i64, i64) {
    (base.wrapping_add(number(&entry[8..])), number(&entry[..8]))
}

/// Returns the entries before the preallocated space. That space is zeroed, so its entries decode to the base
/// offset, which only the first real entry can have.
fn used(entries: impl Iterator<Item = (i64, i64)>, base: i64) -> impl Iterator<Item = (i64, i64)> {
    entries
        .enumerate()
        .take_while(move |(index, (offset, _))| *index == 0 || *offset != base)
        .map(|(_, entry)| entry)
}

/// Prints an offset index (`.index`).
pub(super) fn dump_offsets(
    paths: &IndexPaths<'_>,
    settings: &Settings,
    problems: &mut Problems,
    out: &mut dyn Write,
) -> Result<()> {
    let IndexPaths { path, absolute, base } = *paths;
    let log = Segment::open(&paths.with_extension("log"))?;
    let entries = Entries::<8>::read(path)?;
    let Some(last) = entries.iter().next_back() else {
        writeln!(out, "{path} is empty.")?;
        return Ok(());
    };
    if settings.index_sanity_check {
        let (last, _) = offset_entry(base, last);
        if last < base {
            return corrupt(format!(
                "Corrupt index found, index file {absolute} has non-zero size but the last offset is {last} which is \
                 less than the base offset {base}"
            ));
        }
        if entries.has_extra_bytes() {
            let length = entries.0.len();
            return corrupt(format!(
                "Index file {absolute} is corrupt, found {length} bytes which is neither positive nor a multiple of 8"
            ));
        }
        writeln!(out, "{path} passed sanity check.")?;
        return Ok(());
    }
    for (offset, position) in used(entries.iter().map(|entry| offset_entry(base, entry)), base) {
        let batch = match u64::try_from(position) {
            Ok(position) => log.entry(position, position.saturating_add(settings.max_message_size))?,
            Err(_) => None,
        };
        let Some(batch) = batch else {
            bail!("{absolute}: offset {offset} has the position {position}, where the log has no batch.");
        };
        if batch.last_offset() != offset {
            problems.offsets.of(absolute).insert(std::cmp::Reverse(offset), batch.last_offset());
        }
        if !settings.verify_index_only {
            writeln!(out, "offset: {offset} position: {position}")?;
        }
    }
    Ok(())
}

/// Prints a time index (`.timeindex`).
pub(super) fn dump_times(
    paths: &IndexPaths<'_>,
    settings: &Settings,
    problems: &mut Problems,
    out: &mut dyn Write,
) -> Result<()> {
    let IndexPaths { path, absolute, base } = *paths;
    let log = Segment::open(&paths.with_extension("log"))?;
    // Without an offset index, the search begins at the start of the log.
    let offsets = Entries::<8>::read(&paths.with_extension("index")).unwrap_or(Entries(Vec::new()));
    let offsets: Vec<_> = used(offsets.iter().map(|entry| offset_entry(base, entry)), base).collect();
    let entries = Entries::<12>::read(path)?;
    if settings.index_sanity_check {
        check_times(paths, &entries)?;
        writeln!(out, "{path} passed sanity check.")?;
        return Ok(());
    }
    let mut previous = -1;
    for (offset, timestamp) in used(entries.iter().map(|entry| time_entry(base, entry)), base) {
        let before = offsets.partition_point(|(indexed, _)| *indexed <= offset);
        let from = before.checked_sub(1).map_or(0, |index| offsets[index].1);
        match entry_with(&log, u64::try_from(from).unwrap_or(0), offset)? {
            Some(batch) if batch.last_offset() == offset => {
                let largest = batch.max_record_timestamp()?;
                if largest != timestamp {
                    problems.timestamps.of(absolute).push((timestamp, largest));
                }
                if previous >= timestamp {
                    problems.out_of_order.of(absolute).push((timestamp, previous));
                }
            }
            other => {
                let last = other.map_or(-1, |batch| batch.last_offset());
                problems.not_found.of(absolute).push((offset, last));
            }
        }
        if !settings.verify_index_only {
            writeln!(out, "timestamp: {timestamp} offset: {offset}")?;
        }
        previous = timestamp;
    }
    Ok(())
}

fn corrupt<T>(text: String) -> Result<T> {
    Err(Exception::new("org.apache.kafka.storage.internals.log.CorruptIndexException", text).into())
}

/// Fails if a broker would not accept the time index.
fn check_times(paths: &IndexPaths<'_>, entries: &Entries<12>) -> Result<()> {
    let IndexPaths { absolute, base, .. } = *paths;
    let mut all = entries.iter().map(|entry| time_entry(base, entry));
    let length = entries.0.len();
    let prefix = "Corrupt time index found, time index file";
    if let Some((first_offset, first)) = all.next() {
        let (offset, timestamp) = all.next_back().unwrap_or((first_offset, first));
        if timestamp < first {
            return corrupt(format!(
                "{prefix} ({absolute}) has non-zero size but the last timestamp is {timestamp} which is less than the \
                 first timestamp {first}"
            ));
        }
        if offset < base {
            return corrupt(format!(
                "{prefix} ({absolute}) has non-zero size but the last offset is {offset} which is less than the first \
                 offset {base}"
            ));
        }
    }
    if entries.has_extra_bytes() {
        return corrupt(format!(
            "Time index file {absolute} is corrupt, found {length} bytes which is neither positive nor a multiple of \
             12"
        ));
    }
    Ok(())
}

/// Returns the first entry of the log from `position` on that ends at `offset` or later.
fn entry_with(log: &Segment, mut position: u64, offset: i64) -> Result<Option<Entry>> {
    while let Some(entry) = log.entry(position, log.size())? {
        if entry.last_offset() >= offset {
            return Ok(Some(entry));
        }
        position += entry.size();
    }
    Ok(None)
}
