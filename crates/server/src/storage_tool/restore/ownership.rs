//! Takes the bucket from the lost cluster (docs/adr/0039).

use std::time::Duration;

use ottla_backup::restore::Plan;
use ottla_bucket::Bucket;
use ottla_tiered_core::owner::Identity;
use ottla_tiered_manager::owner::Takeover;
use ottla_types::TopicId;
use tokio::runtime::Runtime;

use crate::cli::RestoreArgs;

/// The error that asks for `--unknown-groups`.
const UNKNOWN_GROUPS: &str = "the bucket has records that may be newer than its list of groups. A group that \
    began in between could skip them, so nothing was restored. Choose where groups without a position begin:\n  \
    --unknown-groups earliest   at the log starts. So do new groups, for offsets.retention.minutes\n  \
    --unknown-groups reset      by their reset policy. With latest, they skip the restored records";

/// Refuses a live owner, reads the plan, and claims the bucket for the new `incarnation`. A plan that is
/// refused fences no cluster.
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
             brokers, and add --kafka-is-stopped. To try a restore beside them, add --drill"
        ));
    }
    runtime.block_on(takeover.refuse_live_owner(bucket, Duration::ZERO))?;
    if plan.needs_choice_for_unknown_groups() {
        return Err(UNKNOWN_GROUPS.to_owned());
    }
    let identity = Identity { cluster_id: plan.cluster_id().to_owned(), incarnation };
    runtime.block_on(takeover.fence(bucket, identity, takeover.claims().source(args.from)))?;
    // A broker finishes no copy without a recent heartbeat. So the plan is complete unless one has returned.
    if runtime.block_on(takeover.live_broker(bucket))?.is_none() {
        return Ok(plan);
    }
    drop(plan);
    read_plan()
}
