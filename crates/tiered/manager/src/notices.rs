//! Reads and writes notices, the small objects that record the deletion, purge or undeletion of a topic. Also
//! lists the topics that have objects in the bucket.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use ottla_bucket::{Bucket, BucketError};
use ottla_tiered_core::{
    description, names,
    sweep::{Notice, NoticeKind, Notices},
};
use ottla_types::{LeaderEpoch, TopicId};

/// Maximum size of a notice in bytes. A larger one is an error.
const MAX_BYTES: u64 = 64;

/// Reads the notices of a topic.
///
/// # Errors
/// If the store fails, or a notice is corrupt.
pub fn read(bucket: &Bucket, topic: TopicId) -> BoxFuture<'_, Result<Notices, String>> {
    Box::pin(async move {
        let deleted = read_one(bucket, topic, NoticeKind::Deleted).await?;
        let purged = read_one(bucket, topic, NoticeKind::Purged).await?;
        // A purge and an undelete each write their own notice and then read the other's, so at least one of
        // them sees the other.
        let undeleted = read_one(bucket, topic, NoticeKind::Undeleted).await?;
        Ok(Notices { deleted, purged, undeleted })
    })
}

async fn read_one(bucket: &Bucket, topic: TopicId, kind: NoticeKind) -> Result<Option<Notice>, String> {
    let name = kind.object(bucket.prefix(), topic);
    let bytes = match bucket.get(&name, MAX_BYTES).await {
        Err(error) if error.is_missing() => return Ok(None),
        read => read?,
    };
    let epoch = str::from_utf8(&bytes).ok().and_then(|text| text.strip_suffix('\n')?.parse().ok());
    let epoch = epoch.ok_or_else(|| format!("the object {name} is corrupt. Delete it"))?;
    let listed = bucket.head(&name).await?;
    Ok(listed.map(|listed| Notice { epoch, at: listed.modified }))
}

/// Writes or replaces a notice.
///
/// # Errors
/// If the store fails. The notice may have been written anyway.
pub fn write(
    bucket: &Bucket,
    topic: TopicId,
    kind: NoticeKind,
    epoch: LeaderEpoch,
) -> BoxFuture<'_, Result<(), String>> {
    Box::pin(async move {
        let name = kind.object(bucket.prefix(), topic);
        bucket.put(&name, format!("{epoch}\n").into()).await.map_err(|error| error.to_string())
    })
}

/// Deletes notices in this order.
///
/// # Errors
/// If the store fails.
pub fn remove<'a>(
    bucket: &'a Bucket,
    topic: TopicId,
    kinds: &'a [NoticeKind],
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(async move {
        let names: Vec<String> = kinds.iter().map(|kind| kind.object(bucket.prefix(), topic)).collect();
        Ok(bucket.delete(&names).await?)
    })
}

/// Topics, each with the kinds of its notices.
pub type Listing = BTreeMap<TopicId, Vec<NoticeKind>>;

/// Lists the topics that have a description, a notice, or a backup of compacted records.
///
/// # Errors
/// If the store fails.
pub fn list(bucket: &Bucket) -> BoxFuture<'_, Result<Listing, BucketError>> {
    Box::pin(async move {
        let mut topics = Listing::new();
        let directory = description::directory(bucket.prefix());
        for object in bucket.list(&directory).await? {
            if let Some((id, extension)) =
                object.name.strip_prefix(&directory).and_then(|it| it.split_once('.'))
                && let Ok(id) = id.parse()
            {
                let kind = NoticeKind::ALL.into_iter().find(|kind| kind.extension() == extension);
                topics.entry(id).or_default().extend(kind);
            }
        }
        let directory = names::all_compacted_prefix(bucket.prefix());
        for name in bucket.list_directories(&directory).await? {
            if let Some(id) = name.strip_prefix(&directory).and_then(|id| id.strip_suffix('/')?.parse().ok())
            {
                topics.entry(id).or_default();
            }
        }
        Ok(topics)
    })
}

/// Lists the ids and names of the topics that have remote segments in the bucket.
///
/// # Errors
/// If the store fails.
pub fn tiered_topics(bucket: &Bucket) -> BoxFuture<'_, Result<BTreeMap<TopicId, String>, BucketError>> {
    Box::pin(async move {
        let directories = bucket.list_directories(bucket.prefix()).await?;
        let topics = directories.iter().filter_map(|name| names::parse_topic_prefix(bucket.prefix(), name));
        Ok(topics.map(|(name, id)| (id, name.to_owned())).collect())
    })
}
