//! Collects from a running broker what a restore needs to decide where consumers resume (ADR 0044).
//!
//! *Positions* are committed offsets, the start offsets of share partitions, and Kafka Connect's source
//! offsets. A restore must not use positions whose output is lost, because the application would skip that
//! input. Once per backup interval (a *round*), the backup task therefore stores the results of these
//! functions in this order, each as the entries of one object in the bucket:
//!
//! 1. [`collect_groups`] returns the positions of the groups in one *shard*, which is a partition of
//!    `__consumer_offsets` with its coordinator.
//! 2. [`collect_sources`] returns the offsets that stand for Connect's current source offsets.
//! 3. [`collect_ends`] returns the log end offsets of the partitions that this broker leads, with the names
//!    of the position objects that exist by then. Applications write their output before they commit, so all
//!    output for those positions lies before these end offsets.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use ottla_groups::{FetchBackupOffsets, GroupType, ListGroups, share::InitializedPartitions};
use ottla_metadata::Image;
use ottla_net::blocking::{block_in_place, block_in_place_if};
use ottla_share_state::ShareKey;
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection};
use ottla_types::{REMOTE_METADATA_TOPIC, TopicPartitionId, is_internal_topic};
use tokio::time::timeout;

use super::{
    ends::{LogEnds, Offsets, encode_offsets},
    snapshot::{self, Group, Position, Snapshot},
};
use crate::BackupDependencies;

/// Timeout for the coordinators and the controller, after which the round skips that part of the backup.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Number of share partitions whose start offsets are requested concurrently.
const PARALLEL_SUMMARIES: usize = 256;
/// Maximum number of positions that are encoded without `block_in_place`.
const MANY_POSITIONS: usize = 500;

/// Returns the positions of all groups in a shard, as the entries of [`BackupSection::Offsets`]. Returns
/// `None` if a coordinator does not respond.
pub(crate) async fn collect_groups(
    deps: &BackupDependencies,
    shard: i32,
) -> Result<Option<Vec<Bytes>>, String> {
    let Ok(Some(groups)) = timeout(TIMEOUT, snapshot_groups(deps, shard)).await else { return Ok(None) };
    let count: usize = groups.values().map(|group| group.positions.len()).sum();
    // The topic ids come from an earlier image. Encoding with the current one drops any topic that was
    // recreated during the collection.
    block_in_place_if(count > MANY_POSITIONS, || snapshot::encode(&groups, &deps.replicas.image())).map(Some)
}

async fn snapshot_groups(deps: &BackupDependencies, shard: i32) -> Option<Snapshot> {
    let image = deps.replicas.image();
    let mut snapshot = Snapshot::new();
    for listed in deps.groups.submit_to(shard, ListGroups::default()).outcome().await.ok()? {
        let group = match listed.group_type {
            GroupType::Share => share_starts(deps, shard, &listed.group_id).await?,
            _ => committed_offsets(deps, shard, listed.group_id.clone(), &image).await?,
        };
        snapshot.insert(listed.group_id, group);
        ottla_service::yield_now().await;
    }
    Some(snapshot)
}

async fn committed_offsets(
    deps: &BackupDependencies,
    shard: i32,
    group_id: Arc<str>,
    image: &Image,
) -> Option<Group> {
    let mut group = Group::default();
    for fetched in deps.groups.submit_to(shard, FetchBackupOffsets(group_id)).outcome().await.ok()?.topics {
        let Some(topic) = image.topic(&fetched.name) else { continue };
        for commit in fetched.partitions {
            let position = Position {
                offset: commit.offset,
                leader_epoch: commit.leader_epoch,
                metadata: commit.metadata,
            };
            group
                .positions
                .insert(TopicPartitionId { topic: topic.id, partition: commit.partition }, position);
        }
    }
    Some(group)
}

