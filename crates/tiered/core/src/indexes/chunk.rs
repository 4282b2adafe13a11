//! Splits a remote segment into chunks at entries of its offset index, and verifies each chunk after it is
//! downloaded.

use std::ops::Range;

use bytes::Bytes;
use ottla_records::{Batch, BatchHeader};
use ottla_types::Offset;

use super::formats::Entry;
use crate::{FormatError, RemoteSegment, require};

/// A range of complete batches in a segment, which can be downloaded and verified on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The chunk's bytes in the segment.
    pub bytes: Range<u64>,
    /// Offset in the index entry at its start. All earlier chunks end below it. `None` for the first chunk.
    indexed: Option<Offset>,
    /// Bounds on the chunk's offsets. The bounds of neighboring chunks overlap, because index entries do not
    /// record base offsets.
    offsets: Range<Offset>,
    /// Digests of all batch headers before the chunk's start and before its end. Only segments uploaded by
    /// Ottla have them.
    digests: Option<(u32, u32)>,
}

/// Adds a batch to the digest of earlier ones. The digest covers the batch's checksum and all fields before
/// it.
pub(super) fn digest(earlier: u32, batch: &[u8]) -> u32 {
    crc32c::crc32c_append(earlier, &batch[..BatchHeader::CRC_FROM])
}

/// All chunks of a segment in order, without gaps. An empty segment has none.
#[derive(Clone, Debug)]
pub struct Chunks {
    /// The start of each chunk, and then the end of the last one.
    boundaries: Box<[ChunkBoundary]>,
    has_digests: bool,
}

/// The boundary between two chunks.
#[derive(Clone, Copy, Debug)]
struct ChunkBoundary {
    position: u32,
    /// Digest of all earlier headers.
    digest: u32,
    /// All earlier batches end below this offset.
    indexed: Offset,
    /// No later batch has an offset below this one.
    lowest: Offset,
}

impl Chunks {
    /// Splits a segment at the first index entry at or after each multiple of `chunk_bytes`. `digests` has
    /// one more element than `entries`.
    pub(super) fn new(
        segment: &RemoteSegment,
        entries: &[Entry],
        digests: Option<&[u32]>,
        chunk_bytes: u64,
    ) -> Self {
        debug_assert!(digests.is_none_or(|all| all.len() == entries.len() + 1), "each cut has a digest");
        let step = chunk_bytes.max(1);
        let digest = |at: usize| digests.map_or(0, |all| all[at]);
        let Range { start: mut lowest, end } = segment.offsets;
        let mut boundaries = vec![ChunkBoundary { position: 0, digest: 0, indexed: lowest, lowest }];
        let mut start = 0;
        for (at, entry) in entries.iter().enumerate() {
            if entry.position / step > start / step {
                start = entry.position;
                boundaries.push(ChunkBoundary {
                    position: start as u32,
                    digest: digest(at),
                    indexed: entry.offset,
                    lowest,
                });
            }
            lowest = entry.offset + 1;
        }
        if segment.size > 0 {
            boundaries.push(ChunkBoundary {
                position: segment.size,
                digest: digest(entries.len()),
                indexed: end,
                lowest,
            });
        }
        Self { boundaries: boundaries.into(), has_digests: digests.is_some() }
    }

    /// Returns the number of chunks.
    pub fn count(&self) -> usize {
        self.boundaries.len() - 1
    }

    /// Returns a single chunk that spans the chunks with these numbers, which must exist.
    pub fn join(&self, numbers: Range<usize>) -> Chunk {
        let start = self.boundaries[numbers.start];
        let end = self.boundaries[numbers.end];
        Chunk {
            bytes: start.position.into()..end.position.into(),
            indexed: (numbers.start > 0).then_some(start.indexed),
            offsets: start.lowest..end.indexed,
            digests: self.has_digests.then_some((start.digest, end.digest)),
        }
    }

    /// Returns each chunk.
    pub fn iter(&self) -> impl Iterator<Item = Chunk> {
        (0..self.count()).map(|number| self.join(number..number + 1))
    }

    /// Divides the segment into aligned windows of `bytes`, and returns the number of the first chunk that
    /// begins in a later window than chunk `first`. Returns the number of chunks if there is none.
    pub fn end_of_window(&self, first: usize, bytes: u64) -> usize {
        let window_of = |boundary: &ChunkBoundary| u64::from(boundary.position) / bytes.max(1);
        self.boundaries[..self.count()]
            .partition_point(|boundary| window_of(boundary) <= window_of(&self.boundaries[first]))
    }

