//! Generates sample bodies of every message and record in every version, for tests and fuzzers.
//!
//! A body is built from the format tables that the guard uses, and the caller's random numbers decide its
//! contents. Bodies are canonical, which means that decoding and encoding them yields the same bytes. The
//! exception is [`Malformed`], whose bodies are malformed in ways that Kafka tolerates.

use crate::generated::shapes;
use crate::guard::{Field, FieldType, MessageShape, Shape};

/// How many optional parts a body has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fill {
    /// Some fields are null, empty or absent.
    Some,
    /// No field is null or empty, and every tag is present, plus an unknown one.
    All,
    /// A body that makes the decoder allocate as much as possible per byte. Arrays inside `depth` other
    /// arrays have `count` elements, the outer arrays have one, and all other fields are as short as
    /// possible.
    Wide {
        /// The number of arrays around the large ones.
        depth: u32,
        /// The number of elements of each large array.
        count: u32,
    },
}

impl Fill {
    const fn count(self, depth: u32, random: u32) -> u32 {
        match self {
            Self::Some => random % 4,
            Self::All => 1 + random % 2,
            Self::Wide { depth: at, .. } if depth < at => 1,
            Self::Wide { depth: at, count } if depth == at => count,
            Self::Wide { .. } => 0,
        }
    }

    const fn len(self, random: u32) -> u32 {
        match self {
            Self::Some => random % 5,
            Self::All => 1 + random % 5,
            Self::Wide { .. } => 0,
        }
    }
}

/// A body with strings that are not UTF-8, and with nulls written as the lowest possible number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed {
    /// The malformed body.
    pub body: Vec<u8>,
    /// The canonical body with the same meaning to Kafka.
    pub meaning: Vec<u8>,
}

/// The form of strings and nulls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Canonical,
    Malformed,
    /// The canonical form of what Kafka decodes from the malformed form.
    Replaced,
}

/// Returns the body of a request, or `None` for an unknown key or version.
pub fn request(key: i16, version: i16, fill: Fill, random: &mut dyn FnMut() -> u32) -> Option<Vec<u8>> {
    generate(shapes::request(key)?, version, fill, Form::Canonical, random)
}

/// Returns the body of a response, or `None` for an unknown key or version.
pub fn response(key: i16, version: i16, fill: Fill, random: &mut dyn FnMut() -> u32) -> Option<Vec<u8>> {
    generate(shapes::response(key)?, version, fill, Form::Canonical, random)
}

/// Returns the body of the persisted record `name`, without prefix or frame, or `None` for an unknown name or
/// version.
pub fn record(name: &str, version: i16, fill: Fill, random: &mut dyn FnMut() -> u32) -> Option<Vec<u8>> {
    generate(shapes::record(name)?, version, fill, Form::Canonical, random)
}

/// Returns a malformed body of a request, or `None` for an unknown key or version.
pub fn malformed_request(
    key: i16,
    version: i16,
    fill: Fill,
    random: &mut dyn FnMut() -> u32,
) -> Option<Malformed> {
    generate_malformed(shapes::request(key)?, version, fill, random)
}

/// Returns a malformed body of a response, or `None` for an unknown key or version.
pub fn malformed_response(
    key: i16,
    version: i16,
    fill: Fill,
    random: &mut dyn FnMut() -> u32,
) -> Option<Malformed> {
    generate_malformed(shapes::response(key)?, version, fill, random)
}

/// Returns a malformed body of the persisted record `name`, or `None` for an unknown name or version.
pub fn malformed_record(
    name: &str,
    version: i16,
    fill: Fill,
    random: &mut dyn FnMut() -> u32,
) -> Option<Malformed> {
    generate_malformed(shapes::record(name)?, version, fill, random)
}

/// Generates the malformed body and its canonical form from the same random numbers.
fn generate_malformed<L: Copy>(
    message: &MessageShape<L>,
    version: i16,
    fill: Fill,
    random: &mut dyn FnMut() -> u32,
) -> Option<Malformed> {
    let mut drawn = Vec::new();
    let mut record = || {
        let number = random();
        drawn.push(number);
        number
    };
    let body = generate(message, version, fill, Form::Malformed, &mut record)?;
    let mut again = drawn.into_iter();
    let meaning = generate(message, version, fill, Form::Replaced, &mut || again.next().unwrap_or_default())?;
    Some(Malformed { body, meaning })
}

fn generate<L: Copy>(
    message: &MessageShape<L>,
    version: i16,
    fill: Fill,
    form: Form,
    random: &mut dyn FnMut() -> u32,
) -> Option<Vec<u8>> {
    if version < message.min || version > message.max {
        return None;
    }
    let mut sample =
        Sample { out: Vec::new(), version, flexible: version >= message.flexible, form, depth: 0, random };
    sample.structure(message.root, fill);
    Some(sample.out)
}

struct Sample<'a> {
    out: Vec<u8>,
    version: i16,
    flexible: bool,
    form: Form,
    /// The number of arrays that enclose the current position.
    depth: u32,
    random: &'a mut dyn FnMut() -> u32,
}

