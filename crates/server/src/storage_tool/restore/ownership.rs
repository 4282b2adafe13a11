//! The step of `ottla storage restore` that takes the bucket over from the lost cluster (docs/adr/0039).
//!
//! A restored cluster has the same topic ids as the old one, so if both ran, each would delete objects that
//! the other needs. Only one cluster, the *owner*, may therefore change a bucket. It is named by the newest
//! *claim*, an object that brokers check before they upload or delete. The owner's brokers also rewrite
//! *heartbeat* objects regularly, which show that they are running.
//!
//! 1. Watch the heartbeats, and fail if one changes.
//! 2. Read the *plan*, which lists everything that can be restored.
//! 3. Check the heartbeats again, and write a new claim, which fences the old cluster.
//! 4. If an old broker has come back just before the claim, read the plan again, because that broker may have
//!    uploaded more segments.

use std::time::Duration;

use ottla_backup::restore::Plan;
use ottla_bucket::Bucket;
use ottla_tiered_core::owner::ClusterIdentity;
use ottla_tiered_manager::owner::Takeover;
use ottla_types::TopicId;
use tokio::runtime::Runtime;

use crate::cli::RestoreArgs;

/// Takes the steps above and returns the plan. The claim is written after the plan is read, so that a
/// rejected plan does not fence the old cluster.
///
/// `incarnation` will be the topic id of the new cluster's `__remote_log_metadata`. The claim needs it to
/// tell the two clusters apart, because they have the same cluster id.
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
    // Apache Kafka writes no heartbeats and ignores claims. Its uploads name no owner, so such an upload
    // after the last heartbeat suggests that the cluster went back to Kafka, which may still be running.
    if !args.kafka_is_stopped && plan.last_unowned_copy().is_some_and(|at| takeover.was_silent_at(at)) {
        return Err(format!(
            "Kafka has copied segments to {bucket} after Ottla's last heartbeat, and may still run. Stop its \
             brokers, and add --kafka-is-stopped. To try a restore beside them, add --test"
        ));
    }
    // Read the heartbeats once more, because the old owner may have come back while the plan was read.
    runtime.block_on(takeover.refuse_live_owner(bucket, Duration::ZERO))?;
    let identity = ClusterIdentity { cluster_id: plan.cluster_id().to_owned(), incarnation };
    runtime.block_on(takeover.fence(bucket, identity, takeover.claims().source_generation(args.from)))?;
    // A broker finishes an upload only if it has recently written a heartbeat. If the heartbeats are still
    // unchanged, no segment can therefore have been added since the plan was read.
    if runtime.block_on(takeover.live_broker(bucket))?.is_none() {
        return Ok(plan);
    }
    drop(plan);
    read_plan()
}
