//! Looks after the objects of topics that are deleted, missing, or not tiered any more.
//!
//! This broker's image may be older than an object. So the order is: choose the objects, catch up with the
//! controller, and look at the topic again. Only a deletion that this broker has applied needs no such check.

mod purge;
mod topics;
mod untiered;

use std::time::Duration;

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use ottla_service::run_while;
use ottla_types::{WarnEachMinute, millis};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::{topics::Topics, untiered::Untiered};
use crate::shared::JobContext;

/// Shortest time between two searches of the catalog.
const PAUSE: Duration = Duration::from_millis(500);

/// Time in ms after which the sweep looks again, if no objects are known to wait.
const IDLE_MS: i64 = 10 * 60_000;

/// Longest wait for the controller's newest metadata. Then the sweep fails, and is tried again.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Sweeps after changes of the image or of the catalog, and while objects wait. Never returns.
pub(crate) async fn run(shared: &JobContext) {
    let mut images = shared.image.watch();
    let mut changes = shared.metadata.changes();
    let mut failures = 0_u32;
    let trouble = WarnEachMinute::default();
    let mut topics = Topics::default();
    let mut untiered = Untiered::default();
    loop {
        let both = async { topics.sweep(shared).boxed().await.and(untiered.sweep(shared).boxed().await) };
        let Some(swept) = run_while(|| shared.replicas.has_session(), both.boxed()).await else {
            // Another broker may sweep meanwhile, so the last decisions are void.
            topics = Topics::default();
            untiered = Untiered::default();
            sleep(PAUSE).await;
            continue;
        };
        let gauge = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        shared.counts.deleted_topics.set(gauge(topics.deleted()));
        shared.counts.orphaned_topics.set(gauge(topics.orphaned() + untiered.orphaned()));
        if let Err(reason) = swept {
            if trouble.warns(shared.clock.ticks()) {
                warn!("Remote segments of deleted or untiered topics stay in the bucket for now: {reason}");
            }
            failures = failures.saturating_add(1);
            sleep(millis(shared.backoff_ms(failures)).max(PAUSE)).await;
            continue;
        }
        failures = 0;
        if trouble.ends() {
            info!("Remote segments of deleted or untiered topics are deleted again");
        }
        sleep(PAUSE).await;
        tokio::select! {
            _ = images.changed() => {}
            _ = changes.changed() => {}
            () = sleep(millis(interval_ms(shared, topics.has_work() || untiered.has_work))) => {}
        }
    }
}

/// Returns the time in ms until the next look, if nothing changes.
fn interval_ms(shared: &JobContext, has_work: bool) -> i64 {
    if has_work { shared.replicas.config().remote.task_interval_ms } else { IDLE_MS }
}

/// Waits until the image has all changes from before this call. Fails if no controller confirms that.
async fn confirm_image(shared: &JobContext) -> Result<(), String> {
    let config = shared.replicas.config();
    // A replaced controller may give the first answer. That controller resigns within this time.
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

/// Runs all jobs, some at a time. Returns the first error.
async fn run_all(shared: &JobContext, jobs: Vec<BoxFuture<'_, Result<(), String>>>) -> Result<(), String> {
    let at_once = shared.replicas.config().remote.expirers.max(1);
    let results = FutureExt::boxed(stream::iter(jobs).buffer_unordered(at_once).collect::<Vec<_>>());
    results.await.into_iter().collect()
}
