//! The snapshot format of a catalog, which saves a broker from reading the whole topic at startup
//! (docs/adr/0043).
//!
//! A snapshot consists of a version, a [`SnapshotHeader`], the partitions, and a CRC-32C of all these.
//! Numbers are big-endian, and lists and strings are prefixed with their length.

use bytes::{Buf, BufMut, Bytes, TryGetError};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartitionId, is_topic_name};
use uuid::Uuid;

use super::{
    Catalog, KEPT_STATES, PartitionSegments,
    entries::Entries,
    entry::{Details, Entry},
};
use crate::{FormatError, SegmentId, require};

/// Version of the format. A broker ignores a snapshot of any other version, and reads the topic instead. Also
/// raise the version when brokers learn a new record type, because older snapshots do not reflect such
/// records.
const VERSION: u8 = 1;

/// Encoded size of a segment without details. A list that claims more segments than can fit is rejected.
const ENTRY_BYTES: usize = 70;

/// Identifies a batch. It includes the checksum, because a log that was lost and written again may reuse
/// offsets and epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchIdentity {
    /// First offset of the batch.
    pub base: Offset,
    /// Offset after the batch.
    pub next: Offset,
    /// Leader epoch of the batch.
    pub epoch: LeaderEpoch,
    /// Checksum of the batch.
    pub crc: u32,
}

/// The header of a snapshot, which identifies the records that it was made from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The partition of `__remote_log_metadata`.
    pub source: TopicPartitionId,
    /// Number of partitions of that topic.
    pub partitions: i32,
    /// The last applied batch. The snapshot is valid only while the log has this batch.
    pub last: BatchIdentity,
    /// Offset of the first batch with a record that the broker could not use.
    pub first_skipped: Option<Offset>,
}

impl SnapshotHeader {
    /// Returns the offset before which the leader of `leader_epoch` may delete the source's records.
    /// `first_needed` is [`Catalog::first_needed`].
    pub fn trimmed_start(&self, first_needed: Offset, leader_epoch: LeaderEpoch) -> Option<Offset> {
        // Keep the last batch, which validates the snapshot, and any skipped records, which a later version
        // may understand.
        let start = first_needed.min(self.first_skipped.unwrap_or(self.last.base));
        // After an unclean election, the log may lack records that the snapshot got from an earlier leader.
        (leader_epoch == self.last.epoch).then_some(start)
    }
}

impl From<TryGetError> for FormatError {
    fn from(_: TryGetError) -> Self {
        Self("the data is truncated".to_owned())
    }
}

impl Catalog {
    /// Encodes a snapshot, reusing the allocation of `out`.
    pub fn to_snapshot(&self, header: &SnapshotHeader, mut out: Vec<u8>) -> Vec<u8> {
        out.clear();
        out.put_u8(VERSION);
        write_header(&mut out, header);
        self.partitions.values().for_each(|segments| write_segments(&mut out, segments));
        out.put_u32(crc32c::crc32c(&out));
        out
    }

    /// Reads a snapshot.
    ///
    /// # Errors
    /// If the bytes are corrupt or have a different version.
    pub fn from_snapshot(bytes: &[u8]) -> Result<(SnapshotHeader, Self), FormatError> {
        let (mut body, mut checksum) = bytes.split_at(bytes.len().saturating_sub(size_of::<u32>()));
        require(checksum.try_get_u32()? == crc32c::crc32c(body), "the checksum is wrong")?;
        require(body.try_get_u8()? == VERSION, "another version of Ottla wrote the snapshot")?;
        let header = read_header(&mut body)?;
        let mut catalog = Self::default();
        while !body.is_empty() {
            let segments = read_segments(&mut body)?;
            catalog.partitions.insert(segments.partition, segments);
        }
        Ok((header, catalog))
    }
}

fn write_header(out: &mut Vec<u8>, header: &SnapshotHeader) {
    write_partition(out, header.source);
    out.put_i32(header.partitions);
    out.put_i64(header.last.base);
    out.put_i64(header.last.next);
    out.put_i32(header.last.epoch);
    out.put_u32(header.last.crc);
    out.put_i64(header.first_skipped.unwrap_or(-1));
}

fn read_header(from: &mut &[u8]) -> Result<SnapshotHeader, FormatError> {
    Ok(SnapshotHeader {
        source: read_partition(from)?,
        partitions: from.try_get_i32()?,
        last: BatchIdentity {
            base: from.try_get_i64()?,
            next: from.try_get_i64()?,
            epoch: from.try_get_i32()?,
            crc: from.try_get_u32()?,
        },
        first_skipped: Some(from.try_get_i64()?).filter(|offset| *offset >= 0),
    })
}

