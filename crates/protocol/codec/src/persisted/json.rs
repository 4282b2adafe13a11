//! Persisted records as JSON, in the form that Kafka's tools print.
//!
//! Fields are in the order of the schema. Fields that a version does not have are left out, and so are tagged
//! fields that are not set.

use std::fmt::{self, Display, Formatter, Write as _};

use base64::{display::Base64Display, prelude::BASE64_STANDARD, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use kafka_protocol::protocol::buf::ByteBuf as _;
use ottla_types::java_double;
use uuid::Uuid;

use super::{control::ControlType, metadata::MetadataRecord, versioned::read_version};
use crate::{
    DecodeError, StrBytes,
    generated::shapes,
    guard::{self, FieldType, Shape},
    wire,
};

pub(crate) type MessageShape = guard::MessageShape<Label>;
type Field = guard::Field<Label>;

/// A field's name in JSON, and how its bytes are interpreted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Label {
    name: &'static str,
    scalar_type: ScalarType,
}

/// How the bytes of a fixed-size value are interpreted.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ScalarType {
    Bool,
    Signed,
    Unsigned,
    Float,
    /// A UUID.
    Id,
    /// The value does not have a fixed size.
    Other,
}

/// Returns a field of a persisted record.
pub(crate) const fn named(
    name: &'static str,
    scalar_type: ScalarType,
    kind: FieldType<Label>,
    from: i16,
    to: i16,
) -> Field {
    Field::labelled(Label { name, scalar_type }, kind, from, to)
}

/// A JSON value. [`Display`] writes it without spaces, as Kafka does.
#[derive(Debug, Clone, PartialEq)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Number(i64),
    /// A floating-point number, in Java's notation.
    Float(f64),
    /// A string.
    Text(StrBytes),
    /// Bytes, written in base64.
    Bytes(Bytes),
    /// A UUID, written in Kafka's format: base64 for URLs.
    Id(Uuid),
    /// An array.
    Array(Vec<Self>),
    /// An object. Its fields keep their order.
    Object(Vec<(&'static str, Self)>),
}

impl Json {
    /// Returns a field of an object, or `None` if this is not an object or has no such field.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Self> {
        let Self::Object(fields) = self else { return None };
        fields.iter_mut().find(|(field, _)| *field == name).map(|(_, value)| value)
    }
}

/// Reads the body of a persisted record. `name` is its name in Kafka's schemas, such as `OffsetCommitValue`.
/// The data inside the records of classic groups is also known: `ConsumerProtocolSubscription` and
/// `ConsumerProtocolAssignment`. Bytes after the body are ignored, as in Kafka.
///
/// # Errors
/// Returns an error if there is no such record or version, or if the body is malformed.
pub fn read(name: &str, version: i16, mut body: Bytes) -> Result<Json, DecodeError> {
    read_from(name, version, &mut body)
}

/// True if the record exists and has this version.
pub fn has_version(name: &str, version: i16) -> bool {
    shapes::record(name).is_some_and(|shape| (shape.min..=shape.max).contains(&version))
}

fn read_from(name: &str, version: i16, body: &mut Bytes) -> Result<Json, DecodeError> {
    let shape = shapes::record(name).ok_or(DecodeError::Head("no record has this name"))?;
    if !(shape.min..=shape.max).contains(&version) {
        return Err(DecodeError::UnsupportedVersion { key: -1, version });
    }
    let reader = Reader { version, flexible: version >= shape.flexible };
    reader.structure(shape.root, body).map_err(DecodeError::Body)
}

/// Reads a key or value with its 2-byte prefix, which is the version of a value and the type of a key. `name`
/// is as in [`read`].
///
/// # Errors
/// As [`read`].
pub fn read_value(name: &str, value: &Bytes) -> Result<(i16, Json), DecodeError> {
    let version = read_version(value)?;
    Ok((version, read(name, version, value.slice(2..))?))
}

/// Reads a record of the metadata log. Returns its name, its version and its body.
///
/// # Errors
/// As [`MetadataRecord::decode`].
pub fn read_metadata(frame: &Bytes) -> Result<(&'static str, i16, Json), DecodeError> {
    let mut body = frame.clone();
    let (key, version) = MetadataRecord::read_header(&mut body)?;
    let name = MetadataRecord::name_of(key).ok_or(DecodeError::UnknownKey(key))?;
    let json = read_from(name, version, &mut body)?;
    if body.is_empty() { Ok((name, version, json)) } else { Err(DecodeError::Trailing(body.len())) }
}

