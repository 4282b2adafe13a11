//! All groups of one partition: finds the group of each command and runs the timers.

use std::{collections::HashMap, convert::Infallible, sync::Arc};

use bytes::Bytes;
use ottla_machine::{
    Coordinator, Core, Ctx, Decision, DecisionOf, Marker, RecordError, TimerQueue, Token, Transactional,
};
use ottla_types::{ErrorCode, Millis, ProducerEpoch, ProducerId};

use crate::{
    Answer, Command, DeletedTopic, GroupSnapshot, GroupsConfig, Heartbeat, JoinAnswer, JoinGroup,
    LeaveAnswer, LeaveGroup, LeftMember, OffsetCommit, OffsetCommitAnswer, OffsetDelete, OffsetDeleteAnswer,
    OffsetFetch, OffsetFetchAnswer, Record, State, SyncAnswer, SyncGroup, Timer,
    classic::ClassicGroup,
    expiry,
    offsets::{self, OffsetTable},
    query,
    replay::OpenTransactions,
    turn::Turn,
};

/// A decision of the group coordinator.
type Decided = DecisionOf<Groups>;

/// One group and its offsets.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) classic: ClassicGroup,
    pub(crate) offsets: OffsetTable,
}

impl Group {
    fn new(id: Arc<str>) -> Self {
        Self { classic: ClassicGroup::new(id), offsets: OffsetTable::default() }
    }
}

/// The groups of one partition of `__consumer_offsets`. A [`Shard`](ottla_machine::Shard) runs them.
#[derive(Clone, Debug)]
pub struct Groups {
    config: Arc<GroupsConfig>,
    pub(crate) groups: HashMap<Arc<str>, Group>,
    timers: TimerQueue<Timer>,
    /// Log lines for operators. The driver takes them after every decision.
    notes: Vec<String>,
    pub(crate) open: OpenTransactions,
}

impl Groups {
    /// Returns a coordinator without groups.
    pub fn new(config: Arc<GroupsConfig>) -> Self {
        Self {
            config,
            groups: HashMap::new(),
            timers: TimerQueue::default(),
            notes: Vec::new(),
            open: OpenTransactions::default(),
        }
    }

    /// Returns the number of groups.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// True if there is no group.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(crate) fn group_or_new(&mut self, id: &Arc<str>) -> &mut Group {
        self.groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()))
    }
}

impl Core for Groups {
    type Command = Command;
    type Record = Record;
    type Answer = Answer;

    fn decide(&mut self, ctx: &mut Ctx<'_>, from: Token, command: Command) -> Decided {
        match command {
            Command::JoinGroup(join) => self.join(ctx, from, join),
            Command::SyncGroup(sync) => self.sync(ctx, from, sync),
            Command::Heartbeat(heartbeat) => self.heartbeat(ctx, from, &heartbeat),
            Command::LeaveGroup(leave) => self.leave(ctx, from, leave),
            Command::OffsetCommit(commit) => self.commit(ctx, from, &commit, None),
            Command::TxnOffsetCommit(producer, commit) => self.commit(ctx, from, &commit, Some(producer)),
            Command::EndTransaction(producer, marker) => self.end_transaction(ctx, from, producer, marker),
            Command::OffsetFetch(fetch) => Decision::answer(from, Answer::OffsetFetch(self.fetch(&fetch))),
            Command::DescribeGroup(id) => {
                let described = self.groups.get(&id).map(|group| group.classic.describe());
                Decision::answer(from, Answer::Describe(described))
            }
            Command::ListGroups(filter) => {
                Decision::answer(from, Answer::List(query::list(self.groups.values(), &filter)))
            }
            Command::DeleteGroup(id) => self.delete_group(ctx, from, &id),
            Command::OffsetDelete(delete) => self.delete_offsets(ctx, from, &delete),
            Command::TopicsDeleted(topics) => self.topics_deleted(ctx, from, &topics),
            Command::Due(timer) => self.on_due(ctx, &timer),
        }
    }

