//! The sweep, which cleans up the objects of topics that are deleted, missing from the metadata, or no longer
//! tiered.
//!
//! One task repeats two passes: `topics` handles the topics that the metadata lacks, and `untiered` the
//! partitions whose tiering was turned off. They find their work in the bucket's listing and in the
//! *catalog*, this broker's view of `__remote_log_metadata`.
//!
//! This broker's metadata image may be older than an object, so a new topic could look as if it did not
//! exist. The sweep therefore first chooses the objects, then catches up with the controller, and then checks
//! the topic again. The check is skipped only for a topic whose deletion this broker has applied itself.

mod purge;
mod topics;
mod untiered;

use std::time::Duration;

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use ottla_service::run_while;
use ottla_types::{WarnEachMinute, millis};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::{topics::MissingTopicSweep, untiered::UntieredSweep};
use crate::shared::JobContext;

/// Minimum time between two scans of the catalog.
const PAUSE: Duration = Duration::from_millis(500);

/// Time in ms until the next sweep if no objects are known to be pending.
const IDLE_MS: i64 = 10 * 60_000;

/// Maximum wait for the controller's latest metadata. After that, the sweep fails and is retried.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Sweeps whenever the image or the catalog changes, and periodically while objects are pending. Never
/// returns.
pub(crate) async fn run(shared: &JobContext) {
    let mut images = shared.image.watch();
    let mut changes = shared.metadata.changes();
    let mut failures = 0_u32;
    let failure_warning = WarnEachMinute::default();
    let mut topics = MissingTopicSweep::default();
    let mut untiered = UntieredSweep::default();
    loop {
        let both = async { topics.sweep(shared).boxed().await.and(untiered.sweep(shared).boxed().await) };
        let Some(swept) = run_while(|| shared.replicas.has_session(), both.boxed()).await else {
            // This broker's session with the controller has expired, so another broker may take over the
            // sweep, and the earlier decisions are no longer valid.
            topics = MissingTopicSweep::default();
            untiered = UntieredSweep::default();
            sleep(PAUSE).await;
            continue;
        };
        let gauge = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        shared.counts.deleted_topics.set(gauge(topics.deleted()));
        shared.counts.orphaned_topics.set(gauge(topics.orphaned() + untiered.orphaned()));
        if let Err(reason) = swept {
            if failure_warning.warns(shared.clock.ticks()) {
                warn!("Remote segments of deleted or untiered topics stay in the bucket for now: {reason}");
            }
            failures = failures.saturating_add(1);
            sleep(millis(shared.backoff_ms(failures)).max(PAUSE)).await;
            continue;
        }
        failures = 0;
        if failure_warning.resolve() {
            info!("The cleanup of remote segments of deleted or untiered topics works again");
        }
        sleep(PAUSE).await;
        tokio::select! {
            _ = images.changed() => {}
            _ = changes.changed() => {}
            () = sleep(millis(interval_ms(shared, topics.has_work() || untiered.has_work))) => {}
        }
    }
}

/// Returns the time in ms until the next sweep, if nothing changes.
fn interval_ms(shared: &JobContext, has_work: bool) -> i64 {
    if has_work { shared.replicas.config().remote.task_interval_ms } else { IDLE_MS }
}

/// Waits until the image contains all changes that were made before this call. Fails if no controller
/// confirms that.
async fn confirm_image(shared: &JobContext) -> Result<(), String> {
    let config = shared.replicas.config();
    // The first response may come from a deposed controller. Such a controller resigns within this time, so
    // the second response can be trusted.
    let resigned_ms = 2 * i64::from(config.quorum.fetch_timeout_ms.max(config.quorum.election_timeout_ms));
    for pause_ms in [0, resigned_ms] {
        sleep(millis(pause_ms)).await;
        if !timeout(CATCH_UP, shared.controller.catch_up()).await.unwrap_or(false) {
            return Err(
                "this broker cannot confirm that its metadata is current. Check the controllers. With \
                        an authorizer, allow Describe on the cluster for the brokers' principal"
                    .to_owned(),
            );
        }
    }
    Ok(())
}

/// Runs all jobs with limited concurrency, and returns the first error.
async fn run_all(shared: &JobContext, jobs: Vec<BoxFuture<'_, Result<(), String>>>) -> Result<(), String> {
    let at_once = shared.replicas.config().remote.expirers.max(1);
    let results = FutureExt::boxed(stream::iter(jobs).buffer_unordered(at_once).collect::<Vec<_>>());
    results.await.into_iter().collect()
}
