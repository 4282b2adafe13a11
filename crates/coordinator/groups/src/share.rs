//! Members of share groups (KIP-932). [`modern`] has the rules for epochs and assignments.
//!
//! Many members may have one partition, so no member waits for another. A partition is assigned only after
//! its share coordinator has created its state. [`StateWork`] asks for that.

mod assignor;
mod heartbeat;
mod jobs;
mod partitions;
mod types;

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
};

use ottla_metadata::{Image, Topic};
use ottla_state_machine::{Ctx, Decision, Token};
use ottla_types::{ApiError, TopicId, TopicPartitionId};

use jobs::{Asked, Job, Request};
pub use types::{
    ASSIGNOR, AlterOffsetsAnswer, AlterShareOffsets, DeleteOffsetsAnswer, DeleteShareOffsets,
    DescribeShareGroup, DescribedShareGroup, HasShareMember, InitializedPartitions, Share, ShareAnswer,
    ShareCommand, ShareHeartbeat, StartOffsets, StateChange, StateChanged, StatePartitions, StateTopic,
    StateWork, TopicNames,
};

use crate::{
    Answer, Command, CommitTopic, GroupType, Groups, GroupsConfig, ModernConfig, Record,
    consumer::{count, existing},
    group::{Group, Members},
    groups::Decided,
    modern::{self, Assigned, Described, Fact, GroupState, Keys, ModernGroup, ModernTimer, Profile, Rules},
    turn::Turn,
};

type ShareGroup = ModernGroup<Share>;

/// The state that only share groups have.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sharing {
    /// Number of members that read each topic.
    topics: BTreeMap<Arc<str>, usize>,
    partitions: Option<Arc<StatePartitions>>,
    /// The running requests to share coordinators. One job at a time keeps their order.
    job: Option<Job>,
    /// Requests of clients that wait for the job.
    queue: VecDeque<Asked>,
    /// Number of jobs that have failed in a row.
    failures: u32,
    /// Joins that wait for their partitions, by member id.
    joins: BTreeMap<Arc<str>, Token>,
    /// Deleted topics that `partitions` still has.
    deleted: Vec<TopicId>,
}

impl Sharing {
    /// Returns the topics of all members, sorted by name, without those that do not exist.
    fn existing_topics<'a>(&self, image: &'a Image) -> Vec<&'a Arc<Topic>> {
        let mut topics = existing(&self.topics, image);
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// Returns the hash of the topics of all members.
    fn hash(&self, turn: &mut Turn<'_, '_>) -> i64 {
        let image = turn.catalog.image.clone();
        turn.catalog.hash(self.existing_topics(&image).into_iter().map(|topic| &topic.name))
    }

    fn state_partitions(&self) -> Arc<StatePartitions> {
        self.partitions.clone().unwrap_or_default()
    }
}

impl Rules for Share {
    type State = Sharing;
    const TYPE: GroupType = GroupType::Share;
    const KEYS: Keys = Keys {
        session_timeout: "share.session.timeout.ms",
        heartbeat_interval: "share.heartbeat.interval.ms",
        assignment_interval: "share.assignment.interval.ms",
        offload: "share.assignor.offload.enable",
    };

    fn config(config: &GroupsConfig) -> &ModernConfig {
        &config.share.modern
    }

    fn record(group: Arc<str>, fact: Fact<Self>) -> Record {
        Record::Share(group, fact)
    }

    fn command(assigned: Assigned<Self>) -> Command {
        Command::Share(ShareCommand::Assigned(assigned))
    }

    fn apply(state: &mut Sharing, own: Self::Own) -> Self::Own {
        mem::replace(&mut state.partitions, own)
    }

    fn own_records(state: &Sharing) -> Vec<[Self::Own; 2]> {
        state.partitions.iter().map(|it| [Some(it.clone()), None]).collect()
    }

    fn recount(state: &mut Sharing, former: Option<&TopicNames>, new: Option<&TopicNames>) {
        for (topics, comes) in [(former, false), (new, true)] {
            for topic in topics.into_iter().flat_map(|topics| topics.iter()) {
                count(&mut state.topics, topic, comes);
            }
        }
    }

    /// Keeps the job, because its requests may be on their way.
    fn forget(_: &mut Sharing) {}

    fn clean_up(group: &mut ShareGroup, turn: &mut Turn<'_, '_>, _: &[Arc<str>]) -> i64 {
        group.own.hash(turn)
    }

    fn assignor(group: &ShareGroup, turn: &Turn<'_, '_>) -> modern::Assignor<Self> {
        let image = turn.catalog.image.clone();
        let state = group.own.state_partitions();
        let partitions: usize = group.own.existing_topics(&image).iter().map(|it| it.partitions.len()).sum();
        let names: usize = group.profiles.values().map(|it| it.details.len()).sum();
        modern::Assignor {
            size: partitions + names,
            assign: Box::new(move |members| assignor::assign_members(members, &state, &image)),
        }
    }

    fn wants(_: &Sharing, image: &Image, profile: &Profile<Self>, unit: &TopicPartitionId) -> bool {
        image.topic_by_id(unit.topic).is_some_and(|topic| profile.details.contains(&topic.name))
    }

    fn must_wait(_: &ShareGroup, _: &str, _: &TopicPartitionId) -> bool {
        false
    }

