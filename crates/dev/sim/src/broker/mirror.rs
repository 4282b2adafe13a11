//! A broker's share of the work of a mirror, and its responses to the mirror in the other cluster.
//!
//! Simulates `link.rs` and `topics.rs` of `ottla-mirror-manager`.

mod cutover;
mod fetcher;
mod offsets;

use std::{collections::BTreeMap, sync::Arc};

use ottla_codec::messages::{AllocateProducerIdsRequest, BrokerId};
use ottla_controller_core::{Command, CommandResponse};
use ottla_metadata::Image;
use ottla_mirror_core::{
    Action, MirrorProblem, PartitionStatus, Progress, Status, TopicStatus, snapshots::Snapshots,
    topics::SourceTopic,
};
use ottla_mirror_state::{
    MirrorChange, MirrorTopicSpec, Settings, from_json,
    stored::{Mirror, MirroredTopic},
};
use ottla_replica_core::PartitionView;
use ottla_types::{ErrorCode, LeaderEpoch, MirrorState, Offset, TopicPartitionId};

use super::{
    Broker, ReplyTo,
    tasks::{BrokerHandle, Task},
};
use crate::{
    InjectedBug,
    env::{Addr, Env},
    message::Message,
    mirroring::{MIRROR, MirrorRequest, MirrorResponse, OUTSIDE, TOPICS, alteration, merged, query},
};

/// Backoff before a step is retried, in milliseconds.
const RETRY_MS: i64 = 100;
/// Timeout for the responses to a query, in milliseconds. A later response counts as missing.
const QUERY_MS: i64 = 800;

/// The state that the tasks of the mirror share.
#[derive(Default)]
pub(super) struct MirrorTasksState {
    is_started: bool,
    /// The latest metadata of the source cluster.
    source_image: Option<Arc<Image>>,
    /// The mirrored partitions that this broker leads. Each has its own task.
    led: BTreeMap<TopicPartitionId, Progress>,
    /// The offset up to which each of those partitions is settled, with the leader epoch in which it was.
    settled: BTreeMap<TopicPartitionId, (LeaderEpoch, Offset)>,
    /// The offsets that wait to be stored. The task that copies offsets takes them for that time.
    snapshots: Snapshots,
    /// True while a task copies offsets.
    copies_offsets: bool,
}

impl Broker {
    /// Starts the tasks that are missing, and runs those that are due.
    pub(super) fn run_mirror(&mut self, env: &mut Env<'_>) {
        if self.epoch >= 0 && !std::mem::replace(&mut self.link.is_started, true) {
            self.tasks.push(Task::new(BrokerHandle::allocate_producer_ids));
            self.tasks.push(Task::new(BrokerHandle::follow_groups));
        }
        for (&tp, _) in self.replicas.iter().filter(|(_, replica)| replica.partition.leads_mirror()) {
            self.link.led.entry(tp).or_insert_with(|| {
                self.tasks.push(Task::new(|port| port.copy_partition(tp)));
                Progress::default()
            });
        }
        self.run_tasks(env);
    }

    pub(super) fn serve_mirror(&mut self, env: &mut Env<'_>, (to, id): ReplyTo, request: MirrorRequest) {
        let leader = |tp| match self.replicas.get(&tp) {
            _ if env.hangs => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            Some(replica) if replica.partition.leads().is_some() => Ok(&replica.partition),
            _ => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        };
        let reply = match request {
            MirrorRequest::Query(json) => {
                let action = from_json(&json).expect("the simulation sends valid queries");
                return self.tasks.push(Task::new(|port| port.answer((to, id), action)));
            }
            MirrorRequest::EpochEnd { tp, current, epoch } => leader(tp).and_then(|partition| {
                PartitionView::of(partition).check_epoch(current)?;
                Ok(MirrorResponse::EpochEnd(partition.end_of_epoch(epoch)))
            }),
            MirrorRequest::Offsets(tp) => leader(tp).and_then(|it| match it.has_stale_high_watermark() {
                true => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
                false => Ok(MirrorResponse::Offsets(it.log_start(), it.high_watermark())),
            }),
        };
        env.send(to, Message::MirrorAnswer { id, reply });
    }

    /// Returns a report on all mirror topics, with the status of the partitions that this broker leads.
    fn mirror_logs(&self, env: &Env<'_>) -> Status {
        let mut status = Status::default();
        for copy in MirroredTopic::all(&self.image, MIRROR) {
            let partitions =
                copy.topic.iter().map(|(index, _)| self.copy_status(env, &copy, index)).collect();
            let state = copy.state.name().to_owned();
            let topic = TopicStatus { state, partitions, ..TopicStatus::default() };
            status.topics.insert(copy.topic.name.to_string(), topic);
        }
        status
    }

    fn copy_status(&self, env: &Env<'_>, copy: &MirroredTopic, index: i32) -> Option<PartitionStatus> {
        let tp = TopicPartitionId { topic: copy.topic.id, partition: index };
        let partition = if env.hangs { return None } else { &self.replicas.get(&tp)?.partition };
        let leader_epoch = partition.leads()?;
        let log = partition.mirrored_log();
        let own = log.epochs.entries().iter().find(|it| copy.own_epoch.is_some_and(|own| it.0 >= own));
        let offset = own.map_or(partition.high_watermark(), |(_, start)| *start);
        let progress = self.link.led.get(&tp).cloned().unwrap_or_default();
        let stale = partition.has_stale_high_watermark().then_some(MirrorProblem::Unchecked);
        let problem =
            if copy.state == MirrorState::Mirroring { progress.problem.clone().or(stale) } else { None };
        let is_valid = problem.is_none() && copy.state.follows_source();
        let settled = self.link.settled.get(&tp).filter(|(epoch, _)| is_valid && *epoch == leader_epoch);
        let mut status = PartitionStatus {
            leader_epoch,
            offset,
            log_start: log.start,
            settled: settled.map(|(_, offset)| *offset),
            last_epoch: log.epochs.epoch_of(offset - 1).unwrap_or(-1),
            problem,
            stable_offset: PartitionView::of(partition).last_stable_offset,
            has_open_transactions: log.has_open_transactions,
            ..PartitionStatus::default()
        };
        progress.describe(&mut status, env.wall);
        Some(status)
    }
}

