//! The step of a restore that decides which topics the new cluster has, and with which configs.
//!
//! The metadata backup is written periodically, so it can miss the latest changes to topics. The bucket has
//! two more kinds of objects that fill this gap:
//!
//! - A [`TopicDescription`] has the name, partition count and configs of one topic that has records in the
//!   bucket.
//! - A *notice* records that a topic was deleted, or was brought back with `ottla remote undelete`.
//!
//! [`Plan::merge_topics`] applies the descriptions that are newer than the metadata backup or whose topics it
//! lacks, and removes the deleted topics. It then turns inherited defaults into topic configs wherever the
//! new node has other defaults, so that a shorter default retention, for example, does not delete restored
//! records.
//!
//! Which source is newer is decided by the metadata offset at which it was written. Offsets begin again with
//! each *incarnation*, a cluster's lifetime from a format or a restore on, so the incarnation is compared
//! first ([`MetadataPosition`]).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use futures::{StreamExt as _, stream};
use ottla_bucket::Bucket;
use ottla_codec::{
    persisted::metadata::{
        ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
    },
    text::wire,
};
use ottla_config::mirror::TOPIC;
use ottla_config::preserved_topic_configs::{self, Values};
use ottla_metadata::{Image, MetadataEntry, ResourceType};
use ottla_mirror_state::stored::{MIRRORS, release};
use ottla_tiered_core::description::TopicDescription;
use ottla_tiered_manager::{descriptions, notices};
use ottla_types::{LeaderEpoch, Offset, REMOTE_METADATA_TOPIC, TopicId};

use super::{PARALLEL_READS, Plan};

/// The topic descriptions and deletion notices in the bucket.
#[derive(Debug, Default)]
pub(super) struct TopicDescriptions {
    pub(super) intact: Vec<TopicDescription>,
    /// An error message for each corrupt description.
    pub(super) corrupt: BTreeMap<TopicId, String>,
    /// The topics with a notice of their deletion.
    pub(super) deleted: BTreeSet<TopicId>,
    /// The leader epochs with which topics were undeleted. The metadata backup may predate them.
    pub(super) epochs: BTreeMap<TopicId, LeaderEpoch>,
}

impl TopicDescriptions {
    pub(super) async fn read(bucket: &Bucket) -> Result<Self, String> {
        let listed = notices::list(bucket).await?;
        let reads = listed.into_keys().map(|id| async move {
            let notices = notices::read(bucket, id).await?;
            let read_result = descriptions::read(bucket, id).await?;
            Ok::<_, String>((id, notices, read_result))
        });
        let mut reads = stream::iter(reads).buffered(PARALLEL_READS);
        let mut all = Self::default();
        while let Some(read) = reads.next().await {
            let (id, notices, read_result) = read?;
            all.deleted.extend(notices.is_deleted().then_some(id));
            all.epochs.insert(id, notices.first_valid_epoch());
            match read_result {
                Some(Ok(description)) => all.intact.push(description),
                Some(Err(why)) => _ = all.corrupt.insert(id, why.0),
                None => {}
            }
        }
        Ok(all)
    }
}

/// A position in the metadata that can be compared across incarnations. Later positions are greater.
pub(super) type MetadataPosition = (Reverse<usize>, Offset);

/// Returns the position of a metadata offset, or `None` if the incarnation is not in `incarnations`, which is
/// ordered newest first.
pub(super) fn metadata_position(
    incarnations: &[TopicId],
    incarnation: TopicId,
    offset: Offset,
) -> Option<MetadataPosition> {
    incarnations.iter().position(|id| *id == incarnation).map(|age| (Reverse(age), offset))
}

impl Plan {
    /// Updates the backup's topics from newer descriptions and deletion notices, and preserves their
    /// effective configs.
    pub(super) fn merge_topics(&mut self, topic_descriptions: &TopicDescriptions, with_deleted: bool) {
        let TopicDescriptions { intact, corrupt, deleted, .. } = topic_descriptions;
        let incarnations = self.backup.incarnations.clone();
        let backup_position =
            metadata_position(&incarnations, self.backup.incarnation, self.image().position.offset);
        let position_of = |description: &TopicDescription| {
            metadata_position(&incarnations, description.incarnation, description.metadata_offset)
        };
        // Only descriptions that were written by the backup's incarnation or its ancestors count.
        let mut candidates: Vec<&TopicDescription> =
            intact.iter().filter(|description| position_of(description).is_some()).collect();
        // A topic may have been deleted and recreated, so several descriptions can have the same name. The
        // first one to be applied keeps the name, so put live topics before deleted ones, and newer before
        // older.
        candidates.sort_by_key(|description| {
            (deleted.contains(&description.id), Reverse(position_of(description)))
        });
        let mut applied: BTreeMap<TopicId, &TopicDescription> = BTreeMap::new();
        for description in
            candidates.into_iter().filter(|description| with_deleted || !deleted.contains(&description.id))
        {
            // A description is applied if no topic has its name, if it is newer than the metadata backup, or
            // if the topic with that name is deleted. A deleted topic never displaces another, live one.
            let wins = self.image().topic(&description.name).is_none_or(|same_name| {
                let is_newer = position_of(description) > backup_position
                    && (same_name.id == description.id || !deleted.contains(&description.id));
                let is_gone = same_name.id != description.id && deleted.contains(&same_name.id);
                // A description that this loop has already applied is never displaced.
                !applied.contains_key(&same_name.id) && (is_newer || is_gone)
            });
            // Skip the description if the metadata has its topic id under another name.
            if wins
                && self
                    .image()
                    .topic_by_id(description.id)
                    .is_none_or(|known| *known.name == *description.name)
            {
                if self.image().topic_by_id(description.id).is_none() {
                    self.added_topics.push(description.name.clone());
                    self.backup.guards.push(description.guards.clone());
                }
                put_topic(&mut self.backup.image, description);
                applied.insert(description.id, description);
            }
        }
        for id in deleted.iter().filter(|id| !with_deleted && !incarnations.contains(id)) {
            remove_topic(&mut self.backup.image, *id);
        }
        // A corrupt description matters only if it may be all that is left of a live topic.
        for (id, why) in corrupt {
            if self.image().topic_by_id(*id).is_none() && !deleted.contains(id) {
                self.corruption.push(why.clone());
            }
        }
        self.keep_settings(&applied);
    }

