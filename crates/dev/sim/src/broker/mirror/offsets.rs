//! Mirrors the committed offsets of the copiers' group with the real [`Snapshots`]. Simulates `groups.rs` of
//! `ottla-mirror-manager`.

use std::sync::Arc;

use ottla_groups::{
    Command, CommitMirroredOffsets, CommitPartition, CommitTopic, FetchBackupOffsets, FetchedPartition,
    FetchedTopic, GroupResponse, Groups, NO_GENERATION, OffsetCommit, OffsetFetch,
};
use ottla_mirror_core::{
    Action, GroupStatus, Status,
    snapshots::{LocalPositions, Position, PositionOrigin, Snapshot, Snapshots, SourceGroup},
};
use ottla_mirror_state::stored::MirroredTopic;
use ottla_state_machine::CoreRequest as _;
use ottla_types::{ErrorCode, OFFSETS_TOPIC, Offset, TopicPartition, TopicPartitionId};

use super::{BrokerHandle, RETRY_MS};
use crate::{
    InjectedBug,
    broker::REQUEST_TIMEOUT_MS,
    client::{COPIERS, INPUT},
    message::Message,
    mirroring::{MIRROR, MirrorRequest, MirrorResponse, OUTSIDE, TOPICS},
};

/// `refresh.offsets.interval.ms`.
const INTERVAL_MS: i64 = 600;

fn group_answer(response: Message) -> Option<GroupResponse> {
    let Message::GroupAnswer { answer, .. } = response else { return None };
    Some(*answer.ok()?)
}

fn position(fetched: &FetchedPartition) -> (TopicPartition, Position) {
    let FetchedPartition { partition, offset, leader_epoch, metadata, .. } = fetched.clone();
    (TopicPartition::new(INPUT, partition), Position { offset, leader_epoch, metadata })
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
        MirroredTopic::find(&*self.image().await, MIRROR, INPUT).filter(|it| it.state.follows_source())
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
        self.settle().await;
        let coordinated = self.coordinated().await;
        let mut report =
            Status { group_partitions: [(0, coordinated.is_some())].into(), ..Status::default() };
        let Some(tp) = coordinated else { return Some(report) };
        while self.with(|broker, _| std::mem::replace(&mut broker.link.copies_offsets, true)).await {
            self.wait(RETRY_MS).await;
        }
        let mut snapshots = self.with(|broker, _| std::mem::take(&mut broker.link.snapshots)).await;
        let logs = self.ask_brokers(&Action::Describe).await;
        let snapshot = self.take_snapshot(is_exact).await;
        let has_source = snapshot.is_some();
        snapshots.update(logs, snapshot);
        let groups = self.store_group(&snapshots).await;
        self.with(|broker, _| {
            broker.link.snapshots = snapshots;
            broker.link.copies_offsets = false;
        })
        .await;
        report.groups = if has_source { groups? } else { return None };
        if is_exact {
            self.sync(tp).await?;
        }
        Some(report)
    }

    /// Syncs the mirrored partitions that this broker leads, and records up to which offset they are settled.
    async fn settle(&self) {
        for tp in self.with(|broker, _| Vec::from_iter(broker.link.led.keys().copied())).await {
            let stable = self.with(move |broker, env| {
                let copy =
                    MirroredTopic::find(&broker.image, MIRROR, &broker.image.topic_by_id(tp.topic)?.name)?;
                let status =
                    broker.copy_status(env, &copy, tp.partition).filter(|it| it.problem.is_none())?;
                let is_confirmed =
                    broker.replicas[&tp].partition.has_confirmed_high_watermark(status.leader_epoch);
                is_confirmed.then_some((status.leader_epoch, status.stable_offset))
            });
            if let Some(stable) = stable.await
                && self.sync(tp).await.is_some()
            {
                self.with(move |broker, _| broker.link.settled.insert(tp, stable)).await;
            }
        }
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

    /// Reads the group's offsets at the source, and then the ends of all partitions.
    async fn take_snapshot(&self, is_exact: bool) -> Option<Snapshot> {
        let mut snapshot = Snapshot::default();
        if let Some(FetchedTopic { partitions, .. }) = self.source_offsets(is_exact).await?.pop() {
            let committed = partitions.iter().filter(|it| it.error.is_ok() && it.offset >= 0);
            let group = SourceGroup {
                has_members: partitions.iter().any(|it| !it.error.is_ok()),
                topics: [INPUT.into()].into(),
                positions: committed.map(position).collect(),
                ..SourceGroup::default()
            };
            snapshot.groups.insert(COPIERS.into(), group);
        }
        let source = self.refresh().await?;
        let ignores_output = self.with(|_, env| env.has_bug(InjectedBug::CopyOffsetsBeforeOutput)).await;
        for (name, _) in TOPICS.into_iter().filter(|(name, _)| *name == INPUT || !ignores_output) {
            let topic = source.topic(name)?;
            for (partition, assigned) in topic.iter() {
                let request = MirrorRequest::Offsets(TopicPartitionId { topic: topic.id, partition });
                let end = match self.ask_source(OUTSIDE + assigned.leader.max(1), request).await {
                    Ok(MirrorResponse::Offsets(_, end)) => end,
                    _ => Offset::MAX,
                };
                snapshot.ends.insert(TopicPartition::new(name, partition), end);
            }
        }
        Some(snapshot)
    }

    async fn local_positions(&self, since_ms: i64) -> Option<LocalPositions> {
        let GroupResponse::OffsetFetch(fetched) =
            self.submit(FetchBackupOffsets(COPIERS.into()).command()).await?
        else {
            return None;
        };
        let stored =
            fetched.topics.iter().flat_map(|it| &it.partitions).filter(|it| it.offset >= 0).map(|it| {
                let origin = match it.client_commit_ms {
                    None => PositionOrigin::Mirror,
                    Some(ms) if ms < since_ms => PositionOrigin::BeforeStart,
                    Some(_) => PositionOrigin::Client,
                };
                let (at, position) = position(it);
                (at, (position, origin))
            });
        fetched.error.is_ok().then(|| stored.collect())
    }

    /// Commits the offsets that the snapshots allow, and returns the state of the group.
    async fn store_group(&self, snapshots: &Snapshots) -> Option<Vec<GroupStatus>> {
        let Some(copy) = self.copied_input().await else { return Some(Vec::new()) };
        let since_ms = if copy.start_epoch.is_some() { copy.since.0 } else { i64::MIN };
        let mut local = self.local_positions(since_ms).await?;
        let plan = snapshots.plan(COPIERS, &local);
        let partitions = plan.iter().map(|(at, position)| {
            let Position { offset, leader_epoch, metadata } = position.clone();
            CommitPartition { partition: at.partition, offset, leader_epoch, metadata }
        });
        let mut partitions = Vec::from_iter(partitions);
        match self.with(|_, env| env.bug).await {
            Some(InjectedBug::SkipOffsets) => partitions.iter_mut().for_each(|it| it.offset = 0),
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
        let GroupResponse::OffsetCommit(answer) =
            self.submit(CommitMirroredOffsets { commit, since_ms }.command()).await?
        else {
            return None;
        };
        for ((at, position), code) in plan.into_iter().zip(answer.topics.into_iter().flatten()) {
            let stored = match code {
                ErrorCode::NONE => (position, PositionOrigin::Mirror),
                ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC => {
                    (local.remove(&at).map_or(Position::at(-1), |(old, _)| old), PositionOrigin::Client)
                }
                _ => return None,
            };
            local.insert(at, stored);
        }
        answer.error.is_ok().then(|| snapshots.statuses(COPIERS, &local))
    }
}
