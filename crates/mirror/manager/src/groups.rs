//! Copies committed offsets from a mirror's source cluster, so that consumer groups can continue here after
//! the *cutover*, which ends the mirroring and makes the topics writable.
//!
//! Each broker handles the groups that it coordinates. The code belongs to [`MirrorLink`], the state of one
//! mirror on this broker, and has three entry points:
//!
//! - `copy_offsets` runs periodically, and on request before a planned cutover. It lists the source's groups,
//!   fetches their offsets, asks all local leaders how far they have mirrored, and commits the offsets here.
//!   Each offset is capped at the end of the mirrored records, because the group would otherwise skip the
//!   first records written after a cutover. Offsets that clients have committed in this cluster are kept.
//! - `renew_offsets` keeps copied offsets from expiring while they cannot be copied.
//! - `lower_offsets` caps the stored offsets once more during the cutover, when the end of the mirrored
//!   records is final.
//!
//! `copy_offsets` and `lower_offsets` return a *report* ([`Status`]), which marks the partitions of
//! `__consumer_offsets` that are done, and has a [`Note`] for each error.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use ottla_codec::messages::offset_fetch_response::OffsetFetchResponseTopic;
use ottla_config::StateCreator;
use ottla_coordinator_manager::{
    PendingResponse,
    groups::{
        CapMirroredOffsets, CommitMirroredOffsets, CommitPartition, CommitTopic, ListGroups, NO_GENERATION,
        OffsetCommit, OffsetCommitResult,
    },
};
use ottla_mirror_core::{Action, GroupState, GroupStatus, Note, Status};
use ottla_mirror_state::stored::MirroredTopic;
use ottla_replica_manager::PendingAck;
use ottla_types::{ErrorCode, MirrorState, OFFSETS_TOPIC, Offset, TopicPartition, millis};
use tokio::time::sleep;

use crate::{
    cutover::DURABILITY_TIMEOUT,
    link::MirrorLink,
    source::{Source, SourceGroup, SourceMetadata},
};

/// Maximum number of groups with concurrent requests.
const MAX_CONCURRENT_GROUPS: usize = 64;
/// Longest time in milliseconds between two checks for offsets that could expire.
const MAX_RENEWAL_MS: i64 = 600_000;

/// The offsets of a group at the source.
struct SourceGroupOffsets {
    id: Arc<str>,
    has_members: bool,
    topics: Vec<OffsetFetchResponseTopic>,
}

async fn fetch_group_offsets(
    source: &Source,
    group: &SourceGroup,
    is_exact: bool,
) -> Result<SourceGroupOffsets, Note> {
    let failed = |error| Note::error(format!("cannot read group {:?} at the source: {error}", group.id));
    // Check for members before fetching the offsets. A member commits before it leaves, so in this order the
    // offsets of a group without members are final.
    let has_members = Box::pin(source.has_members(group)).await.map_err(failed)?;
    let topics = Box::pin(source.offsets(group, is_exact)).await.map_err(failed)?;
    Ok(SourceGroupOffsets { id: group.id.as_str().into(), has_members, topics })
}

impl MirrorLink {
    /// Copies the offsets periodically, unless the mirror is stopped.
    pub(crate) async fn follow_groups(self: Arc<Self>) {
        loop {
            let interval = millis(self.wait_for_source_metadata().await.source.settings.offsets_ms);
            if self.is_stopped() {
                self.store_report(&self.groups_report, &Status::default());
            } else {
                // `false`: a periodic copy need not be exact, unlike the one before a planned cutover.
                Box::pin(self.copy_offsets(false)).await;
            }
            sleep(interval).await;
        }
    }