    /// Turns each default that a topic inherited into a topic override, if this node has a different default.
    fn keep_settings(&mut self, topic_descriptions: &BTreeMap<TopicId, &TopicDescription>) {
        // Returns those inherited values for which this node has a different default.
        let differing_defaults = |inherited: &Values| {
            preserved_topic_configs::topic_configs(&Values::new(), inherited, &self.config.layers)
        };
        let backup_defaults = differing_defaults(&self.backup.settings.inherited);
        let before = self.backup.image.clone();
        for topic in before.topics.iter().filter(|topic| &*topic.name != REMOTE_METADATA_TOPIC) {
            let topic_defaults = topic_descriptions
                .get(&topic.id)
                .map(|description| differing_defaults(&description.inherited));
            for (key, value) in topic_defaults.as_ref().unwrap_or(&backup_defaults) {
                if before.configs.topic_value(&topic.name, key).is_none() {
                    set_config(&mut self.backup.image, &topic.name, key, Some(value));
                    self.kept_defaults.insert(format!("{key}={value}"));
                }
            }
        }
    }
}

/// Builds the metadata of a cluster that stored a topic description, but was lost before its first backup.
pub(super) fn first_image(newest: &TopicDescription, catalog_partitions: i32) -> Image {
    let mut image = Image::new();
    for (name, level) in &newest.features {
        let record = FeatureLevelRecord { name: wire(name), feature_level: *level, ..Default::default() };
        apply(&mut image, record.into());
    }
    let replicas = newest.replicas.min(3);
    let own = [
        ("cleanup.policy", "delete".to_owned()),
        ("min.insync.replicas", replicas.min(2).to_string()),
        ("retention.bytes", "-1".to_owned()),
        ("retention.ms", "-1".to_owned()),
    ];
    let catalog = TopicDescription {
        name: REMOTE_METADATA_TOPIC.into(),
        id: newest.incarnation,
        partitions: catalog_partitions,
        replicas,
        own: own.map(|(key, value)| (key.to_owned(), value)).into(),
        ..TopicDescription::default()
    };
    put_topic(&mut image, &catalog);
    image
}

/// Makes the image agree with a description. Replaces another topic with the same name.
fn put_topic(image: &mut Image, topic: &TopicDescription) {
    let same_name = image.topic(&topic.name).map(|same_name| same_name.id);
    if same_name != Some(topic.id) {
        if let Some(same_name) = same_name {
            remove_topic(image, same_name);
        }
        apply(
            image,
            TopicRecord { name: wire(&topic.name), topic_id: topic.id.0, ..Default::default() }.into(),
        );
    }
    let known = image.topic_by_id(topic.id).map_or(0, |known| known.partition_count());
    for partition_id in known..topic.partitions {
        let record = PartitionRecord {
            topic_id: topic.id.0,
            partition_id,
            // The restore only uses the number of replicas.
            replicas: (0..i32::from(topic.replicas)).collect(),
            leader_epoch: topic.leader_epoch,
            ..Default::default()
        };
        apply(image, record.into());
    }
    for key in image.topic_config(&topic.name).clone().keys() {
        set_config(image, &topic.name, key, None);
    }
    for (key, value) in &topic.own {
        set_config(image, &topic.name, key, Some(value));
    }
    // A mirror topic is read-only while it is replicated from another cluster. If its mirror is missing from
    // the restored metadata, no command could make it writable, so its mirror state is removed here. State
    // that this version cannot read is kept for a newer one.
    let configs = image.topic_config(&topic.name);
    if let Ok(Some(mirror_state)) = TOPIC.get(configs)
        && !MIRRORS.at(mirror_state.name).is_set(image.configs.broker_default())
        && let Ok(deletions) = release(configs)
    {
        deletions.iter().for_each(|write| set_config(image, &topic.name, &write.key, None));
    }
}

fn remove_topic(image: &mut Image, id: TopicId) {
    apply(image, RemoveTopicRecord { topic_id: id.0, ..Default::default() }.into());
}

/// Sets a config of a topic. `None` removes it.
pub(super) fn set_config(image: &mut Image, topic: &str, key: &str, value: Option<&str>) {
    apply(image, config_record(ResourceType::TOPIC, topic, key, value));
}

/// Returns the record that sets a config. `None` removes it.
pub(super) fn config_record(
    kind: ResourceType,
    resource: &str,
    key: &str,
    value: Option<&str>,
) -> MetadataRecord {
    MetadataRecord::from(ConfigRecord {
        resource_type: kind.0,
        resource_name: wire(resource),
        name: wire(key),
        value: value.map(wire),
        ..Default::default()
    })
}

pub(super) fn apply(image: &mut Image, record: MetadataRecord) {
    image.apply(&MetadataEntry::Record(record, 0));
}
