//! Handles StreamsGroupHeartbeat: updates the member, checks the topology against the cluster's topics,
//! reconciles the member's tasks, and builds the response with its statuses and the endpoints for interactive
//! queries.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::{ApiError, ErrorCode};

use super::{
    ConfiguredTopology, Endpoints, Process, Status, StatusCode, Streams, StreamsGroup, StreamsHeartbeat,
    StreamsHeartbeatResult, Task,
};
use crate::{
    modern::{
        CurrentAssignment, GroupTypeRules as _, MemberHeartbeat, MemberHeartbeatResult, MemberState,
        ModernRecord, ModernTimer, STATIC_LEAVE_EPOCH,
    },
    turn::DecisionContext,
};

/// Maximum number of internal topics that one heartbeat creates. Later heartbeats create the rest.
const MAX_MISSING: usize = 1_000;

pub(super) fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message.into())
}

fn status(code: StatusCode, detail: impl Into<Arc<str>>) -> Status {
    Status { code, detail: detail.into() }
}

impl StreamsHeartbeat {
    /// Validates the fields that Kafka validates before the task lists.
    ///
    /// # Errors
    /// `INVALID_REQUEST` for the first invalid field.
    pub fn check_member(member: &MemberHeartbeat) -> Result<(), ApiError> {
        // `true`: the member id is required.
        member.check(true)?;
        let epoch = member.member_epoch;
        if epoch < STATIC_LEAVE_EPOCH {
            return Err(invalid(format!("MemberEpoch is {epoch}, but must be greater than or equal to -2.")));
        }
        Ok(())
    }

    /// Validates the fields of the request that do not depend on the group's state.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        Self::check_member(&self.member)?;
        let joins = self.member.joins();
        // A join must have task lists, and they must be empty. `None` means that the lists are absent, and
        // `Some(Some(task))` that they contain a task.
        match (self.owned.as_ref().map(BTreeSet::first), &self.topology) {
            (None, _) if joins => Err(invalid("ActiveTasks must be empty when (re-)joining.")),
            (Some(Some(task)), _) if joins => {
                Err(invalid(format!("{:?}Tasks must be empty when (re-)joining.", task.role)))
            }
            (_, None) if joins => Err(invalid("Topology must be non-null when (re-)joining.")),
            (_, Some(topology)) if joins => topology.check(),
            (_, Some(_)) => Err(invalid("Topology can only be provided when (re-)joining.")),
            (_, None) => Ok(()),
        }
    }

    /// Applies the fields that this heartbeat sets to the member's process. A join always replaces the
    /// endpoint.
    fn update(&self, process: &mut Process) {
        process.topology_epoch =
            self.topology.as_ref().map_or(process.topology_epoch, |topology| topology.epoch);
        if let Some(id) = &self.process_id {
            process.process_id = id.clone();
        }
        if let Some(tags) = &self.tags {
            process.tags = tags.clone();
        }
        if self.member.joins() || self.endpoint.is_some() {
            process.endpoint = self.endpoint.clone();
        }
    }
}

/// Returns a response in which only the fields common to all modern groups are filled in.
fn base_response(member: MemberHeartbeatResult<Streams>) -> StreamsHeartbeatResult {
    StreamsHeartbeatResult {
        member,
        status: Vec::new(),
        missing_topics: Vec::new(),
        endpoints_epoch: 0,
        endpoints: None,
        task_offset_interval_ms: 0,
        acceptable_recovery_lag: -1,
        wants_description: false,
    }
}

