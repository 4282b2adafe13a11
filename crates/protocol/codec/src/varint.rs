//! Unsigned varints: the lengths, counts and tags of flexible versions (KIP-482).

use bytes::{Buf, BufMut};

/// Reads a varint. Returns `None` if it is truncated, or has more than five bytes. As in Kafka, bits beyond
/// 32 are dropped.
#[inline]
pub fn get_varint(buf: &mut impl Buf) -> Option<u32> {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = buf.try_get_u8().ok()?;
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Appends a varint of one to five bytes.
#[inline]
pub fn put_varint(out: &mut impl BufMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_varint_only_when_it_is_whole() {
        for (value, length) in [(0, 1), (127, 1), (128, 2), (u32::MAX, 5)] {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value);
            assert_eq!(bytes.len(), length);
            assert_eq!(get_varint(&mut &bytes[..]), Some(value));
            assert_eq!(get_varint(&mut &bytes[..length - 1]), None);
        }
        assert_eq!(get_varint(&mut &[0x80, 0x80, 0x80, 0x80, 0x80, 0][..]), None);
    }
}