    /// Keeps copied offsets from expiring while they cannot be copied again. Otherwise, the groups would lose
    /// their committed offsets during a long outage of the source.
    pub(crate) async fn renew_offsets(self: Arc<Self>) {
        loop {
            let retention_ms = i64::from(self.context.replicas.config().offsets.retention_minutes) * 60_000;
            sleep(millis((retention_ms / CommitMirroredOffsets::RENEWALS_PER_RETENTION).min(MAX_RENEWAL_MS)))
                .await;
            let has_errors = !self.groups_report.lock().notes.is_empty();
            let logs = self.merge_other_brokers(self.partition_report(), Action::Describe).await;
            // Select the read-only partitions whose offsets are not being copied at present.
            let interrupted = logs.partitions().filter(|(_, state, _, status)| match state {
                MirrorState::Mirroring => has_errors || status.is_none_or(|it| it.problem.is_some()),
                _ => state.is_read_only(),
            });
            // A cap of `Offset::MAX` lowers nothing, so the call only renews the offsets.
            let ends = interrupted.map(|(name, _, index, _)| (name.to_owned(), index, Offset::MAX));
            let ends: Vec<_> = ends.collect();
            if !ends.is_empty() {
                self.lower_offsets(&ends).await;
            }
        }
    }

    /// Copies the offsets of this broker's groups, and returns the groups' states. `is_exact` is true for a
    /// planned cutover: the source's metadata is then refreshed first, offsets that are pending in a
    /// transaction at the source make their group count as active, and the copied offsets are fsynced.
    pub(crate) async fn copy_offsets(&self, is_exact: bool) -> Status {
        let _guard = self.groups_lock.lock().await;
        let mut report = self.empty_report();
        match if is_exact { self.refresh().await } else { Ok(self.wait_for_source_metadata().await) } {
            Ok(source_metadata) => Box::pin(self.copy_groups(&source_metadata, is_exact, &mut report)).await,
            Err(text) => drop(report.notes.insert(Note::error(text))),
        }
        self.store_report(&self.groups_report, &report);
        if is_exact {
            self.sync_offsets(&mut report).await;
        }
        report
    }

    /// Fsyncs the partitions of `__consumer_offsets` that `report` marks as done, and unmarks those whose
    /// fsync fails. Nothing rewrites these offsets after a cutover, so they must survive a power failure on
    /// all nodes.
    async fn sync_offsets(&self, report: &mut Status) {
        let done = report.group_partitions.iter_mut().filter(|(_, is_done)| **is_done);
        let syncs = done.map(|(index, is_done)| async move {
            let replica = self.context.replicas.by_name(&TopicPartition::new(OFFSETS_TOPIC, *index));
            let pending_ack = replica.map(|replica| replica.request_sync());
            *is_done = PendingAck::wait_all(pending_ack.as_slice(), DURABILITY_TIMEOUT).await[..]
                == [ErrorCode::NONE];
        });
        join_all(syncs).await;
    }

