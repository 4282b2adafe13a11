//! Log directories: the assignment of replicas to them, and their failure (KIP-858, KIP-1066).

use ottla_codec::messages::{
    assign_replicas_to_dirs_request as request, assign_replicas_to_dirs_response as response,
};
use ottla_metadata::directory::{LOST, MIGRATING, UNASSIGNED};

use crate::{leadership::PartitionChangeBuilder, partitions::AffectedPartitions, prelude::*};

/// The setting that lists the log directories of a broker that get no new replicas.
pub(crate) const CORDONED_DIRS: &str = "cordoned.log.dirs";

/// True if Kafka reserves this directory id: the first hundred have special meanings.
pub(crate) fn is_reserved(dir: Uuid) -> bool {
    dir.as_u128() < 100
}

impl State {
    /// Returns the log directory to record for a new replica. A broker with several directories chooses one
    /// itself and reports it later.
    pub(crate) fn new_dir(&self, node: NodeId) -> Uuid {
        if self.metadata_version() < levels::DIRECTORIES {
            return MIGRATING;
        }
        match self.image.broker(node).map(|broker| &broker.log_dirs[..]) {
            Some([only]) => *only,
            Some([]) => MIGRATING,
            Some(_) | None => UNASSIGNED,
        }
    }

    /// True if a broker has a log directory that accepts new replicas (KIP-1066), or reports no log
    /// directories at all.
    ///
    /// A dynamic `cordoned.log.dirs=*` applies before the broker reports it, so that it takes effect as soon
    /// as the change is acknowledged, even for a broker that is down. Other values need the broker's report,
    /// because only the broker can map paths to directory ids.
    pub(crate) fn takes_replicas(&self, broker: &BrokerRegistration) -> bool {
        let setting = self.image.configs.broker(broker.id).get(CORDONED_DIRS);
        if self.metadata_version() >= levels::CORDONED_DIRS && setting.is_some_and(|dirs| dirs.trim() == "*")
        {
            return false;
        }
        let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
        broker.log_dirs.is_empty() || broker.log_dirs.iter().any(|dir| !cordoned.contains(dir))
    }
}

impl DecisionBuilder<'_, '_> {
    /// Removes a broker from the ISRs of the partitions in its failed log directories, and removes those
    /// directories from its registration.
    pub(crate) fn on_dirs_failed(&mut self, broker: &BrokerRegistration, offline: &[Uuid], fenced: bool) {
        let failed: Vec<Uuid> = broker.log_dirs.iter().filter(|dir| offline.contains(dir)).copied().collect();
        if failed.is_empty() || self.state.metadata_version() < levels::DIRECTORIES {
            return;
        }
        // A fenced broker needs no change, because fencing has already removed it from all ISRs, possibly in
        // this decision.
        if !fenced {
            let id = broker.id;
            let is_affected = |partition: &ottla_metadata::Partition| {
                partition.is_in_sync(id)
                    && partition.directory_of(id).is_some_and(|dir| failed.contains(&dir))
            };
            self.change_partitions(&AffectedPartitions::removing(id, &is_affected));
        }
        let left = broker.log_dirs.iter().filter(|dir| !failed.contains(dir)).copied().collect();
        self.change_registration(broker, |change| change.log_dirs = left);
    }

    /// Records the log directories that a broker reports for its replicas. A replica in an offline directory
    /// leaves the ISR in the same decision.
    pub(crate) fn assign_replicas_to_dirs(
        &mut self,
        request: &AssignReplicasToDirsRequest,
    ) -> AssignReplicasToDirsResponse {
        let mut result = AssignReplicasToDirsResponse::default();
        let id = request.broker_id.0;
        let refusal = if self.state.metadata_version() < levels::DIRECTORIES {
            Err(ErrorCode::UNSUPPORTED_VERSION)
        } else {
            self.check_broker_epoch(id, request.broker_epoch)
        };
        if let Err(code) = refusal {
            result.error_code = code.0;
            return result;
        }
        let broker = self.image().broker(id).cloned().expect("the broker epoch was checked");
        let mut moved: Vec<(Arc<Topic>, i32, Uuid)> = Vec::new();
        for dir in &request.directories {
            let mut topics = Vec::with_capacity(dir.topics.len());
            for requested in &dir.topics {
                topics.push(self.assign_topic(id, dir.id, requested, &mut moved));
            }
            result.directories.push(response::DirectoryData::default().with_id(dir.id).with_topics(topics));
        }
        for (topic, index, dir) in moved {
            if broker.has_online_dir(dir) {
                // An empty change runs an election, because a replica that is online again may be able to
                // lead a leaderless partition.
                self.change_partition(&topic, index, |_| {});
            } else {
                self.remove_from_isr(&topic, index, id, dir);
            }
        }
        result
    }

    /// Records the log directory of one topic's replicas, and adds them to `moved`.
    fn assign_topic(
        &mut self,
        broker: NodeId,
        dir: Uuid,
        requested: &request::TopicData,
        moved: &mut Vec<(Arc<Topic>, i32, Uuid)>,
    ) -> response::TopicData {
        let topic = self.image().topic_by_id(TopicId(requested.topic_id)).cloned();
        let mut result = response::TopicData::default().with_topic_id(requested.topic_id);
        for partition in &requested.partitions {
            let index = partition.partition_index;
            let code = match &topic {
                None => ErrorCode::UNKNOWN_TOPIC_ID,
                Some(topic) => match self.partition(topic, index) {
                    None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    Some(old) if !old.is_replica(broker) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                    Some(_) => {
                        self.change_partition(topic, index, |change| change.directory = Some((broker, dir)));
                        moved.push((Arc::clone(topic), index, dir));
                        ErrorCode::NONE
                    }
                },
            };
            result
                .partitions
                .push(response::PartitionData::default().with_partition_index(index).with_error_code(code.0));
        }
        result
    }

    /// Removes a replica from the ISR and from leadership, because its log directory is offline or its log is
    /// lost.
    ///
    /// A replica in an offline directory gets its records back with the directory, so it stays eligible to
    /// lead until an unclean shutdown of the broker. A lost log is usually empty when it comes back, even
    /// after a clean shutdown, so such a replica must not be eligible.
    fn remove_from_isr(&mut self, topic: &Topic, index: i32, broker: NodeId, dir: Uuid) {
        let intent = |change: &mut PartitionChangeBuilder<'_>| {
            change.isr.retain(|node| *node != broker);
            change.unclean = (dir == LOST).then_some(broker);
        };
        self.change_with_leader_filter(topic, index, |node| node != broker, intent);
    }
}