fn write_segments(out: &mut Vec<u8>, segments: &PartitionSegments) {
    write_bytes(out, segments.topic.as_bytes());
    write_partition(out, segments.partition);
    out.put_i64(segments.deleted_end);
    out.put_i64(segments.deleted_added_at);
    for state in KEPT_STATES {
        out.put_u32(segments.count(state) as u32);
        segments.in_state(state).iter().for_each(|entry| write_entry(out, entry));
    }
}

fn read_segments(from: &mut &[u8]) -> Result<PartitionSegments, FormatError> {
    let topic = String::from_utf8_lossy(&read_bytes(from)?).into_owned();
    require(is_topic_name(&topic), "a topic has an illegal name")?;
    let mut segments = PartitionSegments::new(topic.into(), read_partition(from)?);
    segments.deleted_end = from.try_get_i64()?;
    segments.deleted_added_at = from.try_get_i64()?;
    for state in KEPT_STATES {
        segments.lists[state as usize] = read_entries(from)?;
    }
    segments.ends = segments.entries().map(|entry| (entry.id.0.as_u128(), entry.offsets.end)).collect();
    require(segments.ends.len() == segments.entries().count(), "two segments have the same id")?;
    Ok(segments)
}

fn read_entries(from: &mut &[u8]) -> Result<Entries, FormatError> {
    let count = read_length(from, ENTRY_BYTES)?;
    let mut entries = Entries::default();
    for _ in 0..count {
        let entry = read_entry(from)?;
        require((0..entry.offsets.end).contains(&entry.offsets.start), "a segment has impossible offsets")?;
        entries.insert(entry);
    }
    Ok(entries)
}

fn write_entry(out: &mut Vec<u8>, entry: &Entry) {
    out.put_u128(entry.id.0.as_u128());
    out.put_i64(entry.offsets.start);
    out.put_i64(entry.offsets.end);
    out.put_i64(entry.max_timestamp);
    out.put_u32(entry.size);
    out.put_u8(entry.has_no_aborts.into());
    out.put_i32(entry.broker);
    out.put_i64(entry.started.0);
    out.put_i64(entry.added_at);
    out.put_i32(entry.epoch);
    out.put_u8(entry.details.is_some().into());
    entry.details.iter().for_each(|details| write_details(out, details));
}

fn read_entry(from: &mut &[u8]) -> Result<Entry, FormatError> {
    Ok(Entry {
        id: SegmentId(Uuid::from_u128(from.try_get_u128()?)),
        offsets: from.try_get_i64()?..from.try_get_i64()?,
        max_timestamp: from.try_get_i64()?,
        size: from.try_get_u32()?,
        has_no_aborts: from.try_get_u8()? != 0,
        broker: from.try_get_i32()?,
        started: Millis(from.try_get_i64()?),
        added_at: from.try_get_i64()?,
        epoch: from.try_get_i32()?,
        details: if from.try_get_u8()? == 0 { None } else { Some(Box::new(read_details(from)?)) },
    })
}

fn write_details(out: &mut Vec<u8>, details: &Details) {
    out.put_u32(details.epochs.len() as u32);
    for (epoch, start) in &details.epochs {
        out.put_i32(*epoch);
        out.put_i64(*start);
    }
    out.put_u8(details.custom.is_some().into());
    details.custom.iter().for_each(|custom| write_bytes(out, custom));
}

fn read_details(from: &mut &[u8]) -> Result<Details, FormatError> {
    let count = read_length(from, size_of::<LeaderEpoch>() + size_of::<Offset>())?;
    let epochs = (0..count).map(|_| (from.get_i32(), from.get_i64())).collect();
    let custom = if from.try_get_u8()? == 0 { None } else { Some(read_bytes(from)?) };
    Ok(Details { epochs, custom })
}

fn write_partition(out: &mut Vec<u8>, id: TopicPartitionId) {
    out.put_u128(id.topic.0.as_u128());
    out.put_i32(id.partition);
}

fn read_partition(from: &mut &[u8]) -> Result<TopicPartitionId, FormatError> {
    let topic = TopicId(Uuid::from_u128(from.try_get_u128()?));
    Ok(TopicPartitionId { topic, partition: from.try_get_i32()? })
}

fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn read_bytes(from: &mut &[u8]) -> Result<Bytes, FormatError> {
    let length = read_length(from, 1)?;
    Ok(from.copy_to_bytes(length))
}

/// Reads the length of a list whose items have at least `item_bytes` bytes each.
fn read_length(from: &mut &[u8], item_bytes: usize) -> Result<usize, FormatError> {
    let length = from.try_get_u32()? as usize;
    require(length <= from.len() / item_bytes, "a list is longer than the snapshot")?;
    Ok(length)
}
