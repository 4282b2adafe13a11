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

/// A topic in the source's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    /// Its id. It is zero before Kafka 2.8.
    pub id: TopicId,
    /// Leader and leader epoch by partition. Both can be -1.
    pub leaders: BTreeMap<i32, (NodeId, LeaderEpoch)>,
}

/// The configs that a mirror topic must have.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CopiedConfigs {
    values: Values,
    /// Configs of the source's topic that this cluster does not accept.
    pub skipped: Vec<String>,
}

impl CopiedConfigs {
    /// Selects the configs to copy. Each entry has a name, its effective value at the source, and true if it
    /// is set on the topic itself.
    ///
    /// # Errors
    /// The source has not reported how long it retains the records.
    pub fn choose(settings: &Settings, entries: &[(&str, &str, bool)]) -> Result<Self, String> {
        let mut configs = Self::default();
        for &(key, text, is_own) in entries {
            if settings.selects_config(key) && (is_own || ALWAYS_COPIED.contains(&key)) {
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

    /// Returns the config changes for a mirror topic that currently has the values `local`.
    pub fn changes(&self, settings: &Settings, local: &ConfigValues) -> Vec<(String, Option<String>)> {
        let set = self
            .values
            .iter()
            .filter(|(key, value)| local.get(key.as_str()).is_none_or(|it| **it != ***value));
        // Remove the local values of the selected configs that are no longer copied from the source.
        let removed = local.keys().filter(|key| {
            table::find(Scope::Topic, key).is_some()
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

    /// Returns the request that updates the mirror topic for this source topic.
    pub fn update(&self, name: &str, configs: Vec<(String, Option<String>)>) -> MirrorTopicSpec {
        MirrorTopicSpec {
            name: name.to_owned(),
            source_id: self.id.to_string(),
            partitions: self.partition_count(),
            source_epoch: self.leaders.values().map(|(_, epoch)| *epoch).fold(0, i32::max),
            replicas: None,
            configs,
            sealed_epoch: None,
            complete_at: None,
        }
    }

    /// Returns the request that creates the mirror topic for this source topic.
    pub fn creation(&self, name: &str, settings: &Settings, configs: &CopiedConfigs) -> MirrorTopicSpec {
        let mut changes = configs.changes(settings, &ConfigValues::new());
        let is_compacted = configs.values.get("cleanup.policy").is_some_and(|it| it.contains("compact"));
        if settings.is_tiered && !is_compacted {
            changes.push(("remote.storage.enable".to_owned(), Some("true".to_owned())));
        }
        MirrorTopicSpec { replicas: Some(settings.replication_factor), ..self.update(name, changes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    }
}
