//! The names and the format of chunks, the objects in which a compacted partition is backed up. All of a
//! chunk's metadata is encoded in its name, so a single listing describes the whole backup.
//!
//! A chunk consists of record batches, a version byte, and a four-byte big-endian checksum. The checksum is
//! the CRC-32C of the name without the bucket's prefix, followed by all preceding bytes.

use std::fmt;

use bytes::{Buf as _, BufMut as _, Bytes};
use ottla_records::Batch;
use ottla_types::{LeaderEpoch, Offset, TopicPartitionId};

use crate::{format, names::compacted_prefix, owner::Generation};

const VERSION: u8 = 1;
/// Size in bytes of the version and the checksum.
pub const TRAILER_BYTES: usize = 5;
/// Greatest offset in a name. Objects with greater ones are ignored, so that no sum overflows.
const MAX_OFFSET: Offset = Offset::MAX / 2;

/// Identifies a [`Series`](super::series::Series) of a partition: a copy of its whole log, followed by chunks
/// with the later records. Later series have greater ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId {
    /// Generation of the bucket's owner.
    pub generation: Generation,
    /// Position among the owner's series, from 0.
    pub number: u32,
    /// Epoch of the leader that began the series. It keeps ids distinct if a deposed leader chooses the same
    /// number.
    pub leader_epoch: LeaderEpoch,
}

impl SeriesId {
    /// Returns the full name of the empty marker object that prevents this series from being deleted when
    /// later ones replace it.
    pub fn keep_marker(&self, directory: &str) -> String {
        format!("{directory}{}.{}.{}.keep", self.generation, self.number, self.leader_epoch)
    }
}

/// The name of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChunkName {
    /// The series that the chunk belongs to.
    pub series: SeriesId,
    /// Position in the series, from 0.
    pub index: u32,
    /// Leader epoch of the offset before `end`. -1 if the log has no such offset.
    pub last_epoch: LeaderEpoch,
    /// End of the previous chunk, or the log start.
    pub from: Offset,
    /// The offset after the chunk's records.
    pub end: Offset,
    /// The log start when the chunk was written.
    pub log_start: Offset,
    /// True if `end` was the last stable offset when the chunk was written. A restored log may end only at
    /// such a chunk. Anywhere else a key could be missing, because compaction may have removed its old value
    /// while the new one is in a later chunk.
    pub is_restore_point: bool,
}

impl fmt::Display for ChunkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { series, index, last_epoch, from, end, log_start, is_restore_point } = self;
        let kind = if *is_restore_point { "whole" } else { "part" };
        write!(f, "{}.{}.{}.", series.generation, series.number, series.leader_epoch)?;
        write!(f, "{index}.{last_epoch}.{from}.{end}.{log_start}.{kind}")
    }
}

/// Returns the name prefix of a partition's chunks, with a trailing slash.
pub fn directory(prefix: &str, id: TopicPartitionId) -> String {
    format!("{}{}/", compacted_prefix(prefix, id.topic), id.partition)
}

impl ChunkName {
    /// Parses a name without its directory. `None` for other objects.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('.');
        let chunk = Self {
            series: SeriesId {
                generation: fields.next()?.parse().ok()?,
                number: fields.next()?.parse().ok()?,
                leader_epoch: fields.next()?.parse().ok()?,
            },
            index: fields.next()?.parse().ok()?,
            last_epoch: fields.next()?.parse().ok()?,
            from: fields.next()?.parse().ok()?,
            end: fields.next()?.parse().ok()?,
            log_start: fields.next()?.parse().ok()?,
            is_restore_point: fields.next()? == "whole",
        };
        let is_ordered = [0, chunk.log_start, chunk.from, chunk.end, MAX_OFFSET].is_sorted();
        (is_ordered && chunk.to_string() == text).then_some(chunk)
    }

    /// Returns the full name of the object.
    pub fn path(&self, prefix: &str, id: TopicPartitionId) -> String {
        format!("{}{self}", directory(prefix, id))
    }

    /// Encodes these batches as the contents of the chunk's object.
    pub fn encode(&self, id: TopicPartitionId, mut batches: Vec<u8>) -> Bytes {
        batches.reserve_exact(TRAILER_BYTES);
        batches.put_u8(VERSION);
        let checksum = self.checksum(id, &batches);
        batches.put_u32(checksum);
        batches.into()
    }

    /// Checks the format version of the object at `path`. All chunks of a series have the same format.
    ///
    /// # Errors
    /// A message with the remedy, if the format is newer than this release supports. A corrupt object is not
    /// an error here.
    pub fn check_format(&self, id: TopicPartitionId, path: &str, object: &[u8]) -> Result<(), String> {
        let Some((body @ [.., version], checksum)) = object.split_last_chunk() else { return Ok(()) };
        // A higher version counts only with a valid checksum, because corruption may have changed its byte.
        let is_newer = *version > VERSION && u32::from_be_bytes(*checksum) == self.checksum(id, body);
        if is_newer { format::check(path, (*version).into(), VERSION.into()) } else { Ok(()) }
    }

    /// Returns the batches of an object, or describes how it is corrupt. Call
    /// [`check_format`](Self::check_format) first.
    pub fn decode(&self, id: TopicPartitionId, mut object: Bytes) -> Result<Vec<Batch>, String> {
        let size = object.len().checked_sub(TRAILER_BYTES).ok_or("it is too short")?;
        if object.split_off(size + 1).get_u32() != self.checksum(id, &object) {
            return Err("its checksum is wrong".into());
        }
        let version = object.split_off(size).get_u8();
        if version != VERSION {
            return Err(format!("it has the unknown format {version}"));
        }
        let mut batches = Vec::new();
        let mut next = 0;
        for batch in ottla_records::batches(object) {
            let batch = batch.map_err(|error| error.to_string())?;
            batch.verify_crc().map_err(|error| error.to_string())?;
            let header = &batch.header;
            // The first batch may begin before `from`, because a log can start within a batch.
            let fits = (next..self.end).contains(&header.base_offset)
                && (self.from.max(header.base_offset)..self.end).contains(&header.last_offset());
            if !fits || header.is_transactional() || header.is_control() {
                return Err(format!("the batch at offset {} does not belong there", header.base_offset));
            }
            next = header.next_offset();
            batches.push(batch);
        }
        Ok(batches)
    }

    fn checksum(&self, id: TopicPartitionId, bytes: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(self.path("", id).as_bytes()), bytes)
    }
}
