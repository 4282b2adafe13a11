//! Reads the batches of a segment file through a small buffer, and tells torn writes from bit rot.

use std::{fs::File, io};

use bytes::Bytes;
use ottla_records::{BatchHeader, compression::MAPPED_CAPACITY};

/// Window for reading headers, in bytes. One read covers several small batches.
pub(crate) const HEADER_WINDOW: usize = 8 << 10;
/// Window for verifying checksums, in bytes.
pub(crate) const CHECKSUM_WINDOW: usize = 256 << 10;

/// Error text for a batch with a corrupt length; see [`Scanner::is_followed`].
pub(crate) const NOT_FOLLOWED: &str = "no batch follows this one: check the disk for errors";

/// Maximum size of a small batch, in bytes. After a larger batch, the scanner reads only the next header, not
/// a whole window.
const SMALL_BATCH_BYTES: usize = 2 << 10;

/// Maximum size in bytes of a batch that is read into the heap. A larger one gets its own mapping.
const MAX_HEAP_BATCH_BYTES: usize = 1 << 20;

/// Smallest unit that a disk writes, in bytes.
const SECTOR: u64 = 512;
/// Zeros at the end of a sector indicate that the sector was not written, or only partly.
const ZEROS: [u8; 16] = [0; 16];

/// Content of a segment at some position.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ScanResult {
    /// A plausible batch that ends within the file.
    Batch(BatchHeader),
    /// The end of the file.
    End,
    /// Bytes that do not form a complete batch, because of a torn write or corruption.
    Torn(&'static str),
    /// A message in a format older than 2.
    OldFormat,
}

/// Reads a file window by window, up to a known end.
pub(crate) struct Scanner<'a> {
    file: &'a File,
    end: u64,
    window: &'a mut Vec<u8>,
    window_size: usize,
    window_start: u64,
    /// True after a large batch in a scan of headers. The next read then fetches only the requested bytes.
    sparse: bool,
}

impl<'a> Scanner<'a> {
    /// Creates a scanner that reads `file` up to byte `end`. It reads `window_size` bytes at a time into
    /// `window`.
    pub(crate) fn new(file: &'a File, end: u64, window_size: usize, window: &'a mut Vec<u8>) -> Self {
        window.clear();
        Self { file, end, window, window_size, window_start: 0, sparse: false }
    }

    /// Returns `len` bytes from `position`, or fewer at the end.
    pub(crate) fn bytes(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let available = usize::try_from(self.end.saturating_sub(position)).unwrap_or(usize::MAX);
        let len = len.min(available);
        let inside = position >= self.window_start
            && position + len as u64 <= self.window_start + self.window.len() as u64;
        if !inside {
            let want = if self.sparse { len } else { self.window_size.max(len).min(available) };
            self.window.resize(want, 0);
            self.window_start = position;
            let got = read_full(self.file, self.window, position)?;
            self.window.truncate(got);
        }
        let from = usize::try_from(position - self.window_start).expect("within the window");
        let to = (from + len).min(self.window.len());
        Ok(&self.window[from..to])
    }

    /// Returns the kind of content at `position`.
    pub(crate) fn at(&mut self, position: u64) -> io::Result<ScanResult> {
        let left = self.end.saturating_sub(position);
        if left == 0 {
            return Ok(ScanResult::End);
        }
        // Byte 16 is the magic byte in all formats.
        let format = self.bytes(position, BatchHeader::LEN)?.get(16).copied();
        if matches!(format, Some(0 | 1)) && self.is_old_format(position, left)? {
            return Ok(ScanResult::OldFormat);
        }
        let header_bytes = self.bytes(position, BatchHeader::LEN)?;
        if header_bytes.len() < BatchHeader::LEN {
            return Ok(ScanResult::Torn("the file ends within a batch header"));
        }
        let Ok(header) = BatchHeader::parse(header_bytes) else {
            return Ok(ScanResult::Torn("a batch header is invalid"));
        };
        if header.size_in_bytes() as u64 > left {
            return Ok(ScanResult::Torn("the file ends within a batch"));
        }
        if header.base_offset < 0
            || header.last_offset_delta < 0
            || header
                .base_offset
                .checked_add(i64::from(header.last_offset_delta))
                .is_none_or(|last| last == i64::MAX)
        {
            return Ok(ScanResult::Torn("a batch has impossible offsets"));
        }
        self.sparse = header.size_in_bytes() > SMALL_BATCH_BYTES && self.window_size <= HEADER_WINDOW;
        Ok(ScanResult::Batch(header))
    }

