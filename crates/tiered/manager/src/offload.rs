//! Verifies remote segments in the object store that this broker is configured with, before a replica
//! offloads them, which means that it deletes its local copies.
//!
//! The catalog alone is not enough, because it only says that the leader has written the objects somewhere.
//! This broker may be using a different store, or a restored cluster may have taken over the bucket.

use std::{collections::HashMap, mem, sync::Arc};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use ottla_tiered_core::RemoteSegment;
use ottla_types::{Millis, TopicPartitionId, WarnEachMinute, millis};
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::{
    shared::{JobContext, offloads::VALID_MS},
    verify::verify,
};

/// Number of partitions that are checked at a time. Others wait.
const PARALLEL_CHECKS: usize = 16;

/// Verifies the segments that replicas want to offload, and then triggers retention again. Never returns.
pub(crate) async fn run(shared: &JobContext) {
    let offloads = &shared.offloads;
    let failure_warning = WarnEachMinute::default();
    // The monotonic time of each partition's last failure.
    let mut failed = HashMap::<TopicPartitionId, Millis>::new();
    loop {
        // The timeout lets old failures and verifications expire even if no request arrives.
        let _ = timeout(millis(VALID_MS), offloads.has_work.notified()).await;
        let requested = mem::take(&mut *offloads.requested.lock());
        let checks: Vec<BoxFuture<'_, _>> = requested
            .into_iter()
            .map(|(id, segments)| async move { (id, verify_all(shared, &segments).await) }.boxed())
            .collect();
        let results =
            FutureExt::boxed(stream::iter(checks).buffer_unordered(PARALLEL_CHECKS).collect::<Vec<_>>())
                .await;
        let now = shared.clock.ticks();
        let have_all_failed = !results.is_empty() && results.iter().all(|(_, result)| result.is_err());
        for (id, result) in results {
            failed.remove(&id);
            let (Err(reason), Some(replica)) = (result, shared.replicas.by_id(id)) else { continue };
            failed.insert(id, now);
            if failure_warning.warns(now) {
                warn!("{} keeps its uploaded segments on this broker's disk: {reason}", replica.name());
            }
        }
        // A replica that is still waiting repeats its request at each retention check, so older failures can
        // be forgotten.
        let request_interval_ms =
            shared.replicas.config().dirs.log_retention_check_interval_ms.saturating_add(VALID_MS);
        failed.retain(|_, at| now.since(*at) < request_interval_ms);
        shared.counts.unverified_partitions.set(failed.len() as i64);
        offloads.verified.lock().retain(|_, at| now.since(*at) < VALID_MS);
        if have_all_failed {
            // The backoff does not grow, because one lost object must not delay the other partitions.
            sleep(millis(shared.backoff_ms(1))).await;
        }
    }
}

/// Verifies segments up to the first failure. Ownership is confirmed afterwards, so that any restore that
/// takes over the bucket finds these segments.
async fn verify_all(shared: &JobContext, segments: &[Arc<RemoteSegment>]) -> Result<(), String> {
    let mut intact = Vec::new();
    let mut result = Ok(());
    for segment in segments {
        result = verify(&shared.bucket, segment).await.map_err(|error| error.to_string());
        if result.is_err() {
            break;
        }
        intact.push(segment.id);
    }
    if !intact.is_empty() {
        shared.owner.confirm().await?;
        let now = shared.clock.ticks();
        shared.offloads.verified.lock().extend(intact.into_iter().map(|id| (id, now)));
        shared.replicas.check_retention_soon();
    }
    result
}
