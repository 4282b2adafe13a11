//! Applies metadata records to the image. No other code changes an image.

use std::sync::Arc;

use ottla_codec::{StrBytes, persisted::metadata::*};
use ottla_types::{NO_LEADER, TopicId};

use crate::{
    BrokerRegistration, ConfigResource, ControllerRegistration, Endpoint, FeatureRange, Image,
    LeaderRecoveryState, MetadataEntry, Partition, ResourceType, Topic,
};

/// The `leader` of a `PartitionChangeRecord` that does not change the leader.
const NO_LEADER_CHANGE: i32 = -2;
/// Upper bound for partition indexes, so that a corrupt record cannot cause an unbounded allocation. Records
/// with larger indexes are ignored.
const MAX_PARTITIONS: usize = 10_000_000;

fn text(s: &StrBytes) -> Arc<str> {
    Arc::from(s.as_str())
}

impl Image {
    /// Applies one element of the metadata log. Cannot fail: a record about an unknown topic, partition or
    /// broker changes nothing.
    pub fn apply(&mut self, entry: &MetadataEntry) {
        match entry {
            MetadataEntry::Batch { epoch, timestamp } => {
                self.position.epoch = *epoch;
                self.position.timestamp = *timestamp;
            }
            MetadataEntry::Control => self.position.offset += 1,
            MetadataEntry::Record(record, _) => {
                self.position.offset += 1;
                self.apply_or_buffer(record);
            }
        }
    }

