//! Works out which backed-up consumer positions (committed offsets and the like) a restore can use without
//! making an application skip input (ADR 0044).
//!
//! The backup has a history of objects with positions. Once per backup interval (a *round*), each broker
//! lists these objects, and then records the log end offsets of the partitions that it leads as a
//! [`LogEnds`]. An application writes its output before it commits, so all output for the listed positions
//! lies before those end offsets.
//!
//! A restore reads these records into a [`LogEndHistory`], and gives each partition a *limit*, usually the
//! offset up to which its log is restored. The partition's *proof* is the newest [`LogEnds`] in which its end
//! was within that limit. An object with positions is *covered* if it already existed at the proof of every
//! partition, because all of its output is then restored.
//!
//! For example, a partition is restored up to offset 150. Its leader recorded the end offset 100 after object
//! A, and 200 after object B. The first record is the proof, so A is covered and B is not.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf as _, BufMut as _, Bytes};
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection};
use ottla_types::{Offset, TopicId, TopicPartitionId};
use uuid::Uuid;

/// One offset for each partition.
pub(super) type Offsets = BTreeMap<TopicPartitionId, Offset>;

/// The log end offsets that one broker has recorded in one round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogEnds {
    /// The newest objects with positions that existed before the broker collected the other fields.
    pub(super) preceding_objects: BTreeMap<BackupSection, BackupObjectName>,
    /// Number of partitions of each topic in the cluster.
    pub(super) topics: BTreeMap<TopicId, i32>,
    /// Log ends of the partitions that the broker led.
    pub(super) end_offsets: Offsets,
}

impl LogEnds {
    /// Returns one entry with the topics, one with the log ends, and one for each name.
    pub(super) fn encode(&self) -> Vec<Bytes> {
        let mut topics: Vec<u8> = Vec::new();
        for (id, count) in &self.topics {
            topics.put_u128(id.0.as_u128());
            topics.put_i32(*count);
        }
        let mut entries = vec![topics.into(), encode_offsets(&self.end_offsets)];
        entries.extend(self.preceding_objects.values().map(|name| Bytes::from(name.to_string())));
        entries
    }

    /// Returns `None` if an entry is malformed.
    pub(super) fn decode(entries: &[Bytes]) -> Option<Self> {
        let [topics, led, names @ ..] = entries else { return None };
        let mut ends = Self { end_offsets: decode_offsets(led)?, ..Self::default() };
        let mut topics = &topics[..];
        while !topics.is_empty() {
            let id = TopicId(Uuid::from_u128(topics.try_get_u128().ok()?));
            ends.topics.insert(id, topics.try_get_i32().ok()?);
        }
        for name in names {
            let name = BackupObjectName::parse(std::str::from_utf8(name).ok()?)?;
            ends.preceding_objects.insert(name.section, name);
        }
        Some(ends)
    }

    /// Returns the end offset of a partition, which is 0 if it did not exist yet. Returns `None` if the
    /// broker did not lead it.
    fn end_offset_of(&self, id: TopicPartitionId) -> Option<Offset> {
        let exists = self.topics.get(&id.topic).is_some_and(|count| id.partition < *count);
        self.end_offsets.get(&id).copied().or((!exists).then_some(0))
    }

    /// Returns a key that orders the records of different brokers by time. It grows whenever a newer object
    /// appears in `preceding_objects`, so the brokers' clocks need not be compared.
    fn sort_key(&self) -> (usize, i64, i128) {
        let epochs = self.preceding_objects.values().map(|name| i64::from(name.epoch)).sum();
        (
            self.preceding_objects.len(),
            epochs,
            self.preceding_objects.values().map(|name| i128::from(name.at.0)).sum(),
        )
    }
}

/// Returns topic id, partition and offset of each partition, all big-endian.
pub(super) fn encode_offsets(offsets: &Offsets) -> Bytes {
    let mut entry: Vec<u8> = Vec::new();
    for (id, offset) in offsets {
        entry.put_u128(id.topic.0.as_u128());
        entry.put_i32(id.partition);
        entry.put_i64(*offset);
    }
    entry.into()
}

/// Returns `None` if the entry is malformed.
pub(super) fn decode_offsets(mut entry: &[u8]) -> Option<Offsets> {
    let mut offsets = Offsets::new();
    while !entry.is_empty() {
        let topic = TopicId(Uuid::from_u128(entry.try_get_u128().ok()?));
        let id = TopicPartitionId { topic, partition: entry.try_get_i32().ok()? };
        offsets.insert(id, entry.try_get_i64().ok().filter(|offset| *offset >= 0)?);
    }
    Some(offsets)
}

/// The [`LogEnds`] of all brokers and rounds, oldest first.
pub(super) struct LogEndHistory(Vec<LogEnds>);

/// The set of objects with positions that were written before any partition grew beyond its limit.
pub(super) struct Coverage<'a> {
    /// For each partition, its *proof*: the newest [`LogEnds`] in which it was within its limit. The list has
    /// no duplicates, and `None` represents the partitions that have no proof.
    proofs: Vec<Option<&'a LogEnds>>,
    /// The partition with the oldest proof.
    pub(super) limited_by: Option<TopicPartitionId>,
}

impl LogEndHistory {
    pub(super) fn new(mut all: Vec<LogEnds>) -> Self {
        all.sort_by_cached_key(LogEnds::sort_key);
        Self(all)
    }

    /// Returns the set of objects whose positions can only have produced output below `limits` in these
    /// partitions.
    pub(super) fn coverage_for(&self, limits: &Offsets) -> Coverage<'_> {
        // Maps the index of each proof to one of its partitions. `None` sorts first, followed by the oldest
        // proof.
        let mut by_proof = BTreeMap::new();
        for (id, limit) in limits {
            let proof =
                self.0.iter().rposition(|ends| ends.end_offset_of(*id).is_some_and(|end| end <= *limit));
            by_proof.insert(proof, *id);
        }
        let proofs = by_proof.keys().map(|proof| proof.map(|index| &self.0[index])).collect();
        Coverage { proofs, limited_by: by_proof.into_values().next() }
    }

    /// Returns the topics that have ever had records.
    pub(super) fn used_topics(&self) -> BTreeSet<TopicId> {
        let mut used = BTreeSet::new();
        for ends in &self.0 {
            used.extend(ends.end_offsets.iter().filter(|(_, end)| **end > 0).map(|(id, _)| id.topic));
        }
        used
    }

    /// True if the topic existed in the last round.
    pub(super) fn has_topic(&self, topic: TopicId) -> bool {
        self.0.last().is_some_and(|ends| ends.topics.contains_key(&topic))
    }
}

impl Coverage<'_> {
    /// True if the positions in this object are covered.
    pub(super) fn covers(&self, name: BackupObjectName) -> bool {
        let is_later =
            |ends: &LogEnds| ends.preceding_objects.get(&name.section).is_some_and(|listed| name <= *listed);
        self.proofs.iter().all(|proof| proof.is_some_and(is_later))
    }
}
