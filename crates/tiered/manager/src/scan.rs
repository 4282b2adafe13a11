//! Reads the segments of one partition from the bucket, for a restore or a repair of the catalog.

use std::ops::Range;

use futures::{StreamExt as _, future::BoxFuture, stream};
use ottla_bucket::{Bucket, BucketError};
pub use ottla_tiered_core::scan::{RecoveredLog, Scan, SegmentObjects};
use ottla_tiered_core::{
    FormatError, RemoteSegment,
    indexes::Indexes,
    manifest::{MAX_INDEXES_BYTES, MAX_MANIFEST_BYTES, Manifest},
    names::{ObjectNames, topic_prefix},
    owner::History,
    scan::Listing,
};
use ottla_types::{Offset, TopicId, TopicPartitionId};

use crate::verify::get_manifest;

/// Number of manifests of one partition that are read at a time. Further reads wait.
const PARALLEL_READS: usize = 16;
/// Number of attempts for each listing, because the client does not retry one whose response breaks off.
const ATTEMPTS: usize = 3;

type BucketFuture<'a, T> = BoxFuture<'a, Result<T, BucketError>>;

/// Returns the partitions of a topic that have a directory in the bucket, in any order.
///
/// # Errors
/// If the store fails.
pub fn partitions<'a>(bucket: &'a Bucket, topic: &str, id: TopicId) -> BucketFuture<'a, Vec<i32>> {
    let directory = topic_prefix(bucket.prefix(), topic, id);
    Box::pin(async move {
        let names = with_retries(&|| bucket.list_directories(&directory)).await?;
        let number = |name: &String| name.strip_prefix(&directory)?.strip_suffix('/')?.parse::<i32>().ok();
        Ok(names.iter().filter_map(number).filter(|partition| *partition >= 0).collect())
    })
}

/// Lists the objects of a partition's segments, sorted by base offset.
///
/// # Errors
/// If the store fails.
pub fn list<'a>(
    bucket: &'a Bucket,
    topic: &str,
    id: TopicPartitionId,
) -> BucketFuture<'a, Vec<SegmentObjects>> {
    let directory = format!("{}{}/", topic_prefix(bucket.prefix(), topic, id.topic), id.partition);
    Box::pin(async move {
        let mut listing = Listing::default();
        for object in with_retries(&|| bucket.list(&directory)).await? {
            // Objects in subdirectories belong to other clusters, whose prefixes are longer.
            if object.name.strip_prefix(&directory).is_some_and(|rest| !rest.contains('/')) {
                listing.add(&object.name, object.size, object.modified);
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(listing.finish())
    })
}

/// Reads and checks the manifests of the `chosen` segments. Skips segments that have no manifest any more.
///
/// # Errors
/// If the store fails, or a manifest has a newer format.
pub fn read<'a>(
    bucket: &'a Bucket,
    chosen: &'a [SegmentObjects],
    history: &'a History,
) -> BucketFuture<'a, Scan> {
    Box::pin(async move {
        let read_one = |at: usize| async move {
            let objects = &chosen[at];
            // Skip a segment whose manifest was not in the listing.
            objects.manifest?;
            Some((objects, get_manifest(bucket, &objects.names()).await))
        };
        let mut reads = stream::iter(0..chosen.len()).map(read_one).buffered(PARALLEL_READS);
        let mut scan = Scan::default();
        while let Some(read) = reads.next().await {
            let Some((objects, json)) = read else { continue };
            match json {
                Ok(json) => scan.add(bucket.prefix(), history, objects, &json),
                Err(error) if error.is_missing() => {}
                Err(_) if objects.manifest > Some(MAX_MANIFEST_BYTES) => {
                    scan.add_corrupt(objects, "its manifest is too large");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(scan)
    })
}

/// Returns the log that ends with the newest segment whose indexes are intact, together with a message for
/// each corrupt object and each gap. `remote` is the range from the log start to the local log start if these
/// are known, and `0..0` otherwise.
///
/// # Errors
/// If the store fails, or the last segment was deleted after the listing.
pub fn recover_log(
    bucket: &Bucket,
    mut segments: Vec<RemoteSegment>,
    remote: Range<Offset>,
) -> BucketFuture<'_, (RecoveredLog, Vec<String>)> {
    Box::pin(async move {
        RecoveredLog::sort(&mut segments);
        let newest_epoch = segments.last().and_then(|last| last.epochs.last()).map_or(0, |(epoch, _)| *epoch);
        let mut problems = Vec::new();
        // Drop the newest segments until one has intact indexes.
        let mut recovered = loop {
            let Some(last) = segments.last() else {
                break RecoveredLog::new(segments, &[], Default::default(), remote);
            };
            match indexes(bucket, last).await? {
                Ok(indexes) => {
                    let producers = indexes.producers_before(last.offsets.end);
                    break RecoveredLog::new(segments, &indexes.epochs, producers, remote);
                }
                Err(why) => problems.push(why.0),
            }
            segments.pop();
        };
        recovered.newest_epoch = newest_epoch;
        if let Some(segment) = recovered.segments.first() {
            let name = format!("{}-{}", segment.topic, segment.partition.partition);
            for gap in &recovered.gaps {
                problems.push(format!("{name} has no segment for offsets {} to {}", gap.start, gap.end - 1));
            }
        }
        Ok((recovered, problems))
    })
}

/// Returns the indexes of a segment. The inner error means that they are corrupt.
pub(crate) async fn indexes(
    bucket: &Bucket,
    segment: &RemoteSegment,
) -> Result<Result<Indexes, FormatError>, BucketError> {
    let names = match ObjectNames::for_segment(bucket.prefix(), segment) {
        Ok(names) => names,
        Err(why) => return Ok(Err(why)),
    };
    let json = get_manifest(bucket, &names).await?;
    let object = bucket.get(&names.indexes, MAX_INDEXES_BYTES).await?;
    // No batches are read here, so the segment need not be split into chunks.
    let chunk_bytes = u64::from(u32::MAX);
    let decoded = Manifest::decode(&json)
        .and_then(|manifest| Indexes::decode(segment, &manifest, &object, chunk_bytes));
    Ok(decoded.map_err(|why| FormatError(format!("{} is corrupt: {why}", names.indexes))))
}

/// Makes up to [`ATTEMPTS`] attempts at a listing.
async fn with_retries<'a, T>(request: &(dyn Fn() -> BucketFuture<'a, T> + Sync)) -> Result<T, BucketError> {
    for _ in 1..ATTEMPTS {
        if let Ok(listed) = request().await {
            return Ok(listed);
        }
    }
    request().await
}
