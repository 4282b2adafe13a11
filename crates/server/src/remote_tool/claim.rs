//! `ottla remote claim`: makes the running cluster the owner of the bucket (docs/bucket-owner.md).
//!
//! Ownership is recorded in the bucket as a sequence of claims, whose numbers are called *generations*.

use ottla_bucket::Bucket;
use ottla_tiered_core::owner::{ClusterIdentity, is_restore_test};
use ottla_tiered_manager::owner::Takeover;

/// Claims the bucket and returns the text to print. A cluster that already owns the bucket also gets a new
/// generation, which resumes its deletions if they were suspended.
pub(super) async fn run(bucket: &Bucket, identity: ClusterIdentity) -> Result<String, String> {
    if is_restore_test(&identity.cluster_id) {
        return Err("a restore test cannot own a bucket. Restore again without --test".to_owned());
    }
    let takeover = Takeover::begin(bucket).await?;
    // If this cluster is not the owner yet, watch the owner's heartbeats to make sure that it has stopped.
    if takeover.claims().generation_of(&identity).is_err() {
        takeover.refuse_live_owner(bucket, takeover.silence()).await?;
    }
    let parent = takeover.claims().continued_by(&identity);
    let generation = takeover.fence(bucket, identity.clone(), parent).await?;
    Ok(format!("{bucket} now belongs to {identity}, in generation {generation}.\n"))
}
