//! Snappy, in the framing of the Java library: a header of 16 bytes, then blocks with their lengths. Some
//! clients send one raw block instead, which Kafka accepts, too.

use super::{Buffer, DecompressError};

const FRAME_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const FRAME_HEADER: usize = 16;
/// Uncompressed size of a block, as in the Java library.
const BLOCK: usize = 32 << 10;
/// Maximum ratio of decompressed to compressed size. A block that claims more is refused before memory is
/// allocated. The best possible ratio is about 21: 3 bytes can repeat 64 bytes of earlier output.
const MAX_RATIO: usize = 24;

/// Decompresses a payload.
#[derive(Debug)]
pub(super) struct Decoder<'a> {
    input: &'a [u8],
    started: bool,
    /// Maximum decompressed size of a block in bytes.
    limit: usize,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8], limit: usize) -> Self {
        Self { input, started: false, limit }
    }

    pub(super) fn fill(&mut self, out: &mut Buffer) -> Result<bool, DecompressError> {
        if !self.started {
            self.started = true;
            if !self.skip_header() {
                return decompress(std::mem::take(&mut self.input), out, self.limit)
                    .map(|produced| produced > 0);
            }
        }
        while !self.input.is_empty() {
            if self.skip_header() {
                continue;
            }
            // Fewer than four bytes at the end are ignored, as in Java.
            let Some((len, rest)) = self.input.split_first_chunk::<4>() else {
                return Ok(false);
            };
            let block = rest.get(..u32::from_be_bytes(*len) as usize).ok_or(DecompressError::Truncated)?;
            self.input = &rest[block.len()..];
            if decompress(block, out, self.limit)? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Skips a stream header. Several streams with headers may follow each other.
    fn skip_header(&mut self) -> bool {
        let framed = self.input.len() >= FRAME_HEADER && self.input.starts_with(&FRAME_MAGIC);
        if framed {
            self.input = &self.input[FRAME_HEADER..];
        }
        framed
    }
}

fn decompress(block: &[u8], out: &mut Buffer, limit: usize) -> Result<usize, DecompressError> {
    let corrupt = |_| DecompressError::Corrupt("a snappy block is malformed");
    let size = snap::raw::decompress_len(block).map_err(corrupt)?;
    if size > block.len().saturating_mul(MAX_RATIO) {
        return Err(DecompressError::Corrupt("a snappy block has an impossible size"));
    }
    if size > limit {
        return Err(DecompressError::TooLarge(limit));
    }
    let target = &mut out.spare_capacity(size)[..size];
    let produced = snap::raw::Decoder::new().decompress(block, target).map_err(corrupt)?;
    out.mark_produced(produced);
    Ok(produced)
}

/// Compresses into the framing of the Java library.
#[derive(Debug)]
pub(super) struct Encoder {
    pub(super) out: Vec<u8>,
    pending: Buffer,
    raw: snap::raw::Encoder,
}

impl Encoder {
    pub(super) fn new(mut out: Vec<u8>) -> Self {
        out.extend_from_slice(&FRAME_MAGIC);
        // Version, and the oldest compatible version.
        out.extend_from_slice(&1u32.to_be_bytes());
        out.extend_from_slice(&1u32.to_be_bytes());
        Self { out, pending: Buffer::take(), raw: snap::raw::Encoder::new() }
    }

    pub(super) fn write(&mut self, mut input: &[u8]) {
        while !input.is_empty() {
            if self.pending.fill_from(&mut input, BLOCK) {
                self.flush_block();
            }
        }
    }

    fn flush_block(&mut self) {
        let block = self.pending.bytes();
        let at = self.out.len();
        self.out.resize(at + 4 + snap::raw::max_compress_len(block.len()), 0);
        let size = self
            .raw
            .compress(block, &mut self.out[at + 4..])
            .expect("the buffer has the maximum compressed size");
        self.out[at..at + 4].copy_from_slice(&(size as u32).to_be_bytes());
        self.out.truncate(at + 4 + size);
        self.pending.clear();
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        if !self.pending.bytes().is_empty() {
            self.flush_block();
        }
        self.out
    }
}
