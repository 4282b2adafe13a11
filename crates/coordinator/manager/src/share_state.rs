//! Runs the share coordinators on `__share_group_state`, and prunes their logs.

use std::sync::Arc;

use futures::FutureExt;
use ottla_config::{StateCreator, StateKind};
use ottla_metadata::Image;
use ottla_metrics::{Counter, RecentTimes};
use ottla_service::spawn_job_on;
use ottla_share_state::state::{Command, Prune, Record, ShareStateRequest, ShareStates, StateConfig};
use ottla_types::{ApiError, Offset, SHARE_STATE_TOPIC};
use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::{Coordinators, HostedCoordinator, PendingResponse, driver::Driver};

/// The dependencies that all share coordinators of this broker share.
pub struct ShareStateDependencies {
    config: StateConfig,
    /// Only one log is pruned at a time, so that the fsyncs occupy at most one thread.
    pruning: Semaphore,
}

impl ShareStateDependencies {
    /// Returns the dependencies with these settings.
    #[must_use]
    pub fn new(config: StateConfig) -> Self {
        Self { config, pruning: Semaphore::new(1) }
    }
}

/// Counters of the share coordinators.
#[derive(Debug, Default)]
pub struct ShareStateMetrics {
    /// Writes of state, one for each share partition of a request.
    pub writes: Counter,
    /// The latencies of these writes.
    pub write_times: RecentTimes,
}

impl HostedCoordinator for ShareStates {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;
    const KIND: StateKind = StateKind::Groups;
    type Dependencies = ShareStateDependencies;
    type Metrics = ShareStateMetrics;

    fn count(_: &ShareStateMetrics, _: &[Record], _: bool) {}

    fn new(dependencies: &ShareStateDependencies, image: &Arc<Image>) -> Self {
        Self::new(dependencies.config, image.clone())
    }

    fn before_load(&mut self, offset: Offset) {
        self.set_next_offset(offset);
    }

    fn on_change(before: &Image, image: &Arc<Image>) -> Option<Command> {
        Command::on_change(before, image)
    }

    fn start_work(_: &ShareStateDependencies, shard: &Arc<Driver<Self>>, work: Prune) {
        spawn_job_on(&shard.shared.runtime, prune(shard.clone(), work.before));
    }
}

/// Deletes the records of a shard's log before an offset. If that fails, the next pruning deletes them.
async fn prune(shard: Arc<Driver<ShareStates>>, before: Offset) {
    let shared = shard.shared.clone();
    let _permit = shared.dependencies.pruning.acquire().await;
    let delete = move || {
        let log = &shard.shared.log;
        let partition = shard.partition;
        let is_done = log.bounds(partition).is_ok_and(|bounds| bounds.start >= before);
        if is_done || shard.with_shard(|shard| shard.is_closed()) {
            return;
        }
        if let Err(error) = log.delete_before(partition, before) {
            let error = error.name();
            tracing::warn!(
                partition,
                error,
                "{SHARE_STATE_TOPIC} could not be pruned; pruning will be retried after a later write"
            );
        }
    };
    // Fails if the runtime is shutting down.
    let _ = spawn_blocking(delete).await;
}

impl Coordinators<ShareStates> {
    /// Submits a request to the shard of its share partition, and updates the metrics for writes.
    #[must_use]
    pub fn ask<Q: ShareStateRequest>(&self, request: Q) -> PendingResponse<Result<Q::Value, ApiError>> {
        let key = request.key().to_string();
        if !Q::IS_WRITE {
            let group = request.key().group.clone();
            return self.submit_for(Some(&StateCreator::ShareGroup(&group)), &key, request);
        }
        let shared = self.shared.clone();
        let started = self.shared.clock.monotonic();
        let count = move || {
            shared.metrics.writes.add(1);
            shared.metrics.write_times.add(shared.clock.monotonic().saturating_sub(started));
        };
        match self.submit(&key, request) {
            PendingResponse::Now(Err(error)) => PendingResponse::Now(Err(error)),
            PendingResponse::Now(outcome) => {
                count();
                PendingResponse::Now(outcome)
            }
            PendingResponse::Later(outcome) => {
                PendingResponse::Later(outcome.inspect(move |_| count()).boxed())
            }
        }
    }
}
