//! Deletes the remote segments of topics that are deleted, or not tiered any more.
//!
//! This broker's image may be older than a segment. Then a new topic seems deleted, or seems not tiered. So
//! the order is: choose the segments, catch up with the controller, and look at the topic again.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use ottla_net::blocking::block_in_place;
use ottla_remote::{RemoteSegment, SegmentState};
use ottla_types::TopicPartitionId;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{
    expiry::{self, MAX_SEGMENTS},
    shared::{NO_DISK, Shared, duration},
    trouble::Trouble,
};

/// Shortest time between two searches of the catalog.
const PAUSE: Duration = Duration::from_millis(500);

/// Longest wait for the controller's newest metadata. Then the sweep fails, and is tried again.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Reason why this broker deletes all segments of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The topic is deleted, and this broker leads the partition with its facts.
    Deleted,
    /// The topic is not tiered, and this broker leads the partition.
    SwitchedOff,
}

/// Segments of one partition, at least one.
struct Doomed {
    id: TopicPartitionId,
    cause: Cause,
    segments: Vec<Arc<RemoteSegment>>,
}

/// Sweeps after changes of the image or of the catalog. Never returns.
pub(crate) async fn run(shared: &Shared) {
    let (mut images, mut changes) = (shared.image.watch(), shared.metadata.changes());
    let (mut failures, mut trouble) = (0_u32, Trouble::default());
    loop {
        if let Err(reason) = sweep(shared).await {
            if trouble.warns(shared.clock.ticks()) {
                warn!("Remote segments of deleted or untiered topics stay in the bucket for now: {reason}");
            }
            failures = failures.saturating_add(1);
            sleep(duration(shared.backoff_ms(failures)).max(PAUSE)).await;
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
        }
    }
}

async fn sweep(shared: &Shared) -> Result<(), String> {
    let doomed = find(shared);
    if doomed.is_empty() {
        return Ok(());
    }
    if !timeout(CATCH_UP, shared.controller.catch_up()).await.unwrap_or(false) {
        return Err(
            "this broker cannot confirm that its metadata is current. Check the controllers. With an \
                    authorizer, allow Describe on the cluster for the brokers' principal"
                .to_owned(),
        );
    }
    let jobs: Vec<BoxFuture<'_, Result<(), String>>> =
        doomed.into_iter().map(|one| delete(shared, one).boxed()).collect();
    let at_once = shared.replicas.config().remote.expirers.max(1);
    let results = FutureExt::boxed(stream::iter(jobs).buffer_unordered(at_once).collect::<Vec<_>>());
    results.await.into_iter().collect()
}

/// Returns the segments that this broker must delete, if its image is current. Forgets the finished
/// partitions.
fn find(shared: &Shared) -> Vec<Doomed> {
    let (image, mut doomed) = (shared.image.get(), Vec::new());
    for id in shared.metadata.partitions() {
        if image.topic_by_id(id.topic).is_none() {
            shared.metadata.forget(id);
        }
        let Some(cause) = cause(shared, id) else { continue };
        let first = shared.metadata.with(id, |all| {
            all.all().take(MAX_SEGMENTS).map(|(segment, _)| Arc::clone(segment)).collect::<Vec<_>>()
        });
        doomed.extend(first.filter(|first| !first.is_empty()).map(|segments| Doomed { id, cause, segments }));
    }
    doomed
}

fn cause(shared: &Shared, id: TopicPartitionId) -> Option<Cause> {
    if shared.image.load().topic_by_id(id.topic).is_none() {
        let (_, leader) = shared.metadata.home_of(id)?;
        return (leader == shared.replicas.node()).then_some(Cause::Deleted);
    }
    let replica = shared.replicas.by_id(id)?;
    (replica.view().is_leader && replica.tiering().is_none()).then_some(Cause::SwitchedOff)
}

async fn delete(shared: &Shared, Doomed { id, cause: seen, segments }: Doomed) -> Result<(), String> {
    let is_wanted = || cause(shared, id) == Some(seen);
    if seen == Cause::SwitchedOff && is_wanted() && !block_in_place(|| drop_remote_offsets(shared, id)) {
        return Err(NO_DISK.to_owned());
    }
    if !is_wanted() {
        return Ok(());
    }
    let why = match seen {
        Cause::Deleted => "its topic is deleted",
        Cause::SwitchedOff => {
            // Tiering may be switched on again while these records are on their way.
            shared.metadata.anticipate(&expiry::changes(shared, &segments, SegmentState::DeleteStarted));
            "its topic is not tiered any more"
        }
    };
    let deleted = expiry::delete(shared, &segments, why, &is_wanted).await;
    deleted.inspect_err(|_| shared.counts.of(&segments[0].topic).delete_errors.add(1))
}

/// Moves the log start to the local log, and syncs it. False if that fails.
fn drop_remote_offsets(shared: &Shared, id: TopicPartitionId) -> bool {
    shared.replicas.by_id(id).is_some_and(|replica| {
        let view = replica.view();
        replica.expire_remote(view.leader_epoch, view.local_start)
    })
}
