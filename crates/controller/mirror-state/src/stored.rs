//! Defines how mirrors and their topics are stored in the cluster metadata, and reads them from an image.
//!
//! A *mirror* continuously copies topics of a source cluster, with their offsets, into read-only *mirror
//! topics* of this cluster. The *cutover* ends the copying and makes the topics writable. The controller
//! writes the state, and the brokers that do the copying read it.
//!
//! So that Kafka can still read the metadata, the state has no record types of its own, but is kept in
//! [hidden dynamic configs](ottla_config::state). Mirrors and their settings are in the cluster-wide default
//! broker configs, and the state of each topic is in that topic's configs.
//!
//! A topic's state can include [`COMPLETE`], the time at which the local logs last had everything that the
//! source had. A new leader needs it to tell whether compaction at the source may have removed a tombstone
//! before it was copied. For a formerly writable topic, it also shows that the logs were found to agree.

use std::sync::Arc;

use ottla_config::{
    mirror::{CUTOVER, TOPIC, TopicMirror, finished_cutover},
    state::{StateKey, StateWrite, UnreadableState},
};
use ottla_metadata::{ConfigValues, Image, ResourceType, Topic};
use ottla_types::{LeaderEpoch, Millis, MirrorState, Offset, TopicId};
use serde::{Deserialize, Serialize};

use crate::Values;

/// The mirrors, by name.
pub const MIRRORS: StateKey<Mirror> = StateKey::new("ottla.state.mirrors.", 1);
/// The operator's settings, keyed by `<mirror>.<setting>`.
const SETTINGS: StateKey<String> = StateKey::new("ottla.state.mirror.setting.", 1);
/// Like [`SETTINGS`], for the settings of TLS and SASL, which may contain secrets.
const SECRETS: StateKey<String> = StateKey::new("ottla.state.secret.mirror.setting.", 1);
/// The progress of a topic, by chunk of partitions. For each partition, the leader reports an offset that its
/// log has reached and the time at which that offset was the source's end. Each value holds the earliest of
/// these times in the chunk, and the offset of each partition.
pub const COMPLETE: StateKey<(i64, Vec<Offset>)> = StateKey::new("ottla.state.mirror.complete.", 1);

/// Number of partitions in a chunk. Per-partition state is split into chunks because values have a size
/// limit.
pub const PARTITIONS_PER_KEY: usize = 100;

/// Returns the key for a setting of a mirror.
pub fn setting(mirror: &str, key: &str) -> StateKey<String> {
    let is_secret = key.split('.').any(|word| word == "ssl" || word == "sasl");
    let family = if is_secret { SECRETS } else { SETTINGS };
    family.at(format_args!("{mirror}.{key}"))
}

/// Returns the values of [`COMPLETE`] for these offsets and times. No time is later than `now`.
pub fn complete_values(partitions: &[(Offset, i64)], now: Millis) -> Vec<(i64, Vec<Offset>)> {
    let values = partitions.chunks(PARTITIONS_PER_KEY).map(|chunk| {
        let time = chunk.iter().map(|(_, time)| *time).fold(now.0, i64::min);
        (time, chunk.iter().map(|(offset, _)| *offset).collect())
    });
    values.collect()
}

/// Returns a partition's time from [`COMPLETE`].
fn stored_time(configs: &ConfigValues, partition: usize, log_end: Offset) -> Option<Millis> {
    let (time, offsets) = COMPLETE.at(partition / PARTITIONS_PER_KEY).get(configs).ok()??;
    // Ignore the time if the log no longer reaches the offset, as after a restore or an unclean election.
    (*offsets.get(partition % PARTITIONS_PER_KEY)? <= log_end).then_some(Millis(time))
}

/// Returns the writes that remove a topic from its mirror. The record of its last cutover is kept.
///
/// # Errors
/// A value is unreadable.
pub fn release(configs: &ConfigValues) -> Result<Vec<StateWrite>, UnreadableState> {
    Ok([COMPLETE.clear(configs)?, vec![TOPIC.write(configs, None)?]].concat())
}

/// Returns the name of a topic that a mirror keeps read-only.
pub fn any_read_only_topic(image: &Image) -> Option<&str> {
    if Mirror::names(image).is_empty() {
        return None;
    }
    let mut all = image.configs.iter();
    let found = all.find(|(_, values)| TopicMirror::of(values).is_some_and(|it| it.state.follows_source()));
    found.map(|(resource, _)| &*resource.name)
}

/// A mirror.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// The operator's settings. Each is stored under its own key, see [`setting`].
    #[serde(skip)]
    pub values: Values,
    /// Cluster id of the source.
    pub cluster_id: String,
    /// The upper half of the ids of the ACLs that this mirror creates, by which it recognizes them.
    pub acl_tag: u64,
    /// True after the cutover of all topics. From then on, no topics are added and no ACLs are synchronized.
    pub is_stopped: bool,
    /// True from the first cutover of a topic until a failback has started all cut-over topics again. ACLs do
    /// not follow the source meanwhile. It is stored, because the cut-over topics may be deleted.
    #[serde(default)]
    pub has_cut_over: bool,
    /// The last ACLs that the mirror has deleted, each with the wall-clock time in milliseconds. An operator
    /// may have fenced the producers at the source before a cutover, and then needs these ACLs again here.
    #[serde(default)]
    pub deleted_acls: Vec<(i64, String)>,
}

impl Mirror {
    /// Returns the names of all mirrors, in order.
    pub fn names(image: &Image) -> Vec<&str> {
        MIRRORS.suffixes(image.configs.broker_default())
    }

