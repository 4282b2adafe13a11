//! Sparse index of a segment in memory: offsets, positions and timestamps of some batches.
//!
//! At first there is one entry per `index.interval.bytes` of log. When the list reaches [`MAX_ENTRIES`],
//! every second entry is removed and the interval doubles, so that an index takes at most 96 KiB however
//! large the segment is. Batches between two entries are found by reading their headers.

use std::ops::Range;

use ottla_records::BatchHeader;
use ottla_types::Offset;

use crate::{
    segment::checksums::{Block, digest},
    store::codec::{self, Reader},
};

/// Maximum number of entries per segment. Beyond it, every second entry is removed.
pub(crate) const MAX_ENTRIES: usize = 4096;
/// Number of entries per stored chunk of an active segment's index. A checkpoint rewrites only the last
/// chunk.
pub(crate) const CHUNK: usize = 128;
/// Size of a stored entry in bytes.
const WIDTH: usize = 20;

/// Upper limit for `index.interval.bytes`, because reads must verify the whole block between two entries.
const MAX_INTERVAL: u32 = 1 << 20;

/// Location of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Base offset of the batch, relative to the segment's base offset.
    pub(crate) relative: u32,
    /// Position of the batch's first byte in the segment file.
    pub(crate) position: u32,
    /// Greatest timestamp of all earlier batches of the segment; -1 if there is none.
    pub(crate) max_before: i64,
    /// Digest of the headers of all earlier batches of the segment.
    pub(crate) digest: u32,
}

/// State of a segment after its last batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct End {
    /// Offset after the last batch, relative to the segment's base offset.
    pub(crate) relative: u32,
    /// Size of the segment in bytes.
    pub(crate) position: u64,
    /// Digest of all headers.
    pub(crate) digest: u32,
    /// True if offsets may be missing between batches.
    pub(crate) has_gaps: bool,
}

impl End {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.relative.to_le_bytes());
        out.extend_from_slice(&self.position.to_le_bytes());
        out.extend_from_slice(&self.digest.to_le_bytes());
        out.push(u8::from(self.has_gaps));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let relative = reader.u32()?;
        let position = reader.u64()?;
        let digest = reader.u32()?;
        Some(Self { relative, position, digest, has_gaps: reader.u8()? == 1 })
    }
}

/// The index of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Index {
    entries: Vec<Entry>,
    interval: u32,
    /// Changes whenever existing entries are changed or removed. Stored chunks of another generation are
    /// invalid.
    generation: u32,
    end: End,
}

impl Default for Index {
    fn default() -> Self {
        Self { entries: Vec::new(), interval: 1024, generation: 0, end: End::default() }
    }
}

impl Index {
    /// Adds the segment's next batch, with an entry if the last entry is far enough away. `interval` is the
    /// configured distance in bytes.
    pub(crate) fn add_batch(
        &mut self,
        header: &BatchHeader,
        (relative, position): (u32, u32),
        max_before: i64,
        interval: u32,
    ) {
        let interval = interval.min(MAX_INTERVAL);
        let is_near = |last: &Entry| position.saturating_sub(last.position) < self.interval.max(interval);
        if !self.entries.last().is_some_and(is_near) {
            if self.entries.len() >= MAX_ENTRIES {
                self.thin(interval);
            }
            self.entries.push(Entry { relative, position, max_before, digest: self.end.digest });
        }
        self.end = End {
            relative: relative.saturating_add(header.last_offset_delta.unsigned_abs()).saturating_add(1),
            position: u64::from(position) + header.size_in_bytes() as u64,
            digest: digest(self.end.digest, header),
            has_gaps: self.end.has_gaps || relative != self.end.relative,
        };
    }

    /// Removes every second entry, and doubles the interval.
    fn thin(&mut self, interval: u32) {
        let mut keep = false;
        self.entries.retain(|_| {
            keep = !keep;
            keep
        });
        self.interval = self.interval.max(interval).saturating_mul(2);
        self.generation = self.generation.wrapping_add(1);
    }

