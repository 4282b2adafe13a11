//! Decides which configs are copied from the source, and builds the requests that create and update mirror
//! topics.

use std::collections::BTreeMap;

use ottla_config::{Scope, outdated, table};
use ottla_metadata::ConfigValues;
use ottla_mirror_state::{MirrorTopicSpec, Settings, Values};
use ottla_types::{LeaderEpoch, NodeId, TopicId};

/// Configs that are copied even if the topic only inherits them from the source's brokers, because a
/// different default here would lose or reject records.
const ALWAYS_COPIED: &[&str] = &[
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// How well a topic is replicated. A value is 0 if it is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// The lowest number of replicas of a partition.
    pub replicas: i16,
    /// `min.insync.replicas`, but at most `replicas`.
    pub min_insync: i16,
}

impl Replication {
    /// Returns the effective values.
    pub fn new(replicas: usize, min_insync: usize) -> Self {
        let short = |count: usize| i16::try_from(count).unwrap_or(i16::MAX);
        Self { replicas: short(replicas), min_insync: short(min_insync.min(replicas)) }
    }
}

/// A topic in the source's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    /// Its id. It is zero before Kafka 2.8.
    pub id: TopicId,
    /// Leader and leader epoch by partition. Both can be -1.
    pub leaders: BTreeMap<i32, (NodeId, LeaderEpoch)>,
    /// The lowest number of replicas of a partition.
    pub replicas: usize,
}

/// The configs that a mirror topic must have.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CopiedConfigs {
    values: Values,
    /// The source's `min.insync.replicas`, which only a new topic takes; 0 if it is unknown.
    min_insync: usize,
    /// Configs of the source's topic that this cluster does not accept.
    pub skipped: Vec<String>,
    /// True if the source does not describe the topic, so that `values` are only safe defaults.
    pub is_unknown: bool,
}

impl CopiedConfigs {
    /// Returns the configs for a source without DescribeConfigs. They keep every record, whatever the
    /// defaults of this cluster are, and replace no value that the topic has here.
    pub fn unknown(settings: &Settings) -> Self {
        let safe = [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];
        let safe = safe.into_iter().filter(|(key, _)| settings.selects_config(key));
        let values = safe.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Self { values, is_unknown: true, ..Self::default() }
    }

    /// Selects the configs to copy. Each entry has a name, its effective value at the source, and true if it
    /// is set on the topic itself.
    ///
    /// # Errors
    /// The source has not reported how long it retains the records.
    pub fn choose(settings: &Settings, entries: &[(&str, &str, bool)]) -> Result<Self, String> {
        let mut configs = Self::default();
        for &(key, text, is_own) in entries {
            if key == "min.insync.replicas" {
                configs.min_insync = text.parse().unwrap_or(0);
            } else if settings.selects_config(key) && (is_own || ALWAYS_COPIED.contains(&key)) {
                match table::find(Scope::Topic, key).and_then(|known| outdated::topic_value(known, text)) {
                    Some(value) => drop(configs.values.insert(key.to_owned(), value.to_string())),
                    None => configs.skipped.push(key.to_owned()),
                }
            }
        }
        let lacks = |key: &&str| settings.selects_config(key) && !configs.values.contains_key(*key);
        match ["cleanup.policy", "retention.ms"].into_iter().find(lacks) {
            Some(key) => Err(format!("the source has no valid {key}. Add it to topic.properties.exclude")),
            None => Ok(configs),
        }
    }

    /// Returns whether the source compacts the topic. `None` if `cleanup.policy` is unknown or not copied.
    pub fn is_compacted(&self) -> Option<bool> {
        let policy = if self.is_unknown { None } else { self.values.get("cleanup.policy") };
        policy.map(|policy| policy.contains("compact"))
    }

    /// Returns the config changes for a mirror topic that currently has the values `local`.
    pub fn changes(&self, settings: &Settings, local: &ConfigValues) -> Vec<(String, Option<String>)> {
        let set = self.values.iter().filter(|(key, value)| {
            local.get(key.as_str()).is_none_or(|it| **it != ***value && !self.is_unknown)
        });
        // Remove the local values of the selected configs that are no longer copied from the source.
        let removed = local.keys().filter(|key| {
            !self.is_unknown
                && table::find(Scope::Topic, key).is_some()
                && settings.selects_config(key)
                && !self.values.contains_key(&***key)
        });
        let set = set.map(|(key, value)| (key.clone(), Some(value.clone())));
        set.chain(removed.map(|key| (key.to_string(), None))).collect()
    }
}

