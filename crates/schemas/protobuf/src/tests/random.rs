//! Random schemas that a compiler accepts, random changes of them, and random payloads.

use proptest::{prelude::*, test_runner::TestRng};
use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

/// The source of all random choices.
#[derive(Clone, Debug)]
pub(super) struct Dice(TestRng);

pub(super) fn dice() -> impl Strategy<Value = Dice> {
    Just(()).prop_perturb(|(), rng| Dice(rng))
}

impl Dice {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    pub(super) fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }

    /// Replaces, removes, inserts or repeats a few bytes.
    pub(super) fn mutate(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(2) {
            let at = self.below(bytes.len() + 1);
            match self.below(4) {
                _ if at == bytes.len() => bytes.push(self.below(256) as u8),
                0 => bytes[at] ^= 1 << self.below(8),
                1 => _ = bytes.remove(at),
                2 => bytes[at] = bytes[self.below(bytes.len())],
                _ => {
                    let copy: Vec<_> = bytes[at..].iter().copied().take(self.below(12)).collect();
                    bytes.splice(at..at, copy);
                }
            }
        }
        bytes
    }
}

const KEYS: [&str; 12] = [
    "int32", "int64", "uint32", "uint64", "sint32", "sint64", "fixed32", "fixed64", "sfixed32", "sfixed64",
    "bool", "string",
];
const OTHERS: [&str; 9] = ["float", "double", "bytes", "string", "E", "M0", "q.M1", ".p.q.M1.Inner", "Inner"];
const OPTIONS: [&str; 9] = [
    "deprecated = true",
    "json_name = 'J$'",
    "(number) = -5",
    "(p.q.note).text = 'a\\n\\\"ö'",
    "(note).ratio = 0.1, (.p.q.note).inner.text = 'b'",
    "(note).marks = 3, (note).marks = 1",
    "(note).choice = ONE, deprecated = false",
    "(note).ratio = 1e30",
    "(note).raw = '\\xff\\0'",
];
const DECLARATIONS: &str = "
    import 'google/protobuf/descriptor.proto';
    enum E { ZERO = 0; TWO = 2; ONE = 1; LESS = -1; }
    message Note { optional string text = 1; optional float ratio = 2; repeated sint32 marks = 3;
      optional E choice = 4; optional Note inner = 5; optional bytes raw = 6; }
    extend google.protobuf.FieldOptions { optional Note note = 50001; optional sfixed64 number = 50000; }
    service S { rpc Call(stream M0) returns (M1.Inner) { option deprecated = true; } }";

/// A file with the messages `M0` and `M1`.
#[derive(Clone)]
pub(super) struct Model {
    is_proto3: bool,
    messages: [Vec<Member>; 2],
}

/// A part of a message. In its text, `$` stands for the number.
#[derive(Clone)]
struct Member {
    text: String,
    number: usize,
    oneof: Option<usize>,
}

impl Model {
    pub(super) fn new(dice: &mut Dice) -> Self {
        let mut model = Self { is_proto3: dice.below(2) == 0, messages: [Vec::new(), Vec::new()] };
        for _ in 0..dice.below(14) {
            model.change(dice, false);
        }
        model
    }

    /// Adds a member. With `replaces`, it removes one, moves one into a oneof, or replaces one.
    pub(super) fn change(&mut self, dice: &mut Dice, replaces: bool) {
        let member = self.member(dice);
        let members = &mut self.messages[dice.below(2)];
        if replaces && !members.is_empty() {
            let old = members.remove(dice.below(members.len()));
            match dice.below(5) {
                0 => {}
                1 if old.oneof.is_some() => members.push(Member { oneof: Some(dice.below(2)), ..old }),
                2 if old.text.starts_with("optional") => {
                    let text = old.text.replacen("optional", "", 1);
                    members.push(Member { text, oneof: Some(0), ..old });
                }
                _ => members.push(Member { number: old.number, ..member }),
            }
        } else if members.iter().all(|other| other.number != member.number) {
            members.push(member);
        }
    }

