//! Walks a payload along its schema, to check it or to print it as JSON.

use std::fmt::{Display, Write};

use ottla_schema_format::{
    json::{Json, write_string},
    limits::MAX_DEPTH,
};

use crate::{
    error::{AvroError, refuse},
    model::{Field, Kind, Model, TypeIndex},
    text::double,
};

/// Maximum fields and items per byte of a payload, beyond [`FREE_VALUES`]. A payload with more is refused.
///
/// Nulls and records take no bytes, so a few bytes could otherwise stand for billions of values.
const VALUES_PER_BYTE: usize = 16;
/// Number of fields and items that a payload may have regardless of its size.
const FREE_VALUES: usize = 1000;

/// Checks a payload. Memory is only allocated if the payload is invalid.
pub(crate) fn check(model: &Model, payload: &[u8]) -> Result<(), AvroError> {
    Walk::<false>::new(model, payload, 0).walk_payload()
}

/// Returns the JSON of a payload.
pub(crate) fn decode(model: &Model, payload: &[u8], max_bytes: usize) -> Result<String, AvroError> {
    let mut walk = Walk::<true>::new(model, payload, max_bytes);
    walk.walk_payload()?;
    Ok(walk.json)
}

/// Reads a payload, and also prints it as JSON if `PRINTS` is true. In its methods, `depth` is the number of
/// records, arrays and maps that enclose the value.
struct Walk<'a, const PRINTS: bool> {
    model: &'a Model,
    rest: &'a [u8],
    values_left: usize,
    json: String,
    max_bytes: usize,
}

impl<'a, const PRINTS: bool> Walk<'a, PRINTS> {
    fn new(model: &'a Model, payload: &'a [u8], max_bytes: usize) -> Self {
        let values_left = payload.len().saturating_mul(VALUES_PER_BYTE).saturating_add(FREE_VALUES);
        Self { model, rest: payload, values_left, json: String::new(), max_bytes }
    }

    /// Walks the whole payload, which must be exactly one value of the root type.
    fn walk_payload(&mut self) -> Result<(), AvroError> {
        // Confluent's serializers write no length prefix if the whole schema is `bytes`.
        let root = &self.model[self.model.root];
        if matches!(root.kind, Kind::Bytes) {
            let bytes = self.rest;
            self.print_json(|| root.bytes_json(bytes));
            return self.check_length();
        }
        self.value(self.model.root, 0)?;
        if !self.rest.is_empty() {
            refuse!("The payload has {} bytes after the end of its value.", self.rest.len());
        }
        Ok(())
    }

    fn value(&mut self, id: TypeIndex, depth: usize) -> Result<(), AvroError> {
        let of = &self.model[id];
        match &of.kind {
            Kind::Null | Kind::ForwardRef(_) => self.print(&"null"),
            Kind::Boolean => match self.take_array()? {
                [byte @ (0 | 1)] => self.print(&(byte == 1)),
                [byte] => refuse!("A boolean must be the byte 0 or 1, but it is {byte}."),
            },
            Kind::Int => self.int().map(|it| self.print_json(|| of.number_json(it.into())))?,
            Kind::Long => self.long().map(|it| self.print_json(|| of.number_json(it)))?,
            Kind::Float => self.take_array().map(|it| self.print_json(|| double(f32::from_le_bytes(it))))?,
            Kind::Double => self.take_array().map(|it| self.print_json(|| double(f64::from_le_bytes(it))))?,
            Kind::Bytes => self.bytes().map(|bytes| self.print_json(|| of.bytes_json(bytes)))?,
            Kind::Fixed(size) => self.take(*size).map(|bytes| self.print_json(|| of.bytes_json(bytes)))?,
            Kind::String => self.string()?,
            Kind::Enum { symbols, .. } => {
                self.pick(symbols, "enum").map(|symbol| self.print_string(symbol))?
            }
            Kind::Union(branches) => self.union(branches, depth)?,
            _ if depth == MAX_DEPTH => refuse!("The payload is nested deeper than {MAX_DEPTH} levels."),
            Kind::Array(of) => self.blocks(*of, false, depth + 1)?,
            Kind::Map(of) => self.blocks(*of, true, depth + 1)?,
            Kind::Record { fields, .. } => self.record(fields, depth + 1)?,
        }
        self.check_length()
    }

    /// Walks a union. In JSON, every branch except `null` is wrapped as `{"type name": value}`.
    fn union(&mut self, branches: &[TypeIndex], depth: usize) -> Result<(), AvroError> {
        let id = *self.pick(branches, "union")?;
        if !PRINTS || matches!(self.model[id].kind, Kind::Null) {
            return self.value(id, depth);
        }
        self.print(&format_args!("{{\"{}\":", self.model[id].label()));
        self.check_length()?;
        self.value(id, depth)?;
        self.print(&'}');
        Ok(())
    }

