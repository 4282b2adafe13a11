//! Tracks which partitions of a share group have their state initializing, initialized or being deleted
//! (Kafka's `ShareGroupStatePartitionMetadata` record).

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::Topic;
use ottla_types::{TopicId, TopicPartitionId};

use super::{StatePartitions, StateTopic};

fn add(topics: &mut BTreeMap<TopicId, StateTopic>, name: &Arc<str>, tp: TopicPartitionId) {
    let new = || StateTopic { name: name.clone(), ..StateTopic::default() };
    topics.entry(tp.topic).or_insert_with(new).partitions.insert(tp.partition);
}

/// Returns all partitions of a topic.
pub(super) fn partition_ids(topic: &Topic) -> impl Iterator<Item = TopicPartitionId> + use<> {
    let id = topic.id;
    (0..topic.partition_count()).map(move |partition| TopicPartitionId { topic: id, partition })
}

impl StatePartitions {
    fn is_initialized(&self, tp: &TopicPartitionId) -> bool {
        self.initialized.get(&tp.topic).is_some_and(|topic| topic.partitions.contains(&tp.partition))
    }

    /// Returns the partitions of a topic that are initialized, and can therefore be assigned.
    pub(super) fn usable(&self, topic: &Topic) -> impl Iterator<Item = TopicPartitionId> {
        partition_ids(topic).filter(move |tp| self.is_initialized(tp))
    }

    /// Returns the partitions of a topic that have yet to be initialized.
    pub(super) fn missing(&self, topic: &Topic) -> impl Iterator<Item = TopicPartitionId> {
        partition_ids(topic).filter(move |tp| !self.is_initialized(tp))
    }

    /// Returns the topics that may have state. A topic may be repeated.
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.initializing.keys().chain(self.initialized.keys()).chain(self.deleting.keys()).copied()
    }

    /// True if the topic may have state.
    pub(super) fn has(&self, topic: &TopicId) -> bool {
        self.initializing.contains_key(topic)
            || self.initialized.contains_key(topic)
            || self.deleting.contains_key(topic)
    }

    /// Marks the partition as initializing, unless it is already initialized.
    pub(super) fn begin_initializing(&mut self, name: &Arc<str>, tp: TopicPartitionId) {
        self.deleting.remove(&tp.topic);
        if !self.is_initialized(&tp) {
            add(&mut self.initializing, name, tp);
        }
    }

    /// Marks the partition as initialized, unless its topic was deleted in the meantime.
    pub(super) fn end_initializing(&mut self, tp: TopicPartitionId) {
        let Some(topic) = self.initializing.get_mut(&tp.topic) else { return };
        if topic.partitions.remove(&tp.partition) {
            add(&mut self.initialized, &topic.name, tp);
        }
        if topic.partitions.is_empty() {
            self.initializing.remove(&tp.topic);
        }
    }

    /// Marks the topic's state as being deleted.
    pub(super) fn begin_deleting(&mut self, topic: TopicId) {
        let initializing = self.initializing.remove(&topic);
        let initialized = self.initialized.remove(&topic);
        self.deleting.extend(initialized.or(initializing).map(|it| (topic, it.name)));
    }

    /// Removes a deleted topic. Share coordinators delete its state by themselves.
    pub(super) fn forget(&mut self, topic: &TopicId) {
        self.initializing.remove(topic);
        self.initialized.remove(topic);
        self.deleting.remove(topic);
    }
}