    /// Returns each partition of `__consumer_offsets`, with true if this broker leads it.
    fn group_partitions(&self) -> BTreeMap<i32, bool> {
        let image = self.context.image.get();
        let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.iter());
        partitions.map(|(index, it)| (index, it.leader == self.context.replicas.node())).collect()
    }

    /// Fetches the source's offsets of this broker's groups, commits them here, and adds each group's state
    /// to `report`.
    async fn copy_groups(&self, source_metadata: &SourceMetadata, is_exact: bool, report: &mut Status) {
        let mut groups = self.list_groups(source_metadata, report).await;
        report.group_partitions = self.group_partitions();
        if report.group_partitions.is_empty() && !groups.is_empty() {
            (self.context.create_offsets_topic)().await;
            // `__consumer_offsets` did not exist yet. Report one of its partitions as not done, so that a
            // planned cutover waits until a later run has copied the offsets.
            report.group_partitions.insert(0, false);
        }
        // Keep only the groups that this broker coordinates.
        groups.retain(|it| {
            report.group_partitions.get(&self.context.groups.partition_of(&it.id)) == Some(&true)
        });
        let mut fetched = Vec::new();
        for groups in groups.chunks(MAX_CONCURRENT_GROUPS) {
            for result in join_all(
                groups.iter().map(|group| fetch_group_offsets(&source_metadata.source, group, is_exact)),
            )
            .await
            {
                fetched.extend(result.map_err(|note| report.notes.insert(note)));
            }
        }
        if fetched.is_empty() {
            return;
        }
        let logs = self.merge_other_brokers(self.partition_report(), Action::Describe).await;
        for groups in fetched.chunks(MAX_CONCURRENT_GROUPS) {
            for (mut status, pending) in self.submit_commits(groups, &logs) {
                // `Ok(true)` means that the coordinator has kept an offset of this cluster's clients.
                match has_kept_local_offset(pending.outcome().await) {
                    Ok(true) => status.state = status.state.max(GroupState::Local),
                    Ok(false) => {}
                    Err(ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => {
                        status.state = GroupState::Behind
                    }
                    Err(code) => {
                        status.state = GroupState::Behind;
                        let text =
                            format!("this cluster refuses the offsets of group {:?}: {code}", status.group);
                        report.notes.insert(Note::of_topic(&status.topic, &text));
                    }
                }
                report.groups.push(status);
            }
        }
    }

    /// Returns the selected groups of all source brokers. Adds a note to `report` for each failure, and for
    /// each share group, which cannot be copied.
    async fn list_groups(&self, source_metadata: &SourceMetadata, report: &mut Status) -> Vec<SourceGroup> {
        // If a partition of `__consumer_offsets` has no leader, no broker lists its groups.
        if source_metadata
            .topics
            .get(OFFSETS_TOPIC)
            .is_some_and(|it| it.leaders.values().any(|(leader, _)| *leader < 0))
        {
            report.notes.insert(Note::error("some groups have no coordinator at the source".to_owned()));
        }
        let mut all = Vec::new();
        for listed in
            join_all(source_metadata.brokers.iter().map(|broker| source_metadata.source.groups(broker.id)))
                .await
        {
            let (groups, share_groups) = listed.unwrap_or_else(|text| {
                self.refresh_requested.notify_one();
                report.notes.insert(Note::error(text));
                Default::default()
            });
            all.extend(groups);
            report.notes.extend(share_groups.iter().map(|id| {
                Note::error(format!("the share group {id:?} cannot be copied. Add it to groups.exclude"))
            }));
        }
        all
    }

    /// Submits the offsets to the coordinators, for all topics that are still being mirrored. `logs` has the
    /// merged reports of all local leaders.
    fn submit_commits(
        &self,
        groups: &[SourceGroupOffsets],
        logs: &Status,
    ) -> Vec<(GroupStatus, PendingResponse<OffsetCommitResult>)> {
        let _committing = ottla_net::blocking::lock(&self.committing);
        let image = self.context.image.get();
        let mut submitted = Vec::new();
        for group in groups {
            for offsets in &group.topics {
                let topic = MirroredTopic::find(&image, &self.name, &offsets.name);
                let Some(topic) = topic.filter(|topic| topic.state == MirrorState::Mirroring) else {
                    continue;
                };
                let (status, partitions) = clamp_offsets(group, offsets, logs);
                let commit = OffsetCommit {
                    group_id: group.id.clone(),
                    generation_id: NO_GENERATION,
                    member_id: Arc::default(),
                    group_instance_id: None,
                    retention_time_ms: None,
                    knows_member_epochs: true,
                    topics: vec![CommitTopic {
                        name: topic.topic.name.clone(),
                        topic_id: topic.topic.id,
                        partitions,
                    }],
                };
                // The coordinator overwrites local commits from before `since_ms`, when an existing topic
                // became a mirror topic. A topic that the mirror has created has no such commits, whatever
                // their timestamps say.
                let since_ms = if topic.start_epoch.is_some() { topic.since.0 } else { i64::MIN };
                let creator = StateCreator::Mirror(&self.name);
                let pending = self.context.groups.submit_for(
                    Some(&creator),
                    &group.id,
                    CommitMirroredOffsets { commit, since_ms },
                );
                submitted.push((status, pending));
            }
        }
        submitted
    }

    /// Lowers the committed offsets of this broker's groups to at most these end offsets. The report has the
    /// states that the topics had before this step, so that the caller can tell whether this broker had
    /// already seen the cutover and stopped copying offsets.
    pub(crate) async fn lower_offsets(&self, ends: &[(String, i32, Offset)]) -> Status {
        let mut report = self.partition_report();
        // Wait for any concurrent `submit_commits` that has seen an earlier topic state, so that its offsets
        // reach the coordinator before they are lowered.
        drop(ottla_net::blocking::lock(&self.committing));
        let ends = ends
            .iter()
            .filter(|(.., end)| *end >= 0)
            .filter(|(name, ..)| report.topics.get(name).is_some_and(|it| it.state().is_read_only()));
        let ends = Arc::new(
            ends.map(|(name, index, end)| (TopicPartition::new(name.as_str(), *index), *end)).collect(),
        );
        let all = self
            .group_partitions()
            .into_keys()
            .map(|partition| self.lower_offsets_in_partition(partition, &ends));
        report.group_partitions = join_all(all).await.into_iter().collect();
        self.sync_offsets(&mut report).await;
        report
    }

    /// Lowers the offsets in one partition of `__consumer_offsets`. Returns the partition, with true if that
    /// succeeded for all its groups.
    async fn lower_offsets_in_partition(
        &self,
        partition: i32,
        ends: &Arc<BTreeMap<TopicPartition, Offset>>,
    ) -> (i32, bool) {
        let groups = &self.context.groups;
        let listed = groups.submit_to(partition, ListGroups::new([].into_iter(), [].into_iter()));
        let Ok(listed) = listed.outcome().await else { return (partition, false) };
        let lowered = listed.into_iter().map(|group| {
            groups
                .submit_to(partition, CapMirroredOffsets { group_id: group.group_id, ends: ends.clone() })
                .outcome()
        });
        (partition, join_all(lowered).await.iter().all(|outcome| *outcome == Ok(ErrorCode::NONE)))
    }
}

