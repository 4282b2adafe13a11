//! Handles CreateTopics (KIP-4, KIP-464, KIP-525): validates each topic, places its replicas, and returns its
//! full configuration.
//!
//! The same request also restores a deleted topic whose segments are still in object storage. An
//! Ottla-specific tagged field ([`Undelete`]) then supplies the topic's old id, and an initial leader epoch
//! above those that the topic had used.

use std::collections::{HashMap, hash_map::Entry};

use ottla_codec::{
    Undelete,
    messages::{
        create_topics_request::CreatableTopic,
        create_topics_response::{CreatableTopicConfigs, CreatableTopicResult},
    },
};
use ottla_config::{
    ConfigSource, Layers, Overrides, describe_topic, of_broker_key, of_topic_key, validate_topic_overrides,
};
use ottla_types::METADATA_TOPIC;

use super::{
    MAX_PARTITIONS_PER_REQUEST, duplicate_name,
    names::{check_topic_name, collision_key},
    protected::check_initial_configs,
    without_duplicates,
};
use crate::{PlacementSpec, bootstrap::MIN_ISR, configs::config_record, prelude::*};

/// Highest initial epoch with which a deleted topic can be restored. A higher one would leave too few epochs
/// for elections.
const MAX_FIRST_EPOCH: i32 = i32::MAX / 2;

/// Configuration key and value.
type Config = (Arc<str>, Arc<str>);

/// A topic that passed all checks: its records and its part of the response.
struct ValidatedTopic {
    records: Vec<MetadataEntry>,
    result: CreatableTopicResult,
}

impl DecisionBuilder<'_, '_> {
    /// Creates topics. Each topic succeeds or fails on its own.
    pub(crate) fn create_topics(&mut self, request: &CreateTopicsRequest) -> CreateTopicsResponse {
        let layers = self.state.layers();
        let (topics, duplicates) = without_duplicates(&request.topics, |topic| topic.name.as_str());
        let mut response = CreateTopicsResponse::default();
        if has_too_many_partitions(&topics, &layers) {
            let message = "Excessively large number of partitions per request.";
            let error = ApiError::new(ErrorCode::POLICY_VIOLATION, message);
            response.topics =
                request.topics.iter().map(|topic| refused(&topic.name, error.clone())).collect();
            return response;
        }
        let colliding_topics = self.colliding_topics(&topics);
        let defaults = defaults(&layers);
        response.topics.extend(duplicates.into_iter().map(|name| refused(name, duplicate_name())));
        for topic in topics {
            match self.validate_topic(topic, &layers, &defaults, &colliding_topics) {
                Ok(planned) => {
                    if !request.validate_only {
                        self.records.extend(planned.records);
                    }
                    response.topics.push(planned.result);
                }
                Err(error) => response.topics.push(refused(&topic.name, error)),
            }
        }
        response
    }

    /// Finds existing topics whose names collide with new ones, by collision key. Searches the image once,
    /// for any number of new topics.
    fn colliding_topics(&self, topics: &[&CreatableTopic]) -> HashMap<String, Arc<str>> {
        let new: HashSet<String> = topics.iter().filter_map(|topic| collision_key(&topic.name)).collect();
        if new.is_empty() {
            return HashMap::new();
        }
        let lengths: HashSet<usize> = new.iter().map(String::len).collect();
        let topics = self.image().topics.iter().filter(|topic| lengths.contains(&topic.name.len()));
        let colliding_topics =
            topics.filter_map(|topic| Some((collision_key(&topic.name)?, topic.name.clone())));
        colliding_topics.filter(|(key, _)| new.contains(key)).collect()
    }

    /// Validates a topic and returns its records. It does not add them, because the request may be
    /// `validate_only`.
    fn validate_topic(
        &mut self,
        topic: &CreatableTopic,
        layers: &Layers,
        defaults: &[CreatableTopicConfigs],
        colliding_topics: &HashMap<String, Arc<str>>,
    ) -> Result<ValidatedTopic, ApiError> {
        let name = topic.name.as_str();
        self.check_new_name(name, colliding_topics)?;
        let configs = configs(topic, layers)?;
        let assignments = if topic.assignments.is_empty() {
            self.automatic_assignment(topic)?
        } else {
            self.manual_assignment(topic)?
        };
        let (id, epoch) = self.topic_id_and_epoch(topic)?;
        let topic_record = TopicRecord { name: wire(name), topic_id: id.0, ..Default::default() };
        let mut records = vec![self.state.entry(topic_record)];
        let resource = ConfigResource::topic(name);
        for (key, value) in &configs {
            records.push(self.state.entry(config_record(&resource, key, Some(value))));
        }
        let overrides: ConfigValues = configs.into_iter().collect();
        if overrides.contains_key(MIN_ISR) && self.state.elr_enabled() {
            records.push(self.state.entry(ClearElrRecord { topic_name: wire(name), ..Default::default() }));
        }
        let factor = assignments.first().map_or(0, Vec::len);
        let count = assignments.len();
        for (index, replicas) in (0..).zip(assignments) {
            let record = self.new_partition(id, index, replicas)?;
            records.push(self.state.entry(PartitionRecord {
                leader_epoch: epoch,
                partition_epoch: epoch,
                ..record
            }));
        }
        // Fails if the client has used up its quota for creating partitions (KIP-599).
        self.charge_mutation_quota(count)?;
        let result = CreatableTopicResult::default()
            .with_error_message(None)
            .with_name(topic.name.clone())
            .with_topic_id(id.0)
            .with_num_partitions(i32::try_from(count).expect("limited per request"))
            .with_replication_factor(i16::try_from(factor).expect("at most one per broker"))
            .with_configs(Some(response_configs(&overrides, defaults)));
        Ok(ValidatedTopic { records, result })
    }