/// Returns the start offsets of a share group's partitions, or `None` if a coordinator fails.
async fn share_starts(deps: &BackupDependencies, shard: i32, id: &Arc<str>) -> Option<Group> {
    // Newly initialized partitions wait for this backup before they are assigned. Get them before querying
    // the group, because a partition could otherwise be missing from both results.
    let mut starting = deps.groups.first_commits().new_partitions(id);
    let image = deps.replicas.image();
    starting.retain(|partition| image.topic_by_id(partition.topic).is_some());
    let mut keys: Vec<_> =
        starting.into_iter().map(|partition| ShareKey { group: id.clone(), partition }).collect();
    for (topic, state) in
        deps.groups.submit_to(shard, InitializedPartitions(id.clone())).outcome().await.ok()?
    {
        for partition in state.partitions {
            keys.push(ShareKey { group: id.clone(), partition: TopicPartitionId { topic, partition } });
        }
    }
    let mut group = Group { is_share: true, ..Group::default() };
    for batch in keys.chunks(PARALLEL_SUMMARIES) {
        let summaries: Vec<_> = batch.iter().map(|key| deps.share_states.summary(key)).collect();
        for (summary, key) in join_all(summaries).await.into_iter().zip(batch) {
            group.positions.insert(key.partition, Position::at(summary.ok()?.start));
        }
    }
    Some(group)
}

/// Returns the last stable offset of each compacted partition that this broker leads, as the entries of
/// [`BackupSection::Sources`]. Returns `None` if it leads no such partition.
///
/// Connect keeps its source offsets as records in a compacted topic, so a restore can rewind the connectors
/// to this moment by ending that log at the offset recorded here. All compacted partitions are included,
/// because only the restore finds out which of them belong to Connect.
pub(crate) fn collect_sources(deps: &BackupDependencies) -> Option<Vec<Bytes>> {
    let mut stable = Offsets::new();
    block_in_place(|| {
        deps.replicas.each(|replica| {
            let view = replica.view();
            if view.is_leader && replica.settings().cleanup_compact && is_for_clients(&replica.name().topic) {
                stable.insert(replica.id(), view.last_stable_offset);
            }
        });
        (!stable.is_empty()).then(|| vec![encode_offsets(&stable)])
    })
}

/// Returns the log end offsets of the partitions that this broker leads, as the entries of
/// [`BackupSection::Ends`]. The entries also name the newest position objects in `existing_objects`, which
/// must have been written before this call.
///
/// Returns `None` if no controller confirms that this broker's metadata is current, because a stale leader
/// would record end offsets that are too low.
pub(crate) async fn collect_ends(
    deps: &BackupDependencies,
    existing_objects: &[BackupObjectName],
) -> Option<Vec<Bytes>> {
    if !has_current_metadata(deps).await {
        return None;
    }
    Some(block_in_place(|| {
        let mut ends = LogEnds::default();
        for name in existing_objects
            .iter()
            .filter(|name| matches!(name.section, BackupSection::Offsets(_) | BackupSection::Sources(_)))
        {
            let newest = ends.preceding_objects.entry(name.section).or_insert(*name);
            *newest = (*name).max(*newest);
        }
        ends.topics
            .extend(deps.replicas.image().topics.iter().map(|topic| (topic.id, topic.partition_count())));
        deps.replicas.each(|replica| {
            let view = replica.view();
            if view.is_leader && is_for_clients(&replica.name().topic) {
                ends.end_offsets.insert(replica.id(), view.log_end);
            }
        });
        ends.encode()
    }))
}

/// Catches up with the controller. Returns false if it does not confirm that the metadata is current.
pub(crate) async fn has_current_metadata(deps: &BackupDependencies) -> bool {
    timeout(TIMEOUT, Box::pin(deps.controller.catch_up())).await.unwrap_or(false)
}

fn is_for_clients(topic: &str) -> bool {
    !is_internal_topic(topic) && topic != REMOTE_METADATA_TOPIC
}
