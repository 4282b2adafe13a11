//! Handles topics that have objects in the bucket, but are missing from the metadata.
//!
//! The objects are *purged* (deleted) only if there is evidence that the topic was deleted, and only after a
//! grace period in which an operator can undelete it. Without evidence, the topic is *orphaned* and waits for
//! an operator. The progress of a deletion is recorded in small objects called [`notices`]: `Deleted` begins
//! the grace period, and `Purged` precedes the purge.
//!
//! One broker is responsible for each topic: the leader of the `__remote_log_metadata` partition to which the
//! topic's partition 0 maps. Each of its periodic *sweeps* takes these steps:
//!
//! 1. Collect candidates from the bucket's listing and from the *catalog*, the segments recorded in
//!    `__remote_log_metadata`. This is skipped if the [`ListingTrigger`] is unchanged and no listing is due.
//! 2. Read the notices of each candidate, and let `Notices::next_action` decide.
//! 3. Carry out the action. Unless this broker has applied the topic's deletion itself, it first catches up
//!    with the controller, because the topic may just be newer than its metadata image.

use std::collections::BTreeMap;

use ottla_bucket::BucketError;
use ottla_net::blocking::TimeSlice;
use ottla_tiered_core::{
    PartitionSegments, metadata_partition,
    sweep::{NoticeKind, Presence, TopicCleanupAction},
};
use ottla_types::{Millis, NodeId, REMOTE_METADATA_TOPIC, TopicId, TopicPartitionId};
use tracing::{info, warn};

use super::{confirm_image, interval_ms, purge::purge};
use crate::{notices, scan, shared::JobContext};

/// Maximum number of steps for one topic in one sweep: writing two notices, and the purge.
const MAX_STEPS: usize = 3;

/// The state whose change triggers a new listing of the bucket.
#[derive(Default, PartialEq, Eq)]
struct ListingTrigger {
    /// Number of topic deletions that the image has applied.
    removals: u64,
    /// Leaders of the catalog's partitions.
    leaders: Vec<NodeId>,
    /// Number of segments of each topic that the image lacks.
    missing: BTreeMap<TopicId, usize>,
}

/// State that is carried from one sweep to the next.
#[derive(Default)]
pub(super) struct MissingTopicSweep {
    trigger: ListingTrigger,
    /// Monotonic time at which the bucket is listed again even if `trigger` has not changed.
    next_listing: Millis,
    /// The last decision about each topic that is not in use.
    decided: BTreeMap<TopicId, (Presence, TopicCleanupAction)>,
}

impl MissingTopicSweep {
    /// Returns the number of topics in their grace period.
    pub(super) fn deleted(&self) -> usize {
        self.decided.values().filter(|(_, action)| matches!(action, TopicCleanupAction::Wait(_))).count()
    }

    /// Returns the number of topics that are missing without evidence of a deletion.
    pub(super) fn orphaned(&self) -> usize {
        self.decided.values().filter(|(_, action)| *action == TopicCleanupAction::Orphaned).count()
    }

    /// True if objects are waiting for their grace period to end, or for an operator.
    pub(super) fn has_work(&self) -> bool {
        !self.decided.is_empty()
    }

    /// Takes the next steps if something has changed or the next listing is due. An error message includes
    /// the remedy.
    pub(super) async fn sweep(&mut self, shared: &JobContext) -> Result<(), String> {
        let trigger = listing_trigger(shared);
        if !trigger.leaders.contains(&shared.replicas.node()) {
            *self = Self::default();
            return Ok(());
        }
        if trigger == self.trigger && shared.clock.ticks() < self.next_listing {
            return Ok(());
        }
        let mut listed = notices::list(&shared.bucket).await?;
        for id in trigger.missing.keys() {
            listed.entry(*id).or_default();
        }
        if trigger.removals > 0 {
            add_late_uploads(shared, &mut listed).await?;
        }
        // Of the topics that this broker is responsible for, keep those that are missing from the metadata,
        // and those that exist but still have a notice of their deletion.
        listed.retain(|id, kinds| {
            let has_deletion_notice = kinds.iter().any(|kind| *kind != NoticeKind::Undeleted);
            is_responsible(shared, *id) && (has_deletion_notice || presence(shared, *id) != Presence::Exists)
        });
        self.decided.retain(|id, _| listed.contains_key(id));
        listed.retain(|id, kinds| !self.is_unchanged(shared, *id, kinds));
        self.advance_all(shared, listed.into_keys().collect()).await?;
        self.trigger = trigger;
        self.next_listing = shared.clock.ticks().plus(interval_ms(shared, self.has_work()));
        Ok(())
    }

    /// True if the last decision about a topic is still valid, so that its notices need not be read again.
    fn is_unchanged(&self, shared: &JobContext, id: TopicId, kinds: &[NoticeKind]) -> bool {
        let Some((seen, action)) = self.decided.get(&id) else { return false };
        action.still_holds(kinds, shared.grace()) && *seen == presence(shared, id)
    }

