//! Gzip (RFC 1952). A payload may have several members. As in Java, bytes after the last member are ignored.

use std::cell::RefCell;

use flate2::{Compression, Crc, Decompress, FlushDecompress, Status, write::GzEncoder};

use super::{Buffer, DecompressError, pool::CHUNK};

const MAGIC: [u8; 2] = [0x1f, 0x8b];
const DEFLATE: u8 = 8;
const HEADER_CRC: u8 = 0x02;
const EXTRA: u8 = 0x04;
const NAME: u8 = 0x08;
const COMMENT: u8 = 0x10;
/// Size of a member's trailer, which has the checksum and length of the uncompressed bytes.
const TRAILER: usize = 8;

thread_local! {
    /// A decompressor that the thread's next decoder reuses, which saves allocating its state.
    static INFLATE: RefCell<Option<Decompress>> = const { RefCell::new(None) };
}

/// Decompresses a payload.
#[derive(Debug)]
pub(super) struct Decoder<'a> {
    input: &'a [u8],
    inflate: Option<Decompress>,
    crc: Crc,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    FirstHeader,
    Member,
    /// All bytes of the member are decompressed. The trailer is not checked until the next call, so that
    /// errors in the records are reported before a wrong checksum, as in Kafka.
    Trailer,
    Finished,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        let kept = INFLATE.try_with(|slot| slot.borrow_mut().take()).ok().flatten();
        // `false` selects raw deflate, without a zlib header.
        let inflate = Some(kept.unwrap_or_else(|| Decompress::new(false)));
        Self { input, inflate, crc: Crc::new(), state: State::FirstHeader }
    }

    /// Decompresses more bytes into `out`. Returns false at the end of the payload.
    pub(super) fn fill(&mut self, out: &mut Buffer) -> Result<bool, DecompressError> {
        loop {
            match self.state {
                State::Finished => return Ok(false),
                State::FirstHeader => self.begin_member()?,
                State::Member => {
                    if self.inflate(out)? > 0 {
                        return Ok(true);
                    }
                }
                State::Trailer => self.end_member()?,
            }
        }
    }

    fn begin_member(&mut self) -> Result<(), DecompressError> {
        let header = header_len(self.input)?;
        self.input = &self.input[header..];
        self.inflate.as_mut().expect("present until drop").reset(false);
        self.crc.reset();
        self.state = State::Member;
        Ok(())
    }

    /// Decompresses the next bytes of the member. Returns their number.
    fn inflate(&mut self, out: &mut Buffer) -> Result<usize, DecompressError> {
        let inflate = self.inflate.as_mut().expect("present until drop");
        let room = out.spare_capacity(CHUNK);
        let read = inflate.total_in();
        let written = inflate.total_out();
        let status = inflate
            .decompress(self.input, room, FlushDecompress::None)
            .map_err(|_| DecompressError::Corrupt("the gzip bytes are malformed"))?;
        let read = (inflate.total_in() - read) as usize;
        let written = (inflate.total_out() - written) as usize;
        self.crc.update(&room[..written]);
        out.mark_produced(written);
        self.input = &self.input[read..];
        if status == Status::StreamEnd {
            self.state = State::Trailer;
        } else if read == 0 && written == 0 {
            return Err(DecompressError::Truncated);
        }
        Ok(written)
    }

    /// Verifies the member's trailer, and begins the next member if a valid header follows.
    fn end_member(&mut self) -> Result<(), DecompressError> {
        let (trailer, rest) = self.input.split_first_chunk::<TRAILER>().ok_or(DecompressError::Truncated)?;
        let [a, b, c, d, e, f, g, h] = *trailer;
        if u32::from_le_bytes([a, b, c, d]) != self.crc.sum()
            || u32::from_le_bytes([e, f, g, h]) != self.crc.amount()
        {
            return Err(DecompressError::Corrupt("the gzip checksum is wrong"));
        }
        self.input = rest;
        self.state = State::Finished;
        if header_len(rest).is_ok() {
            self.begin_member()?;
        }
        Ok(())
    }
}

impl Drop for Decoder<'_> {
    fn drop(&mut self) {
        let _ = INFLATE.try_with(|slot| *slot.borrow_mut() = self.inflate.take());
    }
}

/// Returns the size of the member's header.
fn header_len(input: &[u8]) -> Result<usize, DecompressError> {
    let fixed = input.first_chunk::<10>().ok_or(DecompressError::Truncated)?;
    let flags = fixed[3];
    if !fixed.starts_with(&MAGIC) || fixed[2] != DEFLATE {
        return Err(DecompressError::Corrupt("the gzip header is malformed"));
    }
    let mut at = fixed.len();
    if flags & EXTRA != 0 {
        let len =
            input.get(at..).and_then(|rest| rest.first_chunk::<2>()).ok_or(DecompressError::Truncated)?;
        at += 2 + usize::from(u16::from_le_bytes(*len));
    }
    for flag in [NAME, COMMENT] {
        if flags & flag != 0 {
            let text = input.get(at..).ok_or(DecompressError::Truncated)?;
            at += 1 + text.iter().position(|&b| b == 0).ok_or(DecompressError::Truncated)?;
        }
    }
    if flags & HEADER_CRC != 0 {
        at += 2;
    }
    if at <= input.len() { Ok(at) } else { Err(DecompressError::Truncated) }
}

/// Returns an encoder that appends one member to `out`.
pub(super) fn encoder(level: Option<i32>, out: Vec<u8>) -> GzEncoder<Vec<u8>> {
    let level = level.and_then(|level| u32::try_from(level).ok());
    GzEncoder::new(out, level.map_or_else(Compression::default, |level| Compression::new(level.min(9))))
}