    /// Returns the last entry whose batch begins at or before `relative`.
    pub(crate) fn floor(&self, relative: u32) -> Option<Entry> {
        let after = self.entries.partition_point(|entry| entry.relative <= relative);
        after.checked_sub(1).map(|at| self.entries[at])
    }

    /// Returns the last entry with `from < position <= to`.
    pub(crate) fn last_entry_between(&self, from: u64, to: u64) -> Option<Entry> {
        let after = self.entries.partition_point(|entry| u64::from(entry.position) <= to);
        let entry = self.entries[after.checked_sub(1)?];
        (u64::from(entry.position) > from).then_some(entry)
    }

    /// Returns the last entry before which every timestamp is earlier than `timestamp`. A search by time
    /// begins there.
    pub(crate) fn before_time(&self, timestamp: i64) -> Option<Entry> {
        let after = self.entries.partition_point(|entry| entry.max_before < timestamp);
        after.checked_sub(1).map(|at| self.entries[at])
    }

    /// Removes the batch of `entry` and all later ones from the index.
    pub(crate) fn rewind(&mut self, entry: Entry) {
        self.entries.truncate(self.entries.partition_point(|kept| kept.position < entry.position));
        self.generation = self.generation.wrapping_add(1);
        let Entry { relative, position, digest, .. } = entry;
        self.end = End { relative, position: position.into(), digest, ..self.end };
    }

    /// Returns the blocks (the batches between two entries) that overlap the byte range, in order. `base` is
    /// the segment's base offset.
    pub(crate) fn blocks(&self, base: Offset, bytes: Range<u64>) -> impl DoubleEndedIterator<Item = Block> {
        // The number of entries whose position is before `at`.
        let entries_before = |at: u64| self.entries.partition_point(|entry| u64::from(entry.position) < at);
        let first = entries_before(bytes.start + 1).saturating_sub(1);
        let end = if bytes.start < self.end.position { entries_before(bytes.end) } else { 0 };
        (first..end).map(move |number| {
            let from = self.entries[number];
            let to = self.entries.get(number + 1).map_or(self.end, |next| End {
                relative: next.relative,
                position: next.position.into(),
                digest: next.digest,
                ..self.end
            });
            Block {
                bytes: from.position.into()..to.position,
                offsets: base + i64::from(from.relative)..base + i64::from(to.relative),
                digests: [from.digest, to.digest],
                has_gaps: to.has_gaps,
            }
        })
    }

    pub(crate) fn end(&self) -> End {
        self.end
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn generation(&self) -> u32 {
        self.generation
    }

    pub(crate) fn interval(&self) -> u32 {
        self.interval
    }

    /// Frees reserved memory that no entry uses.
    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }

    /// Encodes chunk number `chunk`.
    pub(crate) fn chunk_bytes(&self, chunk: usize) -> Vec<u8> {
        let from = (chunk * CHUNK).min(self.entries.len());
        let to = (from + CHUNK).min(self.entries.len());
        let mut out = Vec::with_capacity((to - from) * WIDTH);
        put_entries(&mut out, &self.entries[from..to]);
        out
    }

    /// Decodes an index from its chunks in order. Returns `None` unless they hold exactly `len` ascending
    /// entries.
    pub(crate) fn from_chunks(interval: u32, end: End, len: usize, chunks: &[u8]) -> Option<Self> {
        let entries = read_entries(Reader(chunks), len)?;
        let is_inside = entries.last().is_none_or(|last| u64::from(last.position) < end.position);
        is_inside.then_some(Self { entries, interval, generation: 0, end })
    }

    /// Encodes the whole index as one value.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(25 + self.entries.len() * WIDTH);
        out.extend_from_slice(&self.interval.to_le_bytes());
        codec::put_count(&mut out, self.entries.len());
        self.end.put(&mut out);
        put_entries(&mut out, &self.entries);
        out
    }

    /// Decodes the result of [`Index::to_bytes`].
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let interval = reader.u32()?;
        let len = reader.count(WIDTH)?;
        let end = End::read(&mut reader)?;
        Self::from_chunks(interval, end, len, reader.0)
    }
}

