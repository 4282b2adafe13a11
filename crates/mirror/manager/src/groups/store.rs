//! Reads and writes the positions of groups at this cluster's coordinators.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use ottla_config::StateCreator;
use ottla_coordinator_manager::groups::{
    CommitMirroredOffsets, CommitPartition, CommitTopic, FetchBackupOffsets, GroupType, ListGroups,
    NO_GENERATION, OffsetCommit,
    share::{AlterShareOffsets, InitializedPartitions, StartOffsets},
};
use ottla_mirror_core::{
    Note, Status,
    snapshots::{LocalPositions, Position, PositionOrigin, Snapshots},
};
use ottla_mirror_state::stored::MirroredTopic;
use ottla_share_state::ShareKey;
use ottla_types::{ErrorCode, TopicPartition, TopicPartitionId};

use crate::{link::MirrorLink, source::SourceMetadata};

/// Maximum number of groups with concurrent requests.
const MAX_CONCURRENT_GROUPS: usize = 64;
/// The errors of a coordinator that is moving or loading.
const TEMPORARY: [ErrorCode; 3] = [
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
];

/// The positions to store in one topic.
type Planned = [(TopicPartition, Position)];

/// One group that this broker coordinates.
struct LocalGroup<'a> {
    link: &'a MirrorLink,
    /// The topics that are not cut over.
    topics: &'a BTreeMap<Arc<str>, MirroredTopic>,
    id: &'a Arc<str>,
    is_share: bool,
}

impl MirrorLink {
    /// Stores the positions of this broker's groups, and adds their states to `report`. A partition of
    /// `__consumer_offsets` stays marked as done only if that succeeds for all its groups. With `source`, it
    /// also removes the offsets of the groups that are deleted there.
    pub(super) async fn store_groups(
        &self,
        snapshots: &Snapshots,
        source: Option<&SourceMetadata>,
        report: &mut Status,
    ) {
        let topics = self.topics();
        // A topic that the mirror has created may replace one that was set aside or deleted here. If a
        // failback has kept all logs, no group has lost its output.
        let may_lack_output = topics.iter().any(|it| it.start_epoch.is_none());
        let topics = topics.into_iter().filter(|it| it.state.follows_source());
        let topics = &topics.map(|it| (it.topic.name.clone(), it)).collect();
        let ids = Vec::from_iter(self.groups_to_store(snapshots, report).await);
        let mut has_progress = false;
        for ids in ids.chunks(MAX_CONCURRENT_GROUPS) {
            let stores = ids.iter().map(|(id, is_share)| async move {
                LocalGroup { link: self, topics, id, is_share: *is_share }.store(snapshots, source).await
            });
            for ((id, _), (local, errors)) in ids.iter().zip(join_all(stores).await) {
                has_progress |= snapshots.has_progress(&local);
                report.groups.extend(snapshots.statuses(id, &local));
                if may_lack_output {
                    let shard = self.context.groups.partition_of(id);
                    report.notes.extend(snapshots.stale_positions(shard, id, &local));
                }
                for (topic, code) in errors {
                    if TEMPORARY.contains(&code) {
                        report.group_partitions.insert(self.context.groups.partition_of(id), false);
                    } else {
                        let text = format!("this cluster refuses the offsets of group {id:?}: {code}");
                        report.notes.insert(Note::of_topic(&topic, &text));
                    }
                }
            }
        }
        if has_progress {
            report.incomplete_topics = snapshots.incomplete_topics();
        }
    }

    /// Returns the groups of the source and the local ones, each with true if it is a share group.
    async fn groups_to_store(&self, snapshots: &Snapshots, report: &Status) -> BTreeMap<Arc<str>, bool> {
        let mut ids = BTreeMap::new();
        let is_led = |shard| report.group_partitions.get(&shard) == Some(&true);
        for (&shard, _) in report.group_partitions.iter().filter(|(_, is_led)| **is_led) {
            let listed = self.context.groups.submit_to(shard, ListGroups::default()).outcome().await;
            ids.extend(
                listed.into_iter().flatten().map(|it| (it.group_id, it.group_type == GroupType::Share)),
            );
        }
        let groups = snapshots.newest().into_iter().flat_map(|it| &it.groups);
        ids.extend(groups.map(|(id, group)| (id.clone(), group.is_share)));
        ids.retain(|id, _| is_led(self.context.groups.partition_of(id)));
        ids
    }
}