    fn accept(&mut self, records: &[Record]) {
        for record in records {
            match record {
                Record::Offset { group, topic, partition, value } => {
                    self.committed((group.clone(), topic.clone(), *partition), value.clone());
                }
                Record::Pending { producer: (id, _), offset } => {
                    self.replay_transactional(*id, (**offset).clone());
                }
                Record::TransactionEnd { producer: (id, _), marker } => {
                    self.replay_marker(*id, marker.commit);
                }
                Record::OffsetTombstone { group, topic, partition } => {
                    self.remove_offset(&(group.clone(), topic.clone(), *partition));
                }
                Record::GroupTombstone { group } => {
                    self.timers.cancel(&Timer::Expiry(group.clone()));
                    let pending_joins = self.groups.remove(group).map(|group| group.classic.pending_joins);
                    for member_id in pending_joins.into_iter().flatten() {
                        self.timers.cancel(&Timer::Session(group.clone(), member_id));
                    }
                }
                Record::Group { group, .. } => {
                    if let Some(group) = self.groups.get_mut(group) {
                        group.classic.is_logged();
                    }
                }
            }
        }
    }

    fn deadline(&self) -> Option<Millis> {
        self.timers.deadline()
    }

    fn due(&mut self, now: Millis) -> Vec<Command> {
        std::iter::from_fn(|| self.timers.pop_due(now)).map(Command::Due).collect()
    }
}

impl Coordinator for Groups {
    type Work = Infallible;
    const NAME: &'static str = "GroupCoordinator";

    fn encode(record: &Record) -> Result<(Bytes, Option<Bytes>), RecordError> {
        record.encode()
    }

    fn transaction(record: &Record) -> Option<Transactional> {
        record.transaction()
    }

    fn load(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        producer: Option<ProducerId>,
    ) -> Result<(), RecordError> {
        match (Record::decode(key, value)?, producer) {
            (Some(record), Some(producer)) => self.replay_transactional(producer, record),
            (Some(record), None) => self.replay(record),
            // A record of a group type that this broker does not serve.
            (None, _) => {}
        }
        Ok(())
    }

    fn load_marker(&mut self, producer: ProducerId, committed: bool) {
        self.replay_marker(producer, committed);
    }

    fn lead(&mut self, ctx: &mut Ctx<'_>) -> Decided {
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        for group in self.groups.values_mut() {
            group.classic.restart_sessions(&mut turn);
            group.classic.shrink_if_too_large(&mut turn);
            group.schedule_expiry(&mut turn);
        }
        finish(turn)
    }

    /// Undoes changes of groups whose records the log refused, and turns the answers into errors.
    fn refused(&mut self, ctx: &mut Ctx<'_>, decision: Decided, error: ErrorCode) -> Decided {
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        turn.answers
            .extend(decision.answers.into_iter().map(|(token, answer)| (token, answer.failed(error))));
        for record in &decision.records {
            if let Record::Group { group, .. } = record
                && let Some(group) = self.groups.get_mut(group)
            {
                group.classic.is_not_logged(&mut turn);
            }
        }
        finish(turn)
    }

    fn failed(answer: Answer, error: ErrorCode) -> Answer {
        answer.failed(error)
    }

    fn take_work(&mut self) -> Vec<Infallible> {
        Vec::new()
    }

    fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }
}

/// One function per command. Each finds the group or answers that there is none; the rules are in other
/// modules.
impl Groups {
    fn join(&mut self, ctx: &mut Ctx<'_>, from: Token, join: JoinGroup) -> Decided {
        let refusal = if join.group_id.is_empty() {
            Some(ErrorCode::INVALID_GROUP_ID)
        } else if !self.config.allows_session(join.session_timeout_ms) {
            Some(ErrorCode::INVALID_SESSION_TIMEOUT)
        } else if !join.member_id.is_empty() && !self.groups.contains_key(&join.group_id) {
            Some(ErrorCode::UNKNOWN_MEMBER_ID)
        } else {
            None
        };
        if let Some(error) = refusal {
            return Decision::answer(from, Answer::Join(JoinAnswer::refusal(&join.member_id, error)));
        }
        let id = join.group_id.clone();
        let is_new = !self.groups.contains_key(&id);
        self.group_or_new(&id);
        let mut decision = self.on_group(ctx, &id, |group, turn| group.classic.join(turn, from, join));
        if is_new && decision.records.is_empty() {
            // Kafka logs a new group as soon as a member wants to join, even if the member is refused. The
            // next expiry check deletes the group if it is still empty.
            let value = GroupSnapshot { state_since_ms: Some(ctx.wall.0), ..GroupSnapshot::default() };
            decision.records.push(Record::Group { group: id, value });
        }
        decision
    }

