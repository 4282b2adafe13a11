//! Finds records that this cluster lost while it owned a topic, and that the source still has.
//!
//! Leader epochs do not show such a hole, so a failback would keep it. The source may also have the same gap.
//! Only a fetch can tell.

use std::ops::Range;

use ottla_replica_core::CopiedLog;
use ottla_types::Offset;

use super::{BatchAt, Terms};
use crate::{EPOCH_GAP, Problem};

/// Offsets without a local batch.
#[derive(Clone, Debug)]
pub(super) struct Gap {
    pub(super) offsets: Range<Offset>,
    /// The problem that stands if the source has a batch there.
    pub(super) problem: Problem,
}

/// Returns the gaps to look up within the `shared` offsets of the source. The lowest one is the last.
pub(super) fn find(
    terms: &Terms,
    local: &CopiedLog,
    shared: &Range<Offset>,
    batch_at: &BatchAt<'_>,
) -> Result<Vec<Gap>, Problem> {
    // A copy cuts its own holes. Once it has a batch of so high an epoch, the older holes have been checked.
    let epoch = local.last_epoch();
    let copy_epoch = terms.start_epoch.map(|start| start.saturating_add(EPOCH_GAP));
    let Some(copy_epoch) = copy_epoch.filter(|first| epoch < *first) else { return Ok(Vec::new()) };
    // A hole below both starts still counts, because its end is unknown.
    let mut holes: Vec<_> = local.holes.before(copy_epoch).collect();
    holes.retain(|hole| *hole < shared.end && !terms.may_skip(hole + 1));
    holes.sort_unstable();
    let mut gaps = Vec::new();
    for hole in holes.into_iter().rev() {
        let first = hole.max(shared.start);
        let next = if hole < local.start {
            local.start
        } else {
            // Without a local batch, the hole is in the bucket. Nothing shows that it was filled.
            batch_at(hole)?.map_or(first + 1, |it| it.base_offset)
        };
        let offsets = first..next.min(shared.end);
        if !offsets.is_empty() {
            gaps.push(Gap { offsets, problem: Problem::Hole { fork: hole, end: local.end, epoch } });
        }
    }
    Ok(gaps)
}