    /// Applies a record, or buffers it until the open metadata transaction ends (KIP-868).
    fn apply_or_buffer(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::BeginTransaction(begin) => {
                let name = begin.name.as_ref().map(text).unwrap_or_default();
                self.open_transaction = Some((name, Arc::default()));
            }
            MetadataRecord::EndTransaction(_) => {
                if let Some((_, buffered)) = self.open_transaction.take() {
                    buffered.iter().for_each(|record| self.apply_record(record));
                }
            }
            MetadataRecord::AbortTransaction(_) => self.open_transaction = None,
            _ => match &mut self.open_transaction {
                Some((_, buffered)) => Arc::make_mut(buffered).push(record.clone()),
                None => self.apply_record(record),
            },
        }
    }

    /// Applies a record immediately.
    fn apply_record(&mut self, record: &MetadataRecord) {
        debug_assert!(self.open_transaction.is_none(), "nothing takes effect inside a transaction");
        match record {
            MetadataRecord::Topic(record) => {
                let id = TopicId(record.topic_id);
                self.removed_topics.revoke(id);
                self.topics.put(Topic { name: text(&record.name), id, partitions: Vec::new() });
            }
            MetadataRecord::Partition(record) => self.put_partition(record),
            MetadataRecord::PartitionChange(record) => self.change_partition(record),
            MetadataRecord::RemoveTopic(record) => self.remove_topic(TopicId(record.topic_id)),
            // In a snapshot, this record carries the list of deleted topics.
            MetadataRecord::NoOp(record) => self.removed_topics.load(record),
            MetadataRecord::ClearElr(record) => self.clear_elr(&record.topic_name),
            MetadataRecord::Config(record) => {
                let kind = ResourceType(record.resource_type);
                let resource = ConfigResource { kind, name: text(&record.resource_name) };
                Arc::make_mut(&mut self.configs).set(resource, &record.name, record.value.as_deref());
                self.configs_offset = self.position.offset;
            }
            MetadataRecord::FeatureLevel(record) => {
                Arc::make_mut(&mut self.features).set(&record.name, record.feature_level);
            }
            MetadataRecord::ProducerIds(record) => {
                self.next_producer_id = record.next_producer_id;
                self.last_producer_id_block = Some((record.broker_id, record.broker_epoch));
            }
            MetadataRecord::RegisterBroker(record) => {
                Arc::make_mut(&mut self.brokers).insert(record.broker_id, Arc::new(broker(record)));
            }
            MetadataRecord::UnregisterBroker(record) => {
                Arc::make_mut(&mut self.brokers).remove(&record.broker_id);
            }
            MetadataRecord::FenceBroker(record) => {
                self.change_broker(record.id, |broker| broker.fenced = true)
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.change_broker(record.id, |broker| broker.fenced = false)
            }
            MetadataRecord::BrokerRegistrationChange(record) => self.change_registration(record),
            MetadataRecord::RegisterController(record) => {
                Arc::make_mut(&mut self.controllers)
                    .insert(record.controller_id, Arc::new(controller(record)));
            }
            MetadataRecord::UnregisterController(record) => {
                Arc::make_mut(&mut self.controllers).remove(&record.controller_id);
            }
            other => Arc::make_mut(&mut self.security).apply(other),
        }
    }

    /// Removes a topic and its configs, and records the deletion with the topic's highest epoch.
    fn remove_topic(&mut self, id: TopicId) {
        let Some(topic) = self.topics.remove(id) else { return };
        Arc::make_mut(&mut self.configs).remove(&ConfigResource::topic(Arc::clone(&topic.name)));
        self.configs_offset = self.position.offset;
        let epochs = topic.partitions.iter().map(|it| it.leader_epoch.max(it.partition_epoch));
        self.removed_topics.add(id, epochs.fold(0, i32::max));
    }

    /// Adds or replaces a partition.
    fn put_partition(&mut self, record: &PartitionRecord) {
        let Some(at) = usize::try_from(record.partition_id).ok().filter(|at| *at < MAX_PARTITIONS) else {
            return;
        };
        let partition = Arc::new(partition(record));
        self.topics.update(TopicId(record.topic_id), |topic| {
            if at >= topic.partitions.len() {
                // A snapshot may list partitions in any order, so lower indexes get placeholders for now.
                topic.partitions.resize(at + 1, Arc::new(placeholder_partition()));
            }
            topic.partitions[at] = partition;
        });
    }

    fn change_partition(&mut self, record: &PartitionChangeRecord) {
        self.topics.update(TopicId(record.topic_id), |topic| {
            let at = usize::try_from(record.partition_id).ok();
            if let Some(partition) = at.and_then(|at| topic.partitions.get_mut(at)) {
                Arc::make_mut(partition).apply(record);
            }
        });
    }

    /// Clears the eligible leader replicas of a topic, or of all topics if `name` is empty. Kafka does so
    /// when `min.insync.replicas` changes.
    fn clear_elr(&mut self, name: &str) {
        let affected: Vec<TopicId> = self
            .topics
            .one_or_all(name)
            .into_iter()
            .filter(|topic| {
                topic.partitions.iter().any(|p| !p.elr.is_empty() || !p.last_known_elr.is_empty())
            })
            .map(|topic| topic.id)
            .collect();
        for id in affected {
            self.topics.update(id, |topic| {
                for partition in &mut topic.partitions {
                    if !partition.elr.is_empty() || !partition.last_known_elr.is_empty() {
                        let partition = Arc::make_mut(partition);
                        partition.elr.clear();
                        partition.last_known_elr.clear();
                    }
                }
            });
        }
    }

    fn change_broker(&mut self, id: i32, change: impl FnOnce(&mut BrokerRegistration)) {
        if let Some(broker) = Arc::make_mut(&mut self.brokers).get_mut(&id) {
            change(Arc::make_mut(broker));
        }
    }

    /// Applies a registration change. A controlled shutdown ends only with a new registration.
    fn change_registration(&mut self, record: &BrokerRegistrationChangeRecord) {
        self.change_broker(record.broker_id, |broker| {
            // In Kafka's encoding, 1 fences the broker, -1 unfences it, and 0 changes nothing.
            match record.fenced {
                1 => broker.fenced = true,
                -1 => broker.fenced = false,
                _ => {}
            }
            broker.in_controlled_shutdown |= record.in_controlled_shutdown == 1;
            if !record.log_dirs.is_empty() {
                broker.log_dirs.clone_from(&record.log_dirs);
            }
            if record.cordoned_log_dirs.is_some() {
                broker.cordoned_log_dirs.clone_from(&record.cordoned_log_dirs);
            }
        });
    }
}

