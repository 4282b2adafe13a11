//! The part of the LZ4 frame format that Kafka uses: one frame with independent blocks.
//!
//! Blocks are decompressed directly into the caller's buffer. Frames with dependent blocks are refused, as by
//! Kafka's own readers. Checksums of headers and blocks are verified. The checksum of the content is ignored,
//! as in Kafka, because the batch has its own.

use lz4::block::CompressionMode;
use twox_hash::XxHash32;

use super::{Buffer, DecompressError};

const FRAME_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const VERSION: u8 = 0x40;
const VERSION_MASK: u8 = 0xc0;
const INDEPENDENT: u8 = 0x20;
const BLOCK_CHECKSUM: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const RESERVED: u8 = 0x03;
/// Flag in the size of a block: the block is not compressed.
const STORED: u32 = 1 << 31;
/// Size of the blocks that Ottla writes, and its code.
const BLOCK: usize = 64 << 10;
const BLOCK_CODE: u8 = 4 << 4;
/// Default of `compression.lz4.level`. In Kafka it means the fast mode. All other levels, also lower ones,
/// mean high compression.
const FAST_LEVEL: i32 = 9;

fn xxh32(bytes: &[u8]) -> u32 {
    XxHash32::oneshot(0, bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> Result<u32, DecompressError> {
    let four = bytes.get(at..).and_then(|rest| rest.first_chunk::<4>()).ok_or(DecompressError::Truncated)?;
    Ok(u32::from_le_bytes(*four))
}

/// Returns the size of a frame's decompressed blocks in bytes, or 0 if its header is malformed.
pub(super) fn block_size(input: &[u8]) -> usize {
    Decoder::new(input).read_header().map_or(0, |frame| frame.block_size)
}

/// Decompresses one frame.
#[derive(Debug)]
pub(super) struct Decoder<'a> {
    input: &'a [u8],
    frame: Option<Frame>,
    finished: bool,
}

#[derive(Clone, Copy, Debug)]
struct Frame {
    block_size: usize,
    block_checksum: bool,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Self { input, frame: None, finished: false }
    }

    pub(super) fn fill(&mut self, out: &mut Buffer) -> Result<bool, DecompressError> {
        let frame = match self.frame {
            Some(frame) => frame,
            None => {
                let frame = self.read_header()?;
                *self.frame.insert(frame)
            }
        };
        while !self.finished {
            let produced = self.decompress_block(frame, out)?;
            if produced > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Parses and consumes the frame header: magic, flags, block size code, optional content size, checksum.
    fn read_header(&mut self) -> Result<Frame, DecompressError> {
        let input = self.input;
        let flags = *input.get(4).ok_or(DecompressError::Truncated)?;
        if !input.starts_with(&FRAME_MAGIC) {
            return Err(DecompressError::Corrupt("the LZ4 frame header is malformed"));
        }
        if flags & VERSION_MASK != VERSION || flags & RESERVED != 0 {
            return Err(DecompressError::Corrupt("the LZ4 frame has an unknown version"));
        }
        if flags & INDEPENDENT == 0 {
            return Err(DecompressError::Corrupt("the LZ4 frame has dependent blocks"));
        }
        let size_code = match input.get(5).ok_or(DecompressError::Truncated)? {
            code if code & 0x8f == 0 && code >> 4 >= 4 => code >> 4,
            _ => return Err(DecompressError::Corrupt("the LZ4 block size is invalid")),
        };
        let end = if flags & CONTENT_SIZE == 0 { 6 } else { 14 };
        let checksum = *input.get(end).ok_or(DecompressError::Truncated)?;
        if (xxh32(&input[4..end]) >> 8) as u8 != checksum {
            return Err(DecompressError::Corrupt("the checksum of the LZ4 header is wrong"));
        }
        self.input = &input[end + 1..];
        Ok(Frame { block_size: 1 << (8 + 2 * size_code), block_checksum: flags & BLOCK_CHECKSUM != 0 })
    }

    /// Decompresses the next block. Returns its size, or 0 at the end of the frame.
    fn decompress_block(&mut self, frame: Frame, out: &mut Buffer) -> Result<usize, DecompressError> {
        let size_field = u32_at(self.input, 0)?;
        let size = (size_field & !STORED) as usize;
        if size == 0 {
            self.finished = true;
            return Ok(0);
        }
        if size > frame.block_size {
            return Err(DecompressError::Corrupt("an LZ4 block is larger than the frame allows"));
        }
        let block = self.input.get(4..4 + size).ok_or(DecompressError::Truncated)?;
        let mut next = 4 + size;
        if frame.block_checksum {
            if u32_at(self.input, next)? != xxh32(block) {
                return Err(DecompressError::Corrupt("the checksum of an LZ4 block is wrong"));
            }
            next += 4;
        }
        self.input = &self.input[next..];
        if size_field & STORED != 0 {
            out.push(block);
            return Ok(size);
        }
        let target = &mut out.spare_capacity(frame.block_size)[..frame.block_size];
        let produced = lz4_flex::block::decompress_into(block, target)
            .map_err(|_| DecompressError::Corrupt("an LZ4 block is malformed"))?;
        out.mark_produced(produced);
        Ok(produced)
    }
}

/// Compresses into one frame with blocks of 64 KiB.
#[derive(Debug)]
pub(super) struct Encoder {
    pub(super) out: Vec<u8>,
    pending: Buffer,
    /// Level of the high compression mode. `None` for the fast mode.
    level: Option<i32>,
}

impl Encoder {
    pub(super) fn new(level: Option<i32>, mut out: Vec<u8>) -> Self {
        let descriptor = [VERSION | INDEPENDENT, BLOCK_CODE];
        out.extend_from_slice(&FRAME_MAGIC);
        out.extend_from_slice(&descriptor);
        out.push((xxh32(&descriptor) >> 8) as u8);
        Self { out, pending: Buffer::take(), level: level.filter(|level| *level != FAST_LEVEL) }
    }

    pub(super) fn write(&mut self, mut input: &[u8]) {
        while !input.is_empty() {
            if self.pending.fill_from(&mut input, BLOCK) {
                self.flush_block();
            }
        }
    }

    /// Appends the pending bytes as one block, which is stored uncompressed unless compression shrinks it.
    fn flush_block(&mut self) {
        let block = self.pending.bytes();
        let at = self.out.len();
        self.out.resize(at + 4 + lz4_flex::block::get_maximum_output_size(block.len()), 0);
        let target = &mut self.out[at + 4..];
        let size = match self.level.map(CompressionMode::HIGHCOMPRESSION) {
            None => lz4_flex::block::compress_into(block, target).ok(),
            mode => lz4::block::compress_to_buffer(block, mode, false, target).ok(),
        };
        // If compression fails, the block is stored uncompressed.
        let size = size.unwrap_or(block.len());
        let size_field = if size < block.len() {
            size as u32
        } else {
            self.out[at + 4..at + 4 + block.len()].copy_from_slice(block);
            block.len() as u32 | STORED
        };
        self.out[at..at + 4].copy_from_slice(&size_field.to_le_bytes());
        self.out.truncate(at + 4 + (size_field & !STORED) as usize);
        self.pending.clear();
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        if !self.pending.bytes().is_empty() {
            self.flush_block();
        }
        self.out.extend_from_slice(&[0; 4]);
        self.out
    }
}
