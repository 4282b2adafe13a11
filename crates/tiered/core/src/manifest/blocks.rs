//! A segment that the plug-in has compressed: blocks of equal size, each as one frame of zstd.
//!
//! The plug-in calls them chunks. Unlike our chunks, they end anywhere within a batch.

use std::ops::Range;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::{Buf, Bytes};
use ottla_records::{Codec, compression::decompress};

use crate::FormatError;

/// Maximum number of blocks of a segment. A manifest with more is refused. The plug-in advises blocks of 4
/// MiB.
const MAX_BLOCKS: u32 = 1 << 20;

/// The places of the blocks.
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
    /// `text` is base64 of a frame of zstd. The frame has the count, the smallest size, a width in bytes, and
    /// each size's excess in that width. The last size follows in full. With one block, only count and last
    /// size exist.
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

    /// Returns the bytes `plain`, which are in the segment. `stored` has the length of their stored range.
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
                FormatError(format!("the compressed chunk at position {} is damaged", self.bounds[number]))
            })?;
            let within = |position: u64| position.saturating_sub(start).min(size) as usize;
            let wanted = &block[within(plain.start)..within(plain.end)];
            out.extend_from_slice(wanted);
        }
        // Caches count the length of these bytes, so no capacity may be left.
        Ok(out.into_boxed_slice().into())
    }
}