    fn sync(&mut self, ctx: &mut Ctx<'_>, from: Token, sync: SyncGroup) -> Decided {
        let id = sync.group_id.clone();
        match self.find(&id) {
            Ok(()) => self.on_group(ctx, &id, |group, turn| group.classic.sync(turn, from, sync)),
            Err(error) => Decision::answer(from, Answer::Sync(SyncAnswer::refusal(error))),
        }
    }

    fn heartbeat(&mut self, ctx: &mut Ctx<'_>, from: Token, heartbeat: &Heartbeat) -> Decided {
        match self.find(&heartbeat.group_id) {
            Ok(()) => self.on_group(ctx, &heartbeat.group_id, |group, turn| {
                let error = group.classic.heartbeat(turn, heartbeat);
                turn.answer(from, Answer::Heartbeat(error));
            }),
            Err(error) => Decision::answer(from, Answer::Heartbeat(error)),
        }
    }

    fn leave(&mut self, ctx: &mut Ctx<'_>, from: Token, leave: LeaveGroup) -> Decided {
        match self.find(&leave.group_id) {
            Ok(()) => self.on_group(ctx, &leave.group_id, |group, turn| {
                let members = group.classic.leave(turn, leave.members);
                turn.answer(from, Answer::Leave(LeaveAnswer { error: ErrorCode::NONE, members }));
            }),
            Err(ErrorCode::UNKNOWN_MEMBER_ID) => {
                let members = leave.members.into_iter().map(LeftMember::unknown).collect();
                Decision::answer(from, Answer::Leave(LeaveAnswer { error: ErrorCode::NONE, members }))
            }
            Err(error) => Decision::answer(from, Answer::Leave(LeaveAnswer { error, members: Vec::new() })),
        }
    }

    /// Checks that the group of a member's request exists. The errors are `INVALID_GROUP_ID` for an empty id
    /// and `UNKNOWN_MEMBER_ID` for an unknown group.
    fn find(&self, id: &Arc<str>) -> Result<(), ErrorCode> {
        if id.is_empty() {
            Err(ErrorCode::INVALID_GROUP_ID)
        } else if self.groups.contains_key(id) {
            Ok(())
        } else {
            Err(ErrorCode::UNKNOWN_MEMBER_ID)
        }
    }

    /// Commits offsets. With a `producer`, the offsets take effect when the producer's transaction commits.
    fn commit(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Token,
        commit: &OffsetCommit,
        producer: Option<(ProducerId, ProducerEpoch)>,
    ) -> Decided {
        let valid = match self.groups.get(&commit.group_id) {
            Some(group) => group.classic.validate_commit(commit, producer.is_some()),
            // A tool or a consumer without group management commits. The first commit creates the group.
            None if commit.generation_id < 0 => Ok(()),
            None if commit.tells_unknown_group => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            None => Err(ErrorCode::ILLEGAL_GENERATION),
        };
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        let (error, topics) = match valid.and_then(|()| offsets::check_size(commit)) {
            Err(error) => (error, Vec::new()),
            Ok(()) => {
                if let Some(group) = self.groups.get(&commit.group_id)
                    && producer.is_none()
                {
                    group.classic.restart_session_after_commit(&mut turn, &commit.member_id);
                }
                let errors = offsets::commit(&mut turn, commit);
                expiry::schedule_after_commit(&mut turn, commit);
                (ErrorCode::NONE, errors)
            }
        };
        if let Some(producer) = producer {
            let offsets = std::mem::take(&mut turn.records).into_iter().map(Box::new);
            turn.records.extend(offsets.map(|offset| Record::Pending { producer, offset }));
        }
        turn.answer(from, Answer::OffsetCommit(OffsetCommitAnswer { error, topics }));
        finish(turn)
    }

    fn end_transaction(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Token,
        producer: (ProducerId, ProducerEpoch),
        marker: Marker,
    ) -> Decided {
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        // Offsets in open transactions do not expire, so these groups may have no expiry check planned.
        for group in self.open.groups(producer.0) {
            expiry::check_within(&mut turn, group, 0);
        }
        turn.records.push(Record::TransactionEnd { producer, marker });
        turn.answer(from, Answer::Done(ErrorCode::NONE));
        finish(turn)
    }

