//! Topics, by id and by name.

use std::sync::Arc;

use ottla_types::{MAX_TOPIC_NAME, TopicId};

use crate::{Partition, sharded_map::ShardedMap};

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Topic name.
    pub name: Arc<str>,
    /// Topic id. A topic that is created again under the same name gets a new one.
    pub id: TopicId,
    /// Partitions by index. Changes replace a partition as a whole, so that images share unchanged ones.
    pub partitions: Vec<Arc<Partition>>,
}

impl Topic {
    /// Returns the partition with this index.
    pub fn partition(&self, index: i32) -> Option<&Arc<Partition>> {
        usize::try_from(index).ok().and_then(|index| self.partitions.get(index))
    }

    /// Returns the number of partitions.
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).expect("partition indexes are i32")
    }

    /// Returns all partitions with their indexes.
    pub fn iter(&self) -> impl Iterator<Item = (i32, &Arc<Partition>)> {
        (0..).zip(&self.partitions)
    }
}

/// All topics of the cluster. A clone shares all data with the original.
#[derive(Clone, Debug, Default)]
pub struct Topics {
    by_id: ShardedMap<TopicId, Arc<Topic>>,
    by_name: ShardedMap<Arc<str>, Arc<Topic>>,
    partitions: usize,
}

impl Topics {
    /// Finds a topic by name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        // Callers may look up a name once per partition of a request, so avoid hashing an oversized one.
        if name.len() > MAX_TOPIC_NAME { None } else { self.by_name.get(name) }
    }

    /// Returns the topic with this name, or all topics if the name is empty.
    pub fn one_or_all(&self, name: &str) -> Vec<&Arc<Topic>> {
        if name.is_empty() { self.iter().collect() } else { self.by_name(name).into_iter().collect() }
    }

    /// Finds a topic by id.
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    /// Returns all topics. The order depends only on the topic ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_id.values()
    }

    /// Returns the number of topics.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// True if there are no topics.
    pub fn is_empty(&self) -> bool {
        self.by_id.len() == 0
    }

    /// Returns the number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partitions
    }

    /// Adds a topic. Replaces one with the same id.
    pub(crate) fn put(&mut self, topic: Topic) {
        self.remove(topic.id);
        self.partitions += topic.partitions.len();
        let topic = Arc::new(topic);
        self.by_name.insert(Arc::clone(&topic.name), Arc::clone(&topic));
        self.by_id.insert(topic.id, topic);
    }

    pub(crate) fn remove(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.by_id.remove(&id)?;
        self.by_name.remove(&topic.name);
        self.partitions -= topic.partitions.len();
        debug_assert!(self.by_name.len() <= self.by_id.len(), "no name outlives its topic");
        debug_assert!(!self.is_empty() || self.partitions == 0, "no partition outlives its topic");
        Some(topic)
    }

    /// Changes a topic. Copies it first if an older image shares it. Returns false if the topic does not
    /// exist.
    pub(crate) fn update(&mut self, id: TopicId, change: impl FnOnce(&mut Topic)) -> bool {
        let Some(mut topic) = self.remove(id) else { return false };
        change(Arc::make_mut(&mut topic));
        debug_assert_eq!(topic.id, id, "a topic keeps its id");
        self.partitions += topic.partitions.len();
        self.by_name.insert(Arc::clone(&topic.name), Arc::clone(&topic));
        self.by_id.insert(id, topic);
        true
    }

    /// Calls `each` with every topic that differs from `old`: before and after the change. Compares pointers,
    /// not contents.
    pub(crate) fn differences<'a>(
        &'a self,
        old: &'a Self,
        mut each: impl FnMut(Option<&'a Arc<Topic>>, Option<&'a Arc<Topic>>),
    ) {
        self.by_id.differences(&old.by_id, |before, after| {
            if !matches!((before, after), (Some(a), Some(b)) if Arc::ptr_eq(a, b)) {
                each(before, after);
            }
        });
    }
}
