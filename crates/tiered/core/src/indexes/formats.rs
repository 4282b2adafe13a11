//! The formats of Kafka's index files. Numbers are big-endian, and offsets are relative to the segment's base
//! offset.

use bytes::{Buf, BufMut, Bytes};
use ottla_codec::{Decodable, Encodable, persisted::snapshot::AbortedTxn};
use ottla_storage_core::{AbortedTransaction, ProducerTable, checkpoint_files::parse_epochs};
use ottla_types::{LeaderEpoch, Offset};

use crate::{FormatError, RemoteSegment, record::epochs_ascend, require};

/// Size of an aborted transaction in bytes, with its version.
const ABORTED: usize = 2 + 4 * 8;

/// An entry of the offset index.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// The last offset of the batch at `position`. Followers of older Kafka versions index several batches at
    /// once, with the last offset of the last one.
    pub(super) offset: Offset,
    /// Position of the batch in the segment.
    pub(super) position: u64,
}

fn corrupt(part: &str) -> FormatError {
    FormatError(format!("the {part} is corrupt"))
}

/// Splits `bytes` into entries of `N` bytes. Skips entries that are all zeros, because Kafka preallocates its
/// index files.
fn entries<const N: usize>(bytes: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let (entries, rest) = bytes.as_chunks::<N>();
    rest.is_empty().then(|| entries.iter().filter(|entry| **entry != [0; N]).map(|entry| &entry[..]))
}

/// Converts a relative offset to an absolute one. `None` if it is outside of the segment.
fn absolute(segment: &RemoteSegment, relative: u32) -> Option<Offset> {
    segment.offsets.start.checked_add(relative.into()).filter(|offset| *offset < segment.offsets.end)
}

/// Reads an offset index: an `i32` offset and an `i32` position per entry.
pub(super) fn read_offsets(bytes: &[u8], segment: &RemoteSegment) -> Result<Vec<Entry>, FormatError> {
    let read = |mut entry: &[u8]| {
        let offset = absolute(segment, entry.get_u32())?;
        let position = entry.get_u32();
        (position < segment.size).then_some(Entry { offset, position: position.into() })
    };
    let all: Option<Vec<Entry>> = entries::<8>(bytes).and_then(|all| all.map(read).collect());
    all.filter(|all| all.is_sorted_by(|a, b| a.offset < b.offset && a.position < b.position))
        .ok_or_else(|| corrupt("offset index"))
}

/// Reads a time index: an `i64` timestamp (ms) and an `i32` offset per entry. The batch with that offset is
/// the first to reach the timestamp.
pub(super) fn read_times(bytes: &[u8], segment: &RemoteSegment) -> Result<Vec<(i64, Offset)>, FormatError> {
    let read = |mut entry: &[u8]| Some((entry.get_i64(), absolute(segment, entry.get_u32())?));
    let all: Option<Vec<(i64, Offset)>> = entries::<12>(bytes).and_then(|all| all.map(read).collect());
    all.filter(|all| all.is_sorted_by(|a, b| a.0 <= b.0 && a.1 <= b.1)).ok_or_else(|| corrupt("time index"))
}

/// Reads our digests: a `u32` for each of the offset index's `entries`, and one for the segment's end.
pub(super) fn read_digests(bytes: &[u8], entries: usize) -> Result<Vec<u32>, FormatError> {
    require(bytes.len() == 4 * (entries + 1), "the digests do not fit the offset index")?;
    Ok(bytes.as_chunks::<4>().0.iter().map(|digest| u32::from_be_bytes(*digest)).collect())
}

/// Reads a producer snapshot. An empty file has no producers.
pub(super) fn read_producers(bytes: &[u8]) -> Result<ProducerTable, FormatError> {
    if bytes.is_empty() {
        return Ok(ProducerTable::default());
    }
    ProducerTable::from_kafka_snapshot(bytes).map_err(|error| FormatError(error.to_string()))
}

/// Reads a `leader-epoch-checkpoint`.
pub(super) fn read_epochs(bytes: &[u8]) -> Result<Vec<(LeaderEpoch, Offset)>, FormatError> {
    let epochs = str::from_utf8(bytes).ok().and_then(parse_epochs);
    epochs.filter(|epochs| epochs_ascend(epochs)).ok_or_else(|| corrupt("list of leader epochs"))
}

/// Returns a transaction index. Its offsets are absolute.
pub(super) fn write_aborted(aborted: &[AbortedTransaction]) -> Vec<u8> {
    let mut out = Vec::with_capacity(aborted.len() * ABORTED);
    for &AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset } in aborted {
        out.put_i16(0);
        let entry = AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset };
        entry.encode(&mut out, 0).expect("version 0 has all fields");
    }
    out
}

pub(super) fn read_aborted(
    bytes: &[u8],
    segment: &RemoteSegment,
) -> Result<Vec<AbortedTransaction>, FormatError> {
    let mut from = Bytes::copy_from_slice(bytes);
    let mut all: Vec<AbortedTransaction> = Vec::with_capacity(bytes.len() / ABORTED);
    while !from.is_empty() {
        let entry = from.try_get_i16().ok().and_then(|version| AbortedTxn::decode(&mut from, version).ok());
        let entry = entry.filter(|entry| {
            let earliest = all.last().map_or(segment.offsets.start, |previous| previous.last_offset);
            (earliest..segment.offsets.end).contains(&entry.last_offset)
                && (0..=entry.last_offset).contains(&entry.first_offset)
        });
        let AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset } =
            entry.ok_or_else(|| corrupt("transaction index"))?;
        all.push(AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset });
    }
    Ok(all)
}