    /// True for a message of format 0 or 1. Its fields are offset, size, checksum, format, attributes, in
    /// format 1 a timestamp, then key and value.
    ///
    /// Key and value must fill the size exactly. This distinguishes a message from a batch header that a
    /// power failure has partly filled with zeros, which has the right size but appears to have format 0.
    ///
    /// The checksum is not verified. Otherwise a message with a wrong checksum would count as torn, and
    /// recovery would truncate the log there.
    fn is_old_format(&mut self, position: u64, left: u64) -> io::Result<bool> {
        // The size is at byte 8, and does not count the first 12 bytes. The format at byte 16 determines
        // where the key's length is.
        let header_bytes = self.bytes(position, 30)?;
        let key_at = match header_bytes.get(16) {
            Some(0) => 18,
            Some(1) => 26,
            _ => return Ok(false),
        };
        let size = read_length(header_bytes, 8);
        let key = read_length(header_bytes, key_at);
        let Some(size) = size.filter(|&size| size + 12 <= left) else { return Ok(false) };
        // A length of -1 means that there is no key or value.
        let value_at = key_at as u64 + 4 + key.unwrap_or(0);
        if value_at + 4 > size + 12 {
            return Ok(false);
        }
        let value = read_length(self.bytes(position + value_at, 4)?, 0).unwrap_or(0);
        Ok(value_at + 4 + value == size + 12)
    }

    /// True if the checksum of the batch at `position` is valid. Reads the batch in pieces.
    pub(crate) fn is_checksum_valid(&mut self, position: u64, header: &BatchHeader) -> io::Result<bool> {
        let mut at = position + BatchHeader::CRC_FROM as u64;
        let end = position + header.size_in_bytes() as u64;
        let mut crc = 0;
        while at < end {
            // Use up the window first, so that no byte is read twice.
            let buffered = (self.window_start + self.window.len() as u64).saturating_sub(at);
            let most =
                if at >= self.window_start && buffered > 0 { buffered } else { self.window_size as u64 };
            let len = usize::try_from(most.min(end - at)).expect("at most a window");
            let chunk = self.bytes(at, len)?;
            if chunk.is_empty() {
                return Ok(false);
            }
            crc = crc32c::crc32c_append(crc, chunk);
            at += chunk.len() as u64;
        }
        Ok(crc == header.crc)
    }

    /// True if the batch at `position` is followed by another batch or by the end of the file. If not, its
    /// length is corrupt.
    pub(crate) fn is_followed(&mut self, position: u64, header: &BatchHeader) -> io::Result<bool> {
        let next = position + header.size_in_bytes() as u64;
        Ok(next <= self.end && matches!(self.at(next)?, ScanResult::Batch(_) | ScanResult::End))
    }

    /// True if the next `len` bytes may be part of a torn write: a sector ends within them, and contains only
    /// zeros from `position` on.
    pub(crate) fn may_be_unwritten(&mut self, position: u64, len: u64) -> io::Result<bool> {
        let rest = SECTOR - position % SECTOR;
        Ok(rest <= len && self.bytes(position, rest as usize)?.iter().all(|byte| *byte == 0))
    }

    /// Tells bit rot from a torn write for a batch with an invalid checksum. Returns the next batch's header
    /// if the batch was once written completely.
    ///
    /// A power failure or a failed sync leaves zeros up to the end of a sector. If there are no such zeros,
    /// and a valid batch with the next offset follows, the bytes must have changed after they were written.
    pub(crate) fn next_after_bit_rot(
        &mut self,
        position: u64,
        header: &BatchHeader,
    ) -> io::Result<Option<BatchHeader>> {
        let end = position + header.size_in_bytes() as u64;
        // If the checksummed header fields are all zeros, they were never written, because bit rot would not
        // cause that.
        let fields =
            self.bytes(position + BatchHeader::CRC_FROM as u64, BatchHeader::LEN - BatchHeader::CRC_FROM)?;
        if fields.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        // Look 8 bytes into the next batch, which can look valid even if it begins in an unwritten sector,
        // because its first bytes are zeros anyway.
        for sector_end in
            ((position + ZEROS.len() as u64).next_multiple_of(SECTOR)..=end + 8).step_by(SECTOR as usize)
        {
            if self.bytes(sector_end - ZEROS.len() as u64, ZEROS.len())? == ZEROS {
                return Ok(None);
            }
        }
        let ScanResult::Batch(next) = self.at(end)? else { return Ok(None) };
        Ok((next.base_offset == header.next_offset() && self.is_checksum_valid(end, &next)?).then_some(next))
    }

