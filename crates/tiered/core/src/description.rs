//! The description of a tiered topic: an object in the bucket with everything needed to recreate the topic.
//!
//! The object is JSON, `{"crc32c":N,"topic":{...}}`. The checksum covers the bytes of the inner object.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_types::{
    LeaderEpoch, METADATA_TOPIC, Offset, REMOTE_METADATA_TOPIC, TopicId, is_internal_topic, is_topic_name,
};
use serde::{Deserialize, Serialize};

use crate::{FormatError, format, require};

/// Maximum size of a description in bytes. A larger object is considered corrupt.
pub const MAX_DESCRIPTION_BYTES: u64 = 4 << 20;
/// Maximum total number of replicas in a topic. A description with more is considered corrupt.
const MAX_REPLICAS: i64 = 3_000_000;

const HEAD: &str = r#"{"crc32c":"#;
const MIDDLE: &str = r#","topic":"#;

/// Returns the name prefix of all descriptions, with a trailing slash.
pub fn directory(prefix: &str) -> String {
    format!("{prefix}ottla-topics/")
}

/// Returns the name of a topic's description.
pub fn name(prefix: &str, id: TopicId) -> String {
    format!("{}{id}.json", directory(prefix))
}

/// A tiered topic, and the cluster that has described it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicDescription {
    /// Name of the topic.
    pub name: String,
    /// Id of the topic.
    #[serde(with = "id_as_text")]
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
    /// The replication factor.
    pub replicas: i16,
    /// Greatest leader epoch at the time of the write. It may be outdated, because an election alone does not
    /// update the description.
    pub leader_epoch: LeaderEpoch,
    /// The configs that are set on the topic.
    pub own: BTreeMap<String, String>,
    /// The broker defaults that the topic inherits, by the name of the topic config.
    pub inherited: BTreeMap<String, String>,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Topic id of that cluster's `__remote_log_metadata`. A restore keeps the cluster id, so this tells a
    /// restored cluster from the original.
    #[serde(with = "id_as_text")]
    pub incarnation: TopicId,
    /// Offset in that cluster's metadata log, which tells whether the description or a backup is newer.
    pub metadata_offset: Offset,
    /// The cluster's feature levels, for a restore without a backup.
    pub features: BTreeMap<String, i16>,
    /// The broker settings that protect the data, such as the authorizer, for a restore without a backup.
    pub guards: BTreeMap<String, String>,
}

impl TopicDescription {
    /// Encodes the description as the contents of its object.
    pub fn encode(&self) -> Bytes {
        with_checksum(&format::versioned_json(self))
    }

    /// Checks the format version of the description `name`.
    ///
    /// # Errors
    /// A message with the remedy, if the format is newer than this release supports. A corrupt object is not
    /// an error here.
    pub fn check_format(name: &str, object: &[u8]) -> Result<(), String> {
        verified(object).map_or(Ok(()), |topic| format::check_json(name, topic.as_bytes()))
    }

    /// Parses the description of the topic `id`, and validates its names so that they are safe to use in
    /// files.
    ///
    /// # Errors
    /// If the object is corrupt or describes another topic.
    pub fn decode(id: TopicId, object: &[u8]) -> Result<Self, FormatError> {
        let topic = verified(object)?;
        let description: Self =
            serde_json::from_str(topic).map_err(|error| FormatError(format!("it is malformed: {error}")))?;
        require(description.id == id && id != description.incarnation, "it describes another topic")?;
        let name = description.name.as_str();
        let is_reserved = is_internal_topic(name) || name == METADATA_TOPIC || name == REMOTE_METADATA_TOPIC;
        require(is_topic_name(name) && !is_reserved, "the name of its topic is invalid")?;
        let is_id = !description.cluster_id.is_empty() && !description.cluster_id.contains(char::is_control);
        require(is_id, "its cluster id is invalid")?;
        let replicas = i64::from(description.partitions) * i64::from(description.replicas);
        require(description.partitions > 0 && (1..=MAX_REPLICAS).contains(&replicas), "its size is invalid")?;
        Ok(description)
    }

    /// True if the two are equal apart from the leader epoch and the metadata offset, which only tell when
    /// they were made.
    pub fn has_same_content(&self, other: &Self) -> bool {
        let Self { leader_epoch, metadata_offset, .. } = *self;
        *self == Self { leader_epoch, metadata_offset, ..other.clone() }
    }
}

fn with_checksum(topic: &[u8]) -> Bytes {
    [format!("{HEAD}{}{MIDDLE}", crc32c::crc32c(topic)).as_bytes(), topic, b"}"].concat().into()
}

/// Returns the inner object if its checksum matches.
fn verified(object: &[u8]) -> Result<&str, FormatError> {
    let split = || str::from_utf8(object).ok()?.strip_prefix(HEAD)?.strip_suffix('}')?.split_once(MIDDLE);
    let (checksum, topic) = split().ok_or_else(|| FormatError("it is malformed".to_owned()))?;
    require(checksum.parse() == Ok(crc32c::crc32c(topic.as_bytes())), "its checksum is wrong")?;
    Ok(topic)
}

pub(crate) mod id_as_text {
    use ottla_types::TopicId;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(crate) fn serialize<S: Serializer>(id: &TopicId, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<TopicId, D::Error> {
        String::deserialize(from)?.parse().map_err(|_| D::Error::custom("an id is invalid"))
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const ID: TopicId = TopicId(Uuid::from_u128(9));

    fn orders() -> TopicDescription {
        TopicDescription {
            name: "orders".into(),
            id: ID,
            partitions: 2,
            replicas: 3,
            cluster_id: "cluster".into(),
            incarnation: TopicId(Uuid::from_u128(7)),
            ..TopicDescription::default()
        }
    }

    #[test]
    fn refuses_description_when_any_byte_has_changed() {
        let object = orders().encode();
        assert!(serde_json::from_slice::<serde_json::Value>(&object).is_ok());
        assert_eq!(TopicDescription::decode(ID, &object), Ok(orders()));
        for at in 0..object.len() {
            let mut changed = object.to_vec();
            changed[at] ^= 1;
            assert!(TopicDescription::decode(ID, &changed).is_err(), "byte {at}");
            changed[at] ^= 3;
            assert_eq!(
                TopicDescription::check_format("", &changed),
                Ok(()),
                "damage of byte {at} is not newer"
            );
        }
        assert!(
            TopicDescription::check_format("", &with_checksum(br#"{"format":2,"formatCopy":2}"#)).is_err()
        );
    }

    #[test]
    fn refuses_description_when_its_fields_could_do_harm() {
        for hostile in [
            TopicDescription { name: "../orders".into(), ..orders() },
            TopicDescription { name: REMOTE_METADATA_TOPIC.into(), ..orders() },
            TopicDescription { id: TopicId(Uuid::from_u128(8)), ..orders() },
            TopicDescription { cluster_id: "a\nnode.id=2".into(), ..orders() },
            TopicDescription { partitions: i32::MAX, ..orders() },
        ] {
            assert!(TopicDescription::decode(ID, &hostile.encode()).is_err(), "{hostile:?}");
        }
    }
}
