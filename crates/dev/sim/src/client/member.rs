//! A consumer in a group with the classic protocol: it joins, reads its partitions and commits offsets.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_groups::{
    Command, CommitPartition, CommitTopic, FetchTopic, GroupResponse, Heartbeat, JoinGroup, LeaveGroup,
    LeavingMember, OffsetCommit, Protocol, SyncGroup,
};
use ottla_state_machine::CoreRequest as _;
use ottla_types::{ErrorCode, Millis, OFFSETS_TOPIC, Offset, TopicId, TopicPartitionId, partition_for_key};

use super::{CLIENT_TIMEOUT_MS, MetadataCache, SimulationState, fetch_offsets};
use crate::{
    env::{Addr, Env, Observation},
    message::{FetchPartition, FetchedPartition, Message, Reader},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Not a member. Joins next.
    Out,
    /// Member of a generation. Requests its assignment next.
    Joined,
    /// Has an assignment. Requests the committed offsets next.
    Assigned,
    Reads,
}

/// The outstanding request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Join,
    Sync,
    /// Committed offsets, to start reading there.
    Offsets,
    /// Committed offsets, only to check them.
    Check,
    Heartbeat,
    Commit,
    Read(TopicPartitionId),
    Leave,
}

#[derive(Debug)]
pub(crate) struct Member {
    group: Arc<str>,
    topic: Arc<str>,
    name: Arc<str>,
    cluster: MetadataCache,
    stage: Stage,
    member_id: Arc<str>,
    generation: i32,
    /// Only for the group's leader: the assignment of each member.
    plan: Vec<(Arc<str>, Bytes)>,
    /// Only for the group's leader: topic id and partition count at the time of the assignment.
    planned: Option<(TopicId, i32)>,
    asked: Option<(u64, Millis, RequestKind)>,
    next: Millis,
    next_commit: Millis,
    next_heartbeat: Millis,
    positions: BTreeMap<i32, Offset>,
    committed: BTreeMap<i32, Offset>,
}

const SESSION_MS: i32 = 600;
const REBALANCE_MS: i32 = 1_200;