    fn is_exclusive(_: &TopicPartitionId) -> bool {
        false
    }

    fn reader(_: &Sharing, _: &CommitTopic, _: i32) -> Option<TopicPartitionId> {
        None
    }

    fn expects_units(state: &Sharing) -> bool {
        state.job.is_some()
    }
}

impl ShareGroup {
    /// Returns the state that clients see. Kafka has only these two for share groups.
    pub(crate) fn shown_state(&self) -> GroupState {
        if self.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }
}

impl Groups {
    pub(crate) fn decide_share(&mut self, ctx: &mut Ctx<'_>, from: Token, command: ShareCommand) -> Decided {
        match command {
            ShareCommand::Heartbeat(heartbeat) => self.share_heartbeat(ctx, from, &heartbeat),
            ShareCommand::Describe(DescribeShareGroup(id)) => {
                let described =
                    |group: &ShareGroup| Described { state: group.shown_state(), ..group.describe() };
                Decision::answer(from, Answer::ShareDescribe(self.share_group(&id).map(described)))
            }
            ShareCommand::HasMember(HasShareMember { group_id, member_id }) => {
                let has = self.share_group(&group_id).is_ok_and(|it| it.profiles.contains_key(&member_id));
                Decision::answer(from, Answer::ShareMember(Ok(has)))
            }
            ShareCommand::Partitions(InitializedPartitions(id)) => {
                let topics = self.share_group(&id).map(|it| it.own.state_partitions().initialized.clone());
                let mut topics = topics.unwrap_or_default();
                topics.retain(|id, _| self.shared.catalog.image.topic_by_id(*id).is_some());
                Decision::answer(from, Answer::SharePartitions(topics))
            }
            ShareCommand::AlterOffsets(alter) => self.alter_share_offsets(ctx, from, alter),
            ShareCommand::DeleteOffsets(DeleteShareOffsets { group_id, topics }) => {
                self.ask_share(ctx, &group_id, Asked { from, request: Request::DeleteOffsets(topics) })
            }
            ShareCommand::Assigned(assigned) => {
                self.on_group(ctx, &assigned.group_id.clone(), |group, turn| {
                    group.on_share(turn, |group, turn| group.assigned(turn, assigned));
                })
            }
            ShareCommand::StateChanged(result) => {
                self.on_group(ctx, &result.group_id.clone(), |group, turn| {
                    group.on_share(turn, |group, turn| group.finish_job(turn, result));
                })
            }
        }
    }

    pub(crate) fn share_group(&self, id: &str) -> Result<&ShareGroup, ApiError> {
        match self.members_of(id)? {
            Members::Share(group) => Ok(&**group),
            _ => Err(GroupType::Share.mismatch(id)),
        }
    }

    /// Deletes a share group, after the state of its partitions.
    pub(crate) fn delete_share_group(&mut self, ctx: &mut Ctx<'_>, from: Token, id: &Arc<str>) -> Decided {
        self.ask_share(ctx, id, Asked { from, request: Request::DeleteGroup })
    }

    fn alter_share_offsets(&mut self, ctx: &mut Ctx<'_>, from: Token, alter: AlterShareOffsets) -> Decided {
        let AlterShareOffsets { group_id, mut topics } = alter;
        topics.retain(|_, topic| !topic.partitions.is_empty());
        let is_new = !self.groups.contains_key(&group_id);
        if is_new && topics.is_empty() {
            return Decision::answer(from, Answer::ShareOffsetsAlter(Ok(BTreeMap::new())));
        }
        let asked = Asked { from, request: Request::AlterOffsets(topics) };
        if !is_new {
            return self.ask_share(ctx, &group_id, asked);
        }
        let create = |group: &mut Group, turn: &mut Turn<'_, '_>| {
            group.members = Members::new(GroupType::Share, &group.id);
            group.on_share(turn, |group, turn| group.enqueue(turn, asked));
            Ok(())
        };
        self.change(ctx, &group_id, create).0
    }

    /// Passes a request that needs the share coordinators to its group.
    fn ask_share(&mut self, ctx: &mut Ctx<'_>, id: &Arc<str>, asked: Asked) -> Decided {
        if let Err(error) = self.share_group(id) {
            return Decision::answer(asked.from, asked.request.refusal(error));
        }
        self.on_group(ctx, id, |group, turn| group.on_share(turn, |group, turn| group.enqueue(turn, asked)))
    }
}

impl Group {
    /// Runs `rule` on a share group. Then starts the next job, and answers the joins that need not wait.
    fn on_share(&mut self, turn: &mut Turn<'_, '_>, rule: impl FnOnce(&mut ShareGroup, &mut Turn<'_, '_>)) {
        let Members::Share(group) = &mut self.members else { return };
        rule(group, turn);
        match group.advance(turn) {
            Some(deleter) => {
                let error = self.delete(turn);
                turn.answer(deleter, Answer::Done(error));
            }
            None => group.answer_joins(turn, false),
        }
    }

    pub(crate) fn on_share_timer(&mut self, turn: &mut Turn<'_, '_>, timer: &ModernTimer) {
        self.on_share(turn, |group, turn| {
            if *timer == ModernTimer::HeldJoins {
                group.answer_joins(turn, true);
            } else if let Some((id, reason)) = group.overdue(timer) {
                group.remove(turn, &[id], reason);
            }
        });
    }
}