impl Sample<'_> {
    fn below(&mut self, bound: u32) -> u32 {
        (self.random)() % bound
    }

    fn uvarint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.out.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.push(value as u8);
    }

    /// Writes a length or count. `None` is null. In versions that are not flexible, the length has four bytes
    /// if `wide` is true, and two otherwise.
    fn length(&mut self, len: Option<u32>, wide: bool) {
        let is_malformed = self.form == Form::Malformed;
        match (self.flexible, wide) {
            (true, _) => self.uvarint(len.map_or(if is_malformed { 0x8000_0001 } else { 0 }, |len| len + 1)),
            (false, true) => {
                let null = if is_malformed { i32::MIN } else { -1 };
                self.out.extend(len.map_or(null, |len| len as i32).to_be_bytes());
            }
            (false, false) => {
                let null = if is_malformed { i16::MIN } else { -1 };
                self.out.extend(len.map_or(null, |len| len as i16).to_be_bytes());
            }
        }
    }

    fn structure<L: Copy>(&mut self, shape: &Shape<L>, fill: Fill) {
        let version = self.version;
        for field in shape.0.iter().filter(|field| field.inline(version)) {
            self.field(field, fill);
        }
        if self.flexible {
            self.tags(shape, fill);
        }
    }

    fn field<L: Copy>(&mut self, field: &Field<L>, fill: Fill) {
        self.value(field.kind, field.may_be_null(self.version), fill);
    }

    fn value<L: Copy>(&mut self, kind: FieldType<L>, nullable: bool, fill: Fill) {
        let null = nullable && fill == Fill::Some && self.below(3) == 0;
        match kind {
            FieldType::Fixed(size) => self.fixed(size, fill),
            FieldType::String => self.content(null, false, fill),
            FieldType::Bytes => self.content(null, true, fill),
            FieldType::Struct(_) if null => {
                self.out.push(if self.form == Form::Malformed { 0x80 } else { 0xff })
            }
            FieldType::Struct(shape) => {
                if nullable {
                    self.out.push(if self.form == Form::Malformed { 0 } else { 1 });
                }
                self.structure(shape, fill);
            }
            FieldType::Array(_) if null => self.length(None, true),
            FieldType::Array(element) => {
                let count = fill.count(self.depth, (self.random)());
                self.length(Some(count), true);
                self.depth += 1;
                for _ in 0..count {
                    self.value(*element, false, fill);
                }
                self.depth -= 1;
            }
        }
    }

    /// Writes a fixed-size value. A single byte may be a boolean, so it is 0 or 1. Larger values never equal
    /// the default of their field.
    fn fixed(&mut self, size: u8, fill: Fill) {
        if size == 1 {
            let bit = if fill == Fill::All { 1 } else { self.below(2) };
            return self.out.push(bit as u8);
        }
        self.out.push(0);
        for _ in 1..size {
            let byte = 1 + self.below(0x7e);
            self.out.push(byte as u8);
        }
    }

    /// Writes a bytes field if `wide` is true, and otherwise a string. A malformed string begins with a byte
    /// that is invalid in UTF-8.
    fn content(&mut self, null: bool, wide: bool, fill: Fill) {
        if null {
            return self.length(None, wide);
        }
        let len = fill.len((self.random)());
        let start: &[u8] = match self.form {
            Form::Malformed if !wide => b"\xfc",
            Form::Replaced if !wide => "\u{fffd}".as_bytes(),
            _ => b"",
        };
        self.length(Some(start.len() as u32 + len), wide);
        self.out.extend(start);
        for _ in 0..len {
            let letter = b'a' + self.below(26) as u8;
            self.out.push(letter);
        }
    }

    /// Writes a tag section with the known tags that `fill` selects, and an unknown one for [`Fill::All`].
    fn tags<L: Copy>(&mut self, shape: &Shape<L>, fill: Fill) {
        let mut known: Vec<&Field<L>> =
            shape.0.iter().filter(|field| field.is_tagged(self.version)).collect();
        known.sort_by_key(|field| field.tag);
        let mut present = Vec::new();
        for field in known {
            let is_present = match fill {
                Fill::All => true,
                Fill::Some => self.below(2) == 0,
                Fill::Wide { .. } => matches!(field.kind, FieldType::Array(_)),
            };
            if is_present {
                present.push(field);
            }
        }
        let unknown = fill == Fill::All;
        self.uvarint(present.len() as u32 + u32::from(unknown));
        for field in present {
            // A tag with its default value would not be encoded again. Tagged values are therefore never null
            // or empty.
            let outer = std::mem::take(&mut self.out);
            self.field(field, if fill == Fill::Some { Fill::All } else { fill });
            if matches!(field.kind, FieldType::Struct(_)) && field.may_be_null(self.version) {
                // In a tagged field, the presence flag is a varint in which 0 means null.
                self.out[0] = 1;
            }
            let value = std::mem::replace(&mut self.out, outer);
            self.uvarint(u32::from(field.tag));
            self.uvarint(value.len() as u32);
            self.out.extend(value);
        }
        if unknown {
            self.uvarint(9_999);
            self.uvarint(3);
            self.out.extend([1, 2, 3]);
        }
    }
}