impl Member {
    pub(crate) fn new(group: &str, topic: &str, name: String) -> Self {
        Self {
            group: group.into(),
            topic: topic.into(),
            name: name.into(),
            cluster: MetadataCache::new(),
            stage: Stage::Out,
            member_id: "".into(),
            generation: -1,
            plan: Vec::new(),
            planned: None,
            asked: None,
            next: Millis(0),
            next_commit: Millis(0),
            next_heartbeat: Millis(0),
            positions: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }

    pub(crate) fn on_message(
        &mut self,
        env: &mut Env<'_>,
        known: &SimulationState,
        from: Addr,
        message: Message,
    ) {
        match message {
            Message::MetadataResponse { id, image } => self.cluster.update(env, id, image),
            Message::GroupAnswer { id, answer } => {
                if let Some((asked, _, what)) = self.asked
                    && asked == id
                {
                    self.asked = None;
                    self.answered(env, from, id, what, answer);
                }
            }
            Message::Fetched { id, partitions } if self.asked.is_some_and(|(asked, _, _)| asked == id) => {
                self.asked = None;
                partitions.into_iter().for_each(|found| self.read(env, found));
            }
            Message::Disconnected => {
                self.cluster.disconnected(env.now);
                if let Some((_, deadline, _)) = &mut self.asked {
                    *deadline = env.now;
                }
            }
            _ => {}
        }
        self.on_time(env, known);
    }

    fn read(&mut self, env: &mut Env<'_>, found: FetchedPartition) {
        if found.error != ErrorCode::NONE {
            if found.error == ErrorCode::OFFSET_OUT_OF_RANGE {
                // `auto.offset.reset=earliest`.
                self.positions.insert(found.tp.partition, found.log_start.max(0));
            }
            self.next = env.now.plus(30);
            return self.cluster.mark_stale();
        }
        self.next = env.now.plus(5);
        let Some(position) = self.positions.get_mut(&found.tp.partition) else { return };
        let from = *position;
        if let Some(last) = found.batches.last() {
            *position = last.info.last_offset + 1;
            env.note(Observation::Consumed { tp: found.tp, from, batches: found.batches });
        }
    }

    fn answered(
        &mut self,
        env: &mut Env<'_>,
        from: Addr,
        id: u64,
        what: RequestKind,
        answer: Result<Box<GroupResponse>, ErrorCode>,
    ) {
        self.next = env.now.plus(10);
        let answer = match answer {
            Ok(answer) => *answer,
            Err(code) => return self.failed(env, code),
        };
        match (what, answer) {
            (RequestKind::Join, GroupResponse::Join(join)) if join.error == ErrorCode::NONE => {
                self.member_id = join.member_id.clone();
                self.generation = join.generation_id;
                let leads = join.leader == join.member_id && !join.skip_assignment;
                let members: Vec<Arc<str>> =
                    join.members.into_iter().map(|member| member.member_id).collect();
                self.plan = if leads { self.assign(env, &members) } else { Vec::new() };
                self.planned = if leads { self.subscribed() } else { None };
                self.stage = Stage::Joined;
            }
            (RequestKind::Join, GroupResponse::Join(join)) => {
                if join.error == ErrorCode::MEMBER_ID_REQUIRED {
                    self.member_id = join.member_id;
                } else {
                    self.failed(env, join.error);
                }
            }
            (RequestKind::Sync, GroupResponse::Sync(sync)) if sync.error == ErrorCode::NONE => {
                let mine: Vec<i32> = sync.assignment.iter().map(|byte| i32::from(*byte)).collect();
                env.note(Observation::Assigned {
                    group: self.group.clone(),
                    generation: self.generation,
                    member: self.member_id.clone(),
                    partitions: mine.clone(),
                });
                self.positions = mine.into_iter().map(|partition| (partition, -1)).collect();
                self.stage = if self.positions.is_empty() { Stage::Reads } else { Stage::Assigned };
                self.committed.clear();
            }
            (RequestKind::Sync, GroupResponse::Sync(sync)) => self.failed(env, sync.error),
            (RequestKind::Offsets | RequestKind::Check, GroupResponse::OffsetFetch(fetched))
                if fetched.error == ErrorCode::NONE =>
            {
                for one in fetched.topics.into_iter().flat_map(|topic| topic.partitions) {
                    let group = self.group.clone();
                    let topic = self.topic.clone();
                    let partition = one.partition;
                    let offset = one.offset;
                    env.note(Observation::OffsetFetched { id, from, group, topic, partition, offset });
                    if what == RequestKind::Offsets {
                        self.positions.insert(partition, offset.max(0));
                        self.committed.insert(partition, offset.max(0));
                    }
                }
                self.stage = Stage::Reads;
            }
            (RequestKind::Offsets | RequestKind::Check, GroupResponse::OffsetFetch(fetched)) => {
                self.failed(env, fetched.error)
            }
            (_, GroupResponse::Heartbeat(error)) => self.check_error(env, error),
            (_, GroupResponse::OffsetCommit(reported)) => {
                let of_partitions =
                    reported.topics.iter().flatten().copied().find(|code| *code != ErrorCode::NONE);
                self.check_error(
                    env,
                    if reported.error == ErrorCode::NONE {
                        of_partitions.unwrap_or(reported.error)
                    } else {
                        reported.error
                    },
                );
            }
            (RequestKind::Leave, _) => {
                self.stage = Stage::Out;
                self.member_id = "".into();
                self.next = env.now.plus(200);
            }
            _ => self.failed(env, ErrorCode::UNKNOWN_SERVER_ERROR),
        }
    }

    fn check_error(&mut self, env: &mut Env<'_>, error: ErrorCode) {
        if error != ErrorCode::NONE {
            self.failed(env, error);
        }
    }

    fn failed(&mut self, env: &mut Env<'_>, error: ErrorCode) {
        self.next = env.now.plus(40);
        match error {
            ErrorCode::UNKNOWN_MEMBER_ID => {
                self.member_id = "".into();
                self.stage = Stage::Out;
            }
            ErrorCode::REBALANCE_IN_PROGRESS | ErrorCode::ILLEGAL_GENERATION => self.stage = Stage::Out,
            _ => self.cluster.mark_stale(),
        }
    }

    fn subscribed(&self) -> Option<(TopicId, i32)> {
        self.cluster.image.topic(&self.topic).map(|topic| (topic.id, topic.partition_count()))
    }

    fn partitions(&self) -> i32 {
        self.cluster.image.topic(&self.topic).map_or(0, |topic| topic.partition_count())
    }

    fn assign(&self, env: &mut Env<'_>, members: &[Arc<str>]) -> Vec<(Arc<str>, Bytes)> {
        let shift = env.rng.index(members.len().max(1));
        let of = |at: usize| -> Bytes {
            let partitions = 0..u8::try_from(self.partitions()).expect("few");
            partitions.filter(|p| (usize::from(*p) + shift) % members.len() == at).collect::<Vec<u8>>().into()
        };
        members.iter().enumerate().map(|(at, member)| (member.clone(), of(at))).collect()
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.asked.is_some_and(|(_, deadline, _)| deadline <= env.now) {
            self.asked = None;
            self.cluster.mark_stale();
        }
        if self.asked.is_some() || self.next > env.now {
            return;
        }
        self.next = env.now.plus(50);
        match self.stage {
            Stage::Out => self.join(env),
            Stage::Joined => self.ask(
                env,
                RequestKind::Sync,
                SyncGroup {
                    group_id: self.group.clone(),
                    generation_id: self.generation,
                    member_id: self.member_id.clone(),
                    group_instance_id: None,
                    protocol_type: None,
                    protocol_name: None,
                    assignments: self.plan.clone(),
                }
                .command(),
            ),
            Stage::Assigned => self.ask_offsets(env, RequestKind::Offsets),
            Stage::Reads => self.work(env, known),
        }
    }

    fn work(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        if self.next_heartbeat <= env.now {
            self.next_heartbeat = env.now.plus(120);
            return self.ask(
                env,
                RequestKind::Heartbeat,
                Heartbeat {
                    group_id: self.group.clone(),
                    generation_id: self.generation,
                    member_id: self.member_id.clone(),
                    group_instance_id: None,
                }
                .command(),
            );
        }
        if self.positions.is_empty() && env.rng.permille(100) {
            self.cluster.mark_stale();
        }
        if self.planned.is_some() && self.planned != self.subscribed() {
            // The topic has more partitions or was created again, so the group's leader starts a rebalance.
            self.planned = None;
            self.stage = Stage::Out;
            return;
        }
        if self.next_commit <= env.now && self.positions != self.committed {
            self.next_commit = env.now.plus(150);
            self.committed = self.positions.clone();
            return self.commit(env);
        }
        if env.rng.permille(40) {
            return self.ask_offsets(env, RequestKind::Check);
        }
        if !known.draining && env.rng.permille(3) {
            let members = vec![LeavingMember { member_id: self.member_id.clone(), group_instance_id: None }];
            let leave = LeaveGroup { group_id: self.group.clone(), members };
            return self.ask(env, RequestKind::Leave, leave.command());
        }
        let partitions: Vec<i32> = self.positions.keys().copied().collect();
        let (Some(partition), Some(topic)) =
            (env.rng.pick(&partitions), self.cluster.image.topic(&self.topic))
        else {
            return;
        };
        let tp = TopicPartitionId { topic: topic.id, partition };
        let Some(leader) = self.cluster.leader(tp) else { return self.cluster.mark_stale() };
        let id = env.id();
        let asked = FetchPartition::of_consumer(tp, self.positions[&partition]);
        env.send(leader, Message::Fetch { id, reader: Reader::Consumer, partitions: vec![asked] });
        self.asked = Some((id, env.now.plus(CLIENT_TIMEOUT_MS), RequestKind::Read(tp)));
    }

    fn join(&mut self, env: &mut Env<'_>) {
        let subscription = Protocol { name: "range".into(), metadata: Bytes::from_static(b"all") };
        let join = JoinGroup {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            group_instance_id: None,
            client_id: self.name.clone(),
            client_host: "/simulated".into(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            protocol_type: "consumer".into(),
            protocols: vec![subscription],
            requires_known_member_id: true,
            supports_skipping_assignment: true,
        };
        self.ask(env, RequestKind::Join, join.command());
    }

    fn ask_offsets(&mut self, env: &mut Env<'_>, why: RequestKind) {
        let partitions = self.positions.keys().copied().collect();
        let topic = FetchTopic { name: self.topic.clone(), topic_id: TopicId::ZERO, partitions };
        self.ask(env, why, fetch_offsets(self.group.clone(), topic));
        if let Some((id, _, RequestKind::Offsets | RequestKind::Check)) = self.asked {
            env.note(Observation::OffsetsAsked { id, stable: true });
        }
    }

    fn commit(&mut self, env: &mut Env<'_>) {
        let partitions = self.positions.iter().map(|(partition, offset)| CommitPartition {
            partition: *partition,
            offset: *offset,
            leader_epoch: -1,
            metadata: "".into(),
        });
        let topic = CommitTopic {
            name: self.topic.clone(),
            topic_id: TopicId::ZERO,
            partitions: partitions.collect(),
        };
        let commit = OffsetCommit {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_member_epochs: false,
            topics: vec![topic],
        };
        self.ask(env, RequestKind::Commit, commit.command());
    }

    fn ask(&mut self, env: &mut Env<'_>, what: RequestKind, command: Command) {
        let coordinators =
            self.cluster.image.topic(OFFSETS_TOPIC).map(|topic| (topic.id, topic.partition_count()));
        let Some((topic, count)) = coordinators else { return self.cluster.mark_stale() };
        let partition = partition_for_key(&self.group, count);
        let Some(leader) = self.cluster.leader(TopicPartitionId { topic, partition }) else {
            return self.cluster.mark_stale();
        };
        let id = env.id();
        env.send(leader, Message::Group { id, partition, command: Box::new(command) });
        let patience = if what == RequestKind::Join { 4 * CLIENT_TIMEOUT_MS } else { CLIENT_TIMEOUT_MS };
        self.asked = Some((id, env.now.plus(patience), what));
    }

    pub(crate) fn deadline(&self) -> Millis {
        let asked = self.asked.map_or(self.next, |(_, deadline, _)| deadline);
        self.cluster.deadline().into_iter().chain([asked]).min().expect("the chain is not empty")
    }

    pub(crate) fn unfinished(&self) -> Option<String> {
        (self.stage != Stage::Reads).then(|| format!("{} of {} is {:?}", self.name, self.group, self.stage))
    }
}
