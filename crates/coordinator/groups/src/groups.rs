//! The group coordinator for one partition of `__consumer_offsets`: finds the group of each command and runs
//! the timers.
//!
//! [`Groups`] does no I/O. A *shard*, which owns the partition's log, calls it through the traits [`Core`]
//! and [`Coordinator`]:
//!
//! 1. `load` replays each record when this broker becomes the leader, and `lead` then starts the timers.
//! 2. `decide` turns each command into a *decision*: records to append, and responses. Changes to members are
//!    applied immediately, and a journal remembers how to undo them.
//! 3. If the log takes the records, `accept` is called, and only then do committed offsets change. If it
//!    refuses them, for example because the batch is too large, `on_append_refused` undoes the changes to
//!    members and turns the responses into errors.

mod classic;
mod consumer;
mod memory;
mod mirrored;
mod offsets;
mod replay;
mod rollback;
mod share;
mod streams;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    mem,
    sync::Arc,
};

use bytes::Bytes;
use ottla_metadata::Image;
use ottla_state_machine::{
    Coordinator, Core, Ctx, Decision, DecisionOf, RecordError, RequestToken, TimerQueue, Transactional,
};
use ottla_types::{ApiError, ErrorCode, Millis, ProducerId, SharedSort};

use crate::{
    Command, GroupResponse, GroupsConfig, ListGroups, ListedGroup, MetadataChange, OffsetsCommand, Record,
    Timer, Work,
    cluster::ClusterView,
    consumer::ConsumerCommand,
    group::{Group, GroupMembership},
    modern::{MemberHeartbeat, ModernTimer},
    share::ShareCommand,
    streams::StreamsCommand,
    turn::{DecisionContext, GroupsContext, Undo},
};
use replay::OpenTransactions;
use rollback::UndoJournal;

/// A decision of the group coordinator.
type GroupDecision = DecisionOf<Groups>;

/// The groups of one partition of `__consumer_offsets`. A [`Shard`](ottla_state_machine::Shard) runs them.
#[derive(Clone, Debug)]
pub struct Groups {
    groups: HashMap<Arc<str>, Group>,
    shared: GroupsContext,
    open_transactions: OpenTransactions,
    /// Tombstones that loading found to be missing from the log, by group. They are for the keys of a type
    /// that the group had earlier, and are written later, because those keys would otherwise bring back old
    /// members after compaction.
    missing_tombstones: BTreeMap<Arc<str>, Vec<Record>>,
    journal: UndoJournal,
}

impl Groups {
    /// Returns a coordinator without groups. Later metadata images arrive as [`Command::Metadata`].
    pub fn new(config: Arc<GroupsConfig>, image: Arc<Image>) -> Self {
        let cluster = ClusterView::new(image);
        let timers = TimerQueue::default();
        Self {
            groups: HashMap::new(),
            shared: GroupsContext { config, cluster, timers, log_lines: Vec::new(), work: Vec::new() },
            open_transactions: OpenTransactions::default(),
            missing_tombstones: BTreeMap::new(),
            journal: UndoJournal::default(),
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

    fn group_or_new(&mut self, id: &Arc<str>) -> &mut Group {
        self.groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()))
    }

    /// Returns the members of a group, or `GROUP_ID_NOT_FOUND`.
    fn members_of(&self, id: &str) -> Result<&GroupMembership, ApiError> {
        let unknown = || ApiError::new(ErrorCode::GROUP_ID_NOT_FOUND, format!("Group {id} not found."));
        self.groups.get(id).map(|group| &group.members).ok_or_else(unknown)
    }

    fn members_mut(&mut self, id: &str) -> Option<&mut GroupMembership> {
        self.groups.get_mut(id).map(|group| &mut group.members)
    }

