//! Recognizes messages of the old formats (magic 0 and 1), to refuse them with the same errors as Kafka.

/// Bytes of an entry that the size field does not count.
const LOG_OVERHEAD: usize = 12;
/// Minimum of the size field. A message of magic 0 without key and value has this size.
pub const MIN_SIZE: i32 = 14;
/// Position of the magic byte. It is the same in all formats.
const MAGIC_AT: usize = 16;

/// The first entry of some bytes: a batch of format 2, or a message of an older format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peek {
    /// The bytes end before the entry does.
    Partial,
    /// The size field is negative, too small for any entry, or too large for Kafka's 32-bit sizes.
    BadSize(i32),
    /// No format has this magic.
    BadMagic(i8),
    /// The entry is complete.
    Whole {
        /// Format: 0, 1 or 2.
        magic: i8,
        /// Size of the whole entry in bytes.
        size: usize,
        /// Code of its codec: bits 0 to 2 of the attributes.
        codec: u8,
    },
}

/// Examines the first entry of `bytes`, as Kafka does when it splits the records of a request.
pub fn peek(bytes: &[u8]) -> Peek {
    let Some(prefix) = bytes.first_chunk::<LOG_OVERHEAD>() else { return Peek::Partial };
    let size = i32::from_be_bytes([prefix[8], prefix[9], prefix[10], prefix[11]]);
    // Kafka computes the size of the whole entry in 32 bits, so larger sizes overflow.
    if !(MIN_SIZE..=i32::MAX - LOG_OVERHEAD as i32).contains(&size) {
        return Peek::BadSize(size);
    }
    let whole = size as usize + LOG_OVERHEAD;
    let Some(&magic) = bytes.get(MAGIC_AT) else { return Peek::Partial };
    let magic = magic as i8;
    if !(0..=2).contains(&magic) {
        return Peek::BadMagic(magic);
    }
    if bytes.len() < whole {
        return Peek::Partial;
    }
    // The old formats have one byte of attributes after the magic. Format 2 has two bytes after the checksum.
    let attributes = bytes[if magic == 2 { 22 } else { 17 }];
    Peek::Whole { magic, size: whole, codec: attributes & 0x07 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::*;

    #[test]
    fn finds_format_and_size_of_entries() {
        // Offset, size 14, checksum, magic 0, attributes gzip, no key, no value.
        let mut message = [0u8; 26];
        message[11] = 14;
        message[17] = 1;
        assert_eq!(peek(&message), Peek::Whole { magic: 0, size: 26, codec: 1 });
        assert_eq!(peek(&message[..25]), Peek::Partial);
        message[16] = 1;
        assert_eq!(peek(&message), Peek::Whole { magic: 1, size: 26, codec: 1 });
        let batch = raw(&[record(0)]).codec(crate::Codec::Zstd).build();
        assert_eq!(peek(&batch), Peek::Whole { magic: 2, size: batch.len(), codec: 4 });
        message[11] = 13;
        assert_eq!(peek(&message), Peek::BadSize(13));
        message[11] = 14;
        message[16] = 3;
        assert_eq!(peek(&message[..17]), Peek::BadMagic(3));
        assert_eq!(peek(&message[..16]), Peek::Partial);
    }
}
