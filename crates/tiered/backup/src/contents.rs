//! Encodes and decodes the backup objects for metadata, settings and log start offsets. The metadata is
//! stored as Kafka's metadata records.

use std::{collections::BTreeMap, ops::Range};

use bytes::{Buf as _, Bytes};
use ottla_codec::persisted::metadata::{ConfigRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord};
use ottla_config::{BrokerConfig, preserved_topic_configs, state, table};
use ottla_metadata::{Image, MetadataEntry, ResourceType, feature};
use ottla_tiered_manager::guards;
use ottla_types::{METADATA_TOPIC, Offset, TopicId, TopicPartitionId, is_topic_name};
use uuid::Uuid;

/// Key and value of a record.
pub(crate) type Entry = (Option<Bytes>, Option<Bytes>);

/// For each tiered partition, the offsets from the log start offset to the local log start offset, which must
/// be in remote storage.
pub(crate) type LogStarts = BTreeMap<TopicPartitionId, Range<Offset>>;

/// The broker settings that restored data depends on. They may come from `server.properties`, and are then
/// not in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The broker defaults that topics inherit, by topic config name.
    pub(crate) inherited: preserved_topic_configs::Values,
    /// The settings that protect data, such as the authorizer.
    pub(crate) guards: preserved_topic_configs::Values,
}

impl Settings {
    pub(crate) fn from_config(config: &BrokerConfig) -> Self {
        Self { inherited: preserved_topic_configs::inherited(&config.layers), guards: guards::of(config) }
    }

    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(&[&self.inherited, &self.guards]).expect("all keys are texts").into()
    }

    pub(crate) fn decode(json: &[u8]) -> Option<Self> {
        let [inherited, guards]: [preserved_topic_configs::Values; 2] = serde_json::from_slice(json).ok()?;
        Some(Self { inherited, guards })
    }
}

/// Returns the metadata records of an image that a restored cluster needs. State that changes often, such as
/// the ISR, is left out.
pub(crate) fn backed_up_records(image: &Image) -> impl Iterator<Item = MetadataRecord> + use<> {
    image.snapshot().into_iter().filter_map(|entry| {
        let MetadataEntry::Record(record, _) = entry else { return None };
        match record {
            MetadataRecord::RegisterBroker(_)
            | MetadataRecord::RegisterController(_)
            | MetadataRecord::NoOp(_)
            | MetadataRecord::DelegationToken(_) => None,
            MetadataRecord::Config(config) => is_backed_up_config(&config).then(|| config.into()),
            MetadataRecord::Partition(old) => Some(MetadataRecord::from(PartitionRecord {
                topic_id: old.topic_id,
                partition_id: old.partition_id,
                leader_epoch: old.leader_epoch,
                replicas: old
                    .replicas
                    .iter()
                    .copied()
                    .filter(|id| !old.adding_replicas.contains(id))
                    .collect(),
                ..Default::default()
            })),
            MetadataRecord::ProducerIds(old) => Some(producer_ids(old.next_producer_id)),
            other => Some(other),
        }
    })
}

/// Returns the record after which producer ids begin at `next_producer_id`.
pub(crate) fn producer_ids(next_producer_id: i64) -> MetadataRecord {
    ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id, ..Default::default() }.into()
}

/// False for per-broker configs, for configs that may be secret, and for state that is local to this cluster.
fn is_backed_up_config(config: &ConfigRecord) -> bool {
    let is_public = || {
        state::is_backed_up(&config.name)
            || table::find_broker(&config.name).is_some_and(|key| !key.kind.is_sensitive())
    };
    config.resource_type != ResourceType::BROKER.0 || (config.resource_name.is_empty() && is_public())
}

/// Returns the entries of a metadata object: first the cluster id and the image's offset on two lines, then
/// the settings, then one entry for each metadata record.
pub(crate) fn encode_metadata(
    cluster_id: &str,
    image: &Image,
    settings: &Settings,
) -> Result<Vec<Bytes>, String> {
    let level = image.feature_level(feature::METADATA_VERSION);
    let mut entries =
        vec![Bytes::from(format!("{cluster_id}\n{}", image.position.offset)), settings.encode()];
    for record in backed_up_records(image) {
        let encoded = record.encode(record.version_at(level));
        entries.push(encoded.map_err(|error| format!("cannot encode a {}: {error}", record.name()))?);
    }
    Ok(entries)
}

/// Returns the cluster id, the metadata and the settings. The cluster id and the topic names are validated,
/// so they are safe to use in files and file names.
pub(crate) fn decode_metadata(entries: &[Bytes]) -> Result<(String, Image, Settings), String> {
    let (header, mut records) = entries.split_first().ok_or("it is empty")?;
    let mut lines = str::from_utf8(header).unwrap_or_default().lines();
    let cluster_id = lines.next().filter(|id| !id.is_empty() && !id.contains(char::is_control));
    let cluster_id = cluster_id.ok_or("its cluster id is invalid")?;
    let mut image = Image::new();
    let mut position = image.position;
    position.offset = lines.next().and_then(|offset| offset.parse().ok()).ok_or("its offset is invalid")?;
    let settings = records.split_off_first().and_then(|json| Settings::decode(json));
    let settings = settings.ok_or("its settings are malformed")?;
    for entry in records {
        let record = MetadataRecord::decode(entry).map_err(|error| error.to_string())?;
        match &record {
            MetadataRecord::Topic(topic) if !is_topic_name(&topic.name) || &*topic.name == METADATA_TOPIC => {
                return Err("the name of a topic is invalid".into());
            }
            MetadataRecord::Partition(next) => {
                let count = image.topic_by_id(TopicId(next.topic_id)).map(|topic| topic.partition_count());
                if count != Some(next.partition_id) {
                    return Err("its partitions are out of order".into());
                }
            }
            _ => {}
        }
        image.apply(&MetadataEntry::Record(record, 0));
    }
    image.position = position;
    Ok((cluster_id.to_owned(), image, settings))
}

