//! Frames, each of which is one write to the journal.
//!
//! A frame begins with a CRC-32C of the rest, the length of its entries, the journal's id, its own number,
//! and the number of the first frame that was not yet confirmed when it was submitted. The checksum covers
//! the whole frame, so a torn write is ignored as a whole.

use std::ops::{Deref, DerefMut};

use bytes::{Buf, BufMut};
use ottla_types::is_topic_name;

use super::{BLOCK, CHUNK, MAX_FRAME_NUMBER, key::LogKey};

/// The most bytes that one entry holds. A log with more unsynced bytes syncs its segment instead, because for
/// that much data, writing it twice costs a cloud disk more than the sync.
pub const MAX_ENTRY_BYTES: usize = 128 << 10;

const CHECKSUM_BYTES: usize = 4;
const FRAME_HEADER_BYTES: usize = 32;
/// Size of an entry without its topic name and its data.
const ENTRY_HEADER_BYTES: usize = 29;
/// Size of a frame that has just one entry of the greatest size.
pub(super) const ROOM_FOR_ANY_ENTRY: usize = MAX_ENTRY_BYTES + BLOCK;

/// Zeroed memory whose address is a multiple of [`BLOCK`].
#[derive(Debug)]
pub struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    /// Allocates `len` bytes.
    #[must_use]
    pub fn new(len: usize) -> Self {
        let mut memory = vec![0; len + BLOCK];
        let start = memory.as_ptr().addr().wrapping_neg() % BLOCK;
        memory.truncate(start + len);
        Self { memory, start }
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..]
    }
}

/// Describes the bytes that were appended to one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The topic of the log.
    pub topic: &'a str,
    /// The partition of the log.
    pub partition: i32,
    /// The key of the log.
    pub key: LogKey,
    /// The position of the bytes in the segment file.
    pub position: u32,
    /// The number of bytes, at most [`MAX_ENTRY_BYTES`].
    pub len: usize,
}

impl Entry<'_> {
    fn size_in_frame(&self) -> usize {
        ENTRY_HEADER_BYTES + self.topic.len() + self.len
    }
}

/// Builds frames in a buffer that is used again for each of them.
#[derive(Debug)]
pub struct FrameBuilder {
    buffer: AlignedBuffer,
    len: usize,
    limit: usize,
}

impl Default for FrameBuilder {
    fn default() -> Self {
        Self { buffer: AlignedBuffer::new(CHUNK), len: FRAME_HEADER_BYTES, limit: CHUNK }
    }
}

impl FrameBuilder {
    /// Begins a frame of at most `limit` bytes, which must be a multiple of [`BLOCK`] and at most [`CHUNK`].
    pub fn begin(&mut self, limit: usize) {
        debug_assert!(limit.is_multiple_of(BLOCK) && limit <= CHUNK);
        self.len = FRAME_HEADER_BYTES;
        self.limit = limit;
    }

    /// True if the frame has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == FRAME_HEADER_BYTES
    }

    /// True if `entry` fits into the frame.
    #[must_use]
    pub fn has_room_for(&self, entry: &Entry<'_>) -> bool {
        self.len + entry.size_in_frame() <= self.limit
    }

    /// Adds an entry, whose data `fill` provides. If `fill` returns false, so does this call, and the frame
    /// is unchanged.
    ///
    /// # Panics
    /// If the frame has no room for the entry.
    pub fn push(&mut self, entry: &Entry<'_>, fill: impl FnOnce(&mut [u8]) -> bool) -> bool {
        let end = self.len + entry.size_in_frame();
        let mut out = &mut self.buffer[..self.limit][self.len..end];
        out.put_u64(entry.key.nonce);
        out.put_i64(entry.key.segment);
        out.put_u32(entry.position);
        out.put_u32(entry.len as u32);
        out.put_i32(entry.partition);
        out.put_u8(u8::try_from(entry.topic.len()).expect("a topic name has at most 249 bytes"));
        out.put_slice(entry.topic.as_bytes());
        let is_filled = fill(out);
        if is_filled {
            self.len = end;
        }
        is_filled
    }

    /// Returns the size of the frame in the file.
    #[must_use]
    pub fn padded_len(&self) -> usize {
        self.len.next_multiple_of(BLOCK)
    }

    /// Completes the frame and returns it. All frames before the number `confirmed` must have been written.
    pub fn finish(&mut self, journal: u64, number: u64, confirmed: u64) -> &[u8] {
        let padded_len = self.padded_len();
        let mut header = &mut self.buffer[CHECKSUM_BYTES..];
        header.put_u32((self.len - FRAME_HEADER_BYTES) as u32);
        header.put_u64(journal);
        header.put_u64(number);
        header.put_u64(confirmed);
        let checksum = crc32c::crc32c(&self.buffer[CHECKSUM_BYTES..self.len]);
        self.buffer[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_be_bytes());
        self.buffer[self.len..padded_len].fill(0);
        &self.buffer[..padded_len]
    }
}

/// An intact frame.
#[derive(Debug)]
pub(super) struct Frame<'a> {
    pub(super) number: u64,
    /// All frames before this number had been written when this one was submitted.
    pub(super) confirmed: u64,
    /// The entries, each with the distance of its data from the beginning of the frame.
    pub(super) entries: Vec<(Entry<'a>, usize)>,
    pub(super) padded_len: usize,
}

impl<'a> Frame<'a> {
    /// Parses the frame at the beginning of `bytes`. Returns `None` unless it is intact and belongs to the
    /// journal with the id `journal`.
    pub(super) fn parse(bytes: &'a [u8], journal: u64) -> Option<Self> {
        let mut header = bytes.get(..FRAME_HEADER_BYTES)?;
        let checksum = header.get_u32();
        let len = FRAME_HEADER_BYTES.checked_add(header.get_u32() as usize)?;
        let frame = bytes.get(..len)?;
        if header.get_u64() != journal || crc32c::crc32c(&frame[CHECKSUM_BYTES..]) != checksum {
            return None;
        }
        let mut entries = Vec::new();
        let mut rest = &frame[FRAME_HEADER_BYTES..];
        while !rest.is_empty() {
            let entry = parse_entry(rest, journal)?;
            rest = rest.get(entry.size_in_frame()..)?;
            entries.push((entry, len - rest.len() - entry.len));
        }
        let number = header.get_u64();
        let confirmed = header.get_u64();
        let padded_len = len.next_multiple_of(BLOCK);
        (number < MAX_FRAME_NUMBER).then_some(Self { number, confirmed, entries, padded_len })
    }
}

fn parse_entry(bytes: &[u8], journal: u64) -> Option<Entry<'_>> {
    let (mut header, rest) = bytes.split_at_checked(ENTRY_HEADER_BYTES)?;
    let key = LogKey { journal, nonce: header.get_u64(), segment: header.get_i64() };
    let position = header.get_u32();
    let len = header.get_u32() as usize;
    let partition = header.get_i32();
    let topic = std::str::from_utf8(rest.get(..header.get_u8().into())?).ok()?;
    // The name becomes part of a path.
    let is_valid = is_topic_name(topic) && partition >= 0 && len <= MAX_ENTRY_BYTES;
    is_valid.then_some(Entry { topic, partition, key, position, len })
}