    /// Checks that a name is valid, free, and does not collide with that of another topic.
    fn check_new_name(
        &self,
        name: &str,
        colliding_topics: &HashMap<String, Arc<str>>,
    ) -> Result<(), ApiError> {
        if name == METADATA_TOPIC {
            let message = format!("Creation of internal topic {METADATA_TOPIC} is prohibited.");
            return Err(invalid_request(message));
        }
        let invalid = |message: String| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message);
        check_topic_name(name).map_err(invalid)?;
        if self.image().topic(name).is_some() {
            let message = format!("Topic '{name}' already exists.");
            return Err(ApiError::new(ErrorCode::TOPIC_ALREADY_EXISTS, message));
        }
        if let Some(other) = collision_key(name).and_then(|key| colliding_topics.get(&key)) {
            return Err(invalid(format!("Topic '{name}' collides with existing topic: {other}")));
        }
        Ok(())
    }

    /// Returns the id of a new topic and the initial epoch of its partitions. These are a random id and 0,
    /// unless the request restores a deleted topic ([`Undelete`]).
    fn topic_id_and_epoch(&mut self, topic: &CreatableTopic) -> Result<(TopicId, i32), ApiError> {
        let Some(Undelete { topic_id, epoch }) = Undelete::of(topic) else {
            return Ok((self.new_topic_id(), 0));
        };
        let id = TopicId(topic_id);
        let refuse = |message: String| Err(invalid_request(message));
        let is_planned =
            |entry: &MetadataEntry| matches!(entry, MetadataEntry::Record(MetadataRecord::Topic(_), _));
        if self.records.iter().any(is_planned) {
            return refuse("A topic that is restored must come first in its request.".to_owned());
        }
        if id.is_zero() || id == TopicId::METADATA || self.image().topic_by_id(id).is_some() {
            return refuse(format!("The topic id {id} is in use."));
        }
        // Kafka loses a topic if it replays the topic's deletion and restoration together. A stopped Kafka
        // broker would do that at its next startup, so it counts too.
        if let Some(broker) = self.image().brokers.values().find(|broker| !broker.runs_ottla()) {
            return refuse(format!(
                "Broker {} runs Kafka, which could lose the topic again. Move that broker to Ottla, or \
                 unregister it first.",
                broker.id
            ));
        }
        // The new epoch must exceed the one that was recorded when the topic was deleted, if any.
        let last = self.image().removed_topics.get(id).unwrap_or(0);
        if epoch <= last || epoch > MAX_FIRST_EPOCH {
            return refuse(format!("The epoch {epoch} must be above {last}, and at most {MAX_FIRST_EPOCH}."));
        }
        Ok((id, epoch))
    }

    pub(crate) fn new_topic_id(&mut self) -> TopicId {
        loop {
            let id = TopicId(self.new_id());
            if self.image().topic_by_id(id).is_none() {
                return id;
            }
        }
    }

    /// Lets the controller choose the replicas. -1 stands for the default number of partitions or replicas
    /// (KIP-464).
    fn automatic_assignment(&mut self, topic: &CreatableTopic) -> Result<Vec<Vec<NodeId>>, ApiError> {
        let settings = &self.state.settings;
        let replication_factor = match topic.replication_factor {
            -1 => settings.default_replication_factor,
            factor if factor > 0 => factor,
            _ => {
                let message = "Replication factor must be larger than 0, or -1 to use the default value.";
                return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
            }
        };
        let partitions = match topic.num_partitions {
            -1 => settings.num_partitions,
            count if count > 0 => count,
            _ => {
                let message = "Number of partitions was set to an invalid non-positive value.";
                return Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
            }
        };
        self.place(PlacementSpec { partitions, replication_factor })
    }

    /// Checks the replicas that the request assigns. Partition indexes must start at 0 and have no gaps.
    fn manual_assignment(&self, topic: &CreatableTopic) -> Result<Vec<Vec<NodeId>>, ApiError> {
        let invalid = |what: &str| {
            let message =
                format!("A manual partition assignment was specified, but {what} was not set to -1.");
            Err(invalid_request(message))
        };
        if topic.replication_factor != -1 {
            return invalid("replication factor");
        }
        if topic.num_partitions != -1 {
            return invalid("numPartitions");
        }
        let refuse = |message: String| invalid_assignment(message);
        let mut by_index: BTreeMap<i32, Vec<NodeId>> = BTreeMap::new();
        let mut factor = None;
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if by_index.contains_key(&index) {
                return Err(refuse(format!(
                    "Found multiple manual partition assignments for partition {index}"
                )));
            }
            let replicas: Vec<NodeId> = assignment.broker_ids.iter().map(|id| id.0).collect();
            self.check_manual_assignment(&replicas, factor)?;
            factor = Some(replicas.len());
            by_index.insert(index, replicas);
        }
        if (0..).zip(by_index.keys()).any(|(want, have)| want != *have) {
            return Err(refuse("partitions should be a consecutive 0-based integer sequence".into()));
        }
        Ok(by_index.into_values().collect())
    }
}

