//! The memory of all groups of a partition, and the commands that need more of it.

use std::sync::Arc;

use super::Groups;
use crate::{
    ClassicCommand, Command, JoinGroup, OffsetCommit, OffsetsCommand,
    consumer::ConsumerCommand,
    group::{Group, Members},
    memory::{self, GROUP, MEMBER, MEMBER_MAPS},
    modern::MemberHeartbeat,
    offsets::OffsetTable,
    share::ShareCommand,
    streams::{StreamsCommand, topology_memory},
};

impl Groups {
    pub(super) fn count_memory(&self) -> usize {
        self.groups.values().map(Group::memory).sum::<usize>() + self.open.memory()
    }

    /// Returns the bytes of a new group, a new member, or new offsets.
    pub(super) fn growth_of(&self, command: &Command) -> usize {
        match command {
            Command::Classic(ClassicCommand::Join(join)) => self.growth_of_join(join),
            Command::Consumer(ConsumerCommand::Heartbeat(beat)) => {
                self.growth_of_beat(&beat.member, &|| beat.topics.as_deref().map_or(0, memory::texts))
            }
            Command::Share(ShareCommand::Heartbeat(beat)) => {
                self.growth_of_beat(&beat.member, &|| beat.topics.as_deref().map_or(0, memory::texts))
            }
            Command::Streams(StreamsCommand::Heartbeat(beat)) => {
                self.growth_of_beat(&beat.member, &|| beat.topology.as_deref().map_or(0, topology_memory))
            }
            Command::Share(ShareCommand::AlterOffsets(alter))
                if !self.groups.contains_key(&alter.group_id) =>
            {
                GROUP + memory::text(&alter.group_id)
            }
            Command::Offsets(OffsetsCommand::Commit(commit)) => self.growth_of_commit(commit),
            Command::Offsets(OffsetsCommand::TxnCommit(txn)) => self.growth_of_commit(&txn.commit),
            Command::Offsets(OffsetsCommand::Copy(copy)) => self.growth_of_commit(&copy.commit),
            _ => 0,
        }
    }

    /// Returns a commit of only those partitions that have an offset. `None` if there are none.
    pub(super) fn known_part(&self, command: Command) -> Option<Command> {
        let Command::Offsets(OffsetsCommand::Commit(commit)) = command else { return None };
        let offsets = &self.groups.get(&commit.group_id)?.offsets;
        let mut topics = commit.topics.iter();
        let has_any =
            topics.any(|topic| topic.partitions.iter().any(|it| offsets.has(&topic.name, it.partition)));
        has_any.then_some(Command::Offsets(OffsetsCommand::CommitKnown(commit)))
    }

    fn growth_of_commit(&self, commit: &OffsetCommit) -> usize {
        match self.groups.get(&commit.group_id) {
            Some(group) => group.offsets.growth(commit),
            None => GROUP + memory::text(&commit.group_id) + OffsetTable::default().growth(commit),
        }
    }

    fn growth_of_join(&self, join: &JoinGroup) -> usize {
        let base = self.new_member(&join.group_id, &join.member_id, join.group_instance_id.as_ref());
        // A member id begins with the client id.
        base.map_or(0, |base| base + 2 * memory::text(&join.client_id) + memory::protocols(&join.protocols))
    }

    fn growth_of_beat(&self, member: &MemberHeartbeat, subscription: &dyn Fn() -> usize) -> usize {
        if !member.joins() {
            return 0;
        }
        let base = self.new_member(&member.group_id, &member.member_id, member.instance_id.as_ref());
        base.map_or(0, |base| base + memory::text(&member.client_id) + subscription())
    }

    /// Returns the bytes of a member's ids, and of its group if that is new. `None` if the member exists.
    fn new_member(&self, group: &str, member_id: &str, instance_id: Option<&Arc<str>>) -> Option<usize> {
        let member = MEMBER + memory::text(member_id) + memory::texts(instance_id);
        let Some(Group { members, .. }) = self.groups.get(group) else {
            return Some(GROUP + memory::text(group) + MEMBER_MAPS + member);
        };
        let exists = match members {
            Members::Classic(group) => group.knows_member(member_id, instance_id),
            Members::Consumer(group) => group.knows_member(member_id, instance_id),
            Members::Streams(group) => group.knows_member(member_id, instance_id),
            Members::Share(group) => group.knows_member(member_id, instance_id),
        };
        (!exists).then_some(member)
    }
}

impl Group {
    fn memory(&self) -> usize {
        let members = match &self.members {
            Members::Classic(group) => group.memory(),
            Members::Consumer(group) => group.memory(),
            Members::Streams(group) => group.memory(),
            Members::Share(group) => group.memory(),
        };
        GROUP + memory::text(&self.id) + members + self.offsets.memory()
    }
}
