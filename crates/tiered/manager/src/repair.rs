//! Compares logs and the catalog with the bucket, and repairs them (docs/adr/0041 and 0090).

pub(crate) mod pending_leader;
mod resume;
pub(crate) mod scrub;
pub(crate) mod untiered;

use std::collections::HashSet;

use ottla_replica_manager::Replica;
use ottla_tiered_core::{PartitionSegments, SegmentState, repair::PartitionInventory};

use crate::{
    scan::{self, Scan},
    shared::JobContext,
};

/// Lists the objects of a partition, and reads the manifests of the segments that `catalog` shows neither as
/// uploaded nor as an accepted loss. `catalog` must be older than the listing, so that a segment that is
/// deleted in between is not mistaken for one that the catalog has lost.
async fn inventory(
    shared: &JobContext,
    replica: &Replica,
    catalog: &PartitionSegments,
) -> Result<PartitionInventory, String> {
    let listed = scan::list(&shared.bucket, &replica.name().topic, replica.id()).await?;
    let mut complete = HashSet::new();
    let mut chosen = Vec::new();
    for objects in listed.iter().filter(|objects| objects.is_complete()) {
        complete.insert(objects.id);
        let is_discarded = || catalog.get(objects.id).is_some_and(|(segment, _)| segment.is_discarded());
        // This is true for a segment that the catalog lacks (`None`), and for an unfinished upload.
        if catalog.state(objects.id) < Some(SegmentState::CopyFinished) && !is_discarded() {
            chosen.push(objects.clone());
        }
    }
    let mut scan = Scan::default();
    if !chosen.is_empty() {
        let history = shared.owner.history().await?;
        scan = scan::read(&shared.bucket, &chosen, &history).await?;
    }
    Ok(PartitionInventory { listed, scan, complete })
}
