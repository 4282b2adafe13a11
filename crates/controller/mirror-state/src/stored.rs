//! Mirrors and their topics in the metadata. All of it is in hidden configs, so Kafka can read the records.
//!
//! The defaults of all brokers have `ottla.mirror.<name>.<key>`. A topic has `ottla.mirror.<key>`.

use std::{collections::BTreeMap, sync::Arc};

use ottla_config::mirror::{PREFIX, TopicMirror};
use ottla_metadata::{ConfigValues, Image, ResourceType, Topic};
use ottla_types::{LeaderEpoch, Millis, MirrorState, Offset, ProducerId, TopicId};

use crate::{Consent, Values, from_json};

/// Key of a mirror: the source's cluster id.
pub const CLUSTER_ID: &str = "source.cluster.id";
/// Key of a mirror: see [`Mirror::acl_tag`].
pub const ACL_TAG: &str = "acl.tag";
/// Key of a mirror: see [`Mirror::is_stopped`].
pub const STOPPED: &str = "stopped";
/// Key of the cluster: see [`old_producer_ids`].
pub const OLD_PRODUCER_IDS: &str = "ottla.mirror.old-producer-ids";
/// Key of a topic: see [`MirroredTopic::source_id`].
pub const SOURCE_ID: &str = "ottla.mirror.source.id";
/// Key of a topic: see [`MirroredTopic::since`].
pub const SINCE: &str = "ottla.mirror.since";
/// Key of a topic: see [`MirroredTopic::start_epoch`].
pub const START_EPOCH: &str = "ottla.mirror.start.epoch";
/// Key of a topic: see [`MirroredTopic::own_epoch`].
pub const OWN_EPOCH: &str = "ottla.mirror.own.epoch";

/// Number of partitions that share a key with their offsets.
const PARTITIONS_PER_KEY: usize = 100;

fn complete_key(number: usize) -> String {
    format!("{PREFIX}complete.{number}")
}

/// Returns the keys and values of a topic for [`TopicCopy::complete_at`](crate::TopicCopy::complete_at).
/// A value has the earliest time of its partitions, which is at most `now`, and then their offsets.
pub fn complete_values(partitions: &[(Offset, i64)], now: Millis) -> Vec<(String, String)> {
    let values = partitions.chunks(PARTITIONS_PER_KEY).enumerate().map(|(number, chunk)| {
        let time = chunk.iter().map(|(_, time)| *time).fold(now.0, i64::min);
        let offsets: Vec<String> = chunk.iter().map(|(offset, _)| offset.to_string()).collect();
        (complete_key(number), format!("{time} {}", offsets.join(" ")))
    });
    values.collect()
}

fn stored_time(configs: &ConfigValues, partition: usize, log_end: Offset) -> Option<Millis> {
    let mut numbers = configs.get(complete_key(partition / PARTITIONS_PER_KEY).as_str())?.split(' ');
    let time = numbers.next()?.parse().ok()?;
    let offset: Offset = numbers.nth(partition % PARTITIONS_PER_KEY)?.parse().ok()?;
    // The log is shorter after a restore or an unclean election.
    (offset <= log_end).then_some(Millis(time))
}

fn drained_key(number: usize) -> String {
    format!("{PREFIX}drained.{number}")
}

/// Returns the keys and values of a topic for [`MirroredTopic::drained_ends`].
pub fn drained_values(ends: &[Offset]) -> Vec<(String, String)> {
    let values = ends.chunks(PARTITIONS_PER_KEY).enumerate().map(|(number, chunk)| {
        let offsets: Vec<String> = chunk.iter().map(Offset::to_string).collect();
        (drained_key(number), offsets.join(" "))
    });
    values.collect()
}

/// True for the keys of a topic that describe its last switch.
pub fn is_switch_key(key: &str) -> bool {
    key == OWN_EPOCH || key.strip_prefix(PREFIX).is_some_and(|rest| rest.starts_with("drained."))
}

/// Returns the key of a topic that has the [`Consent`] for a partition.
pub fn consent_key(partition: i32) -> String {
    format!("{PREFIX}consent.{partition}")
}

/// Returns the number of producer ids that this cluster had issued before its first mirror. Later ids are far
/// from those of any source.
pub fn old_producer_ids(image: &Image) -> Option<ProducerId> {
    image.configs.broker_default().get(OLD_PRODUCER_IDS)?.parse().ok()
}

/// Returns the name of a topic that a mirror keeps read-only.
pub fn any_read_only_topic(image: &Image) -> Option<&str> {
    old_producer_ids(image)?;
    let mut all = image.configs.iter();
    let found = all.find(|(_, values)| TopicMirror::of(values).is_some_and(|it| it.state.is_read_only()));
    found.map(|(resource, _)| &*resource.name)
}