    fn fetch(&self, fetch: &OffsetFetch) -> OffsetFetchAnswer {
        let nothing = OffsetTable::default();
        let offsets = self.groups.get(&fetch.group_id).map_or(&nothing, |group| &group.offsets);
        let topics = match &fetch.topics {
            Some(topics) => offsets.fetch(topics, fetch.require_stable),
            None => offsets.fetch_all(fetch.require_stable),
        };
        OffsetFetchAnswer { error: ErrorCode::NONE, topics }
    }

    fn delete_group(&mut self, ctx: &mut Ctx<'_>, from: Token, id: &Arc<str>) -> Decided {
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        let group = self.groups.get(id);
        let error = group.map_or(ErrorCode::GROUP_ID_NOT_FOUND, |group| group.delete(&mut turn));
        turn.answer(from, Answer::Done(error));
        finish(turn)
    }

    fn delete_offsets(&mut self, ctx: &mut Ctx<'_>, from: Token, delete: &OffsetDelete) -> Decided {
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        let deleted = match self.groups.get(&delete.group_id) {
            _ if delete.group_id.is_empty() => Err(ErrorCode::INVALID_GROUP_ID),
            None => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Some(group) => group.delete_offsets(&mut turn, &delete.topics),
        };
        let answer = match deleted {
            Ok(topics) => OffsetDeleteAnswer { error: ErrorCode::NONE, topics },
            Err(error) => OffsetDeleteAnswer { error, topics: Vec::new() },
        };
        turn.answer(from, Answer::OffsetDelete(answer));
        finish(turn)
    }

    fn topics_deleted(&mut self, ctx: &mut Ctx<'_>, from: Token, topics: &[DeletedTopic]) -> Decided {
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        let mut groups: Vec<&Group> = self.groups.values().collect();
        groups.sort_by(|a, b| a.classic.id.cmp(&b.classic.id));
        let ids: HashMap<&str, _> = topics.iter().map(|topic| (&*topic.name, topic.id)).collect();
        for group in groups {
            group.delete_topics(&mut turn, &ids);
        }
        turn.answer(from, Answer::Done(ErrorCode::NONE));
        finish(turn)
    }

    fn on_due(&mut self, ctx: &mut Ctx<'_>, timer: &Timer) -> Decided {
        let (Timer::Session(id, _) | Timer::Join(id) | Timer::Sync(id) | Timer::Expiry(id)) = timer;
        // Another timer that expired at the same time may have set this timer again.
        if !self.groups.contains_key(id) || self.timers.get(timer).is_some() {
            return Decision::nothing();
        }
        self.on_group(ctx, id, |group, turn| match timer {
            Timer::Session(_, member_id) => group.classic.on_session_timeout(turn, member_id),
            Timer::Join(_) => group.classic.on_join_timeout(turn),
            Timer::Sync(_) => group.classic.on_sync_timeout(turn),
            Timer::Expiry(_) => {
                group.expire(turn);
                group.schedule_expiry(turn);
            }
        })
    }

    /// Runs `rule` on an existing group. If the group's state changes, schedules the expiry check again,
    /// because the state decides which offsets may expire.
    fn on_group(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: &Arc<str>,
        rule: impl FnOnce(&mut Group, &mut Turn<'_, '_>),
    ) -> Decided {
        let mut turn = turn(&self.config, &mut self.timers, &mut self.notes, ctx);
        let group = self.groups.get_mut(id).expect("the caller has found the group");
        let before = (group.classic.state, group.classic.generation);
        rule(group, &mut turn);
        let after = (group.classic.state, group.classic.generation);
        if before != after || after == (State::Empty, 0) {
            group.schedule_expiry(&mut turn);
        }
        finish(turn)
    }
}

fn turn<'a, 'c>(
    config: &'a GroupsConfig,
    timers: &'a mut TimerQueue<Timer>,
    notes: &'a mut Vec<String>,
    ctx: &'a mut Ctx<'c>,
) -> Turn<'a, 'c> {
    Turn { config, timers, notes, ctx, records: Vec::new(), answers: Vec::new() }
}

fn finish(turn: Turn<'_, '_>) -> Decided {
    Decision { records: turn.records, answers: turn.answers }
}

#[cfg(test)]
mod tests;
