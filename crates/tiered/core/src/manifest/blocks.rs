//! Reads a segment that the plug-in has compressed. The plug-in splits the segment into blocks of equal size,
//! and compresses each as one zstd frame.
//!
//! The plug-in calls these blocks chunks, but unlike our chunks they can end in the middle of a batch.

use std::ops::Range;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::{Buf, Bytes};
use ottla_records::{Codec, compression::decompress};

use crate::FormatError;

/// Maximum number of blocks of a segment. A manifest with more is refused. The plug-in advises blocks of 4
/// MiB.
const MAX_BLOCKS: u32 = 1 << 20;

/// The positions of the compressed blocks in the log object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Blocks {
    /// Bytes of each block but the last, before the compression. Never 0.
    block_bytes: u64,
    log_bytes: u64,
    /// The position of each block in the object, and then the object's size.
    bounds: Vec<u32>,
}

impl Blocks {
    /// Decodes the compressed sizes of the blocks. `None` if they are malformed, or their number is wrong.
    ///
    /// `text` is a base64-encoded zstd frame. It contains the number of blocks, the smallest size, a width in
    /// bytes, and then each size minus the smallest one in that width. The last block's size follows in full.
    /// If there is only one block, the frame contains just the count and that size.
    pub(super) fn decode(text: &str, block_bytes: u32, log_bytes: u32) -> Option<Self> {
        let count = (block_bytes > 0).then(|| log_bytes.div_ceil(block_bytes).max(1))?;
        if count > MAX_BLOCKS {
            return None;
        }
        let frame = BASE64_STANDARD.decode(text).ok()?;
        let list = decompress(Codec::Zstd, &frame, 4 + 4 + 1 + 4 * count as usize).ok()?;
        let mut from = &list[..];
        if from.try_get_u32().ok()? != count {
            return None;
        }
        let mut bounds = vec![0];
        let mut end = 0u32;
        if count > 1 {
            let smallest = from.try_get_u32().ok()?;
            let width = from.try_get_u8().ok().filter(|width| (1..=4).contains(width))?;
            for _ in 1..count {
                let excess = from.try_get_uint(usize::from(width)).ok()? as u32;
                end = end.checked_add(smallest)?.checked_add(excess)?;
                bounds.push(end);
            }
        }
        bounds.push(end.checked_add(from.try_get_u32().ok()?)?);
        from.is_empty().then_some(Self {
            block_bytes: block_bytes.into(),
            log_bytes: log_bytes.into(),
            bounds,
        })
    }

    /// Returns the numbers of the blocks that have the bytes `plain`.
    fn covering(&self, plain: &Range<u64>) -> Range<usize> {
        let end = plain.end.min(self.log_bytes).div_ceil(self.block_bytes);
        (plain.start / self.block_bytes).min(end) as usize..end as usize
    }

    pub(super) fn stored_range(&self, plain: &Range<u64>) -> Range<u64> {
        let blocks = self.covering(plain);
        u64::from(self.bounds[blocks.start])..u64::from(self.bounds[blocks.end])
    }

    /// Decompresses the range `plain`, which must lie within the segment. `stored` must have the length of
    /// the corresponding stored range.
    pub(super) fn unpack(&self, plain: &Range<u64>, mut stored: &[u8]) -> Result<Bytes, FormatError> {
        let mut out = Vec::new();
        for number in self.covering(plain) {
            let (frame, rest) = stored.split_at((self.bounds[number + 1] - self.bounds[number]) as usize);
            stored = rest;
            let start = number as u64 * self.block_bytes;
            let size = self.block_bytes.min(self.log_bytes - start);
            let block =
                decompress(Codec::Zstd, frame, size as usize).ok().filter(|block| block.len() as u64 == size);
            let block = block.ok_or_else(|| {
                FormatError(format!("the compressed chunk at position {} is corrupt", self.bounds[number]))
            })?;
            let within = |position: u64| position.saturating_sub(start).min(size) as usize;
            let wanted = &block[within(plain.start)..within(plain.end)];
            out.extend_from_slice(wanted);
        }
        // Drop any spare capacity, because the caches account only for the length of these bytes.
        Ok(out.into_boxed_slice().into())
    }
}