impl BrokerHandle {
    /// Gets a block of producer ids from the controller, which must keep them apart from the other cluster's.
    async fn allocate_producer_ids(self) {
        let (id, epoch, ids) = self.with(|it, _| (it.id, it.epoch, it.producer_ids.clone())).await;
        let request =
            AllocateProducerIdsRequest::default().with_broker_id(BrokerId(id)).with_broker_epoch(epoch);
        loop {
            let answer = self.ask_controller(Box::new(Command::AllocateProducerIds(request.clone()))).await;
            if let Some(CommandResponse::AllocateProducerIds(block)) = answer
                && block.error_code == 0
            {
                let collides = self.with(|_, env| env.has_bug(InjectedBug::CountProducerIdsFromZero)).await;
                let first = if collides { 0 } else { block.producer_id_start.0 };
                return ids.refill(first..first + i64::from(block.producer_id_len));
            }
            self.wait(RETRY_MS).await;
        }
    }

    async fn answer(self, (to, id): ReplyTo, action: Action) {
        let status = match action {
            _ if Mirror::names(&*self.image().await).is_empty() => None,
            Action::CopyTopics => self.copy_topics().await,
            Action::CopyOffsets => self.copy_offsets(true).await,
            Action::CompareEndOffsets => self.measure().await,
            _ => Some(self.logs().await),
        };
        let reply = status.map(|it| MirrorResponse::Status(Box::new(it))).ok_or(ErrorCode::NETWORK_EXCEPTION);
        self.with(move |_, env| env.send(to, Message::MirrorAnswer { id, reply })).await;
    }

    async fn image(&self) -> Arc<Image> {
        self.with(|broker, _| broker.image.clone()).await
    }

    async fn logs(&self) -> Status {
        self.with(|broker, env| broker.mirror_logs(env)).await
    }

    /// Queries all live brokers, including this one, and merges their responses.
    async fn ask_brokers(&self, action: &Action) -> Status {
        let own = self.with(|broker, _| broker.id).await;
        for to in self.image().await.alive_brokers().map(|it| it.id).filter(|id| *id != own).chain([own]) {
            self.send(to, |id| query(id, action)).await;
        }
        merged(Status::default(), self.wait(QUERY_MS).await)
    }

    /// Fetches the source cluster's metadata from one of its brokers. The ports in `bootstrap.servers` are
    /// the brokers' ids.
    async fn refresh(&self) -> Option<Arc<Image>> {
        let mirror = Mirror::find(&*self.image().await, MIRROR).expect("one version")?;
        let servers = mirror.values["bootstrap.servers"].split([',', ':']);
        let brokers: Vec<Addr> = servers.filter_map(|port| port.parse().ok()).collect();
        let first = self.with(|_, env| env.rng.index(12)).await;
        for to in brokers.iter().cycle().skip(first).take(2) {
            if let Message::MetadataResponse { image, .. } =
                self.ask(OUTSIDE + to, |id| Message::Metadata { id }).await
                && image.position.offset >= 0
            {
                return Some(self.with(|broker, _| broker.link.source_image.insert(image).clone()).await);
            }
        }
        None
    }

    /// Creates the missing mirror topics, and tells the others the id of their source.
    async fn copy_topics(&self) -> Option<Status> {
        let view = self.refresh().await?;
        let image = self.image().await;
        let mirror = Mirror::find(&image, MIRROR).expect("one version")?;
        let settings = Settings::parse(&mirror.values).expect("the controller has accepted them");
        let replicas = self.with(|_, env| if env.variant.single { 1 } else { 3 }).await;
        for (name, _) in TOPICS {
            let theirs = view.topic(name)?;
            let leaders = theirs.iter().map(|(index, it)| (index, (it.leader, it.leader_epoch))).collect();
            let update =
                SourceTopic { id: theirs.id, leaders, replicas: 0 }.update(name, &settings, Vec::new());
            let wanted = match MirroredTopic::find(&image, MIRROR, name) {
                None if image.topic(name).is_none() => MirrorTopicSpec { replicas: Some(replicas), ..update },
                Some(copy) if copy.state == MirrorState::Mirroring && copy.source_id.is_none() => update,
                _ => continue,
            };
            self.ask_controller(alteration(MirrorChange::CopyTopic(wanted))).await?;
        }
        Some(self.logs().await)
    }

    async fn ask_source(
        &self,
        leader: Addr,
        request: MirrorRequest,
    ) -> Result<MirrorResponse, MirrorProblem> {
        match self.ask(leader, |id| Message::Mirror { id, request }).await {
            Message::MirrorAnswer { reply, .. } => reply.map_err(MirrorProblem::of_code),
            _ => Err(unanswered()),
        }
    }
}

fn unanswered() -> MirrorProblem {
    MirrorProblem::of_code(ErrorCode::NETWORK_EXCEPTION)
}
