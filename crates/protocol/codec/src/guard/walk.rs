//! Walks over a body, and checks each length before it is used.

use super::{BodyError, Corrections, Field, FieldType, GuardError, Limits, Shape};

/// Null as a length of two or four bytes.
const NULL: [u8; 4] = [0xff; 4];
/// Null as a varint of five bytes. Every negative length has five bytes as a varint, so this null fits
/// exactly in its place.
const COMPACT_NULL: [u8; 5] = [0x80, 0x80, 0x80, 0x80, 0];

/// The position in a body, and the counts so far.
pub(super) struct Walk<'a> {
    body: &'a [u8],
    at: usize,
    version: i16,
    flexible: bool,
    limits: &'a Limits,
    elements: u32,
    numbers: u32,
    unknown_tags: u32,
    corrections: Corrections,
}

impl<'a> Walk<'a> {
    pub(super) fn new(body: &'a [u8], version: i16, flexible: bool, limits: &'a Limits) -> Self {
        let corrections = Corrections::default();
        Self { body, at: 0, version, flexible, limits, elements: 0, numbers: 0, unknown_tags: 0, corrections }
    }

    /// Returns the number of bytes that were checked so far.
    pub(super) const fn at(&self) -> usize {
        self.at
    }

    /// Returns the corrections for the part that was checked so far.
    pub(super) fn into_corrections(self) -> Corrections {
        self.corrections
    }

    const fn error(&self, error: BodyError) -> GuardError {
        GuardError { at: self.at, error }
    }

    const fn remaining(&self) -> usize {
        self.body.len() - self.at
    }

    fn skip(&mut self, len: usize) -> Result<(), GuardError> {
        if len > self.remaining() {
            return Err(self.error(BodyError::Truncated { needed: len }));
        }
        self.at += len;
        Ok(())
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], GuardError> {
        let Some(bytes) = self.body[self.at..].first_chunk::<N>() else {
            return Err(self.error(BodyError::Truncated { needed: N }));
        };
        self.at += N;
        Ok(*bytes)
    }

