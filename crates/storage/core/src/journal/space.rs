//! Assigns the space of the journal to frames.
//!
//! Startup reads the whole file and orders the frames by their numbers, so a frame can go anywhere. The first
//! chunk without live frames is always preferred, which keeps the file of a lightly loaded broker small.

use super::{CHUNK, chunk_position, frame::ROOM_FOR_ANY_ENTRY};

/// The chunks of the journal, and which of them are in use.
#[derive(Debug)]
pub struct Space {
    max_chunks: usize,
    /// For each chunk, the number after that of its newest frame.
    chunks: Vec<u64>,
    /// The chunk that receives the next frame, and its unused bytes.
    current: usize,
    room: usize,
    first_live: u64,
}

impl Space {
    /// Describes a journal that has no chunks yet, and may grow to `max_chunks`.
    #[must_use]
    pub fn new(max_chunks: usize) -> Self {
        Self { max_chunks, chunks: Vec::new(), current: 0, room: 0, first_live: 0 }
    }

    /// Returns how many bytes the next frame may have, which is enough for any one entry. Returns `None` if
    /// the journal must first grow or release frames.
    pub fn room(&mut self) -> Option<usize> {
        if self.room < ROOM_FOR_ANY_ENTRY {
            self.current = self.chunks.iter().position(|end| *end <= self.first_live)?;
            self.room = CHUNK;
        }
        Some(self.room)
    }

    /// Assigns `bytes` of the [`room`](Self::room) to the frame `number`, and returns their position.
    pub fn take(&mut self, number: u64, bytes: usize) -> u64 {
        let position = chunk_position(self.current + 1) - self.room as u64;
        self.room -= bytes;
        self.chunks[self.current] = number + 1;
        position
    }

    /// Returns the position at which the file can grow by a chunk, or `None` if it has its greatest size.
    #[must_use]
    pub fn next_chunk(&self) -> Option<u64> {
        (self.chunks.len() < self.max_chunks).then(|| chunk_position(self.chunks.len()))
    }

    /// Records that the file has grown by a chunk.
    pub fn add_chunk(&mut self) {
        self.chunks.push(0);
    }

    /// Returns the number of the oldest frame that has not been released.
    #[must_use]
    pub fn first_live(&self) -> u64 {
        self.first_live
    }

    /// Allows the frames before `first_live` to be overwritten. The header on the disk must already say that
    /// they are not live, or startup would take their absence for corruption.
    pub fn release(&mut self, first_live: u64) {
        self.first_live = first_live;
    }

    /// Returns the size of the chunks that have live frames, in bytes.
    #[must_use]
    pub fn live_bytes(&self) -> usize {
        self.chunks.iter().filter(|end| **end > self.first_live).count() * CHUNK
    }

    /// True if the segments should be synced now, so that the journal does not fill up.
    #[must_use]
    pub fn is_over_half_full(&self) -> bool {
        self.live_bytes() > self.max_chunks * CHUNK / 2
    }
}