/// Returns the state of a group in a topic, and its offsets, capped at what has been mirrored.
fn clamp_offsets(
    group: &SourceGroupOffsets,
    offsets: &OffsetFetchResponseTopic,
    logs: &Status,
) -> (GroupStatus, Vec<CommitPartition>) {
    let topic = offsets.name.to_string();
    let mut status =
        GroupStatus { group: group.id.to_string(), topic, state: GroupState::Ready, offset_sum: 0 };
    let mut partitions = Vec::new();
    for partition in offsets
        .partitions
        .iter()
        .filter(|partition| partition.committed_offset >= 0 || partition.error_code != 0)
    {
        let source_offset = partition.committed_offset;
        status.offset_sum = status.offset_sum.wrapping_add(source_offset);
        let log = logs.partition(&offsets.name, partition.partition_index);
        let state = match log
            .and_then(|log| Some((log, log.clamp(source_offset, partition.committed_leader_epoch)?)))
        {
            // For example, the offset is pending in an open transaction at the source.
            _ if partition.error_code != 0 => GroupState::Active,
            None => GroupState::Behind,
            Some((log, (offset, leader_epoch))) => {
                let metadata = partition.metadata.as_deref().unwrap_or_default().into();
                partitions.push(CommitPartition {
                    partition: partition.partition_index,
                    offset,
                    leader_epoch,
                    metadata,
                });
                log.group_state(source_offset, group.has_members)
            }
        };
        status.state = status.state.max(state);
    }
    (status, partitions)
}

/// True if the coordinator has kept an offset because it belongs to clients of this cluster.
fn has_kept_local_offset(outcome: Result<OffsetCommitResult, ErrorCode>) -> Result<bool, ErrorCode> {
    let result = outcome?;
    result.topics.into_iter().flatten().chain([result.error]).try_fold(false, |is_local, code| match code {
        ErrorCode::NONE => Ok(is_local),
        ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC => Ok(true),
        code => Err(code),
    })
}