fn put_entries(out: &mut Vec<u8>, entries: &[Entry]) {
    for entry in entries {
        out.extend_from_slice(&entry.relative.to_le_bytes());
        out.extend_from_slice(&entry.position.to_le_bytes());
        out.extend_from_slice(&entry.max_before.to_le_bytes());
        out.extend_from_slice(&entry.digest.to_le_bytes());
    }
}

fn read_entries(mut reader: Reader<'_>, len: usize) -> Option<Vec<Entry>> {
    if len.checked_mul(WIDTH)? != reader.0.len() {
        return None;
    }
    let mut entries: Vec<Entry> = Vec::with_capacity(len);
    for _ in 0..len {
        let relative = reader.u32()?;
        let position = reader.u32()?;
        let entry = Entry { relative, position, max_before: reader.i64()?, digest: reader.u32()? };
        let grows = entries.last().is_none_or(|last| {
            last.relative < entry.relative
                && last.position < entry.position
                && last.max_before <= entry.max_before
        });
        if !grows {
            return None;
        }
        entries.push(entry);
    }
    Some(entries)
}

/// Returns the offset relative to a segment's base, or `None` if the segment cannot hold it.
pub(crate) fn relative(base: Offset, offset: Offset) -> Option<u32> {
    let delta = offset.checked_sub(base)?;
    i32::try_from(delta).ok().and_then(|delta| u32::try_from(delta).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(batches: u32) -> Index {
        let mut index = Index::default();
        let mut batch = ottla_records::BatchBuilder::new(0);
        batch.append(0, None, None, &[]);
        let header = BatchHeader::parse(&batch.build()).expect("a header");
        let header = BatchHeader { batch_length: 4988, last_offset_delta: 1, ..header };
        for i in 0..batches {
            index.add_batch(&header, (i * 2, i * 5000), i64::from(i) - 1, 4096);
        }
        index
    }

    #[test]
    fn finds_last_entry_at_or_before_offset() {
        let index = filled(10);
        assert_eq!(index.floor(7).map(|e| e.relative), Some(6));
        assert_eq!(index.floor(6).map(|e| e.relative), Some(6));
        assert_eq!(index.last_entry_between(5000, 14_999).map(|e| e.position), Some(10_000));
        assert_eq!(index.last_entry_between(5000, 9_999), None);
        assert_eq!(index.before_time(4).map(|e| e.max_before), Some(3));
        assert_eq!(Index::default().floor(3), None);
    }

    #[test]
    fn removes_every_second_entry_when_full() {
        let index = filled(400_000);
        assert!(index.len() <= MAX_ENTRIES);
        assert!(index.len() >= MAX_ENTRIES / 2);
        assert_eq!(index.floor(0).map(|e| e.position), Some(0));
        assert!(index.generation() > 0);
    }

    #[test]
    fn decodes_its_encoding_and_rejects_corruption() {
        let index = filled(300);
        assert_eq!(Index::from_bytes(&index.to_bytes()), Some(index.clone()));
        let chunks: Vec<u8> = (0..3).flat_map(|chunk| index.chunk_bytes(chunk)).collect();
        assert_eq!(Index::from_chunks(index.interval(), index.end(), 300, &chunks), Some(index.clone()));
        assert_eq!(Index::from_chunks(index.interval(), index.end(), 299, &chunks), None);
        let mut bytes = index.to_bytes();
        bytes[25..29].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(Index::from_bytes(&bytes), None);
        assert_eq!(Index::from_bytes(&[0xff; 12]), None);
    }

    #[test]
    fn removes_entries_behind_truncation() {
        let mut index = filled(10);
        index.rewind(index.floor(4).expect("an entry"));
        assert_eq!(index, Index { generation: 1, ..filled(2) });
    }

    #[test]
    fn lists_blocks_that_overlap_a_range() {
        let blocks = |bytes| filled(3).blocks(100, bytes).map(|block| block.offsets).collect::<Vec<_>>();
        assert_eq!(blocks(4999..5001), [100..102, 102..104]);
        assert_eq!(blocks(5000..20_000), [102..104, 104..106]);
        assert_eq!(blocks(15_000..20_000), []);
    }
}