    /// Reads the whole batch at `position`.
    pub(crate) fn read_batch(&self, position: u64, header: &BatchHeader) -> io::Result<Bytes> {
        let len = header.size_in_bytes();
        let mut bytes =
            Vec::with_capacity(if len > MAX_HEAP_BATCH_BYTES { len.max(MAPPED_CAPACITY) } else { len });
        bytes.resize(len, 0);
        let got = read_full(self.file, &mut bytes, position)?;
        bytes.truncate(got);
        Ok(bytes.into())
    }
}

/// Reads `len` bytes from `offset`, or fewer if the file ends before.
pub(crate) fn read_range(file: &File, offset: u64, len: usize) -> io::Result<Bytes> {
    let mut bytes = vec![0; len];
    let got = read_full(file, &mut bytes, offset)?;
    bytes.truncate(got);
    Ok(bytes.into())
}

/// Fills `out` from `offset` on. Returns the number of bytes read, which is less only if the file ends.
pub(crate) fn read_full(file: &File, out: &mut [u8], offset: u64) -> io::Result<usize> {
    fill(out, offset, |out, offset| ottla_service::read_at(file, out, offset))
}

/// Calls `read` until `out` is full or the file ends. Returns the number of bytes.
pub(crate) fn fill(
    mut out: &mut [u8],
    mut offset: u64,
    mut read: impl FnMut(&mut [u8], u64) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut got = 0;
    while !out.is_empty() {
        match read(out, offset) {
            Ok(0) => break,
            Ok(n) => {
                got += n;
                offset += n as u64;
                out = &mut out[n..];
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(got)
}

/// Reads a four-byte number at `at`. Returns `None` if it is negative or the bytes end.
fn read_length(bytes: &[u8], at: usize) -> Option<u64> {
    let bytes = bytes.get(at..at + 4)?.try_into().ok()?;
    u64::try_from(i32::from_be_bytes(bytes)).ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    /// Builds a message of format 0 or 1 with an invalid checksum, which the scanner ignores.
    fn message(format: u8, key: Option<&[u8]>, value: Option<&[u8]>) -> Vec<u8> {
        let mut body = vec![1, 2, 3, 4, format, 0];
        if format == 1 {
            body.extend_from_slice(&7i64.to_be_bytes());
        }
        for part in [key, value] {
            let len = part.map_or(-1, |part| i32::try_from(part.len()).expect("short"));
            body.extend_from_slice(&len.to_be_bytes());
            body.extend_from_slice(part.unwrap_or_default());
        }
        let mut message = 5i64.to_be_bytes().to_vec();
        message.extend_from_slice(&i32::try_from(body.len()).expect("short").to_be_bytes());
        message.extend_from_slice(&body);
        message
    }

    fn found(bytes: &[u8]) -> ScanResult {
        let file = tempfile::tempfile().expect("a file");
        file.write_all_at(bytes, 0).expect("writes");
        let mut window = Vec::new();
        let mut scanner = Scanner::new(&file, bytes.len() as u64, HEADER_WINDOW, &mut window);
        scanner.at(0).expect("reads")
    }

    #[test]
    fn distinguishes_old_messages_from_torn_batches() {
        let long = vec![9; 3 * HEADER_WINDOW];
        for format in [0, 1] {
            for key in [None, Some(&b""[..]), Some(&b"key"[..]), Some(&long[..])] {
                for value in [None, Some(&b"value"[..]), Some(&long[..])] {
                    let whole = message(format, key, value);
                    assert!(matches!(found(&whole), ScanResult::OldFormat), "{key:?} {value:?}");
                    let followed = [whole.clone(), vec![0; 100]].concat();
                    assert!(matches!(found(&followed), ScanResult::OldFormat));
                    assert!(
                        matches!(found(&whole[..whole.len() - 1]), ScanResult::Torn(_)),
                        "accepts a message without its end"
                    );
                    for (at, byte) in [(11, whole[11] ^ 1), (16, 1 - format), (16, 3)] {
                        let mut other = followed.clone();
                        other[at] = byte;
                        assert!(matches!(found(&other), ScanResult::Torn(_)), "{at}: {byte}");
                    }
                }
            }
        }
        assert!(matches!(found(&[0; 100]), ScanResult::Torn(_)));
    }
}
