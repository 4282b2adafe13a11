//! One group: its offsets, and its members, which are all of one type. Code that handles all group types
//! dispatches through this module.

mod deletion;
mod expiry;
mod migration;

use std::{mem, sync::Arc};

use ottla_types::{ApiError, ErrorCode};

use crate::{
    GroupType, ListedGroup, OffsetCommit, OffsetFetch, Record,
    classic::ClassicGroup,
    consumer::Consumer,
    modern::{MemberHeartbeat, ModernGroup},
    offsets::OffsetTable,
    share::Share,
    streams::Streams,
    turn::{DecisionContext, Undo},
};

/// One group and its offsets.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) id: Arc<str>,
    pub(crate) members: GroupMembership,
    pub(crate) offsets: OffsetTable,
    /// The members from before each change of type in the current decision. They move to the undo journal
    /// when the decision ends.
    pub(crate) replaced: Vec<GroupMembership>,
}

impl Group {
    pub(crate) fn new(id: Arc<str>) -> Self {
        let members = GroupMembership::new(GroupType::Classic, &id);
        Self { id, members, offsets: OffsetTable::default(), replaced: Vec::new() }
    }

    /// Prepares the group for a heartbeat of a modern group, that is, a consumer, Streams or share group. A
    /// joining member sets the type of a new group, and converts a classic group without members. As in
    /// Kafka, only a new group can become a share group. `is_new` is true if the group did not exist before
    /// the heartbeat.
    pub(crate) fn prepare_for_heartbeat(
        &mut self,
        context: &mut DecisionContext<'_>,
        group_type: GroupType,
        member: &MemberHeartbeat,
        is_new: bool,
    ) -> Result<(), ApiError> {
        if is_new && !member.joins() {
            let name = match group_type {
                _ if member.leaves() => "Group",
                GroupType::Streams => "Streams group",
                GroupType::Share => "Share group",
                _ => "Consumer group",
            };
            return Err(ApiError::new(
                ErrorCode::GROUP_ID_NOT_FOUND,
                format!("{name} {} not found.", self.id),
            ));
        } else if is_new {
            self.members = GroupMembership::new(group_type, &self.id);
            context.check_expiry_within(&self.id, 0);
        } else if member.joins()
            && group_type != GroupType::Share
            && self.members.group_type() == GroupType::Classic
            && self.members.is_empty()
        {
            self.change_type(context, GroupMembership::new(group_type, &self.id));
        }
        Ok(())
    }

    /// Changes the group's type. Writes a tombstone for every old key, followed by the records of the new
    /// members.
    pub(crate) fn change_type(&mut self, context: &mut DecisionContext<'_>, members: GroupMembership) {
        let mut former = mem::replace(&mut self.members, members);
        former.stop(context);
        let tombstones = former.tombstones();
        self.replaced.push(former);
        context.register_undo(Undo::Restore);
        context.records.extend(tombstones.into_iter().chain(self.members.records()));
        self.members.start_timers(context);
        context.check_expiry_within(&self.id, 0);
    }
}

/// The members of a group.
#[derive(Clone, Debug)]
pub(crate) enum GroupMembership {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ModernGroup<Consumer>>),
    Streams(Box<ModernGroup<Streams>>),
    Share(Box<ModernGroup<Share>>),
}

/// Evaluates the same expression for any type of group.
macro_rules! any_type {
    ($members:expr, |$group:ident| $body:expr) => {
        match $members {
            GroupMembership::Classic($group) => $body,
            GroupMembership::Consumer($group) => $body,
            GroupMembership::Streams($group) => $body,
            GroupMembership::Share($group) => $body,
        }
    };
}

impl GroupMembership {
    pub(crate) fn new(group_type: GroupType, id: &Arc<str>) -> Self {
        match group_type {
            GroupType::Classic => Self::Classic(Box::new(ClassicGroup::new(id.clone()))),
            GroupType::Consumer => Self::Consumer(Box::new(ModernGroup::new(id.clone()))),
            GroupType::Streams => Self::Streams(Box::new(ModernGroup::new(id.clone()))),
            GroupType::Share => Self::Share(Box::new(ModernGroup::new(id.clone()))),
        }
    }

