//! Sends the ISR changes that this broker's leaders propose to the controller (AlterPartition, KIP-497).
//!
//! A leader proposes a change when a follower has caught up or lags ([`AlterPartitionManager::check_lag`]).
//! It also proposes an unchanged ISR, to report that it has recovered from an unclean election or has synced
//! (fsync) its log for a reassignment.
//!
//! There is one request in flight at a time, which carries all proposals. [`AlterPartitionManager`] stores
//! only which partitions have a proposal, and reads the proposals when it builds the request, because they
//! may have changed in the meantime. The controller's response is then passed back to each leader.
//!
//! A proposal is postponed to a later request in two cases. If it may complete a reassignment, the leader's
//! log must be synced first, because other brokers then delete their replicas. And if a stalled disk keeps
//! the replica locked, waiting for it would delay the proposals of all other partitions.

mod leaders;

use std::{
    collections::HashSet,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use ottla_codec::messages::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_metrics::Metrics;
use ottla_replica_core::{
    Event, IsrOutcome, IsrProposal, IsrResponse,
    requests::{self, Proposals},
};
use ottla_service::{Task, spawn_job};
use ottla_types::{ErrorCode, FirstFew, Millis, TopicPartitionId};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Notify};

use self::leaders::LeadersWithFollowers;
use crate::{ControllerClient, DiskState, Replica, log_dirs::Dir, registry::ReplicaRegistry};

/// Wait before a retry, as in Kafka.
const RETRY: Duration = Duration::from_millis(50);

/// Leaders with followers, and their proposals.
pub(crate) struct AlterPartitionManager {
    registry: Arc<ReplicaRegistry>,
    pub(crate) metrics: Arc<Metrics>,
    leaders: LeadersWithFollowers<Replica>,
    proposals: Arc<Mutex<HashSet<TopicPartitionId>>>,
    /// Wakes the task when there is something to send.
    signal: Arc<Notify>,
    task: OnceLock<Task>,
}

impl AlterPartitionManager {
    pub(crate) fn new(registry: Arc<ReplicaRegistry>, metrics: Arc<Metrics>) -> Self {
        let (leaders, proposals, signal) = Default::default();
        Self { registry, metrics, leaders, proposals, signal, task: OnceLock::new() }
    }

    /// Starts the task that sends proposals to the controller.
    pub(crate) fn start(self: &Arc<Self>, runtime: &Handle, controller: Arc<dyn ControllerClient>) {
        let work = run(Arc::downgrade(self), Arc::clone(&self.signal), controller);
        self.task.get_or_init(|| Task::start_on(runtime, "isr-changes", work));
    }

    /// Ends the task.
    pub(crate) fn stop(&self) {
        self.task.get().inspect(|task| task.stop());
    }

    /// Wakes the task, because the broker has registered.
    pub(crate) fn wake(&self) {
        self.signal.notify_one();
    }

    /// Adds a replica that leads and has followers.
    pub(crate) fn add_leader(&self, replica: &Arc<Replica>) {
        self.leaders.add(replica.id(), replica);
    }

    /// Returns the leaders that other brokers follow.
    pub(crate) fn leaders(&self) -> Vec<Arc<Replica>> {
        self.leaders.retain(|replica| replica.view().is_leader)
    }

    /// Reports that a leader has a proposal.
    pub(crate) fn propose(&self, id: TopicPartitionId) {
        self.proposals.lock().insert(id);
        self.signal.notify_one();
    }

    /// Makes the leaders in a log directory propose to shrink the ISR if followers lag.
    pub(crate) fn check_lag(&self, dir: &Dir, now: Millis) {
        if !self.proposals.lock().is_empty() {
            // Retry the proposals that were postponed because of a stalled disk.
            self.signal.notify_one();
        }
        for replica in
            self.leaders().into_iter().filter(|replica| replica.location().dir.number == dir.number)
        {
            // A replica in a failed or hung directory proposes nothing, because the contents of its log are
            // unknown. The controller decides who is in sync instead.
            if !replica.is_offline() && replica.on_deadline(now) {
                self.propose(replica.id());
            }
        }
    }

    /// Removes and returns the proposals that are ready to be sent.
    pub(crate) fn take_proposals(&self) -> Vec<(TopicPartitionId, IsrProposal)> {
        let waiting = std::mem::take(&mut *self.proposals.lock());
        waiting.into_iter().filter_map(|id| Some((id, self.prepare_proposal(id)?))).collect()
    }

    /// Returns the next request with its proposals. `None` if there are none, or the broker is not
    /// registered.
    fn next_request(&self) -> Option<(AlterPartitionRequest, Proposals)> {
        let broker_epoch = self.registry.broker_epoch()?;
        let proposals: Proposals = self.take_proposals().into_iter().collect();
        (!proposals.is_empty())
            .then(|| (requests::alter_partition(self.registry.node, broker_epoch, &proposals), proposals))
    }

