//! Encodes an option, as written in the schema, as a field of its options message. The functions here return
//! `None` if the option matches no declaration.

use super::{
    Options, UNINTERPRETED,
    value::{OptionEntry, Value},
};
use crate::{
    names::{SymbolKind, short},
    types::{FieldType, Kind, Scalar},
    wire::{self, WireValue},
};

impl Options<'_> {
    /// Returns the bytes of one option. For a name such as `(a).b`, the value is wrapped in each enclosing
    /// message.
    pub(super) fn encode(&self, option_entry: &OptionEntry) -> Option<Vec<u8>> {
        let mut fields = Vec::new();
        let mut message = Some(self.linker.options_type(self.kind));
        for part in &option_entry.path {
            let field = self.field(message?, part)?;
            message = field.kind.message();
            fields.push(field);
        }
        let (last, outer) = fields.split_last()?;
        // A bool may be written as `t` or `1` only within braces.
        let is_bool = matches!(&option_entry.value, Value::Word(word) if word == "true" || word == "false");
        if fields[0].number == UNINTERPRETED || (last.kind == Kind::Scalar(Scalar::Bool) && !is_bool) {
            return None;
        }
        let mut bytes = Vec::new();
        self.put(&mut bytes, last, &option_entry.value)?;
        for field in outer.iter().rev() {
            let inner = std::mem::take(&mut bytes);
            wire::put(&mut bytes, field.number, field.kind.wire_type(), WireValue::Bytes(&inner));
        }
        Some(bytes)
    }

    /// Returns the field of a message that a key names: `name`, `(extension)` or `[extension]`.
    fn field(&self, message: usize, key: &str) -> Option<&FieldType> {
        let types = &self.linker.types;
        let fields = &types.messages[message].fields;
        if !key.starts_with(['(', '[']) {
            self.linker.names.charge_steps(1 + fields.len() / 16).ok()?;
            return fields.iter().filter(|field| !field.is_extension).find(|field| {
                field.name == key
                    || matches!(field.kind, Kind::Group(group) if short(&types.messages[group].name) == key)
            });
        }
        let name = &key[1..key.len() - 1];
        let by_full_name = if key.starts_with('[') { self.linker.names.extension("", name) } else { None };
        match by_full_name.or_else(|| self.linker.names.extension(self.scope, name))? {
            (name, SymbolKind::Extension { extendee, number }) if extendee == message => {
                types.messages[message].field(number).filter(|field| field.name == name)
            }
            _ => None,
        }
    }

    /// Appends a value in the wire format of its field.
    fn put(&self, out: &mut Vec<u8>, field: &FieldType, value: &Value) -> Option<()> {
        let mut inner = Vec::new();
        let raw = match (field.kind, value) {
            (Kind::Message(message) | Kind::Group(message), Value::Message(entries)) => {
                for (key, value) in entries {
                    self.put(&mut inner, self.field(message, key)?, value)?;
                }
                WireValue::Bytes(&inner)
            }
            (Kind::Scalar(Scalar::Bytes), Value::Text(bytes)) => WireValue::Bytes(bytes),
            (Kind::Scalar(Scalar::String), Value::Text(bytes)) => {
                WireValue::Bytes(str::from_utf8(bytes).ok()?.as_bytes())
            }
            (Kind::Enum(index), Value::Word(word)) => {
                let constants = &self.linker.types.enums[index].constants;
                self.linker.names.charge_steps(constants.len() / 16).ok()?;
                WireValue::Number(constants.iter().find(|(name, _)| name == word)?.1 as u64)
            }
            (Kind::Enum(_), _) => WireValue::Number(bits(Scalar::Int32, value)?),
            (Kind::Scalar(scalar), _) => WireValue::Number(bits(scalar, value)?),
            _ => return None,
        };
        wire::put(out, field.number, field.kind.wire_type(), raw);
        Some(())
    }
}

/// Returns the wire representation of a number or a bool.
fn bits(scalar: Scalar, value: &Value) -> Option<u64> {
    let zigzag = |value: i64| ((value << 1) ^ (value >> 63)) as u64;
    let float = || match value {
        Value::Integer(integer) => Some(*integer as f64),
        Value::Float(float) => Some(*float),
        Value::Word(word) => word.parse().ok(),
        Value::Text(_) | Value::Message(_) => None,
    };
    Some(match (scalar, value) {
        (Scalar::Double, _) => float()?.to_bits(),
        (Scalar::Float, _) => (float()? as f32).to_bits().into(),
        (Scalar::Bool, Value::Word(word)) if matches!(&**word, "true" | "True" | "t") => 1,
        (Scalar::Bool, Value::Word(word)) if matches!(&**word, "false" | "False" | "f") => 0,
        (Scalar::Bool, &Value::Integer(integer @ 0..=1)) => integer as u64,
        (Scalar::Int32 | Scalar::Sfixed32, &Value::Integer(integer)) => i32::try_from(integer).ok()? as u64,
        (Scalar::Int64 | Scalar::Sfixed64, &Value::Integer(integer)) => i64::try_from(integer).ok()? as u64,
        (Scalar::Uint32 | Scalar::Fixed32, &Value::Integer(integer)) => u32::try_from(integer).ok()?.into(),
        (Scalar::Uint64 | Scalar::Fixed64, &Value::Integer(integer)) => u64::try_from(integer).ok()?,
        (Scalar::Sint32, &Value::Integer(integer)) => zigzag(i32::try_from(integer).ok()?.into()),
        (Scalar::Sint64, &Value::Integer(integer)) => zigzag(i64::try_from(integer).ok()?),
        _ => return None,
    })
}
