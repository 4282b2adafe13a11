//! The cluster's metadata, as groups see it: topics, their hashes, and group configs.

use std::{collections::HashMap, str::FromStr, sync::Arc};

use ottla_metadata::{Image, Topic, TopicsDelta};
use ottla_types::TopicId;
use twox_hash::XxHash3_64;

/// A change of the metadata that matters to groups. It is computed once for all shards.
#[derive(Clone, Debug)]
pub struct MetadataChange {
    before: Image,
    image: Arc<Image>,
    /// Topics that were created or deleted, or whose partitions or replicas have changed.
    changed_topics: Vec<Arc<str>>,
    /// True if a regular expression may now match a different set of topics.
    affects_regexes: bool,
    pub(crate) deleted: Vec<DeletedTopic>,
}

impl MetadataChange {
    /// Compares two images. Returns `None` if nothing that matters to groups has changed, for example only
    /// leaders or ISRs.
    pub fn between(before: &Image, image: &Arc<Image>) -> Option<Self> {
        let TopicsDelta { created, changed, deleted } = TopicsDelta::between(before, image);
        let has_same_replicas = |old: &Topic, new: &Topic| {
            old.iter().map(|(_, it)| &it.replicas).eq(new.iter().map(|(_, it)| &it.replicas))
        };
        let moved = changed.iter().filter(|(old, new)| !has_same_replicas(old, new)).map(|(_, new)| new);
        let changed_topics: Vec<_> =
            created.iter().chain(&deleted).chain(moved).map(|it| it.name.clone()).collect();
        let affects_regexes =
            !created.is_empty() || !deleted.is_empty() || !Arc::ptr_eq(&before.security, &image.security);
        let is_same = changed_topics.is_empty()
            && !affects_regexes
            && Arc::ptr_eq(&before.configs, &image.configs)
            && Arc::ptr_eq(&before.brokers, &image.brokers);
        let deleted = deleted.iter().map(|it| DeletedTopic { name: it.name.clone(), id: it.id }).collect();
        (!is_same).then(|| Self {
            before: before.clone(),
            image: image.clone(),
            changed_topics,
            affects_regexes,
            deleted,
        })
    }

    /// Returns one change with the effect of this one and a later one.
    pub(crate) fn followed_by(&self, later: &Self) -> Self {
        // If the two changes cancel out, the merged change deletes nothing, and otherwise repeats the later
        // one.
        let undone = || Self { before: self.before.clone(), deleted: Vec::new(), ..later.clone() };
        Self::between(&self.before, &later.image).unwrap_or_else(undone)
    }
}

/// The latest metadata, with version counters. Each group compares the counters with the values that it saw
/// last, so it cannot miss a change.
#[derive(Clone, Debug)]
pub(crate) struct ClusterView {
    pub(crate) image: Arc<Image>,
    /// Incremented when the hash of a topic may have changed.
    pub(crate) topics_version: u64,
    /// Incremented when a regular expression may match a different set of topics.
    pub(crate) regex_inputs_version: u64,
    /// Cached hashes of the existing topics that groups use.
    hashes: HashMap<Arc<str>, u64>,
}

impl ClusterView {
    pub(crate) fn new(image: Arc<Image>) -> Self {
        Self { image, topics_version: 0, regex_inputs_version: 0, hashes: HashMap::new() }
    }

    pub(crate) fn apply(&mut self, change: &MetadataChange) {
        self.image = change.image.clone();
        self.topics_version += u64::from(!change.changed_topics.is_empty());
        self.regex_inputs_version += u64::from(change.affects_regexes);
        for name in &change.changed_topics {
            self.hashes.remove(name);
        }
    }

    /// Returns the value of the group config `key`, if the group sets it. The controller has validated the
    /// value.
    pub(crate) fn group_value<T: FromStr>(&self, group: &Arc<str>, key: &str) -> Option<T> {
        self.image.configs.group_value(group, key)
    }

    /// Returns the metadata hash of the existing topics among `names`, which must be sorted (KIP-1101). The
    /// hash is identical to Kafka's, so a group can move between Kafka and Ottla without a new assignment.
    pub(crate) fn hash<'a>(&mut self, names: impl IntoIterator<Item = &'a Arc<str>>) -> i64 {
        let topics: Vec<_> = names.into_iter().filter_map(|name| self.image.topic(name)).collect();
        debug_assert!(topics.is_sorted_by_key(|topic| &topic.name), "Kafka hashes topics in sorted order");
        let mut bytes = Vec::new();
        for topic in topics {
            let hash = self.hashes.entry(topic.name.clone()).or_insert_with(|| hash_of(topic, &self.image));
            bytes.extend(hash.to_le_bytes());
        }
        if bytes.is_empty() { 0 } else { XxHash3_64::oneshot(&bytes).cast_signed() }
    }
}

/// Returns the hash of a topic's id, name, partitions and racks. Numbers are little-endian.
fn hash_of(topic: &Topic, image: &Image) -> u64 {
    // As in Java, the length of a string counts UTF-16 code units. A string is hashed as UTF-16, followed by
    // that length.
    let length = |text: &str| (text.encode_utf16().count() as i32).to_le_bytes();
    let put_text = |bytes: &mut Vec<u8>, text: &str| {
        bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes).chain(length(text)));
    };
    let (high, low) = topic.id.0.as_u64_pair();
    // The first byte is the version of this layout.
    let mut bytes = vec![0];
    bytes.extend(high.to_le_bytes().into_iter().chain(low.to_le_bytes()));
    put_text(&mut bytes, &topic.name);
    bytes.extend(topic.partition_count().to_le_bytes());
    for (index, partition) in topic.iter() {
        bytes.extend(index.to_le_bytes());
        let racks = partition.replicas.iter().filter_map(|id| image.broker(*id)?.rack.as_deref());
        let mut racks: Vec<&str> = racks.collect();
        racks.sort_unstable();
        for rack in racks {
            bytes.extend(length(rack));
            put_text(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes)
}

/// A topic that was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// The topic's name. A newer topic may have the same name.
    pub name: Arc<str>,
    /// The topic's id.
    pub id: TopicId,
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
    use ottla_metadata::MetadataEntry;

    use super::*;

    #[test]
    fn hashes_topics_and_racks_as_kafka_does() {
        let mut image = Image::new();
        let topic_id = uuid::Uuid::from_u128(7);
        for (broker_id, rack) in [(1, Some("bü")), (2, None), (3, Some("a"))] {
            let broker = RegisterBrokerRecord { broker_id, rack: rack.map(Into::into), ..Default::default() };
            image.apply(&MetadataEntry::at_level(broker, i16::MAX));
        }
        image.apply(&MetadataEntry::at_level(
            TopicRecord { name: "orders".into(), topic_id, ..Default::default() },
            i16::MAX,
        ));
        for partition_id in 0..2 {
            let partition =
                PartitionRecord { topic_id, partition_id, replicas: vec![1, 2, 3], ..Default::default() };
            image.apply(&MetadataEntry::at_level(partition, i16::MAX));
        }
        let mut cluster = ClusterView::new(Arc::new(image));
        // The number comes from hash4j, the library that Kafka uses.
        assert_eq!(cluster.hash(&["missing".into(), "orders".into()]), 1_876_667_393_706_757_873);
        assert_eq!(cluster.hash(&["missing".into()]), 0);
    }
}
