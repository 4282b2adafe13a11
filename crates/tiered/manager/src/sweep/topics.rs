//! Takes the steps for topics that have objects, but that the metadata lacks.
//!
//! One broker looks after each topic: the leader of the catalog's partition for the topic's partition 0.

use std::collections::BTreeMap;

use ottla_bucket::BucketError;
use ottla_net::blocking::TimeSlice;
use ottla_tiered_core::{
    SegmentState, metadata_partition,
    sweep::{Fate, NoticeKind, Presence},
};
use ottla_types::{Millis, NodeId, REMOTE_METADATA_TOPIC, TopicId, TopicPartitionId};
use tracing::{info, warn};

use super::{confirm_image, interval_ms, purge::purge};
use crate::{notices, scan, shared::JobContext};

/// Maximum number of steps for one topic in one sweep: two notices, and the purge.
const MAX_STEPS: usize = 3;

/// The states of the segments that a catalog has.
const STATES: [SegmentState; 3] =
    [SegmentState::CopyStarted, SegmentState::CopyFinished, SegmentState::DeleteStarted];

/// The facts whose change is worth a listing of the bucket.
#[derive(Default, PartialEq, Eq)]
struct Occasion {
    removals: u64,
    /// Leaders of the catalog's partitions.
    leaders: Vec<NodeId>,
    /// Number of segments of each topic that the image lacks.
    missing: BTreeMap<TopicId, usize>,
}

/// Knowledge that one sweep leaves to the next.
#[derive(Default)]
pub(super) struct Topics {
    occasion: Occasion,
    /// Monotonic time of the next listing without an occasion.
    next_listing: Millis,
    /// The last decision about each topic that is not in use.
    decided: BTreeMap<TopicId, (Presence, Fate)>,
}

impl Topics {
    /// Returns the number of topics in their grace period.
    pub(super) fn deleted(&self) -> usize {
        self.decided.values().filter(|(_, fate)| matches!(fate, Fate::Wait(_))).count()
    }

    /// Returns the number of topics that are missing without evidence of a deletion.
    pub(super) fn orphaned(&self) -> usize {
        self.decided.values().filter(|(_, fate)| *fate == Fate::Orphaned).count()
    }

    /// True if objects wait for the time, or for an operator.
    pub(super) fn has_work(&self) -> bool {
        !self.decided.is_empty()
    }

    /// Takes the next steps, if something has changed or it is time. The error has the remedy.
    pub(super) async fn sweep(&mut self, shared: &JobContext) -> Result<(), String> {
        let occasion = occasion(shared);
        if !occasion.leaders.contains(&shared.replicas.node()) {
            *self = Self::default();
            return Ok(());
        }
        if occasion == self.occasion && shared.clock.ticks() < self.next_listing {
            return Ok(());
        }
        let mut listed = notices::list(&shared.bucket).await.map_err(|error| error.to_string())?;
        for id in occasion.missing.keys() {
            listed.entry(*id).or_default();
        }
        if occasion.removals > 0 {
            add_late_uploads(shared, &mut listed).await.map_err(|error| error.to_string())?;
        }
        listed.retain(|id, kinds| {
            let is_noticed = kinds.iter().any(|kind| *kind != NoticeKind::Undeleted);
            is_responsible(shared, *id) && (is_noticed || presence(shared, *id) != Presence::Exists)
        });
        self.decided.retain(|id, _| listed.contains_key(id));
        listed.retain(|id, kinds| !self.is_unchanged(shared, *id, kinds));
        self.advance_all(shared, listed.into_keys().collect()).await?;
        self.occasion = occasion;
        self.next_listing = shared.clock.ticks().plus(interval_ms(shared, self.has_work()));
        Ok(())
    }

    /// True if the last decision about a topic still holds. That saves the requests for its notices.
    fn is_unchanged(&self, shared: &JobContext, id: TopicId, kinds: &[NoticeKind]) -> bool {
        let Some((seen, fate)) = self.decided.get(&id) else { return false };
        fate.still_holds(kinds, shared.grace()) && *seen == presence(shared, id)
    }

    /// Advances the topics whose deletion is certain, and then the others. No topic holds back another.
    async fn advance_all(&mut self, shared: &JobContext, ids: Vec<TopicId>) -> Result<(), String> {
        let mut result = Ok(());
        let mut doubtful = Vec::new();
        for id in ids {
            match self.advance(shared, id, false).await {
                Ok(true) => {}
                Ok(false) => doubtful.push(id),
                Err(reason) => result = Err(reason),
            }
        }
        if !doubtful.is_empty() {
            confirm_image(shared).await?;
        }
        for id in doubtful {
            result = result.and(self.advance(shared, id, true).await.map(drop));
        }
        result
    }

