//! Finds the remote segments of tiered topics, and checks their objects against the listing.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use ottla_bucket::Bucket;
use ottla_metadata::Topic;
use ottla_tiered_core::{
    RemoteSegment,
    indexes::Indexes,
    manifest::{MAX_MANIFEST_BYTES, Manifest},
    names::{ObjectNames, parse_manifest_name},
};
use ottla_types::{Offset, TopicPartitionId};

use super::{Listing, PARALLEL_READS, Progress, chain::Chain};
use crate::{contents::Starts, object::MAX_OBJECT_BYTES};

/// Maximum number of partitions that a topic has gained since the backup. A manifest beyond them is damage.
const MAX_NEW_PARTITIONS: i32 = 10_000;

/// Intact segments by partition.
pub(super) type Found = BTreeMap<TopicPartitionId, Vec<RemoteSegment>>;

/// Returns the manifests of the `tiered` topics, which are given by their directories. Also returns the other
/// directories that have manifests, without the prefix.
pub(super) fn find_manifests<'a>(
    prefix: &str,
    listing: &'a Listing,
    tiered: &BTreeMap<String, &'a Topic>,
) -> (Vec<(&'a str, &'a Topic)>, Vec<String>) {
    let mut manifests = Vec::new();
    let mut unknown = BTreeSet::new();
    for name in listing.keys().filter(|name| parse_manifest_name(name).is_some()) {
        let parts: Vec<&str> = name.strip_prefix(prefix).unwrap_or_default().split('/').collect();
        // Deeper names belong to clusters with longer prefixes.
        let [dir, _, _] = parts[..] else { continue };
        match tiered.get(&format!("{prefix}{dir}/")) {
            Some(topic) => manifests.push((name.as_str(), *topic)),
            None => _ = unknown.insert(dir),
        }
    }
    (manifests, unknown.into_iter().map(str::to_owned).collect())
}

/// Reads manifests, and returns the segments whose objects are complete. Adds the others to `damage`.
pub(super) async fn read_all(
    bucket: &Bucket,
    listing: &Listing,
    manifests: &[(&str, &Topic)],
    progress: Progress<'_>,
    damage: &mut Vec<String>,
) -> Result<Found, String> {
    let reads = manifests.iter().map(|&(name, topic)| async move {
        if listing[name] > MAX_MANIFEST_BYTES {
            return Ok((name, Err("its manifest is too large".to_owned())));
        }
        let json = get(bucket, name, MAX_MANIFEST_BYTES).await?;
        Ok::<_, String>((name, check(bucket.prefix(), listing, name, topic, &json)))
    });
    let mut reads = stream::iter(reads).buffered(PARALLEL_READS).enumerate();
    let mut found = Found::new();
    while let Some((done, read)) = reads.next().await {
        match read? {
            (_, Ok(segment)) => found.entry(segment.partition).or_default().push(segment),
            (name, Err(why)) => damage.push(format!("the segment of {name} is damaged: {why}")),
        }
        progress(done + 1, manifests.len());
    }
    Ok(found)
}

/// Returns the segment of a manifest, or the reason why it cannot be read.
fn check(
    prefix: &str,
    listing: &Listing,
    name: &str,
    topic: &Topic,
    json: &[u8],
) -> Result<RemoteSegment, String> {
    let manifest = Manifest::decode(json).map_err(|error| error.0)?;
    let segment = manifest.segment().map_err(|error| error.0)?;
    let names = ObjectNames::of(prefix, &segment).map_err(|error| error.0)?;
    let partitions = 0..topic.partition_count().saturating_add(MAX_NEW_PARTITIONS);
    let is_own = segment.partition.topic == topic.id && partitions.contains(&segment.partition.partition);
    if names.manifest != name || !is_own {
        return Err("its manifest describes another segment".into());
    }
    let log_bytes = manifest.stored_range(0..manifest.log_bytes()).end;
    for (object, expected) in [(names.log, log_bytes), (names.indexes, manifest.indexes_bytes())] {
        match listing.get(&object) {
            None => return Err(format!("{object} is missing")),
            Some(&size) if size != expected => {
                return Err(format!("{object} has {size} bytes instead of {expected}"));
            }
            Some(_) => {}
        }
    }
    Ok(segment)
}

/// Returns the log of each partition. Adds gaps and damaged indexes to `damage`.
pub(super) async fn read_chains(
    bucket: &Bucket,
    found: Found,
    starts: &Starts,
    damage: &mut Vec<String>,
) -> Result<BTreeMap<TopicPartitionId, Chain>, String> {
    let reads = found.into_iter().map(|(id, segments)| async move {
        (id, read_chain(bucket, segments, starts.get(&id).cloned().unwrap_or_default()).await)
    });
    let mut reads = stream::iter(reads).buffered(PARALLEL_READS);
    let mut chains = BTreeMap::new();
    while let Some((id, read)) = reads.next().await {
        let (chain, problems) = read?;
        damage.extend(problems);
        chains.insert(id, chain);
    }
    Ok(chains)
}

/// Returns the log that ends with the newest segment whose indexes are intact, and its problems.
async fn read_chain(
    bucket: &Bucket,
    mut segments: Vec<RemoteSegment>,
    remote: Range<Offset>,
) -> Result<(Chain, Vec<String>), String> {
    Chain::sort(&mut segments);
    let newest_epoch = segments.last().and_then(|last| last.epochs.last()).map_or(0, |(epoch, _)| *epoch);
    let mut problems = Vec::new();
    let mut chain = loop {
        let Some(last) = segments.last() else {
            break Chain::new(segments, &[], Default::default(), remote);
        };
        let names = ObjectNames::of(bucket.prefix(), last).map_err(|error| error.0)?;
        let json = get(bucket, &names.manifest, MAX_MANIFEST_BYTES).await?;
        let object = get(bucket, &names.indexes, MAX_OBJECT_BYTES).await?;
        let whole = u64::from(u32::MAX);
        match Manifest::decode(&json).and_then(|manifest| Indexes::decode(last, &manifest, &object, whole)) {
            Ok(indexes) => {
                let producers = indexes.producers_before(last.offsets.end);
                break Chain::new(segments, &indexes.epochs, producers, remote);
            }
            Err(why) => problems.push(format!("{} is damaged: {why}", names.indexes)),
        }
        segments.pop();
    };
    chain.newest_epoch = newest_epoch;
    if let Some(one) = chain.segments.first() {
        for gap in &chain.gaps {
            let topic = &one.topic;
            let partition = one.partition.partition;
            let last = gap.end - 1;
            problems.push(format!("{topic}-{partition} has no segment for offsets {} to {last}", gap.start));
        }
    }
    Ok((chain, problems))
}

/// Reads an object of the listing.
pub(super) async fn get(bucket: &Bucket, name: &str, max_bytes: u64) -> Result<Bytes, String> {
    bucket.get(name, max_bytes).await.map_err(|error| match error.is_missing {
        true => format!("{name} was deleted during the restore. Stop all brokers that use this bucket"),
        false => error.to_string(),
    })
}
