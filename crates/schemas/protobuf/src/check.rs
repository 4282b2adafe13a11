//! Validates a Protobuf payload directly on the wire format, without building values or allocating.

use ottla_schema_format::{Invalid, limits::MAX_DEPTH};

use crate::{
    refuse,
    types::{FieldType, Kind, Label, MessageType, Scalar, TypeTable},
    wire::{self, END_GROUP, FIXED32, FIXED64, LENGTH, START_GROUP, VARINT},
};

/// Maximum required fields of one message. A schema with more is refused.
const MAX_REQUIRED: usize = 511;

/// One bit for each required field that was seen. Bit 0 is not used.
type RequiredFieldBits = [u64; (MAX_REQUIRED + 1) / 64];

/// The validation rules for the fields of one message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// The rules for low field numbers, indexed by field number.
    low: Vec<Rule>,
    /// The other rules, sorted by number.
    high: Vec<(u32, Rule)>,
    required: u16,
}

#[derive(Clone, Copy, Debug, Default)]
struct Rule {
    content: Content,
    /// The bit in [`RequiredFieldBits`], or 0 if the field is not required.
    bit: u16,
    /// The type of a message or group.
    message: u32,
}

/// What a field contains. The plural variants are repeated numeric fields, which may be packed or unpacked.
#[derive(Clone, Copy, Debug, Default)]
enum Content {
    #[default]
    Unknown,
    Varint,
    Varints,
    Fixed32,
    Fixed32s,
    Fixed64,
    Fixed64s,
    Bytes,
    Text,
    Message,
    Group,
}

impl Rules {
    /// Returns the rules for fields that are sorted by number.
    pub(crate) fn new(message: &str, fields: &[FieldType]) -> Result<Self, Invalid> {
        let mut rules = Self::default();
        for field in fields {
            let is_required = field.label == Label::Required;
            rules.required += u16::from(is_required);
            if usize::from(rules.required) > MAX_REQUIRED {
                refuse!("The message {message} has more than {MAX_REQUIRED} required fields.");
            }
            let bit = if is_required { rules.required } else { 0 };
            let rule =
                Rule { content: content(field), bit, message: field.kind.message().unwrap_or(0) as u32 };
            if (field.number as usize) < 16 + 4 * fields.len() {
                rules.low.resize(field.number as usize, Rule::default());
                rules.low.push(rule);
            } else {
                rules.high.push((field.number, rule));
            }
        }
        Ok(rules)
    }

    #[inline(always)]
    fn of(&self, number: u32) -> Rule {
        match self.low.get(number as usize) {
            Some(&rule) => rule,
            None => match self.high.binary_search_by_key(&number, |&(number, _)| number) {
                Ok(index) => self.high[index].1,
                Err(_) => Rule::default(),
            },
        }
    }
}

fn content(field: &FieldType) -> Content {
    match (field.kind.wire_type(), field.label, field.kind) {
        (VARINT, Label::Repeated, _) => Content::Varints,
        (VARINT, ..) => Content::Varint,
        (FIXED32, Label::Repeated, _) => Content::Fixed32s,
        (FIXED32, ..) => Content::Fixed32,
        (FIXED64, Label::Repeated, _) => Content::Fixed64s,
        (FIXED64, ..) => Content::Fixed64,
        (.., Kind::Scalar(Scalar::String)) => Content::Text,
        (.., Kind::Message(_)) => Content::Message,
        (.., Kind::Group(_)) => Content::Group,
        _ => Content::Bytes,
    }
}

/// Checks that a payload is one message of this type. Unknown fields only need to be well-formed.
pub(crate) fn message(types: &TypeTable, message: usize, mut payload: &[u8]) -> Result<(), Invalid> {
    walk(types, message, &mut payload, None, MAX_DEPTH)
}