    fn record(&mut self, fields: &[Field], depth: usize) -> Result<(), AvroError> {
        self.charge_values(fields.len())?;
        self.print(&'{');
        for (index, field) in fields.iter().enumerate() {
            if PRINTS {
                self.print(&format_args!("{}\"{}\":", if index == 0 { "" } else { "," }, field.name));
                self.check_length()?;
            }
            self.value(field.type_index, depth).map_err(|error| error.within(&field.name))?;
        }
        self.print(&'}');
        Ok(())
    }

    /// Walks an array or a map. A block with a negative count also states its size.
    fn blocks(&mut self, item_type: TypeIndex, is_map: bool, depth: usize) -> Result<(), AvroError> {
        self.print(if is_map { &'{' } else { &'[' });
        let mut comma = "";
        loop {
            let count = self.long()?;
            if count == 0 {
                break;
            }
            let stated = if count < 0 { Some(self.long()?) } else { None };
            let count = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
            self.charge_values(count)?;
            let before = self.rest.len();
            for _ in 0..count {
                self.print(&std::mem::replace(&mut comma, ","));
                if is_map {
                    self.string()?;
                    self.print(&':');
                }
                self.value(item_type, depth)?;
            }
            let size = before - self.rest.len();
            if let Some(stated) = stated.filter(|stated| usize::try_from(*stated) != Ok(size)) {
                refuse!("A block states a size of {stated} bytes, but has {size}.");
            }
        }
        self.print(if is_map { &'}' } else { &']' });
        Ok(())
    }

    /// Charges fields or items to the limit of [`VALUES_PER_BYTE`].
    fn charge_values(&mut self, values: usize) -> Result<(), AvroError> {
        let Some(left) = self.values_left.checked_sub(values) else {
            refuse!(
                "The payload has too many values: over {FREE_VALUES}, and {VALUES_PER_BYTE} for each byte."
            );
        };
        self.values_left = left;
        Ok(())
    }

    /// Reads an index, and returns the enum symbol or union branch that it selects.
    fn pick<'b, T>(&mut self, choices: &'b [T], owner: &str) -> Result<&'b T, AvroError> {
        let index = self.int()?;
        let Some(choice) = usize::try_from(index).ok().and_then(|index| choices.get(index)) else {
            refuse!("The payload has the index {index}, but the {owner} has {} entries.", choices.len());
        };
        Ok(choice)
    }

    fn string(&mut self) -> Result<(), AvroError> {
        let bytes = self.bytes()?;
        if !PRINTS && bytes.is_ascii() {
            return Ok(());
        }
        let Ok(text) = str::from_utf8(bytes) else { refuse!("A string is not valid UTF-8.") };
        self.print_string(text);
        Ok(())
    }

    fn bytes(&mut self) -> Result<&'a [u8], AvroError> {
        let len = self.long()?;
        let Ok(len) = usize::try_from(len) else {
            refuse!("A string or bytes cannot have the length {len}.")
        };
        self.take(len)
    }

    fn int(&mut self) -> Result<i32, AvroError> {
        let before = self.rest.len();
        let number = self.long()?;
        match i32::try_from(number) {
            Ok(number) if before - self.rest.len() <= 5 => Ok(number),
            _ => refuse!("The number {number} is written with more bits than an int has."),
        }
    }

    /// Reads a zigzag varint. Its tenth byte can only hold one bit.
    fn long(&mut self) -> Result<i64, AvroError> {
        let mut bits = 0;
        let mut shift = 0;
        loop {
            let [byte] = self.take_array()?;
            if shift == 63 && byte > 1 {
                refuse!("A number is written with more bits than a long has.");
            }
            bits |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Ok((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed());
            }
            shift += 7;
        }
    }

    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], AvroError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(ends_early)?;
        self.rest = rest;
        Ok(*bytes)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], AvroError> {
        self.rest.split_off(..len).ok_or_else(ends_early)
    }

    fn check_length(&self) -> Result<(), AvroError> {
        if PRINTS && self.json.len() > self.max_bytes {
            refuse!("The JSON of the payload is longer than {} bytes.", self.max_bytes);
        }
        Ok(())
    }

    fn print(&mut self, value: &dyn Display) {
        if PRINTS {
            let _ = write!(self.json, "{value}");
        }
    }

    fn print_string(&mut self, text: &str) {
        if PRINTS {
            let _ = write_string(&mut self.json, text);
        }
    }

    /// `json` is not called during validation, which therefore does no work for logical types.
    fn print_json(&mut self, json: impl FnOnce() -> Json) {
        if PRINTS {
            self.print(&json());
        }
    }
}

#[cold]
fn ends_early() -> AvroError {
    AvroError::new(format_args!("The payload ends in the middle of a value."))
}