impl LocalGroup<'_> {
    /// Returns the positions that the group has afterwards, and the errors with their topics.
    async fn store(
        self,
        snapshots: &Snapshots,
        source: Option<&SourceMetadata>,
    ) -> (LocalPositions, BTreeMap<Arc<str>, ErrorCode>) {
        let read = if self.is_share { Box::pin(self.start_offsets()).await } else { self.committed().await };
        let Some(mut local) = read else {
            return (LocalPositions::new(), [(Arc::default(), ErrorCode::COORDINATOR_NOT_AVAILABLE)].into());
        };
        let mut plan = match snapshots.lacks(self.link.context.groups.partition_of(self.id), self.id) {
            // Start offsets that were reset here look like copied ones, so those of share groups stay.
            true if self.is_share => {
                self.mark_before_start(&mut local);
                Vec::new()
            }
            true => Box::pin(self.removals(&local, source)).await,
            false => Vec::from_iter(snapshots.plan(self.id, &local)),
        };
        // Start offsets do not expire, and each change resets the state of a share partition.
        plan.retain(|(at, new)| {
            !self.is_share
                || local.get(at).is_none_or(|(old, origin)| old != new || *origin != PositionOrigin::Mirror)
        });
        let mut errors = BTreeMap::new();
        for planned in plan.chunk_by(|(one, _), (next, _)| one.topic == next.topic) {
            let Some(topic) = self.topics.get(&planned[0].0.topic) else { continue };
            let codes = match self.is_share {
                true => Box::pin(self.alter(topic, planned)).await,
                false => Box::pin(self.commit(topic, planned)).await,
            };
            let codes = codes.unwrap_or_else(|code| vec![code; planned.len()]);
            for ((at, position), code) in planned.iter().cloned().zip(codes) {
                match code {
                    ErrorCode::NONE => drop(local.insert(at, (position, PositionOrigin::Mirror))),
                    // The group has members here.
                    ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC | ErrorCode::NON_EMPTY_GROUP => {
                        let old = local.remove(&at).map_or(Position::at(-1), |(old, _)| old);
                        local.insert(at, (old, PositionOrigin::Client));
                    }
                    code => drop(errors.insert(at.topic, code)),
                }
            }
        }
        (local, errors)
    }

    /// Corrects the origins of a share group that the source lacks. A start offset that was reset, or stored
    /// in a topic's first leader epoch, looks like a copied one, although it may precede a failback.
    fn mark_before_start(&self, local: &mut LocalPositions) {
        for (at, (_, origin)) in local {
            let has_existed = self.topics.get(&at.topic).is_some_and(|it| it.start_epoch.is_some());
            if has_existed && *origin == PositionOrigin::Mirror {
                *origin = PositionOrigin::BeforeStart;
            }
        }
    }

    /// Returns the positions that remove the offsets of a group which the source does not list, provided that
    /// it is deleted there, and that no client has committed for it here.
    async fn removals(
        &self,
        local: &LocalPositions,
        source: Option<&SourceMetadata>,
    ) -> Vec<(TopicPartition, Position)> {
        let is_copy =
            !local.is_empty() && local.values().all(|(_, origin)| *origin == PositionOrigin::Mirror);
        match source {
            Some(it)
                if is_copy
                    && it.source.settings.selects_group(self.id)
                    && it.has_no_offsets(self.id).await =>
            {
                local.keys().map(|at| (at.clone(), Position::at(-1))).collect()
            }
            _ => Vec::new(),
        }
    }

    async fn committed(&self) -> Option<LocalPositions> {
        let fetched = self.link.context.groups.submit(self.id, FetchBackupOffsets(self.id.clone()));
        let mut local = LocalPositions::new();
        for fetched in fetched.outcome().await.ok()?.topics {
            let Some(topic) = self.topics.get(&fetched.name) else { continue };
            for it in fetched.partitions.into_iter().filter(|it| it.offset >= 0) {
                let origin = match it.client_commit_ms {
                    None => PositionOrigin::Mirror,
                    Some(ms) if ms < since_ms(topic) => PositionOrigin::BeforeStart,
                    Some(_) => PositionOrigin::Client,
                };
                let position =
                    Position { offset: it.offset, leader_epoch: it.leader_epoch, metadata: it.metadata };
                local.insert(TopicPartition::new(fetched.name.clone(), it.partition), (position, origin));
            }
        }
        Some(local)
    }

    async fn start_offsets(&self) -> Option<LocalPositions> {
        let context = &self.link.context;
        let initialized = context.groups.submit(self.id, InitializedPartitions(self.id.clone()));
        let mut local = LocalPositions::new();
        for (id, state) in initialized.outcome().await.ok()? {
            let Some(topic) = self.topics.get(&state.name).filter(|it| it.topic.id == id) else { continue };
            let summaries = state.partitions.iter().map(|&partition| {
                let partition = TopicPartitionId { topic: id, partition };
                context.share_states.summary(&ShareKey { group: self.id.clone(), partition })
            });
            for (index, summary) in state.partitions.iter().zip(join_all(summaries).await) {
                let summary = summary.ok()?;
                // A reset stores the leader epoch 0, and a leader stores its own when a consumer fetches.
                let origin = match summary.leader_epoch {
                    ..=0 => PositionOrigin::Mirror,
                    epoch if Some(epoch) < topic.start_epoch => PositionOrigin::BeforeStart,
                    _ => PositionOrigin::Client,
                };
                let at = TopicPartition::new(state.name.clone(), *index);
                local.insert(at, (Position::at(summary.start), origin));
            }
        }
        Some(local)
    }

    /// Commits offsets, and returns the result for each.
    async fn commit(&self, topic: &MirroredTopic, planned: &Planned) -> Result<Vec<ErrorCode>, ErrorCode> {
        let partitions = planned.iter().cloned().map(|(at, Position { offset, leader_epoch, metadata })| {
            CommitPartition { partition: at.partition, offset, leader_epoch, metadata }
        });
        let name = topic.topic.name.clone();
        let commit = OffsetCommit {
            group_id: self.id.clone(),
            generation_id: NO_GENERATION,
            member_id: Arc::default(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_member_epochs: true,
            topics: vec![CommitTopic { name, topic_id: topic.topic.id, partitions: partitions.collect() }],
        };
        let request = CommitMirroredOffsets { commit, since_ms: since_ms(topic) };
        let creator = StateCreator::Mirror(&self.link.name);
        let mut result =
            self.link.context.groups.submit_for(Some(&creator), self.id, request).outcome().await?;
        result.topics.pop().filter(|codes| result.error.is_ok() && !codes.is_empty()).ok_or(result.error)
    }

    /// Sets start offsets as AlterShareGroupOffsets does, and returns the result for each.
    async fn alter(&self, topic: &MirroredTopic, planned: &Planned) -> Result<Vec<ErrorCode>, ErrorCode> {
        let id = topic.topic.id;
        let partitions = planned.iter().map(|(at, it)| (at.partition, it.offset)).collect();
        let topics = [(id, StartOffsets { name: topic.topic.name.clone(), partitions })].into();
        let request = AlterShareOffsets { group_id: self.id.clone(), topics };
        let creator = StateCreator::Mirror(&self.link.name);
        let result = self.link.context.groups.submit_for(Some(&creator), self.id, request).outcome().await?;
        let failed = result.map_err(|error| error.code)?;
        let error = |partition| failed.get(&TopicPartitionId { topic: id, partition });
        Ok(planned.iter().map(|(at, _)| error(at.partition).map_or(ErrorCode::NONE, |it| it.code)).collect())
    }
}

/// Returns the time before which local commits are replaced: when an existing topic became a mirror topic. A
/// topic that the mirror has created has no such commits, whatever their timestamps say.
fn since_ms(topic: &MirroredTopic) -> i64 {
    if topic.start_epoch.is_some() { topic.since.0 } else { i64::MIN }
}
