//! Updates the inputs of a Streams group's assignor on each heartbeat (KIP-1071).
//!
//! - The *topology* comes from the first member that joins, and cannot be changed later.
//! - The *configured topology* adds what follows from the cluster's topics: the number of tasks of each
//!   subtopology, and the topics that are missing. It is cached, and derived again when the metadata hash of
//!   the topology's topics changes (KIP-1101).
//! - The *settings* are the number of standby replicas and the rack-aware tags.
//! - The *task offsets* are the changelog positions that members report, from which the assignor learns who
//!   has a task's state. They are only kept in memory.
//!
//! A change of any input except the task offsets bumps the group epoch, which leads to a new target
//! assignment.

use std::sync::Arc;

use ottla_types::{ApiError, CollectTree, ErrorCode};

use super::{
    AssignorSettings, ConfiguredTopology, MAX_SUBTOPOLOGY_ID, OffsetsByTask, StreamsGroup, StreamsHeartbeat,
    StreamsMetadata, Task, Topology, heartbeat::invalid,
};
use crate::{modern::ModernRecord, turn::DecisionContext};

/// Number of offsets that a member may report beyond the number of tasks. Further ones are ignored.
const SPARE_OFFSETS: usize = 100;

/// Returns at most `limit` of the reported offsets, skipping those whose subtopology id is too long to be
/// valid. The offsets are never written to the log, so its size limits do not bound them.
fn bounded(offsets: &OffsetsByTask, limit: usize) -> Arc<OffsetsByTask> {
    let possible = offsets.iter().filter(|((id, _), _)| id.len() <= MAX_SUBTOPOLOGY_ID);
    Arc::new(possible.take(limit).map(|(task, offset)| (task.clone(), *offset)).collect_tree())
}

impl StreamsGroup {
    /// Stores the first topology that a member sends, and checks later ones against it.
    fn accept_topology(
        &mut self,
        context: &mut DecisionContext<'_>,
        sent: Option<&Arc<Topology>>,
    ) -> Result<Arc<Topology>, ApiError> {
        match (self.type_state.topology.clone(), sent) {
            (Some(stored), Some(sent)) if sent.epoch >= stored.epoch && *sent != stored => {
                Err(invalid("Topology updates are not supported yet."))
            }
            (Some(stored), _) => Ok(stored),
            (None, Some(sent)) => {
                self.write_record(context, ModernRecord::Specific(Some(sent.clone())));
                Ok(sent.clone())
            }
            // The topology's record was lost to corruption. Fencing makes the member rejoin, which sends the
            // topology again.
            (None, None) => Err(ApiError::new(ErrorCode::FENCED_MEMBER_EPOCH, "The group has no topology.")),
        }
    }

    /// Configures the topology against the cluster's topics. Bumps the group epoch if `needs_epoch` is true,
    /// or if an input of the assignment has changed.
    pub(super) fn refresh_topology(
        &mut self,
        context: &mut DecisionContext<'_>,
        heartbeat: &StreamsHeartbeat,
        needs_epoch: bool,
    ) -> Result<Arc<ConfiguredTopology>, ApiError> {
        let topology = self.accept_topology(context, heartbeat.topology.as_ref())?;
        // `topics_version` grows whenever a topic of the cluster changes, so the hash is only computed again
        // after such a change, or if the cache is empty.
        let version = Some(context.cluster.topics_version);
        let mut hash = self.topics_hash();
        if self.topics_version != version || self.type_state.configured.is_none() {
            hash = context.cluster.hash(topology.required_topics());
        }
        let configured = match &self.type_state.configured {
            Some(configured) if hash == self.topics_hash() => configured.clone(),
            _ => Arc::new(topology.configure(&context.cluster.image)?),
        };
        let is_ready = configured.problem.is_none();
        if is_ready {
            heartbeat.owned.iter().flatten().try_for_each(|task| check_task(task, &configured))?;
        }
        self.topics_version = version;
        self.type_state.configured = Some(configured.clone());
        let metadata = StreamsMetadata {
            validated_topology_epoch: is_ready.then_some(topology.epoch),
            settings: Some(self.settings(context)),
        };
        if needs_epoch || hash != self.topics_hash() || self.metadata() != Some(&metadata) {
            self.bump_epoch(context, hash, metadata);
        }
        Ok(configured)
    }

    fn settings(&self, context: &DecisionContext<'_>) -> AssignorSettings {
        let config = &context.config.streams;
        let tags: Option<String> =
            context.cluster.group_value(&self.id, "streams.rack.aware.assignment.tags");
        let replicas = context.cluster.group_value(&self.id, "streams.num.standby.replicas");
        AssignorSettings {
            standby_replicas: config.standby_replicas.with_override(replicas),
            rack_aware_tags: AssignorSettings::tags(
                &tags.unwrap_or_else(|| config.rack_aware_tags.join(",")),
            ),
        }
    }

    pub(super) fn record_shutdown(&mut self, heartbeat: &StreamsHeartbeat) {
        if heartbeat.shutdown_application {
            self.type_state.shutdown_requested_by.get_or_insert_with(|| heartbeat.member.member_id.clone());
        }
    }

    pub(super) fn record_task_offsets(&mut self, heartbeat: &StreamsHeartbeat) {
        self.record_shutdown(heartbeat);
        if heartbeat.member.joins() {
            // Remove the task offsets left behind by replaced static members and by joins that the log
            // refused.
            let members = &self.member_metadata;
            self.type_state.task_offsets.retain(|id, _| members.contains_key(id));
        }
        if heartbeat.task_offsets.is_some() || heartbeat.task_end_offsets.is_some() {
            let subtopologies =
                self.type_state.configured.iter().flat_map(|topology| topology.subtopologies.values());
            let limit =
                subtopologies.map(|it| it.tasks.unsigned_abs() as usize).sum::<usize>() + SPARE_OFFSETS;
            let reported =
                self.type_state.task_offsets.entry(heartbeat.member.member_id.clone()).or_default();
            if let Some(offsets) = &heartbeat.task_offsets {
                reported.offsets = bounded(offsets, limit);
            }
            if let Some(offsets) = &heartbeat.task_end_offsets {
                reported.end_offsets = bounded(offsets, limit);
            }
        }
    }
}

/// Checks that a task exists in the topology.
fn check_task(task: &Task, topology: &ConfiguredTopology) -> Result<(), ApiError> {
    let Task { subtopology: id, partition, .. } = task;
    match topology.subtopologies.get(id).map(|subtopology| subtopology.tasks) {
        None => Err(invalid(format!("Subtopology {id} does not exist in the topology."))),
        Some(tasks) if !(0..tasks).contains(partition) => Err(invalid(format!(
            "Task {partition} for subtopology {id} is invalid. Number of tasks for this subtopology: {tasks}"
        ))),
        Some(_) => Ok(()),
    }
}
