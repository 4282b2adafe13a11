//! Keeps an abandoned copy until its records expire, if its objects are whole.
//!
//! A drill cannot tell such a copy from a finished one, so it may depend on it. The copy stays unfinished in
//! the catalog. Kafka would count its bytes twice, and would prefer it to a longer segment.

use std::{mem, sync::Arc};

use ottla_replica_manager::Replica;
use ottla_tiered_core::{RemoteSegment, Segments};
use tracing::info;

use crate::{
    metadata::NOT_READY,
    shared::{JobContext, describe},
    verify::{VerifyError, verify},
};

/// Removes the copies from `obsolete` that must stay.
///
/// # Errors
/// The reason why a copy was not checked. The remaining segments may be deleted all the same, also if the
/// future is dropped.
pub(crate) async fn spare_whole(
    shared: &JobContext,
    replica: &Replica,
    obsolete: &mut Vec<Arc<RemoteSegment>>,
) -> Result<(), String> {
    let log = replica.lineage();
    let planned = mem::take(obsolete).into_iter();
    let split = |all: &Segments| planned.partition(|segment| all.stays_if_whole(&log, segment));
    let (doubtful, others): (Vec<_>, _) = shared.metadata.with(replica.id(), split).ok_or(NOT_READY)?;
    for segment in others {
        shared.whole_copies.lock().remove(&segment.id);
        obsolete.push(segment);
    }
    for segment in doubtful {
        match verify(&shared.bucket, &segment).await {
            Ok(()) => {
                shared.whole_copies.lock().insert(segment.id);
                info!("The interrupted copy of {} is whole. It stays until it expires", describe(&segment));
            }
            Err(VerifyError::NotWhole(_)) => obsolete.push(segment),
            Err(VerifyError::Store(error)) => return Err(error.to_string()),
        }
    }
    Ok(())
}
