//! `ottla remote claim`: makes the running cluster the owner of the bucket (docs/bucket-owner.md).
//!
//! Only one cluster may change a tiered storage bucket. That owner is named by *claims*, objects in the
//! bucket that are numbered by their *generation*, of which the highest counts. Brokers check the claims
//! before they upload or delete, so writing the next claim fences the previous owner. The owner's brokers
//! also rewrite *heartbeat* objects regularly, which show that it is still running.
//!
//! An operator runs this command to take a bucket over from a cluster that has stopped, or to let the owner
//! delete objects again after it has suspended deletions because its metadata was rolled back.

use ottla_bucket::Bucket;
use ottla_tiered_core::owner::{ClusterIdentity, is_restore_test};
use ottla_tiered_manager::owner::Takeover;

/// Claims the bucket and returns the text to print. A cluster that already owns the bucket also gets a new
/// generation, which resumes its deletions if they were suspended.
pub(super) async fn run(bucket: &Bucket, identity: ClusterIdentity) -> Result<String, String> {
    // A restore test is a temporary cluster that only reads the bucket, while the real owner may keep
    // running.
    if is_restore_test(&identity.cluster_id) {
        return Err("a restore test cannot own a bucket. Restore again without --test".to_owned());
    }
    let takeover = Takeover::begin(bucket).await?;
    // If this cluster is not the owner yet, watch the owner's heartbeats to make sure that it has stopped.
    if takeover.claims().generation_of(&identity).is_err() {
        takeover.refuse_live_owner(bucket, takeover.silence()).await?;
    }
    // The new claim records which earlier generation's logs this cluster continues, so that restores and
    // repairs can ignore the segments of clusters whose logs have diverged from them.
    let parent = takeover.claims().continued_by(&identity);
    let generation = takeover.fence(bucket, identity.clone(), parent).await?;
    Ok(format!("{bucket} now belongs to {identity}, in generation {generation}.\n"))
}
