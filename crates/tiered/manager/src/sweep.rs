//! Deletes the remote segments of topics that are deleted, or not tiered any more.
//!
//! This broker's image may be older than a segment. Then a new topic seems deleted, or seems not tiered. So
//! the order is: choose the segments, catch up with the controller, and look at the topic again. Only a topic
//! that this broker has seen in an earlier image is deleted for certain.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use ottla_metadata::Image;
use ottla_net::blocking::{TimeSlice, block_in_place};
use ottla_tiered_core::{RemoteSegment, SegmentState};
use ottla_types::{TopicId, TopicPartitionId, WarnEachMinute, millis};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{
    expiry::{self, MAX_SEGMENTS},
    shared::{JobContext, NO_DISK},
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
struct Deletion {
    id: TopicPartitionId,
    cause: Cause,
    segments: Vec<Arc<RemoteSegment>>,
}

/// Knowledge that one sweep leaves to the next.
struct Memory {
    /// The image of the last search.
    image: Arc<Image>,
    /// Topics of the catalog that are not newer than the image. If the image lacks one, it is deleted.
    not_newer: HashSet<TopicId>,
    /// True if the last search has skipped a copy whose writes may still arrive.
    awaits_copy: bool,
}

/// Sweeps after changes of the image or of the catalog. Never returns.
pub(crate) async fn run(shared: &JobContext) {
    let mut images = shared.image.watch();
    let mut changes = shared.metadata.changes();
    let mut failures = 0_u32;
    let trouble = WarnEachMinute::default();
    let mut memory = Memory { image: shared.image.get(), not_newer: HashSet::new(), awaits_copy: false };
    loop {
        if let Err(reason) = sweep(shared, &mut memory).await {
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
            () = sleep(millis(shared.request_timeout_ms)), if memory.awaits_copy => {}
        }
    }
}

async fn sweep(shared: &JobContext, memory: &mut Memory) -> Result<(), String> {
    let (certain, doubtful): (Vec<_>, Vec<_>) = find(shared, memory)
        .into_iter()
        .partition(|one| one.cause == Cause::Deleted && memory.not_newer.contains(&one.id.topic));
    let deleted = delete_all(shared, certain).await;
    if doubtful.is_empty() {
        return deleted;
    }
    if !confirm_image(shared).await {
        return Err(
            "this broker cannot confirm that its metadata is current. Check the controllers. With an \
                    authorizer, allow Describe on the cluster for the brokers' principal"
                .to_owned(),
        );
    }
    memory.not_newer.extend(doubtful.iter().map(|one| one.id.topic));
    deleted.and(delete_all(shared, doubtful).await)
}

/// Waits until the image has all changes from before this call. False if no controller confirms that.
async fn confirm_image(shared: &JobContext) -> bool {
    let config = shared.replicas.config();
    // A replaced controller may give the first answer. That controller resigns within this time.
    let resigned_ms = 2 * i64::from(config.quorum.fetch_timeout_ms.max(config.quorum.election_timeout_ms));
    for pause_ms in [0, resigned_ms] {
        sleep(millis(pause_ms)).await;
        if !timeout(CATCH_UP, shared.controller.catch_up()).await.unwrap_or(false) {
            return false;
        }
    }
    true
}

async fn delete_all(shared: &JobContext, deletions: Vec<Deletion>) -> Result<(), String> {
    let jobs: Vec<BoxFuture<'_, Result<(), String>>> =
        deletions.into_iter().map(|one| delete(shared, one).boxed()).collect();
    let at_once = shared.replicas.config().remote.expirers.max(1);
    let results = FutureExt::boxed(stream::iter(jobs).buffer_unordered(at_once).collect::<Vec<_>>());
    results.await.into_iter().collect()
}

/// Returns the segments that this broker must delete, if its image is current. Forgets the finished
/// partitions.
fn find(shared: &JobContext, memory: &mut Memory) -> Vec<Deletion> {
    let image = shared.image.get();
    let mut deletions = Vec::new();
    let before = std::mem::replace(memory, Memory { image, not_newer: HashSet::new(), awaits_copy: false });
    let abandoned_before = shared.abandoned_before(shared.clock.wall());
    TimeSlice::begin().for_each(shared.metadata.partitions(), |id| {
        let exists = memory.image.topic_by_id(id.topic).is_some();
        if exists || before.not_newer.contains(&id.topic) || before.image.topic_by_id(id.topic).is_some() {
            memory.not_newer.insert(id.topic);
        }
        if !exists {
            shared.metadata.forget(id);
        }
        let Some(cause) = cause(shared, id) else { return };
        let first = shared.metadata.with(id, |all| {
            let settled = all.all().filter(|(segment, state)| {
                // The catalog must name the objects until no write of them can arrive any more.
                let is_open = *state == SegmentState::CopyStarted && segment.started >= abandoned_before;
                memory.awaits_copy |= is_open;
                !is_open
            });
            settled.take(MAX_SEGMENTS).map(|(segment, _)| Arc::clone(segment)).collect::<Vec<_>>()
        });
        deletions.extend(first.filter(|first| !first.is_empty()).map(|segments| Deletion {
            id,
            cause,
            segments,
        }));
    });
    deletions
}

fn cause(shared: &JobContext, id: TopicPartitionId) -> Option<Cause> {
    let image = shared.image.load();
    let node = shared.replicas.node();
    let Some(topic) = image.topic_by_id(id.topic) else {
        let (_, leader) = shared.metadata.home_of(id)?;
        return (leader == node).then_some(Cause::Deleted);
    };
    let replica = shared.replicas.by_id(id)?;
    let partition = image.partition_by_id(id.topic, id.partition)?;
    let view = replica.view();
    // A replica on a hung disk keeps its old role and settings. So the image must agree with both.
    let leads = view.is_leader && partition.leader == node && partition.leader_epoch == view.leader_epoch;
    let is_off = || shared.replicas.config().topic(image.topic_config(&topic.name)).tiering.is_none();
    (leads && replica.tiering().is_none() && is_off()).then_some(Cause::SwitchedOff)
}

async fn delete(shared: &JobContext, Deletion { id, cause: seen, segments }: Deletion) -> Result<(), String> {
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
fn drop_remote_offsets(shared: &JobContext, id: TopicPartitionId) -> bool {
    shared.replicas.by_id(id).is_some_and(|replica| {
        let view = replica.view();
        replica.expire_remote(view.leader_epoch, view.local_start)
    })
}