impl StreamsGroup {
    /// Handles any heartbeat. `is_new` is true if the group did not exist before.
    pub(crate) fn on_heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        heartbeat: &StreamsHeartbeat,
        is_new: bool,
    ) -> Result<StreamsHeartbeatResult, ApiError> {
        let member = &heartbeat.member;
        if !member.leaves() {
            let mut result = self.heartbeat(context, heartbeat)?;
            if is_new {
                // As in Kafka, the heartbeat that creates the group leaves it with endpoints epoch 0 and
                // without reported task offsets.
                self.type_state.endpoints_epoch = 0;
                result.endpoints_epoch = 0;
                self.type_state.task_offsets.clear();
            }
            return Ok(result);
        }
        let is_gone = self.leave(context, member)?;
        self.record_shutdown(heartbeat);
        if is_gone {
            self.remove(context, std::slice::from_ref(&member.member_id), "it has left");
        }
        Ok(base_response(member.leave_response()))
    }

    /// Handles the heartbeat of a member that joins or stays in the group.
    fn heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        heartbeat: &StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatResult, ApiError> {
        let id = &heartbeat.member.member_id;
        let was_empty = self.is_empty();
        self.admit(context, &heartbeat.member, heartbeat.owned.as_ref())?;
        let before = self.member_metadata.get(id).cloned();
        self.update_member_metadata(context, &heartbeat.member, |process| heartbeat.update(process));
        let member_metadata = self.member_metadata[id].clone();
        if before
            .as_ref()
            .is_some_and(|before| before.details.process_id != member_metadata.details.process_id)
        {
            self.change_process(context, &heartbeat.member)?;
        }
        // A new member needs a new group epoch, and so does any change of a member's metadata. For a static
        // member, only the rack and the process without its endpoint count, so that it can rejoin from
        // another host without causing a rebalance.
        let needs_epoch = before.as_ref().is_none_or(|before| match heartbeat.member.instance_id {
            Some(_) => {
                before.rack_id != member_metadata.rack_id
                    || before.details
                        != Process {
                            endpoint: before.details.endpoint.clone(),
                            ..member_metadata.details.clone()
                        }
            }
            None => *before != member_metadata,
        });
        let topology = self.refresh_topology(context, heartbeat, needs_epoch)?;
        self.record_task_offsets(heartbeat);
        let delay = self.assign_after_delay(context, was_empty);
        // `false`, because Streams members have no topic subscription of their own that could shrink.
        let changed = self.reconcile(context, id, heartbeat.owned.as_ref(), false);
        // A new endpoints epoch makes every member receive the endpoints again.
        let endpoint = member_metadata.details.endpoint.as_ref();
        if before.and_then(|before| before.details.endpoint.clone()).as_ref() != endpoint
            || (changed && endpoint.is_some())
        {
            self.type_state.endpoints_epoch = self.type_state.endpoints_epoch.wrapping_add(1);
        }
        // If the member's tasks differ from its assignment, it may have missed a response, so the assignment
        // is sent again.
        let has_other_tasks =
            heartbeat.owned.as_ref().is_some_and(|owned| !self.current(id).assigned.keys().eq(owned));
        let member =
            self.complete_heartbeat(context, id, heartbeat.member.joins() || changed || has_other_tasks);
        let status = self.status(heartbeat, &member_metadata.details, delay);
        let is_stale = status.iter().any(|status| status.code == StatusCode::StaleTopology);
        let config = &context.config.streams;
        let interval_override = context.cluster.group_value(&self.id, "streams.task.offset.interval.ms");
        let lag_override = context.cluster.group_value(&self.id, "streams.acceptable.recovery.lag");
        Ok(StreamsHeartbeatResult {
            // The caller creates the missing internal topics with this client's permissions. A member with an
            // older topology did not request these topics, so its heartbeat must not create them.
            missing_topics: topology
                .missing_topics
                .iter()
                .take(if is_stale { 0 } else { MAX_MISSING })
                .cloned()
                .collect(),
            endpoints_epoch: self.type_state.endpoints_epoch,
            endpoints: (heartbeat.endpoints_epoch != self.type_state.endpoints_epoch)
                .then(|| self.endpoints(topology)),
            task_offset_interval_ms: config.task_offset_interval_ms.with_override(interval_override),
            acceptable_recovery_lag: lag_override.unwrap_or(config.acceptable_recovery_lag),
            wants_description: heartbeat.knows_descriptions && !is_stale && self.ask_for_description(context),
            status,
            member,
        })
    }

    /// Handles a member whose process id has changed, by taking away the tasks of which the new process
    /// already holds another copy. Unless the member is joining, it may still be running those tasks, so it
    /// is fenced instead.
    fn change_process(
        &mut self,
        context: &mut DecisionContext<'_>,
        member: &MemberHeartbeat,
    ) -> Result<(), ApiError> {
        let id = &member.member_id;
        let current = self.current(id);
        let is_blocked = |task: &Task| Streams::must_wait(self, id, task);
        if !current.assigned.keys().chain(current.revoking.keys()).any(is_blocked) {
            return Ok(());
        }
        if !member.joins() {
            let message = format!("Member {id} must rejoin, because its new process already has its tasks.");
            return Err(ApiError::new(ErrorCode::FENCED_MEMBER_EPOCH, message));
        }
        let mut next =
            CurrentAssignment { state: MemberState::Unreleased, ..CurrentAssignment::clone(&current) };
        next.assigned.retain(|task, _| !is_blocked(task));
        self.write_record(context, ModernRecord::Current(id.clone(), Some(Arc::new(next))));
        Ok(())
    }

    /// Computes the target assignment, unless a setting delays it. In that case, returns the setting's name
    /// for the status message.
    fn assign_after_delay(
        &mut self,
        context: &mut DecisionContext<'_>,
        was_empty: bool,
    ) -> Option<&'static str> {
        let timer = self.timer(ModernTimer::InitialDelay);
        if was_empty && context.timers.get(&timer).is_none() {
            let delay_override = context.cluster.group_value(&self.id, "streams.initial.rebalance.delay.ms");
            let delay_ms = delay_override.unwrap_or(context.config.streams.initial_rebalance_delay_ms);
            if delay_ms > 0 {
                context.set_timer(timer.clone(), delay_ms.into());
            }
        }
        if context.timers.get(&timer).is_some() {
            return Some("initial rebalance delay");
        } else if self.waits_for_interval(context) {
            return Some("assignment interval");
        }
        self.assign(context);
        None
    }

    /// Returns all statuses that apply to the member. The client waits for as long as it receives any
    /// (KAFKA-19978).
    fn status(&self, heartbeat: &StreamsHeartbeat, process: &Process, delay: Option<&str>) -> Vec<Status> {
        let mut statuses = Vec::new();
        let member_topology_epoch = process.topology_epoch;
        let epoch = self.type_state.topology.as_ref().map_or(-1, |it| it.epoch);
        if member_topology_epoch < epoch {
            let detail = format!(
                "The member's topology epoch {member_topology_epoch} is behind the group's topology epoch {epoch}."
            );
            statuses.push(status(StatusCode::StaleTopology, detail));
        }
        if let Some(delay) = delay {
            statuses.push(status(
                StatusCode::AssignmentDelayed,
                format!("Assignment delayed due to the configured {delay}."),
            ));
        }
        statuses.extend(self.type_state.configured.iter().flat_map(|topology| topology.problem.clone()));
        if let Some(id) = &self.type_state.shutdown_requested_by {
            let detail = format!(
                "Streams group member {id} encountered a fatal error and requested a shutdown for the entire application."
            );
            statuses.push(status(StatusCode::ShutdownApplication, detail));
        }
        let settings = self.metadata().and_then(|metadata| metadata.settings.as_ref());
        let tags = settings.iter().flat_map(|settings| &settings.rack_aware_tags);
        let missing: Vec<&str> =
            tags.filter(|tag| !process.tags.contains_key(*tag)).map(|tag| &**tag).collect();
        // Clients know this status from the same request version on as topology descriptions.
        if heartbeat.knows_descriptions && !missing.is_empty() {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
                 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            statuses.push(status(StatusCode::MissingClientTags, detail));
        }
        statuses
    }

    fn endpoints(&self, topology: Arc<ConfiguredTopology>) -> Endpoints {
        let members = self.member_metadata.iter();
        let members = members.filter_map(|(id, it)| Some((it.details.endpoint.clone()?, self.current(id))));
        Endpoints { topology, members: members.collect() }
    }
}