/// Checks fields up to the end of `input`, or up to the end of the group with this number.
fn walk(
    types: &TypeTable,
    message: usize,
    input: &mut &[u8],
    group: Option<u32>,
    depth_left: usize,
) -> Result<(), Invalid> {
    let message = &*types.messages[message];
    let mut seen = RequiredFieldBits::default();
    let mut rest = *input;
    while !rest.is_empty() || group.is_some() {
        let Some((number, wire_type)) = wire::tag(&mut rest) else { return Err(no_tag(message)) };
        let error = |problem| error(types, message, number, problem);
        let rule = message.rules.of(number);
        let inner_depth = || depth_left.checked_sub(1).ok_or_else(too_deep);
        let is_complete = match (wire_type, rule.content) {
            (VARINT, Content::Varint | Content::Varints | Content::Unknown) => {
                wire::varint(&mut rest).is_some()
            }
            (FIXED32, Content::Fixed32 | Content::Fixed32s | Content::Unknown) => {
                wire::take(&mut rest, 4).is_some()
            }
            (FIXED64, Content::Fixed64 | Content::Fixed64s | Content::Unknown) => {
                wire::take(&mut rest, 8).is_some()
            }
            (LENGTH, Content::Bytes | Content::Unknown) => wire::delimited(&mut rest).is_some(),
            (LENGTH, Content::Text) => match wire::delimited(&mut rest) {
                Some(text) if !is_utf8(text) => return Err(error("is not valid UTF-8")),
                text => text.is_some(),
            },
            (LENGTH, Content::Varints) => wire::delimited(&mut rest).is_some_and(are_varints),
            (LENGTH, Content::Fixed32s) => wire::delimited(&mut rest).is_some_and(|all| all.len() % 4 == 0),
            (LENGTH, Content::Fixed64s) => wire::delimited(&mut rest).is_some_and(|all| all.len() % 8 == 0),
            (LENGTH, Content::Message) => match wire::delimited(&mut rest) {
                Some(mut inner) => {
                    walk(types, rule.message as usize, &mut inner, None, inner_depth()?).map(|()| true)?
                }
                None => false,
            },
            (START_GROUP, Content::Group | Content::Unknown) => {
                walk(types, rule.message as usize, &mut rest, Some(number), inner_depth()?).map(|()| true)?
            }
            (END_GROUP, _) if group == Some(number) => break,
            _ => return Err(error("has the wrong wire type")),
        };
        if !is_complete {
            return Err(error("is truncated, or has a malformed number"));
        }
        if rule.bit != 0 {
            seen[usize::from(rule.bit / 64)] |= 1 << (rule.bit % 64);
        }
    }
    *input = rest;
    if message.rules.required == 0 { Ok(()) } else { check_required(types, message, &seen) }
}

#[inline(always)]
fn is_utf8(text: &[u8]) -> bool {
    text.is_ascii() || str::from_utf8(text).is_ok()
}

fn are_varints(mut rest: &[u8]) -> bool {
    while !rest.is_empty() {
        if wire::varint(&mut rest).is_none() {
            return false;
        }
    }
    true
}

fn check_required(types: &TypeTable, message: &MessageType, seen: &RequiredFieldBits) -> Result<(), Invalid> {
    let count = seen.iter().map(|bits| bits.count_ones()).sum::<u32>();
    if count == u32::from(message.rules.required) {
        return Ok(());
    }
    let required = message.fields.iter().filter(|field| field.label == Label::Required);
    let missing = (1_usize..).zip(required).find(|(bit, _)| seen[bit / 64] & 1 << (bit % 64) == 0);
    Err(error(types, message, missing.map_or(0, |(_, field)| field.number), "is required, but is missing"))
}

#[cold]
fn error(types: &TypeTable, message: &MessageType, number: u32, problem: &str) -> Invalid {
    Invalid(match message.field(number) {
        Some(field) => {
            format!("The field {}.{} ({}) {problem}.", message.name, field.name, types.name(field.kind))
        }
        None => format!("The unknown field {number} of {} {problem}.", message.name),
    })
}

#[cold]
fn no_tag(message: &MessageType) -> Invalid {
    Invalid(format!("The payload has no valid field number where {} needs one.", message.name))
}

#[cold]
pub(crate) fn too_deep() -> Invalid {
    Invalid(format!("The payload is nested deeper than {MAX_DEPTH} levels."))
}
