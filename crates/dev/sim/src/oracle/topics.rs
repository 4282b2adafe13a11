//! Checks of topics: no data of a deleted topic remains, and none of it appears in a new topic of that name.

use std::collections::BTreeMap;

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_metadata::ResourceType;
use ottla_types::{Offset, TopicId, TopicPartitionId};

use super::{Disks, Oracle, Violation, violation};
use crate::{env::Addr, log::Log, quorum::MetadataBatch};

/// Offsets of the metadata log at which each topic was created and deleted.
#[derive(Default)]
pub(super) struct Topics(BTreeMap<TopicId, (Offset, Offset)>);

impl Topics {
    pub(super) fn committed(&mut self, batch: &MetadataBatch) {
        for record in batch.metadata.iter().filter_map(ottla_metadata::MetadataEntry::record) {
            match record {
                MetadataRecord::Topic(record) => {
                    self.0.insert(TopicId(record.topic_id), (batch.base, Offset::MAX));
                }
                MetadataRecord::RemoveTopic(record) => {
                    self.0.entry(TopicId(record.topic_id)).or_default().1 = batch.base;
                }
                _ => {}
            }
        }
    }

    fn is_there(&self, topic: TopicId, position: Offset) -> bool {
        self.0.get(&topic).is_some_and(|(from, to)| (*from..*to).contains(&position))
    }

    /// Checks that a broker reports a topic as unknown only if its metadata does not have it.
    pub(super) fn unknown(&self, node: Addr, topic: TopicId, position: Offset) -> Result<(), Violation> {
        if self.is_there(topic, position) {
            let what =
                format!("node {node}, with metadata up to {position}, denies the existing topic {topic}");
            return violation("existing-topics-are-known", what);
        }
        Ok(())
    }

    /// Checks that a broker serves a topic only if its metadata has it.
    pub(super) fn served(&self, node: Addr, topic: TopicId, position: Offset) -> Result<(), Violation> {
        if !self.is_there(topic, position) {
            let what =
                format!("node {node}, with metadata up to {position}, serves the deleted topic {topic}");
            return violation("deleted-topics-are-not-served", what);
        }
        Ok(())
    }
}

/// Checks that all batches of a log were written for its partition.
pub(super) fn check_origin(node: Addr, tp: TopicPartitionId, log: &Log) -> Result<(), Violation> {
    match log.foreign(tp) {
        Some(batch) => {
            let content = batch.content_id;
            let at = batch.info.base_offset;
            let what =
                format!("node {node} has in {tp:?} at {at} batch {content}, written for {:?}", batch.tp);
            violation("records-stay-in-their-topic", what)
        }
        None => Ok(()),
    }
}

impl Oracle {
    /// Returns data of deleted topics that still exists. Called after all faults are healed.
    pub(super) fn leftovers(&self, disks: &Disks<'_>) -> Option<String> {
        for topic in self.topics.0.keys().filter(|id| self.image.topic_by_id(**id).is_none()) {
            let holds = |disk: &crate::disk::Disk| disk.logs.keys().any(|tp| tp.topic == *topic);
            if let Some((id, _)) = disks.0.iter().find(|(_, node)| holds(&node.disk)) {
                return Some(format!("{topic} is deleted, but still on the disk of {id}"));
            }
        }
        let named = |name: &str| self.image.topic(name).is_some();
        let mut configs = self.image.configs.iter().map(|(resource, _)| resource);
        let orphan = configs.find(|it| it.kind == ResourceType::TOPIC && !named(&it.name));
        orphan.map(|it| format!("{} is deleted, but still has a configuration", it.name))
    }
}