/// A mirror.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Mirror {
    /// The operator's settings.
    pub values: Values,
    /// Id of the source.
    pub cluster_id: String,
    /// First half of the ids of its ACLs.
    pub acl_tag: u64,
    /// True after the switch of all topics. No topic joins, and no ACL follows.
    pub is_stopped: bool,
}

impl Mirror {
    /// Returns all mirrors by name.
    pub fn all(image: &Image) -> BTreeMap<String, Self> {
        let mut all = BTreeMap::<String, Self>::new();
        for (key, value) in image.configs.broker_default().iter() {
            let Some((name, key)) = key.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.')) else {
                continue;
            };
            let mirror = all.entry(name.to_owned()).or_default();
            match key {
                CLUSTER_ID => mirror.cluster_id = value.to_string(),
                ACL_TAG => mirror.acl_tag = value.parse().unwrap_or_default(),
                STOPPED => mirror.is_stopped = true,
                _ => drop(mirror.values.insert(key.to_owned(), value.to_string())),
            }
        }
        all
    }
}

/// A topic that a mirror copies, or has copied.
#[derive(Clone, Debug)]
pub struct MirroredTopic {
    /// The topic in this cluster.
    pub topic: Arc<Topic>,
    /// Its state.
    pub state: MirrorState,
    /// Its id at the source. It is missing or outdated while the topic is starting.
    pub source_id: Option<TopicId>,
    /// Wall clock at which it became a copy.
    pub since: Millis,
    /// Leader epoch in which it became read-only, as in a failback. `None` if the mirror has created it.
    pub start_epoch: Option<LeaderEpoch>,
    /// Batches from this leader epoch on were written here. `None` before the switch.
    pub own_epoch: Option<LeaderEpoch>,
    configs: Arc<ConfigValues>,
}

impl MirroredTopic {
    /// Returns a topic, if it belongs to this mirror.
    pub fn find(image: &Image, mirror: &str, name: &str) -> Option<Self> {
        let configs = image.topic_config(name);
        let TopicMirror { state, .. } = TopicMirror::of(configs).filter(|it| *it.name == *mirror)?;
        Some(Self {
            topic: image.topic(name)?.clone(),
            state,
            source_id: configs.get(SOURCE_ID).and_then(|text| text.parse().ok()),
            since: Millis(configs.get(SINCE).and_then(|text| text.parse().ok()).unwrap_or(0)),
            start_epoch: configs.get(START_EPOCH).and_then(|text| text.parse().ok()),
            own_epoch: configs.get(OWN_EPOCH).and_then(|text| text.parse().ok()),
            configs: configs.clone(),
        })
    }

    /// Returns the topics of a mirror, sorted by name.
    pub fn all(image: &Image, mirror: &str) -> Vec<Self> {
        let topics = image.configs.iter().filter(|(resource, _)| resource.kind == ResourceType::TOPIC);
        topics.filter_map(|(resource, _)| Self::find(image, mirror, &resource.name)).collect()
    }

    /// Returns a time of the wall clock at which a log lacked no tombstone for any of its records.
    /// Timestamps cannot tell that, because producers choose them.
    pub fn complete_at(&self, partition: i32, log_end: Offset) -> Option<Millis> {
        stored_time(&self.configs, partition as usize, log_end)
            .max(self.start_epoch.is_none().then_some(self.since))
    }

    /// Returns the end that a planned switch must keep, for each partition. An emergency switch has none.
    pub fn drained_ends(&self) -> impl Iterator<Item = Offset> {
        let values = (0..).map_while(|number| self.configs.get(drained_key(number).as_str()));
        values.flat_map(|value| value.split(' ')).map_while(|offset| offset.parse().ok())
    }

    /// True if a log lacks records that the planned switch must keep. Its open transactions have ended at the
    /// source, so they must not be aborted.
    pub fn lacks_drained(&self, partition: i32, log_end: Offset) -> bool {
        let index = partition as usize;
        let value = self.configs.get(drained_key(index / PARTITIONS_PER_KEY).as_str());
        value.and_then(|it| it.split(' ').nth(index % PARTITIONS_PER_KEY)?.parse().ok()) > Some(log_end)
    }

    /// Returns the operator's last consent for a partition.
    pub fn consent(&self, partition: i32) -> Option<Consent> {
        from_json(self.configs.get(consent_key(partition).as_str())?.as_bytes()).ok()
    }

    /// True if the source's topic with this id is not the one that was copied.
    pub fn is_other(&self, id: TopicId) -> bool {
        self.source_id.is_some_and(|known| !known.is_zero() && !id.is_zero() && known != id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn knows_the_time_only_when_the_log_has_its_offset() {
        let partitions: Vec<_> = (0..150).map(|index| (10 * index, 500 + index)).collect();
        let values = complete_values(&partitions, Millis(550));
        let configs = values.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let times = [(7, 70), (7, 69), (149, 1490), (150, 9999)]
            .map(|(index, end)| stored_time(&configs, index, end));
        assert_eq!(times, [Some(Millis(500)), None, Some(Millis(550)), None]);
    }
}
