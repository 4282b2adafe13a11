//! Formats records like Kafka's `DefaultMessageFormatter`.

use std::io::Write as _;

use ottla_codec::text;
use ottla_records::{BatchHeader, RecordView};
use ottla_types::{TopicPartition, java_double};

use crate::{Exception, Result, Settings, console, hints};

/// The formatter's known properties, which are used to suggest corrections for misspelled ones.
const KEYS: &[&str] = &[
    "print.timestamp",
    "print.partition",
    "print.offset",
    "print.delivery",
    "print.epoch",
    "print.headers",
    "print.key",
    "print.value",
    "key.separator",
    "line.separator",
    "headers.separator",
    "null.literal",
    "key.deserializer",
    "value.deserializer",
    "headers.deserializer",
];

/// A record with its partition.
pub(crate) struct ConsumedRecord<'a> {
    pub at: &'a TopicPartition,
    pub record: RecordView<'a>,
    /// The header of the record's batch.
    pub header: &'a BatchHeader,
    /// How often the share group has delivered this record, starting at 1. `None` for other consumers.
    pub delivery_count: Option<i16>,
}

/// Formats records as text, according to the formatter properties.
pub(crate) struct Formatter {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null: String,
    key_type: Option<Deserializer>,
    value_type: Option<Deserializer>,
    headers_type: Option<Deserializer>,
    /// Buffer that holds the most recently formatted record.
    out: Vec<u8>,
}

/// The Kafka deserializers that the formatter supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deserializer {
    String,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Boolean,
    Uuid,
}

impl Deserializer {
    /// Looks up a deserializer by its Java class name. As in Kafka, an unknown class is reported and then
    /// ignored.
    fn of(class: &str) -> Option<Self> {
        let name = class.strip_prefix("org.apache.kafka.common.serialization.").unwrap_or_default();
        Some(match name {
            "StringDeserializer" => Self::String,
            "ShortDeserializer" => Self::Short,
            "IntegerDeserializer" => Self::Integer,
            "LongDeserializer" => Self::Long,
            "FloatDeserializer" => Self::Float,
            "DoubleDeserializer" => Self::Double,
            "BooleanDeserializer" => Self::Boolean,
            "UUIDDeserializer" => Self::Uuid,
            _ => {
                console::error(&format!("ERROR Unable to instantiate a deserializer from {class}\n"));
                return None;
            }
        })
    }

    /// Deserializes `bytes` and formats the result as text.
    ///
    /// # Errors
    /// The number of bytes does not match the size of the type.
    fn deserialize_to_text(self, bytes: &[u8]) -> Result<String> {
        fn number<const N: usize>(kind: Deserializer, bytes: &[u8]) -> Result<[u8; N]> {
            bytes.try_into().map_err(|_| {
                let text = format!("Size of data received by {kind:?}Deserializer is not {N}");
                Exception::new("org.apache.kafka.common.errors.SerializationException", text)
            })
        }
        Ok(match self {
            Self::String => text::read(bytes::Bytes::copy_from_slice(bytes)).to_string(),
            Self::Short => i16::from_be_bytes(number(self, bytes)?).to_string(),
            Self::Integer => i32::from_be_bytes(number(self, bytes)?).to_string(),
            Self::Long => i64::from_be_bytes(number(self, bytes)?).to_string(),
            Self::Float => java_double(f32::from_be_bytes(number(self, bytes)?)),
            Self::Double => java_double(f64::from_be_bytes(number(self, bytes)?)),
            Self::Boolean => (number::<1>(self, bytes)? == [1]).to_string(),
            // Kafka serializes UUIDs as strings.
            Self::Uuid => String::from_utf8_lossy(bytes).to_lowercase(),
        })
    }
}

impl Formatter {
    /// Reads the settings: `print.key`, `key.separator` and so on.
    pub(super) fn new(settings: &Settings) -> Self {
        hints::suggest_keys(settings, KEYS);
        let text = |key: &str, default: &str| settings.get(key).unwrap_or(default).to_owned();
        let kind = |key: &str| settings.get(key).and_then(Deserializer::of);
        Self {
            timestamp: settings.is_true("print.timestamp", false),
            partition: settings.is_true("print.partition", false),
            offset: settings.is_true("print.offset", false),
            delivery: settings.is_true("print.delivery", false),
            epoch: settings.is_true("print.epoch", false),
            headers: settings.is_true("print.headers", false),
            key: settings.is_true("print.key", false),
            value: settings.is_true("print.value", true),
            key_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null: text("null.literal", "null"),
            key_type: kind("key.deserializer"),
            value_type: kind("value.deserializer"),
            headers_type: kind("headers.deserializer"),
            out: Vec::new(),
        }
    }

    /// Formats a record, including the line separator.
    ///
    /// # Errors
    /// A key or value cannot be read by its deserializer.
    pub(crate) fn write(&mut self, consumed: &ConsumedRecord<'_>) -> Result<&[u8]> {
        let mut out = std::mem::take(&mut self.out);
        out.clear();
        let written = self.write_to(&mut out, consumed);
        self.out = out;
        written.map(|()| &self.out[..])
    }