    /// Returns a leader's proposal. If the log must be synced first, starts the sync and postpones the
    /// proposal.
    fn prepare_proposal(&self, id: TopicPartitionId) -> Option<IsrProposal> {
        let replica = self.replica_or_postpone(id)?;
        let (proposal, awaited_sync) = replica
            .with(|state| Some((state.partition.pending_isr()?.clone(), state.partition.awaited_sync())))?;
        if awaited_sync.is_none_or(|end| end <= replica.location().reader.durable_end()) {
            return Some(proposal);
        }
        let pending_ack = replica.request_sync();
        let proposals = Arc::clone(&self.proposals);
        let signal = Arc::clone(&self.signal);
        spawn_job(async move {
            let is_synced = pending_ack.done().await == ErrorCode::NONE;
            proposals.lock().insert(id);
            // After a failure, the next check for lag tries again.
            if is_synced {
                signal.notify_one();
            }
        });
        None
    }

    /// Returns a replica, unless a stalled disk keeps it locked. In that case, its proposal is postponed so
    /// that it does not delay the others.
    fn replica_or_postpone(&self, id: TopicPartitionId) -> Option<Arc<Replica>> {
        let replica = self.registry.by_id(id)?;
        // The empty closure only tests whether the replica's locks can be taken.
        if replica.with_unless(DiskState::Stalled, |_| ()).is_none() {
            self.proposals.lock().insert(id);
            return None;
        }
        Some(replica)
    }

    /// Passes the controller's responses to the leaders. Logs one line for all changes, and one for all
    /// rejections.
    pub(crate) fn apply_responses(&self, responses: Vec<(TopicPartitionId, IsrProposal, IsrResponse)>) {
        let mut changed = FirstFew::default();
        let mut refused = FirstFew::default();
        for (id, proposal, answer) in responses {
            let Some(replica) = self.replica_or_postpone(id) else { continue };
            match &answer {
                // The ISR is unchanged: the leader has only reported a sync or the end of its recovery. This
                // is not logged, because it can happen for all partitions.
                IsrResponse::Decided { .. } if proposal.isr.len() == proposal.members_before => {}
                IsrResponse::Decided { isr, .. } => {
                    changed.push(format_args!("{} {isr:?}", replica.name));
                    let has_shrunk = proposal.isr.len() < proposal.members_before;
                    if has_shrunk { &self.metrics.isr_shrinks } else { &self.metrics.isr_expands }.add(1);
                }
                IsrResponse::Refused => refused.push(format_args!("{} {:?}", replica.name, proposal.isr)),
            }
            replica.on(Event::IsrAnswered { proposal, answer });
        }
        if changed.count() > 0 {
            tracing::info!("The in-sync replicas are now: {changed}");
        }
        if refused.count() > 0 {
            tracing::info!("The controller refused these in-sync replicas: {refused}");
        }
    }

    /// Processes a response. True if the next request must wait, because a proposal was refused or must be
    /// repeated.
    fn handle_response(
        &self,
        proposals: Proposals,
        response: Result<AlterPartitionResponse, ErrorCode>,
    ) -> bool {
        let response =
            response.unwrap_or_else(|error| AlterPartitionResponse::default().with_error_code(error.0));
        if response.error_code != 0 {
            tracing::debug!("AlterPartition failed: {}", ErrorCode(response.error_code));
        }
        let mut pause = false;
        let mut responses = Vec::new();
        for (id, proposal, outcome) in requests::isr_outcomes(proposals, &response) {
            pause |= outcome.needs_pause();
            match outcome {
                IsrOutcome::Answered(answer) => responses.push((id, proposal, answer)),
                IsrOutcome::Retry => {
                    self.proposals.lock().insert(id);
                }
                IsrOutcome::Dropped(error) => {
                    tracing::debug!("The ISR of {id:?} is not proposed again: {error}");
                }
            }
        }
        self.apply_responses(responses);
        pause
    }
}

/// Sends proposals until stopped. Holds no strong reference while it waits, because that would keep the log
/// directories locked.
async fn run(
    manager: Weak<AlterPartitionManager>,
    signal: Arc<Notify>,
    controller: Arc<dyn ControllerClient>,
) {
    loop {
        let Some((request, proposals)) = manager.upgrade().and_then(|it| it.next_request()) else {
            signal.notified().await;
            continue;
        };
        let response = controller.alter_partition(request).await;
        if manager.upgrade().is_some_and(|it| it.handle_response(proposals, response)) {
            tokio::time::sleep(RETRY).await;
        }
    }
}