    fn uvarint(&mut self) -> Result<u32, GuardError> {
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.take()?;
            // Kafka and the decoders also drop the bits that do not fit into 32 bits.
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.error(BodyError::Varint))
    }

    /// Reads a length or count. Returns `None` for null. As in Kafka, every negative number is null. In
    /// versions that are not flexible, the length has four bytes if `wide` is true, and two otherwise.
    fn length(&mut self, wide: bool) -> Result<Option<u32>, GuardError> {
        let at = self.at;
        let (length, null) = match (self.flexible, wide) {
            (true, _) => (self.uvarint()?.wrapping_sub(1).cast_signed(), &COMPACT_NULL[..]),
            (false, true) => (i32::from_be_bytes(self.take()?), &NULL[..]),
            (false, false) => (i16::from_be_bytes(self.take()?).into(), &NULL[..2]),
        };
        if length < -1 {
            self.corrections.overwrite(self.body, at, null);
        }
        Ok(u32::try_from(length).ok())
    }

    /// Checks the fields of a structure in their order, then its tag section.
    pub(super) fn structure(&mut self, shape: &Shape) -> Result<(), GuardError> {
        for field in shape.0 {
            if field.inline(self.version) {
                self.field(field)?;
            }
        }
        if self.flexible { self.tags(shape) } else { Ok(()) }
    }

    fn field(&mut self, field: &Field) -> Result<(), GuardError> {
        self.value(field.kind, field.may_be_null(self.version))
    }

    fn value(&mut self, kind: FieldType, nullable: bool) -> Result<(), GuardError> {
        match kind {
            FieldType::Fixed(size) => self.skip(usize::from(size)),
            FieldType::String => match self.length(false)? {
                Some(len) if len > self.limits.max_string => Err(self.error(BodyError::StringTooLong(len))),
                Some(len) => self.text(len as usize),
                None => self.null(nullable),
            },
            FieldType::Bytes => match self.length(true)? {
                // usize has at least 32 bits on all supported platforms.
                Some(len) => self.skip(len as usize),
                None => self.null(nullable),
            },
            FieldType::Struct(shape) if nullable => {
                if self.presence()? {
                    self.structure(shape)
                } else {
                    Ok(())
                }
            }
            FieldType::Struct(shape) => self.structure(shape),
            FieldType::Array(element) => match self.length(true)? {
                Some(count) => self.array(*element, count),
                None => self.null(nullable),
            },
        }
    }

    const fn null(&self, allowed: bool) -> Result<(), GuardError> {
        if allowed { Ok(()) } else { Err(self.error(BodyError::Null)) }
    }

    /// Reads the presence byte of a structure. Every negative byte is null, but the decoders accept only -1
    /// and 1.
    fn presence(&mut self) -> Result<bool, GuardError> {
        let at = self.at;
        let [byte] = self.take()?;
        let present = byte.cast_signed() >= 0;
        let normal = if present { 1 } else { 0xff };
        if byte != normal {
            self.corrections.overwrite(self.body, at, &[normal]);
        }
        Ok(present)
    }

    /// Skips a string of `len` bytes, and records a correction if it is not UTF-8.
    fn text(&mut self, len: usize) -> Result<(), GuardError> {
        let at = self.at;
        self.skip(len)?;
        if str::from_utf8(&self.body[at..self.at]).is_ok() {
            return Ok(());
        }
        // The new length fits into 32 bits, because the text has at most three times the length of the
        // longest string.
        let len = self.corrections.replace(self.body, at, self.at) as u32;
        if len > self.limits.max_string { Err(self.error(BodyError::StringTooLong(len))) } else { Ok(()) }
    }

    /// Checks the element count against the limits and the remaining bytes, and then checks the elements.
    fn array(&mut self, element: FieldType, count: u32) -> Result<(), GuardError> {
        if count > self.limits.max_array_elements {
            return Err(self.error(BodyError::TooManyElements(count)));
        }
        let remaining = self.remaining();
        // No schema has elements without bytes. If one had, `max(1)` would still limit the count.
        let least = element.min_size(self.version, self.flexible).max(1);
        if (count as usize).checked_mul(least).is_none_or(|bytes| bytes > remaining) {
            return Err(self.error(BodyError::ArrayBeyondBody { count, remaining }));
        }
        if let FieldType::Fixed(size) = element {
            self.numbers = self.numbers.saturating_add(count);
            if self.numbers > self.limits.max_numbers {
                return Err(self.error(BodyError::TooManyElements(self.numbers)));
            }
            return self.skip(count as usize * usize::from(size));
        }
        self.elements = self.elements.saturating_add(count);
        if self.elements > self.limits.max_elements {
            return Err(self.error(BodyError::TooManyElements(self.elements)));
        }
        for _ in 0..count {
            self.value(element, false)?;
        }
        Ok(())
    }

    /// Checks a tag section. Known tags are checked like fields, unknown ones are skipped.
    ///
    /// The size of a known tag is ignored, as in Kafka and in the decoder.
    pub(super) fn tags(&mut self, shape: &Shape) -> Result<(), GuardError> {
        let count = self.uvarint()?;
        if count > self.limits.max_tags {
            return Err(self.error(BodyError::TooManyTags(count)));
        }
        for _ in 0..count {
            let tag = self.uvarint()?;
            let size = self.uvarint()?;
            match shape.0.iter().find(|field| field.has_tag() && u32::from(field.tag) == tag) {
                Some(field) if field.is_tagged(self.version) => self.field(field)?,
                Some(_) => return Err(self.error(BodyError::MisplacedTag(tag))),
                None => self.unknown_tag(size)?,
            }
        }
        Ok(())
    }

    fn unknown_tag(&mut self, size: u32) -> Result<(), GuardError> {
        self.unknown_tags = self.unknown_tags.saturating_add(1);
        if self.unknown_tags > self.limits.max_unknown_tags {
            return Err(self.error(BodyError::TooManyTags(self.unknown_tags)));
        }
        self.skip(size as usize)
    }
}