    fn member(&self, dice: &mut Dice) -> Member {
        let number = [1 + dice.below(15), 16 + dice.below(99), 536_870_911 - dice.below(9)][dice.below(3)];
        let kind = if dice.below(2) == 0 { dice.pick(&KEYS) } else { dice.pick(&OTHERS) };
        let is_message = kind.contains(['M', 'I']);
        let oneof = (dice.below(4) == 0).then(|| dice.below(2));
        let label = match (oneof, self.is_proto3) {
            (Some(_), _) => "",
            (None, true) => dice.pick(&["", "optional", "repeated"]),
            (None, false) if is_message => dice.pick(&["optional", "repeated"]),
            (None, false) => dice.pick(&["optional", "required", "repeated"]),
        };
        let mut options: Vec<_> = (0..dice.below(2)).map(|_| dice.pick(&OPTIONS)).collect();
        let text = match dice.below(9) {
            0 if oneof.is_none() => format!("map<{}, {kind}> a_map_$ = $", dice.pick(&KEYS)),
            1 if oneof.is_none() => {
                return Member { text: "message N$ { reserved 2, 5 to max; }".into(), number, oneof };
            }
            2 if oneof.is_none() && !self.is_proto3 => {
                return Member {
                    text: format!("{label} group G$ = $ {{ optional {kind} x = 1; }}"),
                    number,
                    oneof,
                };
            }
            _ => {
                options.extend(self.special_option(dice, label, kind));
                format!("{label} {kind} field_$ = $")
            }
        };
        let options = if options.is_empty() { String::new() } else { format!("[{}]", options.join(", ")) };
        Member { text: format!("{text} {options};"), number, oneof }
    }

    fn special_option(&self, dice: &mut Dice, label: &str, kind: &str) -> Option<&'static str> {
        Some(match (label, kind) {
            (_, "M0" | "q.M1" | ".p.q.M1.Inner" | "Inner") | ("repeated", "string" | "bytes") => return None,
            _ if dice.below(2) == 0 => return None,
            ("repeated", _) => dice.pick(&["packed = true", "packed = false"]),
            _ if self.is_proto3 => return None,
            (_, "string") => "default = 'ö\\t\\'\\1'",
            (_, "bytes") => "default = '\\xfe0\"'",
            (_, "float" | "double") => dice.pick(&["default = -inf", "default = nan", "default = 1e-7"]),
            (_, "bool") => "default = true",
            (_, "E") => "default = LESS",
            _ => "default = 0x7F",
        })
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("syntax = 'proto{}'; package p.q;\n", if self.is_proto3 { 3 } else { 2 });
        for (index, members) in self.messages.iter().enumerate() {
            let part = |oneof| -> String {
                let members = members.iter().filter(|member| member.oneof == oneof);
                members.map(|member| member.text.replace('$', &member.number.to_string()) + "\n").collect()
            };
            text +=
                &format!("message M{index} {{\n{} message Inner {{ optional bool b = 1; }}\n", part(None));
            for oneof in (0..2).filter(|&oneof| !part(Some(oneof)).is_empty()) {
                text += &format!("oneof choice{oneof} {{\n{}}}\n", part(Some(oneof)));
            }
            text += "}\n";
        }
        text + DECLARATIONS
    }
}

/// Returns a message with all required fields, and some of the others.
pub(super) fn message(dice: &mut Dice, descriptor: &MessageDescriptor, depth_left: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        if field.cardinality() == Cardinality::Required || (depth_left > 0 && dice.below(3) > 0) {
            message.set_field(&field, field_value(dice, &field, depth_left.saturating_sub(1)));
        }
    }
    message
}

fn field_value(dice: &mut Dice, field: &FieldDescriptor, depth_left: usize) -> Value {
    let count = 0..1 + dice.below(2);
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let mut side = |field: FieldDescriptor| value(dice, field.kind(), depth_left);
            let key = side(entry.map_entry_key_field()).into_map_key().unwrap();
            Value::Map([(key, side(entry.map_entry_value_field()))].into())
        }
        kind if field.is_list() => {
            Value::List(count.map(|_| value(dice, kind.clone(), depth_left)).collect())
        }
        kind => value(dice, kind, depth_left),
    }
}

fn value(dice: &mut Dice, kind: Kind, depth_left: usize) -> Value {
    let bits = dice.0.next_u64() as i64 >> dice.below(64);
    match kind {
        Kind::Double => Value::F64(f64::from(bits as i16) / 8.0),
        Kind::Float => Value::F32(f32::from(bits as i16) / 8.0),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(bits as i32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(bits),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(bits as u32),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(bits as u64),
        Kind::Bool => Value::Bool(bits < 0),
        Kind::String => Value::String(dice.pick(&["", "text", "größer 😀"]).into()),
        Kind::Bytes => Value::Bytes(bits.to_le_bytes().to_vec().into()),
        Kind::Enum(_) => Value::EnumNumber(dice.below(4) as i32 - 1),
        Kind::Message(inner) => Value::Message(message(dice, &inner, depth_left)),
    }
}