impl SourceTopic {
    /// Returns the number of partitions.
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.leaders.len()).unwrap_or(i32::MAX)
    }

    /// Returns the topic's replication at the source.
    pub fn replication(&self, configs: &CopiedConfigs) -> Replication {
        Replication::new(self.replicas, configs.min_insync)
    }

    /// Returns the request that updates the mirror topic for this source topic.
    pub fn update(
        &self,
        name: &str,
        settings: &Settings,
        configs: Vec<(String, Option<String>)>,
    ) -> MirrorTopicSpec {
        MirrorTopicSpec {
            name: name.to_owned(),
            source_id: self.id.to_string(),
            partitions: self.partition_count(),
            source_epoch: self.leaders.values().map(|(_, epoch)| *epoch).fold(0, i32::max),
            replicas: None,
            configs,
            has_own_retention: !settings.follows_deletions(),
            is_in_doubt: false,
            complete_at: None,
        }
    }

    /// Returns the request that creates the mirror topic for this source topic. It is replicated like the
    /// source as far as the number of `brokers` allows, and at least as well as by this cluster's `defaults`.
    pub fn creation(
        &self,
        name: &str,
        settings: &Settings,
        configs: &CopiedConfigs,
        defaults: Replication,
        brokers: usize,
    ) -> MirrorTopicSpec {
        let mut changes = configs.changes(settings, &ConfigValues::new());
        if settings.is_tiered && configs.is_compacted() != Some(true) {
            changes.push(("remote.storage.enable".to_owned(), Some("true".to_owned())));
        }
        let wanted = Replication::new(self.replicas.min(brokers), configs.min_insync);
        let replicas = match settings.replication_factor {
            -1 if wanted.replicas > defaults.replicas => wanted.replicas,
            factor => factor,
        };
        let min_insync = if replicas > 0 { wanted.min_insync.min(replicas) } else { wanted.min_insync };
        if min_insync > defaults.min_insync {
            changes.push(("min.insync.replicas".to_owned(), Some(min_insync.to_string())));
        }
        MirrorTopicSpec { replicas: Some(replicas), ..self.update(name, settings, changes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicates_a_new_topic_like_the_source_when_the_brokers_allow_it() {
        let created = |factor: &str, defaults: Replication, brokers| {
            let values = [("bootstrap.servers", "a:1"), ("replication.factor", factor)];
            let settings = Settings::parse(&values.map(|(key, value)| (key.into(), value.into())).into());
            let source = SourceTopic { id: TopicId::ZERO, leaders: BTreeMap::new(), replicas: 3 };
            let configs = CopiedConfigs { min_insync: 2, ..CopiedConfigs::default() };
            let mut spec = source.creation("t", &settings.expect("valid"), &configs, defaults, brokers);
            (spec.replicas, spec.configs.pop().and_then(|(_, value)| value))
        };
        let single = Replication::new(1, 1);
        assert_eq!(created("-1", single, 5), (Some(3), Some("2".to_owned())));
        assert_eq!(created("-1", single, 2), (Some(2), Some("2".to_owned())));
        assert_eq!(created("-1", single, 1), (Some(-1), None));
        assert_eq!(created("1", single, 5), (Some(1), None));
        assert_eq!(created("-1", Replication::new(4, 3), 5), (Some(-1), None));
    }

    #[test]
    fn pins_retention_when_only_the_sources_brokers_set_it() {
        let values = [("bootstrap.servers", "a:1"), ("topic.properties.exclude", "flush.*")];
        let values = values.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let settings = Settings::parse(&values.into()).expect("valid");
        let entries = [
            ("cleanup.policy", "delete", false),
            ("retention.ms", "-1", false),
            ("segment.ms", "5", false),
            ("min.insync.replicas", "3", true),
            ("message.format.version", "2.1", true),
        ];
        let configs = CopiedConfigs::choose(&settings, &entries).expect("complete");
        assert_eq!(configs.skipped, ["message.format.version"]);
        let keys =
            ["cleanup.policy", "flush.ms", "remote.storage.enable", "segment.ms", "ottla.state.mirror.topic"];
        let local = keys.map(|key| (key.into(), "delete".into())).into();
        let expected = [("retention.ms".to_owned(), Some("-1".to_owned())), ("segment.ms".to_owned(), None)];
        assert_eq!(configs.changes(&settings, &local), expected);
        assert!(CopiedConfigs::choose(&settings, &entries[..1]).is_err());
        // If the source stops describing a topic, the configs that it has described before stay.
        let local = ["cleanup.policy", "retention.bytes", "retention.ms", "segment.ms"];
        let local = local.map(|key| (key.into(), "known".into())).into();
        assert_eq!(CopiedConfigs::unknown(&settings).changes(&settings, &local), []);
    }
}