    /// Takes the steps that are due for a topic. False if they need an image that is known to be current.
    async fn advance(&mut self, shared: &JobContext, id: TopicId, is_current: bool) -> Result<bool, String> {
        for _ in 0..MAX_STEPS {
            let notices = notices::read(&shared.bucket, id).await?;
            let presence = presence(shared, id);
            let fate = notices.fate(presence, shared.grace());
            let is_new = self.decided.get(&id) != Some(&(presence, fate));
            if is_new && !is_current && notices.witnessed(presence).is_none() {
                return Ok(false);
            }
            self.decided.insert(id, (presence, fate));
            if is_new {
                report(shared, id, fate);
            }
            perform(shared, id, fate).await?;
            if !matches!(fate, Fate::Write(..)) {
                break;
            }
        }
        Ok(true)
    }
}

/// Adds the deleted topics that have objects of segments again, because an upload has landed after the purge.
async fn add_late_uploads(shared: &JobContext, listed: &mut notices::Listing) -> Result<(), BucketError> {
    let bucket = &shared.bucket;
    for (topic, name) in notices::tiered_topics(bucket).await? {
        let is_removed = matches!(presence(shared, topic), Presence::Removed(_));
        if !is_removed || listed.contains_key(&topic) || !is_responsible(shared, topic) {
            continue;
        }
        // Some stores list empty directories, and a purge leaves foreign objects.
        for partition in scan::partitions(bucket, &name, topic).await? {
            if !scan::list(bucket, &name, TopicPartitionId { topic, partition }).await?.is_empty() {
                listed.entry(topic).or_default();
                break;
            }
        }
    }
    Ok(())
}

async fn perform(shared: &JobContext, id: TopicId, fate: Fate) -> Result<(), String> {
    match fate {
        Fate::Keep | Fate::Orphaned | Fate::Wait(_) => Ok(()),
        Fate::Withdraw => {
            shared.owner.confirm().await?;
            notices::remove(&shared.bucket, id, &[NoticeKind::Purged, NoticeKind::Deleted]).await
        }
        Fate::Write(kind, epoch) => {
            shared.owner.confirm_deletions().await?;
            notices::write(&shared.bucket, id, kind, epoch).await
        }
        Fate::Purge => purge(shared, id).await,
    }
}

fn report(shared: &JobContext, id: TopicId, fate: Fate) {
    match fate {
        Fate::Orphaned => warn!(
            "The bucket has objects of the topic with the id {id}. The metadata has neither that topic nor its \
             deletion, so the objects stay. See ottla remote list, then run ottla remote undelete or purge"
        ),
        Fate::Wait(_) => info!(
            "The objects of the deleted topic with the id {id} stay for {} s after its deletion. Until then, \
             ottla remote undelete brings back a tiered topic",
            shared.grace().ms / 1000
        ),
        _ => {}
    }
}

/// Reads the image and the catalog. Forgets the partitions that are gone from both.
fn occasion(shared: &JobContext) -> Occasion {
    let image = shared.image.get();
    let mut missing = BTreeMap::new();
    TimeSlice::begin().for_each(shared.metadata.partitions(), |id| {
        if image.topic_by_id(id.topic).is_none() {
            let count = shared.metadata.with(id, |all| STATES.map(|state| all.count(state)).iter().sum());
            match count.unwrap_or(0_usize) {
                0 => shared.metadata.forget(id),
                count => *missing.entry(id.topic).or_default() += count,
            }
        }
    });
    let homes = image.topic(REMOTE_METADATA_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
    let leaders = homes.map(|partition| partition.leader).collect();
    Occasion { removals: image.removed_topics.removals(), leaders, missing }
}

fn is_responsible(shared: &JobContext, topic: TopicId) -> bool {
    let image = shared.image.load();
    let catalog = image.topic(REMOTE_METADATA_TOPIC).filter(|catalog| !catalog.partitions.is_empty());
    let first = TopicPartitionId { topic, partition: 0 };
    let home = catalog.and_then(|it| it.partition(metadata_partition(first, it.partition_count())));
    home.is_some_and(|home| home.leader == shared.replicas.node())
}

fn presence(shared: &JobContext, id: TopicId) -> Presence {
    Presence::of(&shared.image.load(), id)
}
