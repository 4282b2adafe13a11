//! Writes the fields of generated types. The same code also computes sizes and collects tags.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use kafka_protocol::protocol::buf::ByteBufMut;
use uuid::Uuid;

/// Defines a method for each type of number, with the name of the type.
macro_rules! numbers {
    ($($number:ident)*) => {$(
        fn $number(&mut self, value: $number) {
            self.put(&value.to_be_bytes());
        }
    )*};
}

/// The target of a write.
pub(crate) trait Sink {
    fn put(&mut self, bytes: &[u8]);

    numbers! { i8 i16 u16 i32 u32 i64 f64 }

    fn bool(&mut self, value: bool) {
        self.put(&[u8::from(value)]);
    }
    fn uuid(&mut self, value: Uuid) {
        self.put(value.as_bytes());
    }
    fn uvarint(&mut self, mut value: u32) {
        let mut bytes = [0u8; 5];
        let mut len = 0;
        while value >= 0x80 {
            bytes[len] = (value & 0x7f) as u8 | 0x80;
            value >>= 7;
            len += 1;
        }
        bytes[len] = value as u8;
        self.put(&bytes[..=len]);
    }
}

/// Counts the bytes instead of writing them.
#[derive(Debug, Default)]
pub(crate) struct SizeCounter(pub(crate) usize);

impl Sink for SizeCounter {
    fn put(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

/// Writes into a buffer of a kafka-protocol type.
pub(crate) struct BufSink<'a, B>(pub(crate) &'a mut B);

impl<B: ByteBufMut> Sink for BufSink<'_, B> {
    fn put(&mut self, bytes: &[u8]) {
        self.0.put_slice(bytes);
    }
}

impl Sink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Writes a length or count. `None` is null. In versions that are not flexible, the length has four bytes if
/// `wide` is true, and two otherwise.
fn put_len<S: Sink>(
    out: &mut S,
    len: Option<usize>,
    flexible: bool,
    nullable: bool,
    wide: bool,
) -> Result<()> {
    let Some(len) = len else {
        if !nullable {
            bail!("a field is null, but the version does not allow it");
        }
        match (flexible, wide) {
            (true, _) => out.uvarint(0),
            (false, true) => out.i32(-1),
            (false, false) => out.i16(-1),
        }
        return Ok(());
    };
    if flexible {
        let len = u32::try_from(len)
            .ok()
            .and_then(|len| len.checked_add(1))
            .context("a length does not fit into 32 bits")?;
        out.uvarint(len);
    } else if wide {
        out.i32(i32::try_from(len).context("a length does not fit into 31 bits")?);
    } else {
        out.i16(i16::try_from(len).context("a string is longer than 32,767 bytes")?);
    }
    Ok(())
}

/// Writes a string. No version can read more than 32,767 bytes, so longer strings are refused.
pub(crate) fn put_string<S: Sink>(
    out: &mut S,
    text: Option<&str>,
    flexible: bool,
    nullable: bool,
) -> Result<()> {
    if text.is_some_and(|text| text.len() > i16::MAX as usize) {
        bail!("a string is longer than 32,767 bytes");
    }
    put_len(out, text.map(str::len), flexible, nullable, false)?;
    out.put(text.unwrap_or_default().as_bytes());
    Ok(())
}

/// Writes bytes or records.
pub(crate) fn put_bytes<S: Sink>(
    out: &mut S,
    bytes: Option<&[u8]>,
    flexible: bool,
    nullable: bool,
) -> Result<()> {
    put_len(out, bytes.map(<[u8]>::len), flexible, nullable, true)?;
    out.put(bytes.unwrap_or_default());
    Ok(())
}

/// Writes an array.
pub(crate) fn put_array<S: Sink, T>(
    out: &mut S,
    items: Option<&[T]>,
    flexible: bool,
    nullable: bool,
    item: impl Fn(&mut S, &T) -> Result<()>,
) -> Result<()> {
    put_len(out, items.map(<[T]>::len), flexible, nullable, true)?;
    items.unwrap_or_default().iter().try_for_each(|value| item(out, value))
}

/// Defines functions that write one element for [`put_array`]. Unlike closures, all arrays can share them.
macro_rules! elements {
    ($($name:ident: $type:ty = $method:ident;)*) => {$(
        pub(crate) fn $name(out: &mut impl Sink, item: &$type) -> Result<()> {
            out.$method(*item);
            Ok(())
        }
    )*};
}

elements! {
    put_i16: i16 = i16;
    put_i32: i32 = i32;
    put_uuid: Uuid = uuid;
}

/// Writes the presence byte of a nullable structure.
pub(crate) fn put_presence<S: Sink>(out: &mut S, present: bool, nullable: bool) -> Result<()> {
    if !present && !nullable {
        bail!("a field is null, but the version does not allow it");
    }
    out.i8(if present { 1 } else { -1 });
    Ok(())
}

/// Writes the presence flag of a nullable structure in a tagged field, which is a varint in which 0 means
/// null.
pub(crate) fn put_tagged_presence<S: Sink>(out: &mut S, present: bool) {
    out.uvarint(u32::from(present));
}

/// The known tags of a structure. They are collected first, because their count comes before them.
#[derive(Default)]
pub(crate) struct Tags {
    count: u32,
    value: Vec<u8>,
    all: Vec<u8>,
}

impl Tags {
    /// Returns the buffer for the value of the next tag.
    pub(crate) fn open(&mut self) -> &mut Vec<u8> {
        self.value.clear();
        &mut self.value
    }

    /// Adds the buffer's contents as the value of `tag`.
    pub(crate) fn close(&mut self, tag: u32) {
        self.count += 1;
        self.all.uvarint(tag);
        // A value is part of a message, which is shorter than 2 GiB.
        self.all.uvarint(self.value.len() as u32);
        self.all.extend_from_slice(&self.value);
    }

    /// Writes the section: known tags, then unknown ones.
    pub(crate) fn put<S: Sink>(&self, out: &mut S, unknown: &BTreeMap<i32, Bytes>) {
        out.uvarint(self.count + unknown.len() as u32);
        out.put(&self.all);
        put_unknown(out, unknown);
    }
}

/// Writes the tag section of a structure without known tags.
pub(crate) fn put_unknown_tags<S: Sink>(out: &mut S, unknown: &BTreeMap<i32, Bytes>) {
    out.uvarint(unknown.len() as u32);
    put_unknown(out, unknown);
}

fn put_unknown<S: Sink>(out: &mut S, unknown: &BTreeMap<i32, Bytes>) {
    for (tag, value) in unknown {
        out.uvarint(*tag as u32);
        out.uvarint(value.len() as u32);
        out.put(value);
    }
}
