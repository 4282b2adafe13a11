//! Prints keys and values: as text or numbers, or as the records of Kafka's internal topics.

use anyhow::{Result, anyhow};
use bytes::Bytes;
use ottla_codec::{
    DecodeError,
    persisted::{
        json::{self, Json},
        offsets, share, transactions,
        versioned::read_version,
    },
    text,
};

use crate::Exception;

/// The way in which the keys and values of a log are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decoder {
    /// Keys and values of users' topics.
    Plain { key: PrimitiveDecoder, value: PrimitiveDecoder },
    /// `__consumer_offsets`.
    Offsets,
    /// `__transaction_state`.
    Transactions,
    /// `__share_group_state`.
    ShareGroups,
    /// `__remote_log_metadata`.
    RemoteSegments,
    /// `__cluster_metadata`.
    Metadata,
}

/// How to interpret the bytes of a key or value in a user's topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PrimitiveDecoder {
    Text,
    Integer,
    Long,
}

impl PrimitiveDecoder {
    /// Returns the decoder with this class name, or `None` if there is none.
    pub(super) fn by_class(name: &str) -> Option<Self> {
        match name.strip_prefix("org.apache.kafka.tools.api.")? {
            "StringDecoder" => Some(Self::Text),
            "IntegerDecoder" => Some(Self::Integer),
            "LongDecoder" => Some(Self::Long),
            _ => None,
        }
    }

    fn print(self, bytes: &[u8]) -> Result<String> {
        let short =
            || anyhow!("A key or value of {} bytes is too short for the chosen decoder.", bytes.len());
        Ok(match self {
            Self::Text => text::read(Bytes::copy_from_slice(bytes)).to_string(),
            Self::Integer => i32::from_be_bytes(*bytes.first_chunk().ok_or_else(short)?).to_string(),
            Self::Long => i64::from_be_bytes(*bytes.first_chunk().ok_or_else(short)?).to_string(),
        })
    }
}

/// The formatted key and value of a record, each `None` if absent.
pub(super) type FormattedKeyValue = (Option<String>, Option<String>);

impl Decoder {
    /// Formats the key and the value of a record. For a malformed record of an internal topic, an error
    /// message is returned in their place.
    ///
    /// # Errors
    /// Returns an error in the cases in which Kafka's tool also aborts.
    pub(super) fn print(
        self,
        offset: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<FormattedKeyValue> {
        let names = match self {
            Self::Plain { key: keys, value: values } => {
                let key = key.map(|key| keys.print(key)).transpose()?;
                return Ok((key, value.map(|value| values.print(value)).transpose()?));
            }
            Self::Metadata | Self::RemoteSegments => {
                let print =
                    if self == Self::Metadata { format_metadata_record } else { super::remote::print };
                let printed = print(value.unwrap_or_default());
                return Ok((
                    None,
                    Some(printed.unwrap_or_else(|e| format!("Error at {offset}, skipping. {e}"))),
                ));
            }
            Self::Offsets => offsets::Record::names,
            Self::Transactions => transactions::Record::names,
            Self::ShareGroups => share::Record::names,
        };
        let Some(key) = key else {
            let problem = "using the specified decoder (message had a missing key)";
            let text = format!("Failed to decode message at offset {offset} {problem}");
            return Err(Exception::runtime(text).into());
        };
        Ok(format_coordinator_record(offset, key, value, names)
            .unwrap_or_else(|error| (Some(format!("Error at offset {offset}, skipping. {error}")), None)))
    }
}

/// Prints a record of the metadata log, or returns the reason why it cannot be read.
fn format_metadata_record(value: &[u8]) -> Result<String, String> {
    let error = |error: DecodeError| match (error, value) {
        (DecodeError::Head(_), [version @ (0 | 2..=0x7f), ..]) => format!(
            "Could not deserialize metadata record due to unknown frame version {version}(only frame version 1 is \
             supported)"
        ),
        (error, _) => error.to_string(),
    };
    let (name, version, data) = json::read_metadata(&Bytes::copy_from_slice(value)).map_err(error)?;
    Ok(format!(r#"{{"type":"{}","version":{version},"data":{data}}}"#, screaming_snake_case(name)))
}

/// Returns `TOPIC_RECORD` for `TopicRecord`.
fn screaming_snake_case(name: &str) -> String {
    let mut out = String::with_capacity(name.len() + 4);
    for (index, char) in name.char_indices() {
        if index > 0 && char.is_ascii_uppercase() {
            out.push('_');
        }
        out.push(char.to_ascii_uppercase());
    }
    out
}

/// Formats a record of a coordinator's internal topic as JSON. The key begins with the record type, and the
/// value with its version. `names` maps a record type to the schema names of its key and value.
fn format_coordinator_record(
    offset: i64,
    key: &[u8],
    value: Option<&[u8]>,
    names: fn(i16) -> Option<(&'static str, &'static str)>,
) -> Result<FormattedKeyValue, String> {
    let version = |bytes, field_name| {
        read_version(bytes).map_err(|_| format!("Could not read version from {field_name}'s buffer."))
    };
    let record_type = version(key, "key")?;
    let Some((key_name, value_name)) = names(record_type) else {
        return Ok((Some(format!("Unknown record type {record_type} at offset {offset}, skipping.")), None));
    };
    let read = |name, version, bytes: &[u8], reported_version, field_name| {
        json::read(name, version, Bytes::copy_from_slice(&bytes[2..])).map_err(|error| {
            format!("Could not read record with version {reported_version} from {field_name}'s buffer due to: {error}.")
        })
    };
    let data = read(key_name, 0, key, record_type, "key")?;
    let key = format!(r#"{{"type":"{record_type}","data":{data}}}"#);
    let Some(value) = value else { return Ok((Some(key), Some("<DELETE>".to_owned()))) };
    let version = version(value, "value")?;
    if !json::has_version(value_name, version) {
        return Err(format!("Found an unknown record version {version} for {record_type} type"));
    }
    let mut data = read(value_name, version, value, version, "value")?;
    if value_name == "GroupMetadataValue" {
        read_consumers(&mut data);
    }
    Ok((Some(key), Some(format!(r#"{{"version":"{version}","data":{data}}}"#))))
}

/// Replaces the subscriptions and assignments of a consumer group by their contents. Malformed ones stay as
/// bytes.
fn read_consumers(group: &mut Json) {
    if !matches!(group.get_mut("protocolType"), Some(Json::Text(kind)) if kind.as_str() == "consumer") {
        return;
    }
    let Some(Json::Array(members)) = group.get_mut("members") else { return };
    for member in members {
        for (field, name) in
            [("subscription", "ConsumerProtocolSubscription"), ("assignment", "ConsumerProtocolAssignment")]
        {
            let Some(data) = member.get_mut(field) else { continue };
            let Json::Bytes(bytes) = &*data else { continue };
            if let Ok((_, read)) = json::read_value(name, bytes) {
                *data = read;
            }
        }
    }
}
