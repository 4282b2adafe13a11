//! Cluster metadata that tests can change.

use std::sync::Arc;

use ottla_codec::{
    StrBytes,
    persisted::metadata::{ConfigRecord, PartitionRecord, RemoveTopicRecord, TopicRecord},
};
use ottla_groups::{Command, MetadataChange};
use ottla_metadata::{Image, MetadataEntry, ResourceType};
use uuid::Uuid;

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) image: Arc<Image>,
    created: u128,
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

impl Cluster {
    /// Creates a topic, or adds partitions to it. Without `id`, ids count from 101.
    pub(crate) fn grow(&mut self, name: &str, partitions: i32, id: Option<u128>) -> Option<Command> {
        self.created += 1;
        let known = self.image.topic(name).map(|topic| (topic.id.0, topic.partition_count()));
        let (topic_id, first) = known.unwrap_or((Uuid::from_u128(id.unwrap_or(100 + self.created)), 0));
        let topic = TopicRecord { name: text(name), topic_id, ..Default::default() };
        let partition = |partition_id| PartitionRecord {
            topic_id,
            partition_id,
            replicas: vec![1],
            ..Default::default()
        };
        let topic = known.is_none().then(|| MetadataEntry::at_level(topic, i16::MAX));
        self.change(
            topic
                .into_iter()
                .chain((first..partitions).map(|index| MetadataEntry::at_level(partition(index), i16::MAX))),
        )
    }

    pub(crate) fn delete(&mut self, name: &str) -> Option<Command> {
        let topic_id = self.image.topic(name)?.id.0;
        self.change([MetadataEntry::at_level(RemoveTopicRecord { topic_id, ..Default::default() }, i16::MAX)])
    }

    pub(crate) fn configure(&mut self, group: &str, key: &str, value: &str) -> Option<Command> {
        let record = ConfigRecord {
            resource_type: ResourceType::GROUP.0,
            resource_name: text(group),
            name: text(key),
            value: Some(text(value)),
            ..Default::default()
        };
        self.change([MetadataEntry::at_level(record, i16::MAX)])
    }

    fn change(&mut self, entries: impl IntoIterator<Item = MetadataEntry>) -> Option<Command> {
        let before = self.image.clone();
        entries.into_iter().for_each(|entry| Arc::make_mut(&mut self.image).apply(&entry));
        MetadataChange::between(&before, &self.image).map(|change| Command::Metadata(Arc::new(change)))
    }
}

/// Returns a `ConsumerProtocolSubscription`. It has version 1 if `owned` is given.
pub(crate) fn subscription(topics: &[&str], owned: Option<&[(String, i32)]>) -> bytes::Bytes {
    let mut out = vec![0, u8::from(owned.is_some())];
    out.extend((topics.len() as i32).to_be_bytes());
    topics.iter().for_each(|topic| put_text(&mut out, topic));
    out.extend((-1i32).to_be_bytes());
    owned.into_iter().for_each(|owned| put_partitions(&mut out, owned));
    out.into()
}

/// Returns a `ConsumerProtocolAssignment`.
pub(crate) fn assignment(partitions: &[(String, i32)], user_data: &str) -> bytes::Bytes {
    let mut out = vec![0, 0];
    put_partitions(&mut out, partitions);
    out.extend((user_data.len() as i32).to_be_bytes());
    out.extend(user_data.as_bytes());
    out.into()
}

/// Returns the partitions of a `ConsumerProtocolAssignment`, or `None` for other bytes.
pub(crate) fn assigned(mut bytes: &[u8]) -> Option<Vec<(String, i32)>> {
    use bytes::Buf;
    bytes.try_get_i16().ok()?;
    let mut partitions = Vec::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let topic = String::from_utf8(bytes.split_off(..length)?.to_vec()).ok()?;
        for _ in 0..bytes.try_get_i32().ok()? {
            partitions.push((topic.clone(), bytes.try_get_i32().ok()?));
        }
    }
    Some(partitions)
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.extend((text.len() as i16).to_be_bytes());
    out.extend(text.as_bytes());
}

fn put_partitions(out: &mut Vec<u8>, partitions: &[(String, i32)]) {
    out.extend((partitions.len() as i32).to_be_bytes());
    for (topic, partition) in partitions {
        put_text(out, topic);
        out.extend([1, *partition].into_iter().flat_map(i32::to_be_bytes));
    }
}