impl Partition {
    /// Applies a change record. A new leader increases the leader epoch; every change increases the partition
    /// epoch.
    pub fn apply(&mut self, record: &PartitionChangeRecord) {
        fn set<T: Clone>(to: &mut Vec<T>, from: &Option<Vec<T>>) {
            if let Some(from) = from {
                to.clone_from(from);
            }
        }
        set(&mut self.isr, &record.isr);
        set(&mut self.replicas, &record.replicas);
        set(&mut self.removing_replicas, &record.removing_replicas);
        set(&mut self.adding_replicas, &record.adding_replicas);
        set(&mut self.directories, &record.directories);
        set(&mut self.elr, &record.eligible_leader_replicas);
        set(&mut self.last_known_elr, &record.last_known_elr);
        if record.leader != NO_LEADER_CHANGE {
            self.leader = record.leader;
            self.leader_epoch = self.leader_epoch.saturating_add(1);
        }
        if record.leader_recovery_state >= 0 {
            self.leader_recovery_state = LeaderRecoveryState::from_value(record.leader_recovery_state);
        }
        self.partition_epoch = self.partition_epoch.saturating_add(1);
    }
}

/// Returns a placeholder for a partition whose record has not been applied yet.
fn placeholder_partition() -> Partition {
    let leader = NO_LEADER;
    let leader_epoch = 0;
    let partition_epoch = 0;
    partition(&PartitionRecord { leader, leader_epoch, partition_epoch, ..Default::default() })
}

fn partition(record: &PartitionRecord) -> Partition {
    Partition {
        replicas: record.replicas.clone(),
        directories: record.directories.clone(),
        isr: record.isr.clone(),
        removing_replicas: record.removing_replicas.clone(),
        adding_replicas: record.adding_replicas.clone(),
        elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
        last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
        leader: record.leader,
        leader_recovery_state: LeaderRecoveryState::from_value(record.leader_recovery_state),
        leader_epoch: record.leader_epoch,
        partition_epoch: record.partition_epoch,
    }
}

fn broker(record: &RegisterBrokerRecord) -> BrokerRegistration {
    let listeners = record.end_points.iter().map(|at| Endpoint {
        name: text(&at.name),
        host: text(&at.host),
        port: at.port,
        security_protocol: at.security_protocol,
    });
    let features = record.features.iter().map(|feature| FeatureRange {
        name: text(&feature.name),
        min: feature.min_supported_version,
        max: feature.max_supported_version,
    });
    BrokerRegistration {
        id: record.broker_id,
        epoch: record.broker_epoch,
        incarnation_id: record.incarnation_id,
        listeners: listeners.collect(),
        features: features.collect(),
        rack: record.rack.as_ref().map(text),
        fenced: record.fenced,
        in_controlled_shutdown: record.in_controlled_shutdown,
        log_dirs: record.log_dirs.clone(),
        cordoned_log_dirs: record.cordoned_log_dirs.clone(),
    }
}

fn controller(record: &RegisterControllerRecord) -> ControllerRegistration {
    let listeners = record.end_points.iter().map(|at| Endpoint {
        name: text(&at.name),
        host: text(&at.host),
        port: at.port,
        security_protocol: at.security_protocol,
    });
    let features = record.features.iter().map(|feature| FeatureRange {
        name: text(&feature.name),
        min: feature.min_supported_version,
        max: feature.max_supported_version,
    });
    ControllerRegistration {
        id: record.controller_id,
        incarnation_id: record.incarnation_id,
        zk_migration_ready: record.zk_migration_ready,
        listeners: listeners.collect(),
        features: features.collect(),
    }
}