/// Returns the checked configuration in the order of the request. For a key named twice, the last value wins.
fn configs(topic: &CreatableTopic, layers: &Layers) -> Result<Vec<Config>, ApiError> {
    let mut configs: Vec<Config> = Vec::new();
    let nulls: Vec<&str> = topic
        .configs
        .iter()
        .filter(|config| config.value.is_none())
        .map(|config| config.name.as_str())
        .collect();
    if !nulls.is_empty() {
        let message = format!("Null value not supported for topic configs: {}", nulls.join(","));
        return Err(invalid_config(message));
    }
    let mut positions: HashMap<&str, usize> = HashMap::with_capacity(topic.configs.len());
    for config in &topic.configs {
        let value = config.value.as_deref().unwrap_or_default().into();
        match positions.entry(config.name.as_str()) {
            Entry::Occupied(position) => configs[*position.get()].1 = value,
            Entry::Vacant(position) => {
                position.insert(configs.len());
                configs.push((config.name.as_str().into(), value));
            }
        }
    }
    let overrides: Overrides = configs.iter().cloned().collect();
    validate_topic_overrides(&overrides, layers).map_err(invalid_config)?;
    check_initial_configs(&topic.name, &overrides)?;
    Ok(configs)
}

/// Returns the topic's whole configuration for the response (KIP-525). Unlike DescribeConfigs, the response
/// repeats the values of the request as they were written.
fn response_configs(overrides: &Overrides, defaults: &[CreatableTopicConfigs]) -> Vec<CreatableTopicConfigs> {
    let mut entries = defaults.to_vec();
    for (name, value) in overrides {
        let own = CreatableTopicConfigs::default()
            .with_name(wire(name))
            .with_value(Some(wire(value)))
            .with_config_source(ConfigSource::DynamicTopic as i8);
        match entries.binary_search_by(|entry| entry.name.as_str().cmp(own.name.as_str())) {
            Ok(at) => entries[at] = own,
            // An internal config is listed only if it is set.
            Err(at) => entries.insert(at, own),
        }
    }
    entries
}

/// Returns the configuration of a topic without overrides, ordered by name. All topics of a request share it.
fn defaults(layers: &Layers) -> Vec<CreatableTopicConfigs> {
    let entry = |entry: ottla_config::ConfigEntry| {
        CreatableTopicConfigs::default()
            .with_name(wire(&entry.name))
            .with_value(entry.value.as_deref().map(wire))
            .with_read_only(entry.read_only)
            .with_config_source(source_of_default(&entry.name, layers) as i8)
            .with_is_sensitive(entry.is_sensitive)
    };
    describe_topic(&Overrides::new(), layers).into_iter().map(entry).collect()
}

/// Returns the source of a topic config's default: the layer with the highest precedence that sets it. As in
/// Kafka, a broker setting with another unit, such as `log.retention.hours`, counts here, whereas
/// DescribeConfigs reports such a value as a default.
fn source_of_default(key: &str, layers: &Layers) -> ConfigSource {
    let names = of_topic_key(key).map(of_broker_key).unwrap_or_default();
    if names.iter().any(|name| layers.broker.contains_key(*name)) {
        ConfigSource::DynamicBroker
    } else if names.iter().any(|name| layers.cluster.contains_key(*name)) {
        ConfigSource::DynamicDefaultBroker
    } else if names.iter().any(|name| layers.static_config.text(name).is_some()) {
        ConfigSource::StaticBroker
    } else {
        ConfigSource::Default
    }
}

/// True if the topics have more partitions than one request may create. Kafka then refuses every entry of the
/// request, also those with other errors.
fn has_too_many_partitions(topics: &[&CreatableTopic], layers: &Layers) -> bool {
    let default = usize::try_from(layers.int("num.partitions")).unwrap_or(1);
    let topics = topics.iter().filter(|topic| topic.name.as_str() != METADATA_TOPIC);
    let partitions = topics.map(|topic| match usize::try_from(topic.num_partitions) {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        // A topic with an invalid count is refused later, but checking it takes time too.
        Ok(count) => count.max(1),
        Err(_) => default,
    });
    partitions.fold(0usize, usize::saturating_add) > MAX_PARTITIONS_PER_REQUEST
}

fn refused(name: &str, error: ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(TopicName(wire(name)))
        .with_error_code(error.code.0)
        .with_error_message(error.message.as_deref().map(wire))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}
