//! Ids of topics and partitions, and the hash that assigns keys to partitions of internal topics.

use std::{fmt, str::FromStr, sync::Arc};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use uuid::Uuid;

/// Returns an id as Kafka prints it: 22 characters of unpadded URL-safe base64.
pub fn show_id(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id.as_bytes())
}

/// Id of a topic (KIP-516). A topic that is deleted and created again gets a new one. Printed as by
/// [`show_id`], and parsed from the same form.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub Uuid);

impl TopicId {
    /// The nil id, which means that no id is given.
    pub const ZERO: Self = Self(Uuid::nil());
    /// Id of `__cluster_metadata`. It is the same in every cluster.
    pub const METADATA: Self = Self(Uuid::from_u128(1));

    /// True if no id is given.
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&show_id(self.0))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for TopicId {
    type Err = &'static str;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let bytes = URL_SAFE_NO_PAD.decode(s).map_err(|_| "not URL-safe base64")?;
        let bytes: [u8; 16] = bytes.try_into().map_err(|_| "not 16 bytes")?;
        Ok(Self(Uuid::from_bytes(bytes)))
    }
}

/// A partition, identified by the name of its topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// Topic name.
    pub topic: Arc<str>,
    /// Partition index, from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// Returns the partition with this topic name and index.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A partition, identified by the id of its topic. Unlike a name, the id never refers to a later topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartitionId {
    /// Topic id.
    pub topic: TopicId,
    /// Partition index, from 0.
    pub partition: i32,
}

/// Returns Java's `String.hashCode`: over UTF-16 code units, with 32-bit overflow.
pub fn java_string_hash(s: &str) -> i32 {
    s.encode_utf16().fold(0i32, |h, unit| h.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// Returns the partition of an internal topic that holds a key, such as a group id or transactional id. Kafka
/// uses the same rule: the absolute value of the hash, modulo `partitions`.
pub fn partition_for_key(key: &str, partitions: i32) -> i32 {
    let hash = java_string_hash(key);
    // Kafka's `Utils.abs` maps the minimum to 0, because it has no positive counterpart.
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive % partitions.max(1)
}

/// Returns the MurmurHash2 of the bytes, with the seed of Kafka's clients.
pub fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MIX: u32 = 0x5bd1_e995;
    // Kafka's keys have fewer than 2^31 bytes.
    let mut hash = SEED ^ bytes.len() as u32;
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        let mut word = u32::from_le_bytes(*word).wrapping_mul(MIX);
        word ^= word >> 24;
        hash = hash.wrapping_mul(MIX) ^ word.wrapping_mul(MIX);
    }
    if !rest.is_empty() {
        for (at, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * at);
        }
        hash = hash.wrapping_mul(MIX);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MIX);
    hash ^ (hash >> 15)
}

/// True if Kafka allows this name for a topic. Such a name is also safe as a part of a path.
pub fn is_topic_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    name.len() <= crate::MAX_TOPIC_NAME && !matches!(name, "" | "." | "..") && name.bytes().all(is_legal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_and_parses_topic_ids_as_kafka() {
        assert_eq!(TopicId::METADATA.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ".parse(), Ok(TopicId::METADATA));
        assert!("AAAA".parse::<TopicId>().is_err());
        assert!("*".parse::<TopicId>().is_err());
    }

    #[test]
    fn computes_same_hashes_as_java() {
        assert_eq!(java_string_hash(""), 0);
        assert_eq!(java_string_hash("hello"), 99_162_322);
        assert_eq!(java_string_hash("polygenelubricants"), i32::MIN);
        assert_eq!(partition_for_key("polygenelubricants", 50), 0);
        assert_eq!(partition_for_key("hello", 50), 22);
    }
}