/// Returns one entry for each partition: topic id, partition, log start and local start, all big-endian.
pub(crate) fn encode_starts(starts: &LogStarts) -> Vec<Bytes> {
    let encode = |(id, remote): (&TopicPartitionId, &Range<Offset>)| {
        let topic = &id.topic.0.as_bytes()[..];
        let start = remote.start.to_be_bytes();
        let end = remote.end.to_be_bytes();
        Bytes::from([topic, &id.partition.to_be_bytes()[..], &start[..], &end[..]].concat())
    };
    starts.iter().map(encode).collect()
}

/// Returns log starts and local starts, or `None` if an entry is malformed.
pub(crate) fn decode_starts(entries: &[Bytes]) -> Option<LogStarts> {
    let decode = |mut entry: &[u8]| {
        let topic = TopicId(Uuid::from_u128(entry.try_get_u128().ok()?));
        let partition = entry.try_get_i32().ok()?;
        let start = entry.try_get_i64().ok()?;
        let remote = start..entry.try_get_i64().ok()?;
        (entry.is_empty() && start >= 0).then_some((TopicPartitionId { topic, partition }, remote))
    };
    entries.iter().map(|entry| decode(&entry[..])).collect()
}

/// Raises the log start offset and the local log start offset of a partition. Neither ever decreases.
pub(crate) fn raise_log_starts(starts: &mut LogStarts, id: TopicPartitionId, remote: Range<Offset>) {
    let current = starts.entry(id).or_default();
    *current = remote.start.max(current.start)..remote.end.max(current.end);
}

#[cfg(test)]
pub(crate) mod tests {
    use ottla_codec::persisted::metadata::{DelegationTokenRecord, FeatureLevelRecord, TopicRecord};

    use super::*;

    pub(crate) fn image(records: impl IntoIterator<Item = MetadataRecord>) -> Image {
        let name = feature::METADATA_VERSION.into();
        let level =
            MetadataRecord::from(FeatureLevelRecord { name, feature_level: 30, ..Default::default() });
        let mut image = Image::new();
        [level].into_iter().chain(records).for_each(|record| image.apply(&MetadataEntry::Record(record, 0)));
        image
    }

    /// Returns a topic with one partition, three replicas and leader epoch 4.
    pub(crate) fn topic(name: &'static str, id: u128, isr: &[i32]) -> [MetadataRecord; 2] {
        let topic_id = Uuid::from_u128(id);
        [
            TopicRecord { name: name.into(), topic_id, ..Default::default() }.into(),
            PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas: vec![1, 2, 3],
                isr: isr.to_vec(),
                leader_epoch: 4,
                ..Default::default()
            }
            .into(),
        ]
    }

    pub(crate) fn config(kind: ResourceType, resource: &'static str, name: &'static str) -> MetadataRecord {
        let resource_name = resource.into();
        let name = name.into();
        let value = Some("true".into());
        ConfigRecord { resource_type: kind.0, resource_name, name, value, ..Default::default() }.into()
    }

    fn encoded(records: impl IntoIterator<Item = MetadataRecord>) -> Vec<Bytes> {
        encode_metadata("cluster", &image(records), &Settings::default()).expect("encodes")
    }

    #[test]
    fn leaves_out_secrets_and_values_of_single_brokers() {
        let others = [
            config(ResourceType::TOPIC, "t", "preallocate"),
            config(ResourceType::BROKER, "", "log.preallocate"),
            config(ResourceType::BROKER, "", "listener.name.a.ssl.key.password"),
            config(ResourceType::BROKER, "", "of.a.plugin"),
            config(ResourceType::BROKER, "", "ottla.state.kept"),
            config(ResourceType::BROKER, "", "ottla.state.local.a"),
            config(ResourceType::BROKER, "", "ottla.state.secret.a"),
            config(ResourceType::BROKER, "1", "log.preallocate"),
            DelegationTokenRecord::default().into(),
        ];
        let entries = encoded(topic("t", 9, &[1]).into_iter().chain(others));
        let (cluster_id, image, _) = decode_metadata(&entries).expect("decodes");
        let keys: Vec<&str> =
            image.configs.iter().flat_map(|(_, values)| values.keys()).map(|key| &**key).collect();
        assert_eq!(
            (cluster_id.as_str(), keys),
            ("cluster", vec!["preallocate", "log.preallocate", "ottla.state.kept"])
        );
        assert!(image.security.tokens.is_empty());
        assert_eq!(image.partition("t", 0).map(|one| (one.replicas.len(), one.leader_epoch)), Some((3, 4)));
    }

    #[test]
    fn stays_the_same_when_in_sync_replicas_change() {
        assert_eq!(encoded(topic("t", 9, &[1])), encoded(topic("t", 9, &[1, 2])));
    }

    #[test]
    fn refuses_topic_when_its_name_is_a_path() {
        assert!(decode_metadata(&encoded(topic("../t", 9, &[1]))).is_err());
    }

    #[test]
    fn reads_starts_back() {
        let id = TopicPartitionId { topic: TopicId(Uuid::from_u128(9)), partition: 2 };
        let mut starts = LogStarts::new();
        [7..8, 3..9].into_iter().for_each(|remote| raise_log_starts(&mut starts, id, remote));
        let entries = encode_starts(&starts);
        assert_eq!(decode_starts(&entries), Some(LogStarts::from([(id, 7..9)])));
        assert!(decode_starts(&[entries[0].slice(1..)]).is_none());
    }
}
