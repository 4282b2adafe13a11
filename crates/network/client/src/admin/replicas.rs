//! Replica placement: reassignments (KIP-455), log directories (KIP-113) and leader elections (KIP-460).

use std::collections::BTreeMap;

use ottla_codec::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, BrokerId, DescribeLogDirsRequest,
    ElectLeadersRequest, ListPartitionReassignmentsRequest,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
    describe_log_dirs_request::DescribableLogDirTopic,
    describe_log_dirs_response::DescribeLogDirsResult,
    elect_leaders_request::TopicPartitions,
};
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use super::{by_topic, ids, text, topic_name};
use crate::{Client, Destination, Error};

/// Milliseconds that the controller may take for a request about reassignments.
const REASSIGN_TIMEOUT: i32 = 30_000;
/// Milliseconds that the controller may take for elections.
const ELECT_TIMEOUT: i32 = 15_000;

/// A running reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// All replicas, old and new.
    pub replicas: Vec<NodeId>,
    /// The new replicas.
    pub adding: Vec<NodeId>,
    /// The replicas that will be removed.
    pub removing: Vec<NodeId>,
}

/// The type of a leader election, with Kafka's numeric code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// The first replica, if it is in sync.
    Preferred = 0,
    /// Any live replica, if the partition has no leader. Records may be lost.
    Unclean = 1,
}

/// The result for each partition of a request, in the order of the response.
pub type PartitionResults = Vec<(TopicPartition, Result<(), Error>)>;

/// Which changes the controller should refuse in a reassignment request. Each variant includes the previous
/// ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReassignmentCheck {
    /// Only invalid changes.
    Invalid,
    /// Also a target that changes the replication factor (KIP-860).
    OtherFactor,
    /// Also a cancellation that changes the replication factor, or goes below `min.insync.replicas`. Kafka
    /// allows such cancellations.
    UnsafeCancel,
}

