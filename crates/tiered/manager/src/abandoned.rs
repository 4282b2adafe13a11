//! Keeps an abandoned upload, one that was started but never marked as finished, until its records expire, if
//! its objects are intact.
//!
//! A restore test, which is a temporary cluster restored from the live cluster's bucket, sees only the
//! objects. To it, such an upload looks like a finished one, so it may be reading it. The upload is
//! nevertheless left unfinished in `__remote_log_metadata`, because Kafka would otherwise count its bytes
//! twice and prefer it to a longer segment.

use std::{mem, sync::Arc};

use ottla_replica_manager::Replica;
use ottla_tiered_core::{PartitionSegments, RemoteSegment};
use tracing::info;

use crate::{
    metadata::NOT_READY,
    shared::{JobContext, describe},
    verify::{VerifyError, verify},
};

/// Removes from `obsolete` the abandoned uploads that must be kept.
///
/// # Errors
/// The reason why an upload could not be checked. The segments left in `obsolete` are still safe to delete,
/// as they are if the future is dropped.
pub(crate) async fn keep_intact_uploads(
    shared: &JobContext,
    replica: &Replica,
    obsolete: &mut Vec<Arc<RemoteSegment>>,
) -> Result<(), String> {
    let log = replica.lineage();
    // Empty `obsolete` first, and put back only the segments that are known to be safe to delete.
    let planned = mem::take(obsolete).into_iter();
    let split = |all: &PartitionSegments| planned.partition(|segment| all.is_kept_if_intact(&log, segment));
    let (to_verify, others): (Vec<_>, _) =
        shared.metadata.with_segments(replica.id(), split).ok_or(NOT_READY)?;
    for segment in others {
        shared.intact_uploads.lock().remove(&segment.id);
        obsolete.push(segment);
    }
    for segment in to_verify {
        match verify(&shared.bucket, &segment).await {
            Ok(()) => {
                shared.intact_uploads.lock().insert(segment.id);
                info!("The interrupted upload of {} is intact, so it stays until expiry", describe(&segment));
            }
            Err(VerifyError::Incomplete(_)) => obsolete.push(segment),
            Err(VerifyError::Store(error)) => return Err(error.to_string()),
        }
    }
    Ok(())
}
