//! Deletes objects from the bucket with the real rules: a segment first gets a deletion marker, or a topic a
//! deletion notice, and the objects are deleted only after the grace period.

use ottla_metadata::Image;
use ottla_tiered_core::{
    PartitionSegments, RemoteSegment, SegmentState,
    sweep::{DeletionMarkers, GracePeriod, Presence, TopicCleanupAction},
};

use super::{Job, Tiers, change};
use crate::{
    env::Env,
    tiering::{DELETE_GRACE_MS, GRACE_MS, RemoteRequest},
};

fn grace(env: &Env<'_>) -> GracePeriod {
    GracePeriod { ms: DELETE_GRACE_MS, store_now: Some(env.remote.now) }
}

fn finish(env: &Env<'_>, segment: &RemoteSegment) -> [RemoteRequest; 2] {
    let finished = change(env, segment, SegmentState::DeleteFinished);
    [RemoteRequest::Delete(segment.partition, segment.id), RemoteRequest::Write(finished)]
}

/// Returns the requests for a partition's segments that are being deleted. They write a missing deletion
/// marker, or delete the objects once the grace period is over.
pub(super) fn started_deletions(env: &Env<'_>, segments: &PartitionSegments) -> Vec<RemoteRequest> {
    let mut markers = DeletionMarkers::default();
    env.remote.markers.iter().for_each(|(id, at)| markers.record(*id, *at));
    let mut requests = Vec::new();
    for segment in segments.deleting() {
        if markers.allows_deletion(segment.id, grace(env)) {
            requests.extend(finish(env, &segment));
        } else if !env.remote.markers.contains_key(&segment.id) {
            requests.push(RemoteRequest::Mark(segment.partition, segment.id));
        }
    }
    requests
}

impl Tiers {
    /// Takes the next deletion step for each topic that is missing from the image. Every broker does this,
    /// however stale its image is.
    pub(super) fn sweep_topics(&mut self, env: &Env<'_>, image: &Image) {
        for (tp, segments) in self.catalog.partitions().filter(|(_, segments)| !segments.is_empty()) {
            let notices = env.remote.notices.get(&tp.topic).copied().unwrap_or_default();
            let requests = match notices.next_action(Presence::in_image(image, tp.topic), grace(env)) {
                TopicCleanupAction::Write(kind, epoch) => vec![RemoteRequest::Notice(tp, kind, epoch)],
                TopicCleanupAction::Purge => {
                    let purged = segments.next_purged(env.remote.now.plus(-GRACE_MS));
                    let starts = purged.iter().map(|it| change(env, it, SegmentState::DeleteStarted));
                    starts
                        .map(RemoteRequest::Write)
                        .chain(purged.iter().flat_map(|it| finish(env, it)))
                        .collect()
                }
                _ => continue,
            };
            self.deletions.entry(tp).or_insert_with(|| Job::of(requests));
        }
    }
}