/// Reads a control record of raft, whose first field is its version.
///
/// # Errors
/// As [`read`]. Transaction markers have another format, so they are refused.
pub fn read_control(kind: ControlType, value: &Bytes) -> Result<Json, DecodeError> {
    let name = match kind {
        ControlType::Abort | ControlType::Commit => {
            return Err(DecodeError::Head("a transaction marker is not a raft control record"));
        }
        ControlType::LeaderChange => "LeaderChangeMessage",
        ControlType::SnapshotHeader => "SnapshotHeaderRecord",
        ControlType::SnapshotFooter => "SnapshotFooterRecord",
        ControlType::KRaftVersion => "KRaftVersionRecord",
        ControlType::KRaftVoters => "VotersRecord",
    };
    read(name, read_version(value)?, value.clone())
}

/// Reads structures in one version.
#[derive(Clone, Copy)]
struct Reader {
    version: i16,
    flexible: bool,
}

impl Reader {
    fn structure(self, shape: &Shape<Label>, buf: &mut Bytes) -> anyhow::Result<Json> {
        let mut values = Vec::with_capacity(shape.0.len());
        for field in shape.0 {
            values.push(if field.inline(self.version) { Some(self.field(field, buf)?) } else { None });
        }
        if self.flexible {
            self.tags(shape, &mut values, buf)?;
        }
        let named = shape.0.iter().zip(values).filter_map(|(field, value)| Some((field.label.name, value?)));
        Ok(Json::Object(named.collect()))
    }

    fn tags(self, shape: &Shape<Label>, values: &mut [Option<Json>], buf: &mut Bytes) -> anyhow::Result<()> {
        for _ in 0..wire::get_tag_count(buf)? {
            let (tag, size) = wire::get_tag(buf)?;
            let known =
                shape.0.iter().zip(&mut *values).find(|(f, _)| f.has_tag() && u32::from(f.tag) == tag);
            match known {
                Some((field, value)) if field.is_tagged(self.version) => {
                    *value = Some(self.field(field, buf)?)
                }
                Some(_) => return wire::misplaced(tag, self.version),
                None => drop(buf.try_get_bytes(size as usize)?),
            }
        }
        Ok(())
    }

    fn field(self, field: &Field, buf: &mut Bytes) -> anyhow::Result<Json> {
        let nullable = field.may_be_null(self.version);
        match field.kind {
            FieldType::Struct(shape) if nullable && field.is_tagged(self.version) => {
                if wire::get_tagged_presence(buf)? {
                    self.structure(shape, buf)
                } else {
                    Ok(Json::Null)
                }
            }
            kind => self.value(kind, field.label.scalar_type, nullable, buf),
        }
    }

    fn value(
        self,
        kind: FieldType<Label>,
        scalar_type: ScalarType,
        nullable: bool,
        buf: &mut Bytes,
    ) -> anyhow::Result<Json> {
        let flexible = self.flexible;
        Ok(match kind {
            FieldType::Fixed(size) => number(size, scalar_type, buf)?,
            FieldType::String => {
                wire::get_nullable_string(buf, flexible, nullable)?.map_or(Json::Null, Json::Text)
            }
            FieldType::Bytes => {
                wire::get_nullable_bytes(buf, flexible, nullable)?.map_or(Json::Null, Json::Bytes)
            }
            FieldType::Struct(_) if nullable && !wire::get_presence(buf, true)? => Json::Null,
            FieldType::Struct(shape) => self.structure(shape, buf)?,
            FieldType::Array(element) => {
                let item = |buf: &mut Bytes| self.value(*element, scalar_type, false, buf);
                wire::get_nullable_array(buf, flexible, nullable, item)?.map_or(Json::Null, Json::Array)
            }
        })
    }
}

fn number(size: u8, scalar_type: ScalarType, buf: &mut Bytes) -> anyhow::Result<Json> {
    Ok(match (scalar_type, size) {
        (ScalarType::Bool, _) => Json::Bool(wire::get_bool(buf)?),
        (ScalarType::Id, _) => Json::Id(wire::get_uuid(buf)?),
        (ScalarType::Float, _) => Json::Float(wire::get_f64(buf)?),
        (ScalarType::Unsigned, 2) => Json::Number(wire::get_u16(buf)?.into()),
        (ScalarType::Unsigned, _) => Json::Number(wire::get_u32(buf)?.into()),
        (_, 1) => Json::Number(wire::get_i8(buf)?.into()),
        (_, 2) => Json::Number(wire::get_i16(buf)?.into()),
        (_, 4) => Json::Number(wire::get_i32(buf)?.into()),
        _ => Json::Number(wire::get_i64(buf)?),
    })
}

impl Display for Json {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(value) => write!(f, "{value}"),
            Self::Float(value) if value.is_finite() => f.write_str(&java_double(*value)),
            Self::Float(value) => write!(f, "\"{}\"", java_double(*value)),
            Self::Text(text) => quote(text, f),
            Self::Bytes(bytes) => write!(f, "\"{}\"", Base64Display::new(bytes, &BASE64_STANDARD)),
            Self::Id(id) => write!(f, "\"{}\"", Base64Display::new(id.as_bytes(), &BASE64_URL_SAFE_NO_PAD)),
            Self::Array(items) => list(f, ['[', ']'], items, |item, f| item.fmt(f)),
            Self::Object(fields) => {
                list(f, ['{', '}'], fields, |(name, value), f| write!(f, "\"{name}\":{value}"))
            }
        }
    }
}