    fn write_to(&self, out: &mut Vec<u8>, consumed: &ConsumedRecord<'_>) -> Result<()> {
        let record = &consumed.record;
        if self.timestamp {
            self.start_field(
                out,
                format_args!("{:?}:{}", consumed.header.timestamp_type(), record.timestamp),
            );
        }
        if self.partition {
            self.start_field(out, format_args!("Partition:{}", consumed.at.partition));
        }
        if self.offset {
            self.start_field(out, format_args!("Offset:{}", record.offset));
        }
        if self.delivery {
            match consumed.delivery_count {
                Some(count) => self.start_field(out, format_args!("Delivery:{count}")),
                None => self.start_field(out, format_args!("Delivery:NOT_PRESENT")),
            }
        }
        if self.epoch {
            match consumed.header.partition_leader_epoch {
                -1 => self.start_field(out, format_args!("Epoch:NOT_PRESENT")),
                epoch => self.start_field(out, format_args!("Epoch:{epoch}")),
            }
        }
        if self.headers {
            self.start_field(
                out,
                format_args!("{}", if record.headers.is_empty() { "NO_HEADERS" } else { "" }),
            );
            for (at, header) in record.headers.enumerate() {
                if at > 0 {
                    out.extend_from_slice(self.headers_separator.as_bytes());
                }
                out.extend_from_slice(header.key);
                out.push(b':');
                self.write_bytes(out, header.value, self.headers_type)?;
            }
        }
        if self.key {
            self.start_field(out, format_args!(""));
            self.write_bytes(out, record.key, self.key_type)?;
        }
        if self.value {
            self.start_field(out, format_args!(""));
            self.write_bytes(out, record.value, self.value_type)?;
        }
        if !out.is_empty() {
            // Remove the separator that was written before the first field.
            out.drain(..self.key_separator.len());
            out.extend_from_slice(self.line_separator.as_bytes());
        }
        Ok(())
    }

    /// Writes a separator and the beginning of a field.
    fn start_field(&self, out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
        out.extend_from_slice(self.key_separator.as_bytes());
        // Writing to a `Vec` cannot fail.
        let _ = out.write_fmt(text);
    }

    /// Writes a key, a value or a header value. As in Kafka, null is replaced by `null.literal`, which then
    /// also goes through the deserializer.
    fn write_bytes(&self, out: &mut Vec<u8>, bytes: Option<&[u8]>, kind: Option<Deserializer>) -> Result<()> {
        let bytes = bytes.unwrap_or(self.null.as_bytes());
        match kind {
            Some(kind) => out.extend_from_slice(kind.deserialize_to_text(bytes)?.as_bytes()),
            None => out.extend_from_slice(bytes),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{Batch, BatchBuilder, Header};

    use super::*;

    fn shown(settings: &[&str], key: Option<&[u8]>, value: Option<&[u8]>) -> Result<String, String> {
        shown_in_epoch(-1, settings, key, value)
    }

    fn shown_in_epoch(
        epoch: i32,
        settings: &[&str],
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<String, String> {
        let headers = [Header { key: b"h", value: Some(b"1") }, Header { key: b"g", value: None }];
        let mut builder = BatchBuilder::new(7).leader_epoch(epoch);
        builder.append(5, key, value, &headers);
        let batch = Batch::parse(&builder.build(), 0).expect("a batch");
        let mut records = batch.records().expect("records");
        let record = records.try_next().expect("valid").expect("a record");
        let mut all = Settings::default();
        all.set_all(settings);
        let at = &TopicPartition::new("t", 2);
        let consumed = ConsumedRecord { at, record, header: &batch.header, delivery_count: None };
        let mut formatter = Formatter::new(&all);
        let text = formatter.write(&consumed).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        text.map_err(|error| error.to_string())
    }

    #[test]
    fn separates_the_chosen_fields() {
        assert_eq!(shown(&[], Some(b"k"), Some(b"v")), Ok("v\n".into()));
        assert_eq!(shown(&["print.value=false"], Some(b"k"), Some(b"v")), Ok(String::new()));
        let all = ["timestamp", "partition", "offset", "delivery", "epoch", "headers", "key"];
        let all: Vec<String> = all.iter().map(|field| format!("print.{field}=true")).collect();
        let mut all: Vec<&str> = all.iter().map(String::as_str).collect();
        let expected = "CreateTime:5\tPartition:2\tOffset:7\tDelivery:NOT_PRESENT\tEpoch:NOT_PRESENT\th:1,g:null\tk\tv\n";
        assert_eq!(shown(&all, Some(b"k"), Some(b"v")), Ok(expected.into()));
        all.extend([
            "key.separator=|",
            "line.separator=;",
            "headers.separator=&",
            "null.literal=-",
            "print.value=false",
        ]);
        let expected = "CreateTime:5|Partition:2|Offset:7|Delivery:NOT_PRESENT|Epoch:NOT_PRESENT|h:1&g:-|-;";
        assert_eq!(shown(&all, None, Some(b"v")), Ok(expected.into()));
    }

    #[test]
    fn shows_the_leader_epoch_when_the_batch_has_one() {
        assert_eq!(shown_in_epoch(0, &["print.epoch=true"], None, Some(b"v")), Ok("Epoch:0\tv\n".into()));
    }

    #[test]
    fn shows_numbers_with_deserializers_of_kafka() {
        let class = |name: &str| {
            format!("value.deserializer=org.apache.kafka.common.serialization.{name}Deserializer")
        };
        for (name, bytes, text) in [
            ("Long", &7_i64.to_be_bytes()[..], "7\n"),
            ("Integer", &(-1_i32).to_be_bytes(), "-1\n"),
            ("Double", &1e7_f64.to_be_bytes(), "1.0E7\n"),
            ("String", b"M\xfcller", "M\u{fffd}ller\n"),
        ] {
            assert_eq!(shown(&[&class(name)], None, Some(bytes)), Ok(text.into()), "{name}");
        }
        let short = shown(&[&class("Long")], None, Some(b"1"));
        assert_eq!(short, Err("Size of data received by LongDeserializer is not 8".into()));
    }
}
