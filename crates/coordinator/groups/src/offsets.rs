//! Committed offsets of one group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_types::{CollectTree, ErrorCode, TopicId};

use crate::{
    CommitTopic, CommittedOffset, FetchTopic, FetchedPartition, FetchedTopic, OffsetCommit, Record,
    counts::adjust_count, memory, turn::DecisionContext,
};

/// Group ids up to this length in bytes are exempt from `MAX_ID_BYTES`.
const MAX_UNCHECKED_GROUP_ID_BYTES: usize = 255;
/// Maximum total size in bytes of the group id across all records of one commit. A larger commit is refused.
const MAX_ID_BYTES: usize = 1 << 20;

/// Committed offsets by topic and partition, and the partitions with offsets in open transactions.
#[derive(Clone, Debug, Default)]
pub(crate) struct OffsetTable {
    topics: BTreeMap<Arc<str>, BTreeMap<i32, CommittedOffset>>,
    /// Number of open transactions by partition (KIP-447).
    unstable: BTreeMap<(Arc<str>, i32), usize>,
    /// Memory of `topics` in bytes, without the map's first node.
    bytes: usize,
}

impl OffsetTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.unstable.is_empty()
    }

    pub(crate) fn set(&mut self, topic: &Arc<str>, partition: i32, mut value: CommittedOffset) {
        if value.metadata.is_empty() {
            // Use the shared empty string, which needs no allocation.
            value.metadata = Arc::default();
        }
        let partitions = self.topics.entry(topic.clone()).or_insert_with(|| {
            self.bytes += topic_memory(topic);
            BTreeMap::new()
        });
        self.bytes += offset_memory(&value.metadata);
        self.bytes -= partitions.insert(partition, value).map_or(0, |old| offset_memory(&old.metadata));
    }

    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        if let Some(partitions) = self.topics.get_mut(topic) {
            self.bytes -= partitions.remove(&partition).map_or(0, |old| offset_memory(&old.metadata));
            if partitions.is_empty() {
                self.topics.remove(topic);
                self.bytes -= topic_memory(topic);
            }
        }
    }

    /// Estimates the bytes of the committed offsets.
    pub(crate) fn memory(&self) -> usize {
        if self.topics.is_empty() { 0 } else { memory::TOPIC_MAP + self.bytes }
    }

    /// Records that an open transaction has an offset for this partition or, if `open` is false, that the
    /// transaction has ended.
    pub(crate) fn mark_unstable(&mut self, topic: &Arc<str>, partition: i32, open: bool) {
        adjust_count(&mut self.unstable, &(topic.clone(), partition), open);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, i32, &CommittedOffset)> {
        self.topics
            .iter()
            .flat_map(|(topic, partitions)| partitions.iter().map(move |(p, value)| (topic, *p, value)))
    }

    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.topics.get(topic)?.get(&partition)
    }

    /// Returns the committed offset, unless it is left from an earlier topic of the same name.
    ///
    /// The deletion of a topic removes its offsets, but only if a coordinator is loaded at that moment and
    /// its tombstones are committed. Otherwise they would make the group skip records of the new topic.
    pub(crate) fn current(&self, image: &Image, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        let id = image.topic(topic).map_or(TopicId::ZERO, |topic| topic.id);
        self.get(topic, partition).filter(|committed| is_of_topic(committed.topic_id, id))
    }

    pub(crate) fn is_unstable(&self, topic: &Arc<str>, partition: i32) -> bool {
        !self.unstable.is_empty() && self.unstable.contains_key(&(topic.clone(), partition))
    }

    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    pub(crate) fn has_unstable(&self) -> bool {
        !self.unstable.is_empty()
    }

    /// True if the partition has a committed offset, or one in an open transaction.
    pub(crate) fn has(&self, topic: &Arc<str>, partition: i32) -> bool {
        self.get(topic, partition).is_some() || self.is_unstable(topic, partition)
    }

    /// Returns all partitions with a committed offset, or with one in an open transaction.
    pub(crate) fn stored_partitions(&self) -> BTreeSet<(Arc<str>, i32)> {
        let committed = self.iter().map(|(topic, partition, _)| (topic.clone(), partition));
        committed.chain(self.unstable.keys().cloned()).collect_tree()
    }

    /// Returns all topics with a committed offset, or with one in an open transaction.
    pub(crate) fn topic_names(&self) -> BTreeSet<&Arc<str>> {
        self.topics.keys().chain(self.unstable.keys().map(|(topic, _)| topic)).collect_tree()
    }

    /// Returns the partitions of a topic that have a committed offset, or one in an open transaction.
    pub(crate) fn partitions_of_topic(&self, topic: &Arc<str>, id: TopicId) -> BTreeSet<i32> {
        let committed = self.topics.get(topic).into_iter().flatten();
        let committed =
            committed.filter(|(_, value)| is_of_topic(value.topic_id, id)).map(|(index, _)| *index);
        let unstable = self.unstable.range((topic.clone(), i32::MIN)..=(topic.clone(), i32::MAX));
        committed.chain(unstable.map(|((_, index), _)| *index)).collect_tree()
    }

    /// Returns the requested offsets in the order of the request. A partition without an offset gets -1 and
    /// no error.
    pub(crate) fn fetch(
        &self,
        image: &Image,
        topics: &[FetchTopic],
        require_stable: bool,
    ) -> Vec<FetchedTopic> {
        topics
            .iter()
            .map(|it| self.fetch_topic(image, &it.name, it.topic_id, &it.partitions, require_stable))
            .collect()
    }

    /// Returns all offsets of the group.
    pub(crate) fn fetch_all(&self, image: &Image, require_stable: bool) -> Vec<FetchedTopic> {
        let topics = self.topics.iter().map(|(name, all)| {
            let current = all.keys().filter(|partition| self.current(image, name, **partition).is_some());
            self.fetch_topic(image, name, TopicId::ZERO, current, require_stable)
        });
        topics.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    /// Returns the response to [`FetchBackupOffsets`](crate::FetchBackupOffsets).
    pub(crate) fn fetch_for_backup(&self, image: &Image) -> Vec<FetchedTopic> {
        let mut topics = self.fetch_all(image, false);
        for (name, partition) in self.unstable.keys().filter(|(name, _)| !self.has_topic(name)) {
            let partitions = vec![FetchedPartition::without_offset(*partition, ErrorCode::NONE)];
            topics.push(FetchedTopic { name: name.clone(), topic_id: TopicId::ZERO, partitions });
        }
        topics
    }

    fn fetch_topic<'a>(
        &self,
        image: &Image,
        name: &Arc<str>,
        topic_id: TopicId,
        partitions: impl IntoIterator<Item = &'a i32>,
        require_stable: bool,
    ) -> FetchedTopic {
        let fetch = |partition: &i32| self.fetch_partition(image, name, topic_id, *partition, require_stable);
        FetchedTopic { name: name.clone(), topic_id, partitions: partitions.into_iter().map(fetch).collect() }
    }

    fn fetch_partition(
        &self,
        image: &Image,
        topic: &Arc<str>,
        id: TopicId,
        partition: i32,
        require_stable: bool,
    ) -> FetchedPartition {
        if require_stable && self.is_unstable(topic, partition) {
            return FetchedPartition::without_offset(partition, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        }
        match self.current(image, topic, partition).filter(|committed| is_of_topic(committed.topic_id, id)) {
            Some(committed) => FetchedPartition {
                partition,
                offset: committed.offset,
                leader_epoch: committed.leader_epoch,
                metadata: committed.metadata.clone(),
                client_commit_ms: (!committed.is_mirrored).then_some(committed.commit_timestamp_ms),
                error: ErrorCode::NONE,
            },
            None => FetchedPartition::without_offset(partition, ErrorCode::NONE),
        }
    }
}