fn list<T>(
    f: &mut Formatter<'_>,
    [open, close]: [char; 2],
    items: &[T],
    each: impl Fn(&T, &mut Formatter<'_>) -> fmt::Result,
) -> fmt::Result {
    f.write_char(open)?;
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            f.write_char(',')?;
        }
        each(item, f)?;
    }
    f.write_char(close)
}

/// Writes a string in quotes. Escapes the same characters as Kafka's JSON library.
fn quote(text: &str, f: &mut Formatter<'_>) -> fmt::Result {
    f.write_char('"')?;
    for char in text.chars() {
        match char {
            '"' | '\\' => write!(f, "\\{char}")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            '\u{8}' => f.write_str("\\b")?,
            '\u{c}' => f.write_str("\\f")?,
            '\0'..' ' => write!(f, "\\u{:04X}", u32::from(char))?,
            _ => f.write_char(char)?,
        }
    }
    f.write_char('"')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persisted::{
        metadata::{MetadataRecord, PartitionChangeRecord, TopicRecord},
        offsets::OffsetCommitValue,
        transactions::TransactionLogValue,
        versioned::encode_versioned,
    };

    #[test]
    fn prints_metadata_records_as_kafka_does() {
        let topic = TopicRecord::default().with_name("orders".into()).with_topic_id(Uuid::from_u128(7));
        let frame = MetadataRecord::from(topic).encode(0).expect("version 0 has all fields");
        let (name, version, json) = read_metadata(&frame).expect("our own frame");
        assert_eq!((name, version), ("TopicRecord", 0));
        assert_eq!(json.to_string(), r#"{"name":"orders","topicId":"AAAAAAAAAAAAAAAAAAAABw"}"#);
    }

    #[test]
    fn leaves_out_tagged_fields_that_are_not_set() {
        let change = PartitionChangeRecord::default().with_partition_id(3).with_leader(2);
        let frame = MetadataRecord::from(change).encode(0).expect("version 0 has all fields");
        let (_, _, json) = read_metadata(&frame).expect("our own frame");
        let expected = r#"{"partitionId":3,"topicId":"AAAAAAAAAAAAAAAAAAAAAA","leader":2}"#;
        assert_eq!(json.to_string(), expected);
    }

    #[test]
    fn leaves_out_fields_of_later_versions() {
        let value = OffsetCommitValue::default().with_offset(9).with_metadata("\"\u{1}\u{1f}é".into());
        let bytes = encode_versioned(1, &value.clone().with_expire_timestamp(5)).expect("version 1");
        let (version, json) = read_value("OffsetCommitValue", &bytes).expect("our own record");
        assert_eq!(version, 1);
        let expected = r#"{"offset":9,"metadata":"\"\u0001\u001Fé","commitTimestamp":0,"expireTimestamp":5}"#;
        assert_eq!(json.to_string(), expected);
        let bytes = encode_versioned(3, &value).expect("version 3");
        let (_, mut json) = read_value("OffsetCommitValue", &bytes).expect("our own record");
        assert!(json.get_mut("leaderEpoch").is_some() && json.get_mut("expireTimestamp").is_none());
    }

    #[test]
    fn refuses_unknown_names_versions_and_short_bodies() {
        assert!(matches!(read("Unheard", 0, Bytes::new()), Err(DecodeError::Head(_))));
        let newer = read("TransactionLogValue", 99, Bytes::new());
        assert!(matches!(newer, Err(DecodeError::UnsupportedVersion { version: 99, .. })));
        let value = encode_versioned(1, &TransactionLogValue::default()).expect("version 1");
        for end in 2..value.len() {
            let cut = read_value("TransactionLogValue", &value.slice(..end));
            assert!(matches!(cut, Err(DecodeError::Body(_))), "{cut:?}");
        }
    }

    /// Java 17 printed the expected texts.
    #[test]
    fn writes_doubles_as_java_does() {
        for (value, text) in [
            (0.0, "0.0"),
            (-0.0, "-0.0"),
            (1.0, "1.0"),
            (0.001, "0.001"),
            (0.000_5, "5.0E-4"),
            (9_999_999.0, "9999999.0"),
            (10_000_000.0, "1.0E7"),
            (10_485_760.0, "1.048576E7"),
            (-2.5e-7, "-2.5E-7"),
            (f64::MAX, "1.7976931348623157E308"),
            (f64::NEG_INFINITY, "-Infinity"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(java_double(value), text);
        }
    }
}