    /// Returns a mirror with its settings.
    ///
    /// # Errors
    /// A value that the mirror depends on is unreadable.
    pub fn find(image: &Image, name: &str) -> Result<Option<Self>, UnreadableState> {
        let defaults = image.configs.broker_default();
        let mut values = Values::new();
        for family in [SETTINGS, SECRETS] {
            let settings = family.at(format_args!("{name}.")).all(defaults)?;
            values.extend(settings.into_iter().map(|(key, value)| (key.to_owned(), value)));
        }
        Ok(MIRRORS.at(name).get(defaults)?.map(|mirror| Self { values, ..mirror }))
    }
}

/// A topic that a mirror copies, or has copied.
#[derive(Clone, Debug)]
pub struct MirroredTopic {
    /// The topic in this cluster.
    pub topic: Arc<Topic>,
    /// Its state.
    pub state: MirrorState,
    /// Its id at the source. For an existing topic, the first update from there sets it.
    pub source_id: Option<TopicId>,
    /// Wall-clock time at which it became a mirror topic.
    pub since: Millis,
    /// Leader epoch in which an existing writable topic was made read-only in order to be mirrored, as in a
    /// failback. `None` if the mirror has created the topic.
    pub start_epoch: Option<LeaderEpoch>,
    /// Batches from this leader epoch on were written locally. `None` before the cutover.
    pub own_epoch: Option<LeaderEpoch>,
    /// See [`TopicMirror::has_own_retention`].
    pub has_own_retention: bool,
    /// See [`TopicMirror::is_in_doubt`].
    pub is_in_doubt: bool,
    configs: Arc<ConfigValues>,
}

impl MirroredTopic {
    /// Returns a topic, if it belongs to this mirror and its state is readable.
    pub fn find(image: &Image, mirror: &str, name: &str) -> Option<Self> {
        let configs = image.topic_config(name);
        let stored = TopicMirror::of(configs).filter(|it| it.name == mirror)?;
        Some(Self {
            topic: image.topic(name)?.clone(),
            state: stored.state,
            source_id: stored.source_id.and_then(|text| text.parse().ok()),
            since: Millis(stored.since),
            start_epoch: stored.start_epoch,
            own_epoch: finished_cutover(configs).map(|cutover| cutover.own_epoch),
            has_own_retention: stored.has_own_retention,
            is_in_doubt: stored.is_in_doubt,
            configs: configs.clone(),
        })
    }

    /// Returns the topics of a mirror, sorted by name.
    pub fn all(image: &Image, mirror: &str) -> Vec<Self> {
        let topics = image.configs.iter().filter(|(resource, _)| resource.kind == ResourceType::TOPIC);
        topics.filter_map(|(resource, _)| Self::find(image, mirror, &resource.name)).collect()
    }

    /// Checks that [`all`](Self::all) omits no topic of this mirror.
    ///
    /// # Errors
    /// The state of one of its topics is unreadable, or it is unknown to which mirror a topic belongs.
    pub fn check_all_readable(image: &Image, mirror: &str) -> Result<(), UnreadableState> {
        for (_, configs) in image.configs.iter() {
            if TOPIC.get(configs)?.is_some_and(|topic_mirror| topic_mirror.name == mirror) {
                CUTOVER.get(configs)?;
            }
        }
        Ok(())
    }

    /// Returns a wall-clock time at which the log was complete, in the sense that it had every tombstone of
    /// the source for the records that it contained. This is the time from [`COMPLETE`], but at least the
    /// creation time if the mirror created the topic, because it was empty then. Record timestamps cannot
    /// provide this time, because producers choose them.
    pub fn complete_at(&self, partition: i32, log_end: Offset) -> Option<Millis> {
        stored_time(&self.configs, partition as usize, log_end)
            .max(self.start_epoch.is_none().then_some(self.since))
    }

    /// True if the topic may hold the positions of Kafka Connect's source connectors, which must not be
    /// copied ahead of the records that the connectors have written.
    pub fn holds_positions(&self, settings: &crate::Settings) -> bool {
        let is_compacted = self.configs.get("cleanup.policy").is_some_and(|policy| &**policy == "compact");
        is_compacted && self.state.follows_source() && settings.position_topics.matches(&self.topic.name)
    }

    /// True if the source topic with this id is a different topic from the one that was mirrored.
    pub fn is_different_source_topic(&self, id: TopicId) -> bool {
        self.source_id.is_some_and(|known| !known.is_zero() && !id.is_zero() && known != id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backs_up_a_setting_unless_it_may_be_secret() {
        let keys = ["bootstrap.servers", "sasl.jaas.config", "ssl.keystore.key"];
        let is_backed_up = |key| ottla_config::state::is_backed_up(setting("ssl", key).name());
        assert_eq!(keys.map(is_backed_up), [true, false, false]);
    }

    #[test]
    fn knows_the_time_only_when_the_log_has_its_offset() {
        let partitions: Vec<_> = (0..150).map(|index| (10 * index, 500 + index)).collect();
        let mut configs = ConfigValues::new();
        for (chunk, value) in complete_values(&partitions, Millis(550)).iter().enumerate() {
            COMPLETE.at(chunk).write(&configs, Some(value)).expect("not set").apply(&mut configs);
        }
        let times = [(7, 70), (7, 69), (149, 1490), (150, 9999)]
            .map(|(index, end)| stored_time(&configs, index, end));
        assert_eq!(times, [Some(Millis(500)), None, Some(Millis(550)), None]);
    }
}
