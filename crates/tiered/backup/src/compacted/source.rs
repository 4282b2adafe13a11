//! Reads the batches for one chunk, an object of a compacted partition's backup, from the leader's log.

use std::ops::Range;

use ottla_replica_manager::{FetchIsolation, Replica};
use ottla_tiered_core::backup::chunk::TRAILER_BYTES;
use ottla_types::{ErrorCode, Offset};

/// Bytes of the log after which a chunk ends, unless its first batch is larger.
const CHUNK_BYTES: usize = 4 << 20;
/// Bytes of the log that are read at a time, unless one batch is larger.
const STEP_BYTES: usize = 512 << 10;

/// Returns the memory in bytes that a chunk needs, for a log of this size.
pub(super) fn chunk_memory(log_bytes: u64) -> usize {
    log_bytes.min(CHUNK_BYTES as u64) as usize
}

/// The contents of a chunk.
pub(super) struct ChunkContents {
    /// The committed batches. Their producer ids are removed, so that a restored log needs no transaction
    /// markers.
    pub(super) batches: Vec<u8>,
    /// The offset at which the next chunk continues.
    pub(super) end: Offset,
    /// True if compaction has removed records among these offsets.
    pub(super) is_compacted: bool,
}

/// Reads one chunk from the start of `offsets`, which must be below the last stable offset. Blocks on disk
/// I/O.
pub(super) fn read(replica: &Replica, offsets: Range<Offset>) -> Result<ChunkContents, ErrorCode> {
    // A growing buffer could take twice the reserved memory.
    let batches = Vec::with_capacity(chunk_memory(replica.size()) + TRAILER_BYTES);
    let mut contents = ChunkContents { batches, end: offsets.start, is_compacted: false };
    let mut bytes = 0;
    while contents.end < offsets.end {
        let mut batches = replica.read_batches(contents.end, STEP_BYTES, FetchIsolation::Committed)?;
        batches.retain(|batch| batch.header.next_offset() <= offsets.end);
        // Compaction has removed all remaining offsets.
        if batches.is_empty() {
            return Ok(ChunkContents { end: offsets.end, is_compacted: true, ..contents });
        }
        for batch in &batches {
            let header = &batch.header;
            if bytes > 0 && bytes + header.size_in_bytes() > CHUNK_BYTES {
                return Ok(contents);
            }
            if !batch.is_aborted && !header.is_control() && header.records_count > 0 {
                let written = replica.load_batch(batch)?.write_without_producer(&mut contents.batches);
                written.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
            }
            bytes += header.size_in_bytes();
            // Fewer records than offsets since the end of the previous batch.
            contents.is_compacted |= i64::from(header.records_count) < header.next_offset() - contents.end;
            contents.end = header.next_offset();
        }
    }
    Ok(contents)
}
