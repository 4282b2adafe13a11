//! Initializes, resets and deletes the delivery state of a share group's partitions (KIP-932).
//!
//! That state is stored by the share coordinators in `__share_group_state`, so the group coordinator cannot
//! change it atomically with its own records. It runs a *job* instead, one at a time per group:
//!
//! 1. `start` writes the group's [`StatePartitions`] record, which lists the job's partitions as initializing
//!    or deleting.
//! 2. Once that record is durable, the *driver*, which does the coordinator's I/O, sends the requests to the
//!    share coordinators. A deposed group coordinator cannot make a record durable, so it cannot start a job.
//! 3. `finish_job` receives the results and writes the record again, with the successful partitions as
//!    initialized or removed. Only now may members get a new partition, because until then its state may be
//!    initialized again.
//!
//! A job either serves an [`AdminRequest`], or is the group's *own* job, which initializes newly subscribed
//! partitions and retries unfinished deletions, also those of a previous coordinator. After an event, the
//! group calls `advance`, which starts the next job and prefers admin requests.
//!
//! Each job that initializes state uses a new group epoch as its *state epoch*. Share coordinators refuse
//! requests with a lower state epoch, which fences both the partition leaders that have read the old state
//! and late requests of earlier jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use ottla_state_machine::RequestToken;
use ottla_types::{ApiError, Backoff, CollectTree, ErrorCode, Offset, TopicId, TopicPartitionId};

use super::{
    ShareGroup, ShareGroupState, StartOffsets, StateChange, StateChanged, StatePartitions, StateWork,
    partitions::partition_ids,
};
use crate::{
    DeletedTopic, GroupResponse, Record, Work,
    modern::{GroupEpoch, ModernRecord, ModernTimer},
    turn::DecisionContext,
};

/// Maximum number of requests that wait for a group's job. Further ones get `COORDINATOR_LOAD_IN_PROGRESS`.
const MAX_QUEUE: usize = 16;
/// Backoff in milliseconds after a failed job. It doubles with each further failure.
const FIRST_PAUSE_MS: i64 = 100;
/// Delay in milliseconds before the next job, after the log has refused records.
const REFUSED_PAUSE_MS: i64 = 1_000;
/// Maximum increase of the group epoch per job, while it catches up with a higher stored state epoch.
const MAX_EPOCH_STEP: i32 = 1 << 16;
/// The start offset that means "not chosen yet". The first fetch then determines it.
const UNKNOWN_START: Offset = -1;

/// An admin request that involves the share coordinators. It is allowed only while the group is empty.
#[derive(Clone, Debug)]
pub(crate) enum AdminRequest {
    AlterOffsets(BTreeMap<TopicId, StartOffsets>),
    DeleteOffsets(BTreeSet<TopicId>),
    DeleteGroup,
}

impl AdminRequest {
    pub(crate) fn refusal(&self, error: ApiError) -> GroupResponse {
        match self {
            Self::AlterOffsets(_) => GroupResponse::ShareOffsetsAlter(Err(error)),
            Self::DeleteOffsets(_) => GroupResponse::ShareOffsetsDelete(Err(error)),
            Self::DeleteGroup => GroupResponse::Done(error.code),
        }
    }
}

/// An admin request, with the token that its response goes to.
#[derive(Clone, Debug)]
pub(crate) struct PendingAdminRequest {
    pub(crate) from: RequestToken,
    pub(crate) request: AdminRequest,
}

impl PendingAdminRequest {
    fn refuse(&self, context: &mut DecisionContext<'_>, error: ApiError) {
        context.respond(self.from, self.request.refusal(error));
    }
}

/// A job, planned or running.
#[derive(Clone, Debug, Default)]
pub(super) struct StateJob {
    id: u64,
    /// Partitions that get new state, with their start offsets.
    starts: BTreeMap<TopicPartitionId, Offset>,
    /// Topics whose state is deleted.
    deletes: BTreeSet<TopicId>,
    /// `None` if the group has started the job by itself.
    admin_request: Option<PendingAdminRequest>,
    /// Topics of the request that have no state to delete.
    unknown: BTreeSet<TopicId>,
}

impl StateJob {
    fn is_alter_offsets(&self) -> bool {
        matches!(self.admin_request, Some(PendingAdminRequest { request: AdminRequest::AlterOffsets(_), .. }))
    }
}