    /// Runs `action` on a group, which is created if it does not exist. An error undoes all changes.
    fn change_group<R>(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: &Arc<str>,
        action: impl FnOnce(&mut Group, &mut DecisionContext<'_>) -> Result<R, ApiError>,
    ) -> (GroupDecision, Result<R, ApiError>) {
        // `run_action` needs an `FnMut`, so the `FnOnce` and its result are passed through options.
        let mut action = Some(action);
        let mut result = None;
        let decision = self.run_action(ctx, id, &mut |group, context| {
            result = action.take().map(|action| action(group, context));
            matches!(result, Some(Ok(_)))
        });
        (decision, result.expect("the rule runs once"))
    }

    /// The non-generic body of [`change_group`](Self::change_group), which is compiled only once. `action`
    /// returns true if it succeeds.
    fn run_action(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: &Arc<str>,
        action: &mut dyn FnMut(&mut Group, &mut DecisionContext<'_>) -> bool,
    ) -> GroupDecision {
        let mut context = self.shared.begin_decision(ctx);
        let group = self.groups.entry(id.clone()).or_insert_with(|| {
            context.register_undo(Undo::Remove);
            Group::new(id.clone())
        });
        let before = group.expiry_inputs();
        let has_succeeded = action(group, &mut context);
        if cfg!(debug_assertions)
            && let GroupMembership::Classic(group) = &group.members
            && group.is_small()
        {
            group.check();
        }
        if group.expiry_inputs() != before || group.is_new() {
            group.schedule_expiry(&mut context);
        }
        let undo = mem::take(&mut context.undo);
        let replaced = mem::take(&mut group.replaced);
        let records = context.records.len();
        let mut journal =
            UndoJournal { group: id.clone(), records, undo, replaced, missing_tombstones: None };
        if !has_succeeded {
            context.records.clear();
            context.log_lines.clear();
            // Undo all changes of this decision, beginning with its first record.
            journal.undo_from(0, &mut self.groups, &mut context);
        }
        self.journal = journal;
        context.finish()
    }

    /// Runs `action` on a group, if it exists.
    fn change_existing_group(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: &Arc<str>,
        action: impl FnOnce(&mut Group, &mut DecisionContext<'_>),
    ) -> GroupDecision {
        if !self.groups.contains_key(id) {
            return Decision::nothing();
        }
        let action = |group: &mut Group, context: &mut DecisionContext<'_>| {
            action(group, context);
            Ok(())
        };
        self.change_group(ctx, id, action).0
    }

    /// Applies a change of the metadata. If topics were deleted, all groups drop their offsets and share
    /// groups forget these topics.
    fn on_metadata(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        change: &MetadataChange,
    ) -> GroupDecision {
        self.shared.cluster.apply(change);
        let mut context = self.shared.begin_decision(ctx);
        if !change.deleted.is_empty() {
            let mut groups: Vec<&mut Group> = self.groups.values_mut().collect();
            groups.shared_sort_by(|a, b| a.id.cmp(&b.id));
            let ids: HashMap<&str, _> = change.deleted.iter().map(|topic| (&*topic.name, topic.id)).collect();
            for group in groups {
                group.delete_topics(&mut context, &ids);
                if let GroupMembership::Share(group) = &mut group.members {
                    group.forget_topics(&mut context, &change.deleted);
                }
            }
            context.respond(from, GroupResponse::Done(ErrorCode::NONE));
        }
        context.finish()
    }

    /// Passes an expired timer to its group. A timer of a type that the group no longer has is ignored.
    fn on_due(&mut self, ctx: &mut Ctx<'_>, timer: &Timer) -> GroupDecision {
        let (Timer::Classic(id, _) | Timer::Modern(id, _) | Timer::Expiry(id) | Timer::MissingTombstones(id)) =
            timer;
        // If the timer is set, the handler of another timer that expired at the same time has restarted it,
        // so this expiry is stale.
        if self.shared.timers.get(timer).is_some() {
            return Decision::nothing();
        } else if matches!(timer, Timer::MissingTombstones(_)) {
            return self.write_missing_tombstones(ctx, id);
        }
        self.change_existing_group(ctx, id, |group, context| match (timer, &mut group.members) {
            (Timer::Classic(_, timer), GroupMembership::Classic(group)) => group.on_timer(context, timer),
            (Timer::Modern(_, timer), GroupMembership::Consumer(_)) => {
                group.on_consumer_timer(context, timer)
            }
            (Timer::Modern(_, timer), GroupMembership::Streams(group)) => group.on_timer(context, timer),
            (Timer::Modern(_, timer), GroupMembership::Share(_)) => group.on_share_timer(context, timer),
            (Timer::Expiry(_), _) => {
                group.expire(context);
                group.schedule_expiry(context);
            }
            _ => {}
        })
    }

    /// Removes a group whose last tombstone the log has accepted.
    fn remove_deleted(&mut self, id: &Arc<str>) {
        if self.groups.get(id).is_some_and(|group| group.members.is_empty() && group.offsets.is_empty())
            && let Some(group) = self.groups.remove(id)
        {
            self.shared.timers.cancel(&Timer::Expiry(id.clone()));
            if let GroupMembership::Classic(group) = group.members {
                group.cancel_timers(&mut self.shared.timers);
            }
        }
    }
}

impl Core for Groups {
    type Command = Command;
    type Record = Record;
    type Response = GroupResponse;

    fn decide(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, command: Command) -> GroupDecision {
        // Only the latest decision can be undone, so discard the journal of the previous one.
        self.journal.undo.clear();
        self.journal.replaced.clear();
        self.journal.missing_tombstones = None;
        match command {
            Command::Classic(command) => self.decide_classic(ctx, from, command),
            Command::Consumer(command) => self.decide_consumer(ctx, from, command),
            Command::Streams(command) => self.decide_streams(ctx, from, command),
            Command::Share(command) => self.decide_share(ctx, from, command),
            Command::Offsets(command) => self.decide_offsets(ctx, from, command),
            Command::List(filter) => {
                Decision::answer(from, GroupResponse::List(list(self.groups.values(), &filter)))
            }
            Command::Delete(delete) if self.share_group(&delete.0).is_ok() => {
                self.delete_share_group(ctx, from, &delete.0)
            }
            Command::Delete(delete) => {
                let mut context = self.shared.begin_decision(ctx);
                let group = self.groups.get(&delete.0);
                let error = group.map_or(ErrorCode::GROUP_ID_NOT_FOUND, |group| group.delete(&mut context));
                context.respond(from, GroupResponse::Done(error));
                context.finish()
            }
            Command::Metadata(change) => self.on_metadata(ctx, from, &change),
            Command::Reconfigure(config) => {
                self.shared.config = config;
                Decision::nothing()
            }
            Command::Due(timer) => self.on_due(ctx, &timer),
        }
    }

    fn accept(&mut self, records: &[Record]) {
        for record in records {
            match record {
                Record::Offset { group, topic, partition, value } => {
                    self.apply_committed_offset((group.clone(), topic.clone(), *partition), value.clone());
                }
                Record::TransactionalOffset { producer: (id, _), offset } => {
                    self.replay_transactional(*id, (**offset).clone());
                }
                Record::TransactionEnd { producer: (id, _), marker } => {
                    self.replay_marker(*id, marker.commit);
                }
                Record::OffsetTombstone { group, topic, partition } => {
                    self.remove_offset(&(group.clone(), topic.clone(), *partition));
                }
                Record::Group { group, .. } => {
                    if let Some(GroupMembership::Classic(group)) = self.members_mut(group) {
                        group.on_record_accepted();
                    }
                }
                // The decision has applied these records already.
                Record::GroupTombstone { .. }
                | Record::Consumer(..)
                | Record::Streams(..)
                | Record::Share(..) => {}
            }
        }
        if let Some(id) = records.last().and_then(Record::deleted_group) {
            self.remove_deleted(id);
        }
    }

    fn deadline(&self) -> Option<Millis> {
        self.shared.timers.deadline()
    }

    fn due(&mut self, now: Millis) -> Vec<Command> {
        std::iter::from_fn(|| self.shared.timers.pop_due(now)).map(Command::Due).collect()
    }
}

impl Coordinator for Groups {
    type Work = Work;
    const NAME: &'static str = "GroupCoordinator";

    fn encode(record: &Record) -> Result<(Bytes, Option<Bytes>), RecordError> {
        record.encode()
    }

    fn transaction(record: &Record) -> Option<Transactional> {
        record.transaction()
    }

    fn is_inseparable(previous: &Record, next: &Record) -> bool {
        previous.is_inseparable_from(next)
    }

    /// True if the command may take more than a few milliseconds, because it concerns a member with many
    /// partitions. Reconciling a member takes time in proportion to their number.
    fn is_long(&self, command: &Command) -> bool {
        fn ids(it: &MemberHeartbeat) -> (&Arc<str>, &Arc<str>, Option<&Arc<str>>) {
            (&it.group_id, &it.member_id, it.instance_id.as_ref())
        }
        let (group, member_id, instance_id) = match command {
            Command::Consumer(ConsumerCommand::Heartbeat(heartbeat)) => ids(&heartbeat.member),
            Command::Share(ShareCommand::Heartbeat(heartbeat)) => ids(&heartbeat.member),
            Command::Streams(StreamsCommand::Heartbeat(heartbeat)) => ids(&heartbeat.member),
            Command::Due(Timer::Modern(group, ModernTimer::Session(id) | ModernTimer::Rebalance(id))) => {
                (group, id, None)
            }
            _ => return false,
        };
        match self.groups.get(group).map(|group| &group.members) {
            Some(GroupMembership::Consumer(group)) => group.is_large_member(member_id, instance_id),
            Some(GroupMembership::Streams(group)) => group.is_large_member(member_id, instance_id),
            Some(GroupMembership::Share(group)) => group.is_large_member(member_id, instance_id),
            _ => false,
        }
    }

    fn memory(&self) -> usize {
        self.count_memory()
    }

    fn memory_needed(&self, command: &Command) -> usize {
        self.growth_of(command)
    }

    fn merge(earlier: &mut Command, later: &Command) -> bool {
        match (earlier, later) {
            (Command::Metadata(old), Command::Metadata(new)) => *old = Arc::new(old.followed_by(new)),
            (Command::Reconfigure(old), Command::Reconfigure(new)) => old.clone_from(new),
            _ => return false,
        }
        true
    }

    /// True for an OffsetFetch with `require_stable`, whose response must wait until a later write has
    /// confirmed this broker's leadership. A transactional producer resumes from the offset that it fetches.
    /// If a deposed coordinator returned a stale offset, the producer's commits would still be accepted, and
    /// it would write duplicates.
    fn needs_confirmation(command: &Command) -> bool {
        matches!(command, Command::Offsets(OffsetsCommand::Fetch(fetch)) if fetch.require_stable)
    }

    /// Returns a record that changes no state, whose commit confirms this broker's leadership.
    fn barrier(&mut self) -> Vec<Record> {
        // Clear the journal, so that a refusal of the barrier does not undo the previous decision.
        self.journal = UndoJournal::default();
        vec![Record::barrier()]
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
            // Skip record types that only newer brokers know.
            (None, _) => {}
        }
        Ok(())
    }

    fn load_marker(&mut self, producer: ProducerId, committed: bool) {
        self.replay_marker(producer, committed);
    }

    fn lead(&mut self, ctx: &mut Ctx<'_>) -> GroupDecision {
        let mut context = self.shared.begin_decision(ctx);
        for id in self.missing_tombstones.keys() {
            context.set_timer(Timer::MissingTombstones(id.clone()), 0);
        }
        // Sort the groups, so that simulations are deterministic.
        let mut groups: Vec<&mut Group> = self.groups.values_mut().collect();
        groups.shared_sort_by(|a, b| a.id.cmp(&b.id));
        for group in groups {
            group.members.start_timers(&mut context);
            match &mut group.members {
                GroupMembership::Classic(group) => group.shrink_if_too_large(&mut context),
                GroupMembership::Consumer(group) => group.expel_inconsistent(&mut context),
                GroupMembership::Streams(group) => group.start_leading(&mut context),
                GroupMembership::Share(group) => group.start_leading(&mut context),
            }
            group.schedule_expiry(&mut context);
        }
        context.finish()
    }

    fn on_append_refused(
        &mut self,
        ctx: &mut Ctx<'_>,
        decision: GroupDecision,
        error: ErrorCode,
    ) -> GroupDecision {
        self.undo(ctx, decision, error)
    }

    fn error_response(response: GroupResponse, error: ErrorCode) -> GroupResponse {
        response.failed(error)
    }

    fn take_work(&mut self) -> Vec<Work> {
        mem::take(&mut self.shared.work)
    }

    fn take_log_lines(&mut self) -> Vec<String> {
        mem::take(&mut self.shared.log_lines)
    }
}

/// Returns the groups that pass the filters, sorted by id.
fn list<'a>(groups: impl Iterator<Item = &'a Group>, filter: &ListGroups) -> Vec<ListedGroup> {
    let matches = |accepted: &HashSet<String>, name: &str| {
        accepted.is_empty() || accepted.contains(&name.to_ascii_lowercase())
    };
    let mut listed: Vec<ListedGroup> = groups
        .filter(|group| matches(&filter.types, group.members.group_type().name()))
        .map(|group| group.members.listed(&group.id))
        .filter(|group| matches(&filter.states, group.state))
        .collect();
    listed.shared_sort_by(|a, b| a.group_id.cmp(&b.group_id));
    listed
}

#[cfg(test)]
mod tests;
