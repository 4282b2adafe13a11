//! Streaming codecs for record batches.
//!
//! [`Decoder`] decompresses a payload in chunks, so readers keep only one chunk in memory. [`Encoder`]
//! compresses piece by piece. Each thread keeps its contexts and buffers for the next batch (see `pool`),
//! which avoids most allocations.

mod gzip;
mod lz4;
mod memory;
mod pool;
mod snappy;
mod zstd;

use std::{fmt, io::Write as _};

use flate2::write::GzEncoder;

pub use memory::{MAPPED_CAPACITY, cached_bytes, memory_limit, set_memory_limit};
pub(crate) use pool::Buffer;

/// The codec of a payload. Its code is in bits 0 to 2 of the batch attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// Gzip (RFC 1952).
    Gzip,
    /// Snappy: blocks in the framing of the Java library, or one raw block.
    Snappy,
    /// LZ4 frames with independent blocks.
    Lz4,
    /// Zstandard (RFC 8878, KIP-110).
    Zstd,
}

impl Codec {
    /// Returns the codec with this code, if there is one.
    pub fn from_code(code: u8) -> Option<Self> {
        [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd].get(usize::from(code)).copied()
    }

    /// Returns the code of the codec.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Returns Kafka's name of the codec.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An error of a decompressor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    /// The compressed bytes are incomplete.
    #[error("the compressed bytes are incomplete")]
    Truncated,
    /// The compressed bytes are malformed.
    #[error("{0}")]
    Corrupt(&'static str),
    /// The decompressed size exceeds the caller's limit.
    #[error("the decompressed size exceeds {0} bytes")]
    TooLarge(usize),
}

/// Decompresses one payload in chunks.
#[derive(Debug)]
pub struct Decoder<'a>(CodecReader<'a>);

#[derive(Debug)]
enum CodecReader<'a> {
    None(&'a [u8]),
    Gzip(gzip::Decoder<'a>),
    Snappy(snappy::Decoder<'a>),
    Lz4(lz4::Decoder<'a>),
    Zstd(zstd::Decoder<'a>),
}

impl<'a> Decoder<'a> {
    /// Begins to decompress `input`.
    pub fn new(codec: Codec, input: &'a [u8]) -> Self {
        Self::with_limit(codec, input, usize::MAX)
    }

    /// Begins to decompress `input`. A single block or frame that needs more than `limit` bytes is refused
    /// before that memory is allocated. The caller must still limit the total size of the chunks.
    pub(crate) fn with_limit(codec: Codec, input: &'a [u8], limit: usize) -> Self {
        Self(match codec {
            Codec::None => CodecReader::None(input),
            Codec::Gzip => CodecReader::Gzip(gzip::Decoder::new(input)),
            Codec::Snappy => CodecReader::Snappy(snappy::Decoder::new(input, limit)),
            Codec::Lz4 => CodecReader::Lz4(lz4::Decoder::new(input)),
            Codec::Zstd => CodecReader::Zstd(zstd::Decoder::new(input, limit)),
        })
    }

    /// Appends the next chunk to `out`, at least one byte. Returns false at the end of the payload.
    pub(crate) fn fill(&mut self, out: &mut Buffer) -> Result<bool, DecompressError> {
        match &mut self.0 {
            CodecReader::None(input) => {
                out.push(input);
                Ok(!std::mem::take(input).is_empty())
            }
            CodecReader::Gzip(d) => d.fill(out),
            CodecReader::Snappy(d) => d.fill(out),
            CodecReader::Lz4(d) => d.fill(out),
            CodecReader::Zstd(d) => d.fill(out),
        }
    }
}

/// Returns the memory in bytes that a [`Decoder`] of `input` needs regardless of its limit, not counting
/// small buffers.
pub(crate) fn window_bytes(codec: Codec, input: &[u8]) -> usize {
    match codec {
        Codec::None | Codec::Gzip | Codec::Snappy => 0,
        Codec::Lz4 => lz4::block_size(input),
        Codec::Zstd => zstd::largest_window(input),
    }
}

/// Compresses one payload piece by piece, appending to a vector.
#[derive(Debug)]
pub struct Encoder(EncoderKind);

#[derive(Debug)]
enum EncoderKind {
    None(Vec<u8>),
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Snappy(Box<snappy::Encoder>),
    Lz4(Box<lz4::Encoder>),
    Zstd(Box<zstd::Encoder>),
}

impl Encoder {
    /// Begins to append a compressed payload to `out`.
    ///
    /// `level` has the codec's own scale, and `None` is its default (KIP-390). Snappy has no levels.
    pub fn new(codec: Codec, level: Option<i32>, out: Vec<u8>) -> Self {
        Self(match codec {
            Codec::None => EncoderKind::None(out),
            Codec::Gzip => EncoderKind::Gzip(Box::new(gzip::encoder(level, out))),
            Codec::Snappy => EncoderKind::Snappy(Box::new(snappy::Encoder::new(out))),
            Codec::Lz4 => EncoderKind::Lz4(Box::new(lz4::Encoder::new(level, out))),
            Codec::Zstd => EncoderKind::Zstd(Box::new(zstd::Encoder::new(level, out))),
        })
    }

    /// Compresses the next piece.
    pub fn write(&mut self, input: &[u8]) {
        match &mut self.0 {
            EncoderKind::None(out) => out.extend_from_slice(input),
            EncoderKind::Gzip(e) => e.write_all(input).expect("a vector accepts all bytes"),
            EncoderKind::Snappy(e) => e.write(input),
            EncoderKind::Lz4(e) => e.write(input),
            EncoderKind::Zstd(e) => e.write(input),
        }
    }

    /// Returns the length of the vector. Bytes that the codec still buffers do not count.
    pub fn written(&self) -> usize {
        match &self.0 {
            EncoderKind::None(out) => out.len(),
            EncoderKind::Gzip(e) => e.get_ref().len(),
            EncoderKind::Snappy(e) => e.out.len(),
            EncoderKind::Lz4(e) => e.out.len(),
            EncoderKind::Zstd(e) => e.out.len(),
        }
    }

    /// Ends the payload and returns the vector.
    pub fn finish(self) -> Vec<u8> {
        match self.0 {
            EncoderKind::None(out) => out,
            EncoderKind::Gzip(e) => e.finish().expect("a vector accepts all bytes"),
            EncoderKind::Snappy(e) => e.finish(),
            EncoderKind::Lz4(e) => e.finish(),
            EncoderKind::Zstd(e) => e.finish(),
        }
    }
}

/// Decompresses all of `input`.
///
/// # Errors
/// If `input` is malformed, or decompresses to more than `limit` bytes.
pub fn decompress(codec: Codec, input: &[u8], limit: usize) -> Result<Vec<u8>, DecompressError> {
    let mut decoder = Decoder::with_limit(codec, input, limit);
    let mut chunk = Buffer::take();
    let mut all = Vec::new();
    while decoder.fill(&mut chunk)? {
        if all.len() + chunk.bytes().len() > limit {
            return Err(DecompressError::TooLarge(limit));
        }
        all.extend_from_slice(chunk.bytes());
        chunk.clear();
    }
    Ok(all)
}

/// Compresses all of `input`.
pub fn compress(codec: Codec, level: Option<i32>, input: &[u8]) -> Vec<u8> {
    let mut encoder = Encoder::new(codec, level, Vec::new());
    encoder.write(input);
    encoder.finish()
}

#[cfg(test)]
mod tests;