impl ShareGroupState {
    /// True while the running job is for an AlterShareGroupOffsets request.
    pub(super) fn is_altering(&self) -> bool {
        self.job.as_ref().is_some_and(StateJob::is_alter_offsets)
    }
}

fn not_empty() -> ApiError {
    ApiError::new(ErrorCode::NON_EMPTY_GROUP, "The group is not empty.")
}

impl ShareGroup {
    /// Queues an admin request for [`advance`](Self::advance). Refuses it if the group has members or the
    /// queue is full.
    pub(crate) fn enqueue(&mut self, context: &mut DecisionContext<'_>, pending: PendingAdminRequest) {
        if !self.is_empty() {
            pending.refuse(context, not_empty());
        } else if self.type_state.admin_requests.len() >= MAX_QUEUE {
            pending.refuse(context, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into());
        } else {
            self.type_state.admin_requests.push_back(pending);
        }
    }

    /// Starts the next job. If a DeleteGroups request has no state left to delete, returns its token, and the
    /// caller must delete the group.
    pub(crate) fn advance(&mut self, context: &mut DecisionContext<'_>) -> Option<RequestToken> {
        if !self.type_state.deleted.is_empty() {
            let mut state = StatePartitions::clone(&self.type_state.state_partitions());
            mem::take(&mut self.type_state.deleted).iter().for_each(|topic| state.forget(topic));
            self.write_record(context, ModernRecord::Specific(Some(Arc::new(state))));
        }
        while self.type_state.job.is_none()
            && let Some(pending) = self.type_state.admin_requests.pop_front()
        {
            let has_state = self.type_state.state_partitions().topics().next().is_some();
            if !self.is_empty() {
                pending.refuse(context, not_empty());
            } else if matches!(pending.request, AdminRequest::DeleteGroup) && !has_state {
                self.fail_waiting(context, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
                self.stop(context);
                return Some(pending.from);
            } else {
                self.start_request(context, pending);
            }
        }
        self.start_own_job(context);
        None
    }

    /// Starts the job for an admin request, or responds immediately if there is nothing to change.
    fn start_request(&mut self, context: &mut DecisionContext<'_>, pending: PendingAdminRequest) {
        let mut job = StateJob::default();
        let mut state = StatePartitions::clone(&self.type_state.state_partitions());
        match &pending.request {
            AdminRequest::AlterOffsets(topics) => {
                for (id, topic) in topics {
                    for (partition, start) in &topic.partitions {
                        let tp = TopicPartitionId { topic: *id, partition: *partition };
                        state.begin_initializing(&topic.name, tp);
                        job.starts.insert(tp, *start);
                    }
                }
            }
            AdminRequest::DeleteOffsets(topics) => {
                (job.deletes, job.unknown) = topics.iter().copied().partition(|topic| state.has(topic));
            }
            AdminRequest::DeleteGroup => job.deletes = state.topics().collect_tree(),
        }
        job.deletes.iter().for_each(|topic| state.begin_deleting(*topic));
        job.admin_request = Some(pending);
        if job.starts.is_empty() && job.deletes.is_empty() {
            self.report(context, job, BTreeMap::new());
        } else {
            self.start(context, job, state);
        }
    }

    /// Starts a job that no client has requested: it finishes pending deletions, and initializes the
    /// partitions that members subscribe to.
    pub(super) fn start_own_job(&mut self, context: &mut DecisionContext<'_>) {
        // The `StateJob` timer is set during the backoff after a failure.
        if self.type_state.job.is_some() || context.timers.get(&self.timer(ModernTimer::StateJob)).is_some() {
            return;
        }
        let before = self.type_state.state_partitions();
        let mut job =
            StateJob { deletes: before.deleting.keys().copied().collect_tree(), ..StateJob::default() };
        let mut state = StatePartitions::clone(&before);
        let topics = self.type_state.existing_topics(&context.cluster.image);
        for topic in topics.into_iter().filter(|topic| !before.deleting.contains_key(&topic.id)) {
            // As in Kafka, a partition that is added to a topic of the group is read from its beginning.
            let start = if before.initialized.contains_key(&topic.id) { 0 } else { UNKNOWN_START };
            for tp in before.missing(topic) {
                state.begin_initializing(&topic.name, tp);
                job.starts.insert(tp, start);
            }
        }
        if !job.starts.is_empty() || !job.deletes.is_empty() {
            self.start(context, job, state);
        }
    }

    /// Writes the record of `state` and hands the job's requests to the driver. The record is written even if
    /// it is unchanged, because its replication proves that this broker still coordinates the group.
    fn start(&mut self, context: &mut DecisionContext<'_>, job: StateJob, state: StatePartitions) {
        // A job that initializes state needs a new group epoch as its state epoch. This decision may have
        // bumped the epoch already.
        let has_new_epoch =
            context.records.iter().any(|it| matches!(it, Record::Share(_, ModernRecord::Epoch(_))));
        if !has_new_epoch && !job.starts.is_empty() {
            self.raise_epoch(context, 1);
        }
        self.write_record(context, ModernRecord::Specific(Some(Arc::new(state))));
        let state_epoch = self.group_epoch();
        let starts =
            job.starts.iter().map(|(tp, &start)| (*tp, StateChange::Initialize { state_epoch, start }));
        // The record does not list the partitions of a topic whose state is being deleted, so send a request
        // for every partition of the topic.
        let topics = job.deletes.iter().filter_map(|id| context.cluster.image.topic_by_id(*id));
        let deletes = topics.flat_map(|topic| partition_ids(topic)).map(|tp| (tp, StateChange::Delete));
        let changes: BTreeMap<_, _> = starts.chain(deletes).collect_tree();
        let group_id = self.id.clone();
        let id = (context.ctx.rng)();
        self.type_state.job = Some(StateJob { id, ..job });
        if changes.is_empty() {
            // The topics are gone, and so is their state.
            self.finish_job(context, StateChanged { group_id, job: id, errors: BTreeMap::new() });
        } else {
            context.work.push(Work::State(StateWork { group_id, job: id, changes }));
        }
    }

    fn raise_epoch(&mut self, context: &mut DecisionContext<'_>, step: i32) {
        let epoch = self.group_epoch().saturating_add(step);
        let topics_hash = self.topics_hash();
        self.write_record(
            context,
            ModernRecord::Epoch(Some(GroupEpoch { epoch, topics_hash, metadata: () })),
        );
    }

    /// Writes the result of a job to the log.
    pub(crate) fn finish_job(&mut self, context: &mut DecisionContext<'_>, result: StateChanged) {
        let Some(job) = self.type_state.job.take_if(|job| job.id == result.job) else { return };
        let errors = result.errors;
        let before = self.type_state.state_partitions();
        let failed_topics: BTreeSet<TopicId> = errors.keys().map(|tp| tp.topic).collect_tree();
        let mut state = StatePartitions::clone(&before);
        // A topic stays listed as deleting if its deletion failed or was not part of this job.
        state.deleting.retain(|topic, _| failed_topics.contains(topic) || !job.deletes.contains(topic));
        // The new partitions of a topic succeed or fail together. Otherwise the topic would count as
        // initialized, so that `start_own_job` would take the failed partitions for ones that were added to
        // the topic later, and would start them at offset 0.
        let has_failed = |tp: &TopicPartitionId| match job.is_alter_offsets() {
            true => errors.contains_key(tp),
            false => failed_topics.contains(&tp.topic),
        };
        job.starts.keys().filter(|tp| !has_failed(tp)).for_each(|tp| state.end_initializing(*tp));
        let has_partitions_to_assign = state.initialized != before.initialized && !self.is_empty();
        if state != *before {
            self.write_record(context, ModernRecord::Specific(Some(Arc::new(state))));
        }
        if errors.values().any(|error| error.code == ErrorCode::FENCED_STATE_EPOCH) {
            // A share coordinator has a higher state epoch, which a deleted group with the same id has left
            // behind. The error does not include that epoch, so double the group epoch on each attempt until
            // it is high enough.
            self.raise_epoch(context, self.group_epoch().clamp(1, MAX_EPOCH_STEP));
        } else if has_partitions_to_assign && (self.is_assigning() || !self.waits_for_interval(context)) {
            // Bump the epoch so that the new partitions are assigned. This is unnecessary if an assignment is
            // still waiting for its interval, because that one will include them.
            self.raise_epoch(context, 1);
        }
        match errors.values().next() {
            Some(error) => self.pause_jobs(context, error),
            None => self.type_state.failures = 0,
        }
        self.report(context, job, errors);
    }

    /// Backs off after a failed job, before the group starts another one by itself.
    fn pause_jobs(&mut self, context: &mut DecisionContext<'_>, error: &ApiError) {
        let longest_ms = i64::from(context.config.share.initialize_retry_interval_ms);
        let pause_ms = Backoff::from_millis(FIRST_PAUSE_MS, longest_ms).wait_ms(self.type_state.failures);
        self.type_state.failures = self.type_state.failures.saturating_add(1);
        context.log(format!("Failed to change the state of partitions of share group {}: {error}", self.id));
        context.set_timer(self.timer(ModernTimer::StateJob), pause_ms);
    }

    /// Responds to the request that started the job, if there is one.
    fn report(
        &mut self,
        context: &mut DecisionContext<'_>,
        job: StateJob,
        errors: BTreeMap<TopicPartitionId, ApiError>,
    ) {
        let Some(pending) = job.admin_request else { return };
        match pending.request {
            AdminRequest::AlterOffsets(_) => {
                context.respond(pending.from, GroupResponse::ShareOffsetsAlter(Ok(errors)))
            }
            AdminRequest::DeleteOffsets(_) => {
                let text = "There is no offset information to delete.";
                let unknown = (job.unknown.into_iter())
                    .map(|topic| (topic, ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, text)));
                let failed = errors.into_iter().map(|(tp, error)| (tp.topic, error));
                context.respond(
                    pending.from,
                    GroupResponse::ShareOffsetsDelete(Ok(unknown.chain(failed).collect_tree())),
                );
            }
            AdminRequest::DeleteGroup => match errors.into_values().next() {
                Some(error) => pending.refuse(context, error),
                // Queue the request again to recheck the group, because a member may have joined in the
                // meantime.
                None => self.type_state.admin_requests.push_front(pending),
            },
        }
    }

