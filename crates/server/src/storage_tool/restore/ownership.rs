//! Takes over the ownership of the bucket from the lost cluster (docs/adr/0039).

use std::time::Duration;

use ottla_backup::restore::Plan;
use ottla_bucket::Bucket;
use ottla_tiered_core::owner::ClusterIdentity;
use ottla_tiered_manager::owner::Takeover;
use ottla_types::TopicId;
use tokio::runtime::Runtime;

use crate::cli::RestoreArgs;

/// Checks that the old owner is not running, reads the plan, and claims the bucket for the new `incarnation`.
/// The claim comes last, so that a rejected plan does not fence the old cluster.
pub(super) fn take(
    runtime: &Runtime,
    bucket: &Bucket,
    args: &RestoreArgs,
    incarnation: TopicId,
    read_plan: &dyn Fn() -> Result<Plan, String>,
) -> Result<Plan, String> {
    let takeover = runtime.block_on(Takeover::begin(bucket))?;
    super::with_bar("Watching the old cluster's heartbeats", |_| {
        runtime.block_on(takeover.refuse_live_owner(bucket, takeover.silence()))
    })?;
    let plan = read_plan()?;
    if !args.kafka_is_stopped && plan.last_unowned_copy().is_some_and(|at| takeover.was_silent_at(at)) {
        return Err(format!(
            "Kafka has copied segments to {bucket} after Ottla's last heartbeat, and may still run. Stop its \
             brokers, and add --kafka-is-stopped. To try a restore beside them, add --test"
        ));
    }
    // Read the heartbeats once more, because the old owner may have come back while the plan was read.
    runtime.block_on(takeover.refuse_live_owner(bucket, Duration::ZERO))?;
    let identity = ClusterIdentity { cluster_id: plan.cluster_id().to_owned(), incarnation };
    runtime.block_on(takeover.fence(bucket, identity, takeover.claims().source(args.from)))?;
    // A broker finishes no upload without a recent heartbeat, so the plan is still complete unless an old
    // broker has come back in the meantime.
    if runtime.block_on(takeover.live_broker(bucket))?.is_none() {
        return Ok(plan);
    }
    drop(plan);
    read_plan()
}