    /// Advances the topics whose deletion is certain, and then the others. A failure for one topic does not
    /// block the others.
    async fn advance_all(&mut self, shared: &JobContext, ids: Vec<TopicId>) -> Result<(), String> {
        let mut result = Ok(());
        let mut unconfirmed = Vec::new();
        for id in ids {
            // First try without confirming the image, which is slow and which an applied deletion does not
            // need.
            match self.advance(shared, id, false).await {
                Ok(true) => {}
                Ok(false) => unconfirmed.push(id),
                Err(reason) => result = Err(reason),
            }
        }
        if !unconfirmed.is_empty() {
            confirm_image(shared).await?;
        }
        for id in unconfirmed {
            // The image is now confirmed to be current.
            result = result.and(self.advance(shared, id, true).await.map(drop));
        }
        result
    }

    /// Takes the steps that are due for a topic. Returns false if they require an image that is confirmed to
    /// be current, and `is_current` is false.
    async fn advance(&mut self, shared: &JobContext, id: TopicId, is_current: bool) -> Result<bool, String> {
        for _ in 0..MAX_STEPS {
            let notices = notices::read(&shared.bucket, id).await?;
            let presence = presence(shared, id);
            let action = notices.next_action(presence, shared.grace());
            let is_new = self.decided.get(&id) != Some(&(presence, action));
            if is_new && !is_current && notices.applied_deletion(presence).is_none() {
                return Ok(false);
            }
            self.decided.insert(id, (presence, action));
            if is_new {
                report(shared, id, action);
            }
            perform(shared, id, action).await?;
            // After writing a notice, read all notices again, because an undelete may have run concurrently.
            if !matches!(action, TopicCleanupAction::Write(..)) {
                break;
            }
        }
        Ok(true)
    }
}

/// Adds to `listed` the deleted topics that have segment objects again, because an upload completed after the
/// purge.
async fn add_late_uploads(shared: &JobContext, listed: &mut notices::Listing) -> Result<(), BucketError> {
    let bucket = &shared.bucket;
    for (topic, name) in notices::tiered_topics(bucket).await? {
        let is_removed = matches!(presence(shared, topic), Presence::Removed(_));
        if !is_removed || listed.contains_key(&topic) || !is_responsible(shared, topic) {
            continue;
        }
        // A directory alone proves nothing, because some stores list empty directories, and a purge leaves
        // objects that others have put there.
        for partition in scan::partitions(bucket, &name, topic).await? {
            if !scan::list(bucket, &name, TopicPartitionId { topic, partition }).await?.is_empty() {
                listed.entry(topic).or_default();
                break;
            }
        }
    }
    Ok(())
}

async fn perform(shared: &JobContext, id: TopicId, action: TopicCleanupAction) -> Result<(), String> {
    match action {
        TopicCleanupAction::Keep | TopicCleanupAction::Orphaned | TopicCleanupAction::Wait(_) => Ok(()),
        TopicCleanupAction::RemoveNotices => {
            shared.owner.confirm().await?;
            notices::remove(&shared.bucket, id, &[NoticeKind::Purged, NoticeKind::Deleted]).await
        }
        TopicCleanupAction::Write(kind, epoch) => {
            shared.owner.confirm_deletions().await?;
            notices::write(&shared.bucket, id, kind, epoch).await
        }
        TopicCleanupAction::Purge => purge(shared, id).await,
    }
}

fn report(shared: &JobContext, id: TopicId, action: TopicCleanupAction) {
    match action {
        TopicCleanupAction::Orphaned => warn!(
            "The bucket has objects of the topic with the id {id}. The metadata has neither that topic nor its \
             deletion, so the objects stay. See ottla remote list, then run ottla remote undelete or purge"
        ),
        TopicCleanupAction::Wait(_) => info!(
            "The objects of the deleted topic with the id {id} stay for {} s after its deletion. Until then, \
             ottla remote undelete can restore the topic if it was tiered",
            shared.grace().ms / 1000
        ),
        _ => {}
    }
}

/// Computes the [`ListingTrigger`] from the image and the catalog, and forgets the partitions that are gone
/// from both.
fn listing_trigger(shared: &JobContext) -> ListingTrigger {
    let image = shared.image.get();
    let mut missing = BTreeMap::new();
    TimeSlice::begin().for_each(shared.metadata.partitions(), |id| {
        if image.topic_by_id(id.topic).is_none() {
            match shared.metadata.with_segments(id, PartitionSegments::len).unwrap_or(0) {
                0 => shared.metadata.forget(id),
                count => *missing.entry(id.topic).or_default() += count,
            }
        }
    });
    let partitions = image.topic(REMOTE_METADATA_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
    let leaders = partitions.map(|partition| partition.leader).collect();
    ListingTrigger { removals: image.removed_topics.removals(), leaders, missing }
}

/// True if this broker leads the partition of `__remote_log_metadata` to which the topic's partition 0 maps.
fn is_responsible(shared: &JobContext, topic: TopicId) -> bool {
    let image = shared.image.load();
    let catalog = image.topic(REMOTE_METADATA_TOPIC).filter(|catalog| !catalog.partitions.is_empty());
    let first = TopicPartitionId { topic, partition: 0 };
    let partition = catalog.and_then(|it| it.partition(metadata_partition(first, it.partition_count())));
    partition.is_some_and(|partition| partition.leader == shared.replicas.node())
}

fn presence(shared: &JobContext, id: TopicId) -> Presence {
    Presence::in_image(&shared.image.load(), id)
}