    /// Fails all queued admin requests and delayed joins.
    fn fail_waiting(&mut self, context: &mut DecisionContext<'_>, error: ErrorCode) {
        for pending in mem::take(&mut self.type_state.admin_requests) {
            pending.refuse(context, error.into());
        }
        for from in mem::take(&mut self.type_state.delayed_joins).into_values() {
            context.respond(from, GroupResponse::ShareHeartbeat(Err(error.into())));
        }
    }

    /// Cancels the job of a decision whose `records` the log has refused, and fails the pending requests.
    pub(crate) fn cancel_refused_job(
        &mut self,
        context: &mut DecisionContext<'_>,
        records: &[Record],
        error: ErrorCode,
    ) {
        if let Some(index) = context.work.iter().position(|work| matches!(work, Work::State(_))) {
            context.work.remove(index);
            self.type_state
                .admin_requests
                .extend(self.type_state.job.take().and_then(|job| job.admin_request));
        }
        self.fail_waiting(context, error);
        context.timers.cancel(&self.timer(ModernTimer::DelayedJoins));
        // `UNKNOWN_SERVER_ERROR` is the code for a batch that is too large. The next attempt would most
        // likely fail too, so use the longest backoff.
        let is_too_large = error == ErrorCode::UNKNOWN_SERVER_ERROR
            && records.iter().any(|it| matches!(it, Record::Share(_, ModernRecord::Specific(_))));
        let longest_ms = i64::from(context.config.share.initialize_retry_interval_ms);
        let pause_ms = if is_too_large { longest_ms } else { REFUSED_PAUSE_MS };
        context.set_timer(self.timer(ModernTimer::StateJob), pause_ms);
    }

    /// Resumes the deletions that a previous coordinator has begun. Its other unfinished jobs are restarted
    /// by heartbeats.
    pub(crate) fn start_leading(&self, context: &mut DecisionContext<'_>) {
        self.expel_inconsistent(context);
        if !self.type_state.state_partitions().deleting.is_empty() {
            context.set_timer(self.timer(ModernTimer::StateJob), 0);
        }
    }

    /// Schedules the removal of deleted topics from the group's record. This needs an explicit deletion: a
    /// topic may also be absent because this broker's metadata is behind, and forgetting it would
    /// reinitialize its partitions, and thus reset their state, once it appears.
    pub(crate) fn forget_topics(&mut self, context: &mut DecisionContext<'_>, deleted: &[DeletedTopic]) {
        let state = self.type_state.state_partitions();
        self.type_state.deleted.extend(deleted.iter().map(|topic| topic.id).filter(|id| state.has(id)));
        if !self.type_state.deleted.is_empty() {
            context.set_timer(self.timer(ModernTimer::StateJob), 0);
        }
    }
}