impl Client {
    /// Returns all running reassignments.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn reassignments(&self) -> Result<BTreeMap<TopicPartition, Reassignment>, Error> {
        let request =
            ListPartitionReassignmentsRequest::default().with_timeout_ms(REASSIGN_TIMEOUT).with_topics(None);
        let response = self.send("listPartitionReassignments", Destination::Controller, request).await?;
        Error::check(response.error_code, response.error_message.as_deref())?;
        let mut running = BTreeMap::new();
        for topic in &response.topics {
            for one in &topic.partitions {
                let adding = ids(&one.adding_replicas);
                let removing = ids(&one.removing_replicas);
                let at = TopicPartition::new(topic.name.as_str(), one.partition_index);
                running.insert(at, Reassignment { replicas: ids(&one.replicas), adding, removing });
            }
        }
        Ok(running)
    }

    /// Starts reassignments. An empty list of replicas cancels one.
    ///
    /// # Errors
    /// The cluster's error for the whole request. Brokers before Kafka 4.1 only support
    /// [`ReassignmentCheck::Invalid`].
    pub async fn reassign(
        &self,
        targets: &BTreeMap<TopicPartition, Vec<NodeId>>,
        refuse: ReassignmentCheck,
    ) -> Result<PartitionResults, Error> {
        let same_factor = refuse != ReassignmentCheck::Invalid;
        let topics = by_topic(targets.keys()).into_iter().map(|(topic, indexes)| {
            let partitions = indexes.into_iter().map(|index| {
                let replicas = targets.get(&TopicPartition::new(topic, index)).filter(|ids| !ids.is_empty());
                let replicas = replicas.map(|ids| ids.iter().copied().map(BrokerId).collect());
                ReassignablePartition::default().with_partition_index(index).with_replicas(replicas)
            });
            ReassignableTopic::default().with_name(topic_name(topic)).with_partitions(partitions.collect())
        });
        let topics: Vec<_> = topics.collect();
        // Version 0 cannot protect the replication factor, so send an empty request and report an error
        // below.
        let is_too_old = |version: i16| same_factor && version == 0;
        let request = |version| {
            let mut request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(REASSIGN_TIMEOUT);
            if is_too_old(version) {
                return request;
            }
            if refuse == ReassignmentCheck::UnsafeCancel {
                request.unknown_tagged_fields.insert(ottla_codec::SAFE_CANCEL_TAG, Default::default());
            }
            request.with_allow_replication_factor_change(!same_factor).with_topics(topics.clone())
        };
        self.call("alterPartitionReassignments", Destination::Controller, request, |version, response| {
            if is_too_old(version) {
                let text =
                    "The broker cannot disallow a change of the replication factor. Update the broker.";
                return Err(Error::from_code(ErrorCode::UNSUPPORTED_VERSION, Some(text)));
            }
            Error::check(response.error_code, response.error_message.as_deref())?;
            let mut outcomes = PartitionResults::new();
            for topic in &response.responses {
                for one in &topic.partitions {
                    let at = TopicPartition::new(topic.name.as_str(), one.partition_index);
                    match Error::check(one.error_code, one.error_message.as_deref()) {
                        Err(error) if error.is_retriable() => return Err(error),
                        outcome => outcomes.push((at, outcome)),
                    }
                }
            }
            Ok(outcomes)
        })
        .await
    }

    /// Returns the log directories of a broker, with the `partitions` replicas or with all of them.
    ///
    /// # Errors
    /// The broker does not answer, or its error.
    pub async fn log_dirs(
        &self,
        broker: NodeId,
        partitions: Option<&[&TopicPartition]>,
    ) -> Result<Vec<DescribeLogDirsResult>, Error> {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions.iter().copied()).into_iter().map(|(topic, indexes)| {
                DescribableLogDirTopic::default().with_topic(topic_name(topic)).with_partitions(indexes)
            });
            topics.collect()
        });
        let request = DescribeLogDirsRequest::default().with_topics(topics);
        let name = if partitions.is_some() { "describeReplicaLogDirs" } else { "describeLogDirs" };
        let response = self.send(name, Destination::Node(broker), request).await?;
        Error::check(response.error_code, None).map(|()| response.results)
    }

    /// Moves replicas of a broker to the log directories with these paths. For a replica that the broker does
    /// not have yet, the outcome is `REPLICA_NOT_AVAILABLE`, and the broker remembers the directory for
    /// later.
    ///
    /// # Errors
    /// The broker does not answer.
    pub async fn move_to_dirs(
        &self,
        broker: NodeId,
        moves: &[(&TopicPartition, &str)],
    ) -> Result<PartitionResults, Error> {
        let mut dirs: BTreeMap<&str, Vec<&TopicPartition>> = BTreeMap::new();
        for (at, dir) in moves {
            dirs.entry(dir).or_default().push(at);
        }
        let dirs = dirs.iter().map(|(dir, partitions)| {
            let topics = by_topic(partitions.iter().copied()).into_iter().map(|(topic, indexes)| {
                AlterReplicaLogDirTopic::default().with_name(topic_name(topic)).with_partitions(indexes)
            });
            AlterReplicaLogDir::default().with_path(text(dir)).with_topics(topics.collect())
        });
        let request = AlterReplicaLogDirsRequest::default().with_dirs(dirs.collect());
        let response = self.send("alterReplicaLogDirs", Destination::Node(broker), request).await?;
        let mut outcomes = PartitionResults::new();
        for topic in &response.results {
            for one in &topic.partitions {
                let at = TopicPartition::new(topic.topic_name.as_str(), one.partition_index);
                outcomes.push((at, Error::check(one.error_code, None)));
            }
        }
        Ok(outcomes)
    }

    /// Elects the leaders of these partitions, or of all.
    ///
    /// # Errors
    /// The cluster's error for the whole request.
    pub async fn elect(
        &self,
        kind: Election,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<PartitionResults, Error> {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions).into_iter().map(|(topic, indexes)| {
                TopicPartitions::default().with_topic(topic_name(topic)).with_partitions(indexes)
            });
            topics.collect()
        });
        let request = ElectLeadersRequest::default().with_election_type(kind as i8);
        let request = request.with_timeout_ms(ELECT_TIMEOUT).with_topic_partitions(topics);
        let response = self.send("electLeaders", Destination::Controller, request).await?;
        Error::check(response.error_code, None)?;
        let mut outcomes = PartitionResults::new();
        for topic in &response.replica_election_results {
            for one in &topic.partition_result {
                let at = TopicPartition::new(topic.topic.as_str(), one.partition_id);
                outcomes.push((at, Error::check(one.error_code, one.error_message.as_deref())));
            }
        }
        Ok(outcomes)
    }
}