    pub(crate) fn group_type(&self) -> GroupType {
        match self {
            Self::Classic(_) => GroupType::Classic,
            Self::Consumer(_) => GroupType::Consumer,
            Self::Streams(_) => GroupType::Streams,
            Self::Share(_) => GroupType::Share,
        }
    }

    /// True if the group has no members.
    pub(crate) fn is_empty(&self) -> bool {
        any_type!(self, |group| group.is_empty())
    }

    /// True if the group may expire: it has neither members nor pending member ids. Share groups never
    /// expire.
    pub(crate) fn is_unused(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_unused(),
            Self::Share(_) => false,
            _ => self.is_empty(),
        }
    }

    /// True if a member reads the topic, or may read it.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed_to(topic),
            Self::Consumer(group) => group.is_subscribed_to(topic),
            Self::Streams(group) => group.is_subscribed_to(topic),
            Self::Share(_) => false,
        }
    }

    /// Checks that the client may commit.
    pub(crate) fn validate_commit(
        &self,
        commit: &OffsetCommit,
        in_transaction: bool,
    ) -> Result<(), ErrorCode> {
        match self {
            Self::Classic(group) => group.validate_commit(commit, in_transaction),
            Self::Consumer(group) => group.validate_commit(commit, in_transaction),
            Self::Streams(group) => group.validate_commit(commit, in_transaction),
            Self::Share(_) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        }
    }

    /// Checks that the client may read the offsets.
    pub(crate) fn validate_fetch(&self, fetch: &OffsetFetch) -> Result<(), ErrorCode> {
        match self {
            Self::Consumer(group) => group.validate_fetch(fetch),
            Self::Streams(group) => group.validate_fetch(fetch),
            Self::Classic(_) | Self::Share(_) => Ok(()),
        }
    }

    /// Returns the group as ListGroups shows it.
    pub(crate) fn listed(&self, id: &Arc<str>) -> ListedGroup {
        let group_type = self.group_type();
        let (state, members) = match self {
            Self::Classic(group) => (group.state.name(), group.members.len()),
            Self::Consumer(group) => (group.state().name(), group.len()),
            Self::Streams(group) => (group.state().name(), group.len()),
            Self::Share(group) => (group.shown_state().name(), group.len()),
        };
        let protocol_type = match self {
            Self::Classic(group) => group.protocol_type.clone().unwrap_or_default(),
            _ => group_type.name().into(),
        };
        ListedGroup { group_id: id.clone(), protocol_type, state, group_type, members }
    }

    /// Applies a record of this type of group. Ignores records of other types.
    pub(crate) fn apply(&mut self, record: Record) {
        match (self, record) {
            (Self::Classic(old), Record::Group { group, value }) => {
                **old = ClassicGroup::restore(group, &value)
            }
            (Self::Classic(old), Record::GroupTombstone { group }) => **old = ClassicGroup::new(group),
            (Self::Consumer(group), Record::Consumer(_, record)) => drop(group.apply(record)),
            (Self::Streams(group), Record::Streams(_, record)) => drop(group.apply(record)),
            (Self::Share(group), Record::Share(_, record)) => drop(group.apply(record)),
            _ => {}
        }
    }

    /// True if the log has a record of these members.
    pub(crate) fn has_records(&self) -> bool {
        any_type!(self, |group| group.has_records())
    }

    /// Estimates the size of the members in bytes.
    pub(crate) fn memory(&self) -> usize {
        any_type!(self, |group| group.memory())
    }

    /// Returns the records from which these members can be loaded.
    pub(crate) fn records(&self) -> Vec<Record> {
        any_type!(self, |group| group.records())
    }

    /// Returns a tombstone for every key of these members, in an order that Kafka can load.
    pub(crate) fn tombstones(&self) -> Vec<Record> {
        any_type!(self, |group| group.tombstones())
    }

    /// Starts the timers of members that were loaded, converted or restored.
    pub(crate) fn start_timers(&mut self, context: &mut DecisionContext<'_>) {
        any_type!(self, |group| group.start_timers(context))
    }

    /// Cancels all timers, and fails the pending requests.
    pub(crate) fn stop(&mut self, context: &mut DecisionContext<'_>) {
        any_type!(self, |group| group.stop(context))
    }
}