    /// Returns the offset in the index entry of each chunk from the second on.
    pub(super) fn indexed(&self) -> impl Iterator<Item = Offset> {
        self.boundaries[..self.count()].iter().skip(1).map(|boundary| boundary.indexed)
    }

    pub(super) fn of_offset(&self, offset: Offset) -> usize {
        self.boundaries[..self.count()]
            .partition_point(|boundary| boundary.indexed <= offset)
            .saturating_sub(1)
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.boundaries)
    }
}

impl Chunk {
    /// Verifies downloaded bytes: they must be complete batches with valid checksums, whose offsets and
    /// epochs match the segment and the index. Calls `each` with the position in `bytes` and the header of
    /// each batch, but these headers can be trusted only if the result is `Ok`.
    ///
    /// For segments uploaded by Ottla, the digests make the check exact. Segments uploaded by Aiven's plug-in
    /// have no digests, and compaction may have left offset gaps in them. In such a segment, a corrupt base
    /// offset at the edge of a chunk can go unnoticed if it moves the batch into a gap, or looks like a gap.
    ///
    /// # Errors
    /// The position and the kind of the first corruption.
    pub fn verify(
        &self,
        segment: &RemoteSegment,
        bytes: &Bytes,
        mut each: impl FnMut(usize, &BatchHeader),
    ) -> Result<(), FormatError> {
        let Range { start, end } = self.bytes;
        if bytes.len() as u64 != end - start {
            return Err(FormatError(format!("the range {start}..{end} returned {} bytes", bytes.len())));
        }
        let mut at = 0;
        let mut lowest = self.offsets.start;
        // The chunk must contain the batch that its index entry refers to. The first chunk has no entry.
        let mut has_indexed = self.indexed.is_none();
        let mut running_digest = self.digests.map(|(before, _)| before);
        while at < bytes.len() {
            let header = self.check_batch(segment, bytes, at, lowest).map_err(|error| {
                FormatError(format!("the batch at position {} is corrupt: {error}", start + at as u64))
            })?;
            running_digest = running_digest.map(|earlier| digest(earlier, &bytes[at..]));
            has_indexed |= self.indexed.is_some_and(|offset| ends_at(&header, offset));
            each(at, &header);
            at += header.size_in_bytes();
            lowest = header.next_offset();
        }
        if !has_indexed || running_digest != self.digests.map(|(_, after)| after) {
            return Err(FormatError(format!("the batches at {start}..{end} do not match the index")));
        }
        Ok(())
    }

    /// Checks the batch at byte `at`, which may have no offset below `lowest`.
    fn check_batch(
        &self,
        segment: &RemoteSegment,
        bytes: &Bytes,
        at: usize,
        lowest: Offset,
    ) -> Result<BatchHeader, FormatError> {
        let batch = Batch::parse(bytes, at).and_then(|batch| batch.verify_crc().map(|()| batch));
        let header = batch.map_err(|error| FormatError(error.to_string()))?.header;
        let is_in_order = header.base_offset >= lowest && header.last_offset_delta >= 0;
        require(is_in_order && header.last_offset() < self.offsets.end, "its offsets are out of order")?;
        require(self.digests.is_some() || has_known_epoch(segment, &header), "its leader epoch is wrong")?;
        Ok(header)
    }
}

/// True if an index entry with `offset` can refer to the batch. After compaction, Kafka may index the last
/// remaining record instead of the batch's last offset.
fn ends_at(header: &BatchHeader, offset: Offset) -> bool {
    let is_compacted = header.records_count <= header.last_offset_delta;
    header.last_offset() == offset
        || (is_compacted && (header.base_offset..header.last_offset()).contains(&offset))
}

/// True if the batch's leader epoch is consistent with the epochs of the segment.
fn has_known_epoch(segment: &RemoteSegment, header: &BatchHeader) -> bool {
    let epoch = header.partition_leader_epoch;
    let begun = segment.epochs.partition_point(|(_, start)| *start <= header.last_offset());
    match segment.epochs[..begun].last() {
        // Batches that were converted from older formats have no epoch.
        Some((segment_epoch, _)) => epoch == *segment_epoch || epoch == -1,
        // The batch precedes the segment's first epoch entry, because the log start was inside the segment at
        // the time of the upload.
        None => segment.epochs.first().is_none_or(|(first, _)| (-1..=*first).contains(&epoch)),
    }
}
