//! Reads the fields of generated types, and checks each length before it is used.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBuf;
use uuid::Uuid;

use crate::guard::Limits;
use crate::text;

/// The maximum initial capacity of a vector. The count in the message may be larger. Kafka uses the same
/// number.
const INITIAL_CAPACITY: usize = 1_000;

macro_rules! scalars {
    ($($name:ident: $type:ty = $get:ident;)*) => {$(
        pub(crate) fn $name<B: ByteBuf>(buf: &mut B) -> Result<$type> {
            Ok(buf.$get()?)
        }
    )*};
}

scalars! {
    get_i8: i8 = try_get_i8;
    get_i16: i16 = try_get_i16;
    get_u16: u16 = try_get_u16;
    get_i32: i32 = try_get_i32;
    get_u32: u32 = try_get_u32;
    get_i64: i64 = try_get_i64;
    get_f64: f64 = try_get_f64;
}

pub(crate) fn get_bool<B: ByteBuf>(buf: &mut B) -> Result<bool> {
    Ok(buf.try_get_u8()? != 0)
}

pub(crate) fn get_uuid<B: ByteBuf>(buf: &mut B) -> Result<Uuid> {
    let mut bytes = [0; 16];
    buf.try_copy_to_slice(&mut bytes)?;
    Ok(Uuid::from_bytes(bytes))
}

pub(crate) fn get_uvarint<B: ByteBuf>(buf: &mut B) -> Result<u32> {
    let Some(value) = crate::get_varint(buf) else {
        bail!("a varint is truncated, or has more than five bytes")
    };
    Ok(value)
}

/// Reads a length or count. Returns `None` for null. As in Kafka, every negative number is null. In versions
/// that are not flexible, the length has four bytes if `wide` is true, and two otherwise.
fn get_len<B: ByteBuf>(buf: &mut B, flexible: bool, wide: bool) -> Result<Option<usize>> {
    let len = match (flexible, wide) {
        (true, _) => get_uvarint(buf)?.wrapping_sub(1).cast_signed(),
        (false, true) => get_i32(buf)?,
        (false, false) => get_i16(buf)?.into(),
    };
    Ok(usize::try_from(len).ok())
}

fn not_null<T>(value: Option<T>) -> Result<T> {
    value.context("a field is null, but the version does not allow it")
}

fn nullable<T>(value: Option<T>, allowed: bool) -> Result<Option<T>> {
    ensure!(allowed || value.is_some(), "a field is null, but the version does not allow it");
    Ok(value)
}

fn string<B: ByteBuf>(buf: &mut B, flexible: bool) -> Result<Option<StrBytes>> {
    let Some(len) = get_len(buf, flexible, false)? else { return Ok(None) };
    let text = text::read(buf.try_get_bytes(len)?);
    ensure!(text.len() <= i16::MAX as usize, "a string has {} bytes, which is too long", text.len());
    Ok(Some(text))
}

pub(crate) fn get_string<B: ByteBuf>(buf: &mut B, flexible: bool) -> Result<StrBytes> {
    not_null(string(buf, flexible)?)
}

pub(crate) fn get_nullable_string<B: ByteBuf>(
    buf: &mut B,
    flexible: bool,
    allowed: bool,
) -> Result<Option<StrBytes>> {
    nullable(string(buf, flexible)?, allowed)
}

fn bytes<B: ByteBuf>(buf: &mut B, flexible: bool) -> Result<Option<Bytes>> {
    let Some(len) = get_len(buf, flexible, true)? else { return Ok(None) };
    Ok(Some(buf.try_get_bytes(len)?))
}

pub(crate) fn get_bytes<B: ByteBuf>(buf: &mut B, flexible: bool) -> Result<Bytes> {
    not_null(bytes(buf, flexible)?)
}

pub(crate) fn get_nullable_bytes<B: ByteBuf>(
    buf: &mut B,
    flexible: bool,
    allowed: bool,
) -> Result<Option<Bytes>> {
    nullable(bytes(buf, flexible)?, allowed)
}

fn array<B: ByteBuf, T>(
    buf: &mut B,
    flexible: bool,
    item: impl Fn(&mut B) -> Result<T>,
) -> Result<Option<Vec<T>>> {
    let Some(count) = get_len(buf, flexible, true)? else { return Ok(None) };
    // Every element has at least one byte.
    let remaining = buf.remaining();
    ensure!(count <= remaining, "an array claims {count} elements, but only {remaining} bytes remain");
    ensure!(
        count <= Limits::KAFKA.max_array_elements as usize,
        "an array claims {count} elements, which exceeds the limit"
    );
    let mut items = Vec::with_capacity(count.min(INITIAL_CAPACITY));
    for _ in 0..count {
        items.push(item(buf)?);
    }
    Ok(Some(items))
}

pub(crate) fn get_array<B: ByteBuf, T>(
    buf: &mut B,
    flexible: bool,
    item: impl Fn(&mut B) -> Result<T>,
) -> Result<Vec<T>> {
    not_null(array(buf, flexible, item)?)
}

pub(crate) fn get_nullable_array<B: ByteBuf, T>(
    buf: &mut B,
    flexible: bool,
    allowed: bool,
    item: impl Fn(&mut B) -> Result<T>,
) -> Result<Option<Vec<T>>> {
    nullable(array(buf, flexible, item)?, allowed)
}

/// Reads the presence byte of a nullable structure.
pub(crate) fn get_presence<B: ByteBuf>(buf: &mut B, allowed: bool) -> Result<bool> {
    // Kafka treats every negative byte as null, and all others as a structure.
    let present = get_i8(buf)? >= 0;
    ensure!(present || allowed, "a field is null, but the version does not allow it");
    Ok(present)
}

/// Reads the presence flag of a nullable structure in a tagged field, which is a varint in which 0 means
/// null.
pub(crate) fn get_tagged_presence<B: ByteBuf>(buf: &mut B) -> Result<bool> {
    Ok(get_uvarint(buf)? != 0)
}

/// Reads the number of tags in a section.
pub(crate) fn get_tag_count<B: ByteBuf>(buf: &mut B) -> Result<u32> {
    let count = get_uvarint(buf)?;
    ensure!(count <= Limits::KAFKA.max_tags, "too many tagged fields: {count}");
    Ok(count)
}

/// Reads the number of a tag and the size of its value.
pub(crate) fn get_tag<B: ByteBuf>(buf: &mut B) -> Result<(u32, u32)> {
    Ok((get_uvarint(buf)?, get_uvarint(buf)?))
}

/// Stores the value of an unknown tag.
pub(crate) fn get_unknown_tag<B: ByteBuf>(
    buf: &mut B,
    tag: u32,
    size: u32,
    unknown: &mut BTreeMap<i32, Bytes>,
) -> Result<()> {
    unknown.insert(tag as i32, buf.try_get_bytes(size as usize)?);
    Ok(())
}

/// Reads the tag section of a structure without known tags.
pub(crate) fn get_unknown_tags<B: ByteBuf>(buf: &mut B) -> Result<BTreeMap<i32, Bytes>> {
    let mut unknown = BTreeMap::new();
    for _ in 0..get_tag_count(buf)? {
        let (tag, size) = get_tag(buf)?;
        get_unknown_tag(buf, tag, size, &mut unknown)?;
    }
    Ok(unknown)
}
