//! A snapshot of the *positions* of groups (committed offsets, or start offsets for a share group), and its
//! encoding as the entries of a backup object.
//!
//! Each position takes two entries: the key and the value of Kafka's offset commit record. The positions of
//! share groups use the same format, and come after an empty entry that serves as a separator.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_groups::{CommittedOffset, Record};
use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};

/// Groups by their ids.
pub(super) type Snapshot = BTreeMap<Arc<str>, Group>;

/// The positions of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) is_share: bool,
    pub(super) positions: BTreeMap<TopicPartitionId, Position>,
}

/// The next record that a group reads in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// Negative if the group has not chosen its start yet.
    pub(super) offset: Offset,
    /// The leader epoch from the commit; -1 for none.
    pub(super) leader_epoch: LeaderEpoch,
    /// The metadata from the commit.
    pub(super) metadata: Arc<str>,
}

impl Position {
    /// Returns a position without the leader epoch and metadata of a commit.
    pub(super) fn at(offset: Offset) -> Self {
        Self { offset, leader_epoch: -1, metadata: Arc::default() }
    }
}

impl Group {
    /// Returns the positions as offsets that were committed at `now`. Leaves out topics that the image lacks.
    pub(super) fn commits(&self, group: &Arc<str>, image: &Image, now: Millis) -> Vec<Record> {
        let mut records = Vec::new();
        for (id, position) in &self.positions {
            let Some(topic) = image.topic_by_id(id.topic) else { continue };
            let value = CommittedOffset {
                offset: position.offset,
                leader_epoch: position.leader_epoch,
                metadata: position.metadata.clone(),
                commit_timestamp_ms: now.0,
                expire_timestamp_ms: None,
                // Without this flag, a restored mirror would never update the offset.
                is_mirrored: ottla_config::mirror::is_mirror_topic(image.topic_config(&topic.name)),
                topic_id: id.topic,
            };
            let topic = topic.name.clone();
            records.push(Record::Offset { group: group.clone(), topic, partition: id.partition, value });
        }
        records
    }
}

/// Returns the entries, with all commit timestamps set to 0. Leaves out topics that are not in the image.
pub(super) fn encode(snapshot: &Snapshot, image: &Image) -> Result<Vec<Bytes>, String> {
    let mut entries = Vec::new();
    let mut of_share_groups = Vec::new();
    for (id, group) in snapshot {
        let section = if group.is_share { &mut of_share_groups } else { &mut entries };
        for record in group.commits(id, image, Millis(0)) {
            let (key, value) = record.encode().map_err(|error| error.0.to_owned())?;
            section.extend([key, value.unwrap_or_default()]);
        }
    }
    if !of_share_groups.is_empty() {
        entries.push(Bytes::new());
        entries.append(&mut of_share_groups);
    }
    Ok(entries)
}

/// Returns the groups. `None` if an entry is malformed.
pub(super) fn decode(entries: &[Bytes]) -> Option<Snapshot> {
    let mut snapshot = Snapshot::new();
    for (section, is_share) in entries.splitn(2, Bytes::is_empty).zip([false, true]) {
        for pair in section.chunks(2) {
            let record = Record::decode(&pair[0], Some(&pair.get(1)?[..])).ok()??;
            let Record::Offset { group, partition, value, .. } = record else { return None };
            let CommittedOffset { offset, leader_epoch, metadata, topic_id, .. } = value;
            let group = snapshot.entry(group).or_insert_with(|| Group { is_share, ..Group::default() });
            let id = TopicPartitionId { topic: topic_id, partition };
            group.positions.insert(id, Position { offset, leader_epoch, metadata });
        }
    }
    Some(snapshot)
}
