//! Mirrors the committed offsets of the copiers' group, and lowers them to the log end during a cutover.
//! Simulates `groups.rs` of `ottla-mirror-manager`.

use std::sync::Arc;

use ottla_groups::{
    CapMirroredOffsets, Command, CommitMirroredOffsets, CommitPartition, CommitTopic, FetchedTopic,
    GroupResponse, Groups, NO_GENERATION, OffsetCommit, OffsetFetch,
};
use ottla_mirror_core::{Action, GroupState, GroupStatus, Status};
use ottla_mirror_state::stored::MirroredTopic;
use ottla_state_machine::CoreRequest as _;
use ottla_types::{ErrorCode, MirrorState, OFFSETS_TOPIC, Offset, TopicPartition, TopicPartitionId};

use super::{BrokerHandle, RETRY_MS};
use crate::{
    InjectedBug,
    broker::REQUEST_TIMEOUT_MS,
    client::{COPIERS, INPUT},
    message::Message,
    mirroring::{MIRROR, OUTSIDE},
};

/// `refresh.offsets.interval.ms`.
const INTERVAL_MS: i64 = 600;

fn group_answer(response: Message) -> Option<GroupResponse> {
    let Message::GroupAnswer { answer, .. } = response else { return None };
    Some(*answer.ok()?)
}

impl BrokerHandle {
    pub(super) async fn follow_groups(self) {
        loop {
            self.wait(INTERVAL_MS).await;
            if self.copied_input().await.is_some() {
                self.copy_offsets(false).await;
            }
        }
    }

    async fn copied_input(&self) -> Option<MirroredTopic> {
        MirroredTopic::find(&*self.image().await, MIRROR, INPUT)
            .filter(|it| it.state == MirrorState::Mirroring)
    }

    /// Returns the only partition of `__consumer_offsets`, if this broker leads it.
    async fn coordinated(&self) -> Option<TopicPartitionId> {
        self.with(|broker, _| broker.image.led_by(OFFSETS_TOPIC, broker.id).into_keys().next()).await
    }

    async fn submit(&self, command: Command) -> Option<GroupResponse> {
        let own = self.with(|broker, _| broker.id).await;
        let id = self.expect(own).await;
        self.with(move |broker, env| broker.submit::<Groups>(env, (own, id), 0, command)).await;
        group_answer(self.wait(REQUEST_TIMEOUT_MS).await.remove(0))
    }

    /// Copies the group's offsets from the source, and returns the state of the group. `is_exact` is true for
    /// a planned cutover.
    pub(super) async fn copy_offsets(&self, is_exact: bool) -> Option<Status> {
        let coordinated = self.coordinated().await;
        let mut report =
            Status { group_partitions: [(0, coordinated.is_some())].into(), ..Status::default() };
        let Some(tp) = coordinated else { return Some(report) };
        while self.with(|broker, _| std::mem::replace(&mut broker.link.copies_offsets, true)).await {
            self.wait(RETRY_MS).await;
        }
        let groups = self.copy_group(is_exact).await;
        self.with(|broker, _| broker.link.copies_offsets = false).await;
        report.groups = groups?;
        if is_exact {
            self.sync(tp).await?;
        }
        Some(report)
    }

    async fn source_offsets(&self, require_stable: bool) -> Option<Vec<FetchedTopic>> {
        let (_, coordinator) = self.refresh().await?.coordinator_of(OFFSETS_TOPIC, COPIERS)?;
        let fetch = OffsetFetch {
            group_id: COPIERS.into(),
            member_id: None,
            member_epoch: -1,
            topics: None,
            require_stable,
        };
        let request = |id| Message::Group { id, partition: 0, command: Box::new(fetch.command()) };
        match group_answer(self.ask(OUTSIDE + coordinator, request).await)? {
            GroupResponse::OffsetFetch(fetched) if fetched.error.is_ok() => Some(fetched.topics),
            _ => None,
        }
    }

    async fn copy_group(&self, is_exact: bool) -> Option<Vec<GroupStatus>> {
        let Some(offsets) = self.source_offsets(is_exact).await?.pop() else { return Some(Vec::new()) };
        let logs = self.ask_brokers(&Action::Describe).await;
        let Some(copy) = self.copied_input().await else { return Some(Vec::new()) };
        let (mut status, mut partitions) = clamp(&offsets, &logs);
        match self.with(|_, env| env.bug).await {
            Some(InjectedBug::SkipOffsets) => partitions.clear(),
            Some(InjectedBug::KeepHighOffsets) => partitions.iter_mut().for_each(|it| it.offset += 20),
            _ => {}
        }
        let commit = OffsetCommit {
            group_id: COPIERS.into(),
            generation_id: NO_GENERATION,
            member_id: Arc::default(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_member_epochs: true,
            topics: vec![CommitTopic { name: INPUT.into(), topic_id: copy.topic.id, partitions }],
        };
        let since_ms = if copy.start_epoch.is_some() { copy.since.0 } else { i64::MIN };
        let GroupResponse::OffsetCommit(answer) =
            self.submit(CommitMirroredOffsets { commit, since_ms }.command()).await?
        else {
            return None;
        };
        for code in answer.topics.into_iter().flatten().chain([answer.error]) {
            status.state = status.state.max(match code {
                ErrorCode::NONE => GroupState::Ready,
                ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC => GroupState::Local,
                _ => GroupState::Behind,
            });
        }
        Some(vec![status])
    }

    /// Lowers the committed offsets that exceed `ends`. The report shows the topics' states from before this
    /// change.
    pub(super) async fn lower_offsets(&self, ends: &[(String, i32, Offset)]) -> Status {
        let mut report = self.logs().await;
        let skips = self.with(|_, env| env.has_bug(InjectedBug::KeepHighOffsets)).await;
        let is_lowered = |name| !skips && report.topics.get(name).is_some_and(|it| it.state().is_read_only());
        let ends = ends.iter().filter(|(name, ..)| is_lowered(name));
        let ends = ends.map(|(name, index, end)| (TopicPartition::new(name.as_str(), *index), *end));
        let command =
            CapMirroredOffsets { group_id: COPIERS.into(), ends: Arc::new(ends.collect()) }.command();
        let mut is_done = false;
        if let Some(tp) = self.coordinated().await
            && let Some(GroupResponse::Done(ErrorCode::NONE)) = self.submit(command).await
        {
            is_done = self.sync(tp).await.is_some();
        }
        report.group_partitions.insert(0, is_done);
        report
    }
}

/// Returns the state of the group, and its offsets clamped to what the mirrored partitions contain.
fn clamp(offsets: &FetchedTopic, logs: &Status) -> (GroupStatus, Vec<CommitPartition>) {
    let mut status =
        GroupStatus { group: COPIERS.into(), topic: INPUT.into(), state: GroupState::Ready, offset_sum: 0 };
    let mut partitions = Vec::new();
    for one in offsets.partitions.iter().filter(|one| one.offset >= 0 || !one.error.is_ok()) {
        status.offset_sum += one.offset;
        let log = logs.partition(INPUT, one.partition);
        let state = match log.and_then(|log| Some((log, log.clamp(one.offset, one.leader_epoch)?))) {
            _ if !one.error.is_ok() => GroupState::Active,
            None => GroupState::Behind,
            Some((log, (offset, leader_epoch))) => {
                let metadata = one.metadata.clone();
                partitions.push(CommitPartition { partition: one.partition, offset, leader_epoch, metadata });
                log.group_state(one.offset, false)
            }
        };
        status.state = status.state.max(state);
    }
    (status, partitions)
}
