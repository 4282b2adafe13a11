//! The dynamic configs stored in the cluster metadata. Their defaults and types are in `ottla-config`.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_records::Batch;

/// Type of a [`ConfigRecord`](ottla_codec::persisted::metadata::ConfigRecord) in the metadata log.
const CONFIG_RECORD: u8 = 4;

/// The type of a config resource, identified by Kafka's numeric id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourceType(pub i8);

impl ResourceType {
    /// Topic.
    pub const TOPIC: Self = Self(2);
    /// Broker. The empty name means the default of all brokers.
    pub const BROKER: Self = Self(4);
    /// Log levels of a broker, which are not stored in the metadata.
    pub const BROKER_LOGGER: Self = Self(8);
    /// Client metrics subscriptions (KIP-714).
    pub const CLIENT_METRICS: Self = Self(16);
    /// Consumer group or other group.
    pub const GROUP: Self = Self(32);
}

/// A resource with dynamic configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// Type of the resource.
    pub kind: ResourceType,
    /// Topic name, group id, or broker id in decimal. Empty for the default of all resources of the type.
    pub name: Arc<str>,
}

impl ConfigResource {
    /// Returns the resource of a topic.
    pub fn topic(name: impl Into<Arc<str>>) -> Self {
        Self { kind: ResourceType::TOPIC, name: name.into() }
    }

    /// Returns the resource of a broker.
    pub fn broker(id: i32) -> Self {
        Self { kind: ResourceType::BROKER, name: id.to_string().into() }
    }

    /// Returns the resource for the default of all brokers.
    pub fn broker_default() -> Self {
        Self { kind: ResourceType::BROKER, name: "".into() }
    }
}

/// Configured values by key.
pub type ConfigValues = BTreeMap<Arc<str>, Arc<str>>;

static NONE: LazyLock<Arc<ConfigValues>> = LazyLock::new(Arc::default);

/// Dynamic configuration of all resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configs {
    by_resource: BTreeMap<ConfigResource, Arc<ConfigValues>>,
}

impl Configs {
    /// Returns the configuration of a resource; empty if it has none. Images share unchanged configurations.
    pub fn get(&self, resource: &ConfigResource) -> &Arc<ConfigValues> {
        self.by_resource.get(resource).unwrap_or_else(|| &NONE)
    }

    /// Returns the configuration of a topic.
    pub fn topic(&self, name: &str) -> &Arc<ConfigValues> {
        self.get(&ConfigResource::topic(name))
    }

    /// Returns the parsed value of a group's config `key`. The controller validated it before storing it.
    pub fn group_value<T: std::str::FromStr>(&self, group: &Arc<str>, key: &str) -> Option<T> {
        let resource = ConfigResource { kind: ResourceType::GROUP, name: group.clone() };
        self.get(&resource).get(key)?.trim().parse().ok()
    }

    /// Returns one configured value of a topic.
    pub fn topic_value(&self, name: &str, key: &str) -> Option<&Arc<str>> {
        self.topic(name).get(key)
    }

    /// Returns the configuration of a broker.
    pub fn broker(&self, id: i32) -> &Arc<ConfigValues> {
        self.get(&ConfigResource::broker(id))
    }

    /// Returns the default configuration of all brokers.
    pub fn broker_default(&self) -> &Arc<ConfigValues> {
        self.get(&ConfigResource::broker_default())
    }

    /// Returns all resources with dynamic configuration, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<ConfigValues>)> {
        self.by_resource.iter()
    }

    /// True if a resource of this type has dynamic configuration.
    pub fn has_any(&self, kind: ResourceType) -> bool {
        let first = ConfigResource { kind, name: "".into() };
        self.by_resource.range(first..).next().is_some_and(|(resource, _)| resource.kind == kind)
    }

    pub(crate) fn set(&mut self, resource: ConfigResource, key: &str, value: Option<&str>) {
        let values = Arc::make_mut(self.by_resource.entry(resource.clone()).or_default());
        match value {
            Some(value) => drop(values.insert(key.into(), value.into())),
            None => drop(values.remove(key)),
        }
        if values.is_empty() {
            self.by_resource.remove(&resource);
        }
    }

    pub(crate) fn remove(&mut self, resource: &ConfigResource) {
        self.by_resource.remove(resource);
    }

    /// Applies only the broker configs in a batch of the metadata log or of a snapshot. Other record types
    /// are skipped without being decoded, because there can be many of them.
    ///
    /// # Errors
    /// If the batch is corrupt.
    pub fn apply_broker_configs(&mut self, batch: &Batch) -> Result<(), String> {
        if batch.header.is_control() {
            return Ok(());
        }
        let mut records = batch.records().map_err(|error| error.to_string())?;
        while let Some(record) = records.try_next().map_err(|error| error.to_string())? {
            // The second byte of a metadata record is its type.
            let Some(value) = record.value.filter(|value| value.get(1) == Some(&CONFIG_RECORD)) else {
                continue;
            };
            if let Ok(MetadataRecord::Config(record)) = MetadataRecord::decode(value)
                && record.resource_type == ResourceType::BROKER.0
            {
                let name = record.resource_name.as_str().into();
                self.set(
                    ConfigResource { kind: ResourceType::BROKER, name },
                    &record.name,
                    record.value.as_deref(),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{ConfigRecord, TopicRecord};
    use ottla_types::Millis;

    use super::*;
    use crate::{MetadataEntry, records::encode};

    fn entry(kind: ResourceType, resource: &str, name: &str, value: Option<&str>) -> MetadataEntry {
        let text = |text: &str| ottla_codec::StrBytes::from_string(text.to_owned());
        let record = ConfigRecord {
            resource_type: kind.0,
            resource_name: text(resource),
            name: text(name),
            value: value.map(text),
            ..Default::default()
        };
        MetadataEntry::at_level(record, i16::MAX)
    }

    #[test]
    fn reads_only_the_values_of_brokers() {
        let entries = [
            entry(ResourceType::BROKER, "1", "listeners", Some("A://:1")),
            MetadataEntry::at_level(TopicRecord::default(), i16::MAX),
            entry(ResourceType::TOPIC, "t", "retention.ms", Some("1")),
            entry(ResourceType::BROKER, "", "log.retention.ms", Some("2")),
            entry(ResourceType::BROKER, "", "log.roll.ms", Some("3")),
            entry(ResourceType::BROKER, "", "log.roll.ms", None),
        ];
        let mut configs = Configs::default();
        configs
            .apply_broker_configs(
                &Batch::parse(&encode(&entries, Millis(0)).expect("encodes"), 0).expect("valid"),
            )
            .expect("valid");
        assert_eq!(configs.iter().count(), 2);
        assert_eq!(configs.broker(1).get("listeners").map(|value| &**value), Some("A://:1"));
        assert_eq!(configs.broker_default().len(), 1);
    }
}
