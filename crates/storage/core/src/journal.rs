//! The format and the rules of a log directory's write-ahead journal (docs/adr/0084).
//!
//! Syncing a segment costs several disk writes, and each partition needs its own. The journal makes small
//! appends to many partitions durable with a single write instead. It holds copies of the bytes that were
//! appended to segments, and after a power failure, startup writes these bytes into the segments again.
//!
//! ```text
//! file:   | header | chunk | chunk | ...       4 KiB, and then 1 MiB each
//! chunk:  | frame | frame | ...                one write each, padded to a multiple of 4 KiB
//! frame:  | frame header | entry | entry | ... one entry for each log
//! ```
//!
//! Frames are numbered in the order in which they are submitted. A frame is *confirmed* once it and all
//! earlier frames have been written, and only then are its records acknowledged. It is *live* until the
//! segments have been synced, after which its space is used again.
//!
//! An entry must never be applied to a segment that has since been truncated or replaced. Each entry
//! therefore carries a [`LogKey`], which is also stored in a file next to the segment, and a log deletes that
//! file before it changes existing bytes. Because this does not depend on anything in the journal, no stale
//! or corrupt journal can bring truncated records back.
//!
//! - `header` and `key` encode the file's header and the key files.
//! - `frame` builds and parses frames.
//! - `space` decides where the next frame goes.
//! - `scan` finds the live entries at startup, and notices if some are missing.

mod frame;
mod header;
mod key;
mod scan;
mod space;

pub use frame::{AlignedBuffer, Entry, FrameBuilder, MAX_ENTRY_BYTES};
pub use header::{FORMAT, Header, HeaderError};
pub use key::LogKey;
pub use scan::{Extent, JournalScan, LiveLog};
pub use space::Space;

/// Size in bytes of the header, and the alignment of all writes, which `O_DIRECT` requires.
pub const BLOCK: usize = 4 << 10;
/// Size in bytes of the units in which the file grows and its space is reused.
pub const CHUNK: usize = 1 << 20;

/// No journal reaches this frame number, so a higher one is corrupt, and counting on cannot overflow.
const MAX_FRAME_NUMBER: u64 = 1 << 62;

/// Returns the position of a chunk in the file.
#[must_use]
pub const fn chunk_position(chunk: usize) -> u64 {
    (BLOCK + chunk * CHUNK) as u64
}

#[cfg(test)]
mod tests;
