//! Builds the internal topic records from which the coordinators load the restored positions.

use std::{collections::HashMap, sync::Arc};

use ottla_groups::{
    Record, RecordError,
    modern::{GroupEpoch, ModernRecord},
    share::StatePartitions,
};
use ottla_metadata::Image;
use ottla_share_state::{LeaderEpochHistory, ShareKey, state};
use ottla_types::{Millis, OFFSETS_TOPIC, Offset, SHARE_STATE_TOPIC, TopicPartitionId, partition_for_key};

use super::{Positions, snapshot::Group};
use crate::contents::Entry;

/// Epoch of a restored share group and of its state. A new group has the same epoch.
const SHARE_EPOCH: i32 = 1;

/// The records of each partition.
type Records = HashMap<TopicPartitionId, Vec<Entry>>;

impl Positions {
    /// Returns the records of `__consumer_offsets` and `__share_group_state`. Offset retention restarts at
    /// `now`, so that no offset expires before its group has reconnected.
    pub(crate) fn records(&self, image: &Image, now: Millis) -> Result<Records, RecordError> {
        let mut partitioned = Records::new();
        let mut add_record = |topic: &str, coordinator_key: &str, (key, value)| {
            let Some(topic) = image.topic(topic).filter(|topic| topic.partition_count() > 0) else { return };
            let partition = partition_for_key(coordinator_key, topic.partition_count());
            let id = TopicPartitionId { topic: topic.id, partition };
            partitioned.entry(id).or_default().push((Some(key), value));
        };
        for (id, group) in &self.groups {
            let records =
                if group.is_share { share_group(id, group, image) } else { group.commits(id, image, now) };
            for record in records {
                add_record(OFFSETS_TOPIC, id, record.encode()?);
            }
        }
        for (id, group) in self.groups.iter().filter(|(_, group)| group.is_share) {
            for (partition, position) in &group.positions {
                let key = ShareKey { group: id.clone(), partition: *partition };
                add_record(
                    SHARE_STATE_TOPIC,
                    &key.to_string(),
                    share_state(key, position.offset, now).encode()?,
                );
            }
        }
        Ok(partitioned)
    }
}

/// Returns the records of an empty share group whose partitions are marked as initialized. Otherwise the
/// first member to join would overwrite their state.
fn share_group(id: &Arc<str>, group: &Group, image: &Image) -> Vec<Record> {
    let mut partitions = StatePartitions::default();
    for partition in group.positions.keys() {
        let Some(topic) = image.topic_by_id(partition.topic) else { continue };
        let state = partitions.initialized.entry(topic.id).or_default();
        state.name = topic.name.clone();
        state.partitions.insert(partition.partition);
    }
    let epoch = GroupEpoch { epoch: SHARE_EPOCH, topics_hash: 0, metadata: () };
    vec![
        Record::Share(id.clone(), ModernRecord::Epoch(Some(epoch))),
        Record::Share(id.clone(), ModernRecord::Specific(Some(Arc::new(partitions)))),
    ]
}

fn share_state(key: ShareKey, start: Offset, now: Millis) -> state::Record {
    let content = state::Update {
        snapshot_epoch: 0,
        leader_epoch: 0,
        start,
        finished: 0,
        batches: Vec::new(),
        history: LeaderEpochHistory::default(),
    };
    let snapshot =
        state::Snapshot { state_epoch: SHARE_EPOCH, created: now, written: now, is_used: true, content };
    state::Record::Snapshot(key, snapshot)
}
