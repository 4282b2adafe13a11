//! Deletes all objects of a topic, after its grace period.

use futures::FutureExt;
use ottla_tiered_core::{PartitionSegments, SegmentState, description, names, sweep::NoticeKind};
use ottla_types::{REMOTE_METADATA_TOPIC, TopicId, TopicPartitionId};
use tracing::info;

use super::run_all;
use crate::{descriptions, expiry, metadata::NOT_READY, notices, scan, shared::JobContext};

/// Deletes the oldest segments of each partition. Once no segment is left, deletes all other objects of the
/// topic.
///
/// # Errors
/// A message that states the cause and the remedy.
pub(super) async fn purge(shared: &JobContext, topic: TopicId) -> Result<(), String> {
    // A description in a newer format may contain a reason to keep the objects. Reading it fails, which stops
    // the purge.
    descriptions::read(&shared.bucket, topic).await?;
    let catalog = shared.image.load().topic(REMOTE_METADATA_TOPIC).map(|catalog| catalog.id);
    let is_ready = catalog.is_some_and(|id| shared.metadata.is_read(id));
    let mut partitions = shared.metadata.partitions();
    partitions.retain(|id| id.topic == topic);
    run_all(shared, partitions.iter().map(|id| delete_oldest_segments(shared, *id).boxed()).collect())
        .await?;
    if !is_ready {
        return Err(NOT_READY.to_owned());
    }
    if partitions
        .iter()
        .all(|id| shared.metadata.with_segments(*id, PartitionSegments::is_empty) == Some(true))
    {
        delete_rest(shared, topic).await?;
        info!("Deleted the last objects of the deleted topic with the id {topic}");
    }
    Ok(())
}

async fn delete_oldest_segments(shared: &JobContext, id: TopicPartitionId) -> Result<(), String> {
    let abandoned_before = shared.abandoned_before(shared.clock.earliest());
    let segments =
        shared.metadata.with_segments(id, |all| all.next_purged(abandoned_before)).unwrap_or_default();
    let Some(first) = segments.first() else { return Ok(()) };
    let deleted = async {
        shared.owner.confirm_deletions().await?;
        // Failed writes may always be resent, because the purge does not depend on any leadership of the
        // partition.
        let started = expiry::state_change_records(shared, &segments, SegmentState::DeleteStarted);
        shared.metadata.write(&started, &|| true).await?;
        expiry::finish_deletions(shared, &segments, "its topic is deleted").await
    };
    deleted.await.inspect_err(|_| shared.counts.for_topic(&first.topic).delete_errors.add(1))
}

/// Deletes the topic's objects that are not in the catalog, but no objects that others have put there. The
/// notices that prove the topic's deletion are removed last.
async fn delete_rest(shared: &JobContext, topic: TopicId) -> Result<(), String> {
    let bucket = &shared.bucket;
    if let Some(name) = notices::tiered_topics(bucket).await?.get(&topic) {
        for partition in scan::partitions(bucket, name, topic).await? {
            for objects in scan::list(bucket, name, TopicPartitionId { topic, partition }).await? {
                shared.owner.delete(&objects.names().in_deletion_order()).await?;
            }
        }
    }
    let backup = bucket.list(&names::compacted_prefix(bucket.prefix(), topic)).await?;
    let mut names: Vec<String> = backup.into_iter().map(|object| object.name).collect();
    names.push(description::name(bucket.prefix(), topic));
    shared.owner.delete(&names).await?;
    notices::remove(bucket, topic, &[NoticeKind::Undeleted, NoticeKind::Deleted, NoticeKind::Purged]).await
}
