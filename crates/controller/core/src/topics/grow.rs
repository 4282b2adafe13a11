//! CreatePartitions (KIP-195): adds partitions to a topic, unless it is a protected internal topic or a
//! read-only mirror topic.

use ottla_codec::messages::{
    create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic},
    create_partitions_response::CreatePartitionsTopicResult,
};
use ottla_config::mirror::TopicMirror;

use super::{
    MAX_PARTITIONS_PER_REQUEST, duplicate_name, protected::check_growth, replication_factor,
    without_duplicates,
};
use crate::{PlacementSpec, prelude::*};

impl DecisionBuilder<'_, '_> {
    /// Adds partitions to topics. Each topic succeeds or fails on its own.
    pub(crate) fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
    ) -> CreatePartitionsResponse {
        let (topics, duplicates) = without_duplicates(&request.topics, |topic| topic.name.as_str());
        let mut response = CreatePartitionsResponse::default();
        if self.adds_too_many(&topics) {
            let message = "Excessively large number of additional partitions per request.";
            let error = ApiError::new(ErrorCode::POLICY_VIOLATION, message);
            response.results = request.topics.iter().map(|topic| result(&topic.name, Some(&error))).collect();
            return response;
        }
        response.results.extend(duplicates.into_iter().map(|name| result(name, Some(&duplicate_name()))));
        for topic in topics {
            let grown = match TopicMirror::of(self.image().topic_config(&topic.name)) {
                Some(mirror) if mirror.state.follows_source() => {
                    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, mirror.refusal()))
                }
                _ => self.grow(topic),
            };
            response.results.push(result(&topic.name, grown.as_ref().err()));
            if !request.validate_only {
                self.records.extend(grown.unwrap_or_default());
            }
        }
        response
    }

    /// True if the request adds more partitions than allowed. Kafka then refuses every entry, also those with
    /// other errors. Topics that do not exist do not count.
    fn adds_too_many(&self, topics: &[&CreatePartitionsTopic]) -> bool {
        let added = topics.iter().filter_map(|topic| {
            let current_count = self.image().topic(&topic.name)?.partitions.len();
            Some(usize::try_from(topic.count).unwrap_or(0).saturating_sub(current_count))
        });
        added.fold(0usize, usize::saturating_add) > MAX_PARTITIONS_PER_REQUEST
    }

    /// Returns the records of the new partitions. The request names the total count, not the number to add.
    pub(crate) fn grow(&mut self, requested: &CreatePartitionsTopic) -> Result<Vec<MetadataEntry>, ApiError> {
        let topic = self.image().topic(&requested.name).cloned();
        let topic = topic.ok_or(ApiError::from(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
        let current_count = topic.partition_count();
        let refuse = |message: String| Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
        if requested.count == current_count {
            return refuse(format!("Topic already has {current_count} partition(s)."));
        }
        if requested.count < current_count {
            return refuse(format!(
                "The topic {} currently has {current_count} partition(s); {} would not be an increase.",
                topic.name, requested.count
            ));
        }
        check_growth(&topic.name)?;
        let added = requested.count - current_count;
        let assignments = match &requested.assignments {
            Some(assignments) => self.check_added_assignments(&topic, assignments, added)?,
            None => self.assign_added_partitions(&topic, added)?,
        };
        let mut records = Vec::with_capacity(assignments.len());
        for (index, replicas) in (current_count..).zip(assignments) {
            let record = self.new_partition(topic.id, index, replicas)?;
            records.push(self.state.entry(record));
        }
        self.charge_mutation_quota(records.len())?;
        Ok(records)
    }

    /// Checks the replicas that the request assigns. New partitions must have as many replicas as existing
    /// ones.
    fn check_added_assignments(
        &self,
        topic: &Topic,
        assignments: &[CreatePartitionsAssignment],
        added: i32,
    ) -> Result<Vec<Vec<NodeId>>, ApiError> {
        if usize::try_from(added).is_ok_and(|added| added != assignments.len()) {
            let message = format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            );
            return Err(invalid_assignment(message));
        }
        let factor = replication_factor(topic);
        let replicas = |assignment: &CreatePartitionsAssignment| {
            let replicas: Vec<NodeId> = assignment.broker_ids.iter().map(|id| id.0).collect();
            self.check_manual_assignment(&replicas, Some(factor)).map(|()| replicas)
        };
        assignments.iter().map(replicas).collect()
    }

    /// Lets the controller choose the replicas of the new partitions.
    fn assign_added_partitions(&mut self, topic: &Topic, added: i32) -> Result<Vec<Vec<NodeId>>, ApiError> {
        let replication_factor = i16::try_from(replication_factor(topic)).unwrap_or(i16::MAX);
        self.place(PlacementSpec { partitions: added, replication_factor })
    }
}

/// Returns a topic's part of the response.
fn result(name: &str, error: Option<&ApiError>) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult::default()
        .with_name(TopicName(wire(name)))
        .with_error_code(error.map_or(ErrorCode::NONE, |error| error.code).0)
        .with_error_message(error.and_then(|error| error.message.as_deref()).map(wire))
}