/// Estimates the bytes of the offsets in a group's first commit.
pub(crate) fn first_commit_memory(commit: &OffsetCommit) -> usize {
    let topics: usize = commit.topics.iter().map(|topic| topic_memory(&topic.name)).sum();
    let partitions = commit.topics.iter().flat_map(|topic| &topic.partitions);
    memory::TOPIC_MAP + topics + partitions.map(|it| offset_memory(&it.metadata)).sum::<usize>()
}

fn topic_memory(name: &str) -> usize {
    memory::TOPIC + memory::text(name)
}

fn offset_memory(metadata: &str) -> usize {
    memory::OFFSET + memory::text(metadata)
}

/// True if the two ids can refer to the same topic, which excludes the offsets of a deleted topic with the
/// same name (KIP-516). An id is zero if the request had only the name.
fn is_of_topic(committed: TopicId, requested: TopicId) -> bool {
    committed.is_zero() || requested.is_zero() || committed == requested
}

/// Limits the total size of a commit's records, each of which repeats the group id.
///
/// # Errors
/// `UNKNOWN_SERVER_ERROR`, which Kafka returns for every commit that does not fit into one batch.
pub(crate) fn check_size(commit: &OffsetCommit) -> Result<(), ErrorCode> {
    let length = commit.group_id.len();
    let records = commit.topics.iter().map(|topic| topic.partitions.len());
    let fits = length <= MAX_UNCHECKED_GROUP_ID_BYTES || length.saturating_mul(records.sum()) <= MAX_ID_BYTES;
    if fits { Ok(()) } else { Err(ErrorCode::UNKNOWN_SERVER_ERROR) }
}

/// Adds the records of a commit. Returns an error code for each partition.
pub(crate) fn commit(context: &mut DecisionContext<'_>, commit: &OffsetCommit) -> Vec<Vec<ErrorCode>> {
    let now = context.wall_ms();
    let expire_timestamp_ms = commit.retention_time_ms.map(|retention| now.saturating_add(retention));
    commit
        .topics
        .iter()
        .map(|topic| commit_topic(context, &commit.group_id, topic, expire_timestamp_ms))
        .collect()
}

fn commit_topic(
    context: &mut DecisionContext<'_>,
    group: &Arc<str>,
    topic: &CommitTopic,
    expire_timestamp_ms: Option<i64>,
) -> Vec<ErrorCode> {
    let mut errors = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        // The length is counted in UTF-16 code units, like that of a Java string.
        if partition.metadata.encode_utf16().count() > context.config.offset_metadata_max_bytes {
            errors.push(ErrorCode::OFFSET_METADATA_TOO_LARGE);
            continue;
        }
        let value = CommittedOffset {
            offset: partition.offset,
            leader_epoch: partition.leader_epoch,
            metadata: partition.metadata.clone(),
            commit_timestamp_ms: context.wall_ms(),
            expire_timestamp_ms,
            is_mirrored: false,
            topic_id: topic.topic_id,
        };
        let group = group.clone();
        let topic = topic.name.clone();
        context.records.push(Record::Offset { group, topic, partition: partition.partition, value });
        errors.push(ErrorCode::NONE);
    }
    errors
}
