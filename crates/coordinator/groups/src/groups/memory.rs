//! Estimates for the coordinator's memory limit: the size of all groups of a partition, and the size of the
//! group that a command would create.

use super::Groups;
use crate::{
    ClassicCommand, Command, JoinGroup, OffsetCommit, OffsetsCommand,
    consumer::{ConsumerCommand, ConsumerHeartbeat},
    group::Group,
    memory::{self, GROUP, MEMBER, MEMBER_MAPS},
    modern::MemberHeartbeat,
    offsets::first_commit_memory,
    share::{ShareCommand, ShareHeartbeat},
    streams::{StreamsCommand, topology_memory},
};

impl Groups {
    pub(super) fn count_memory(&self) -> usize {
        self.groups.values().map(Group::memory).sum::<usize>() + self.open_transactions.memory()
    }

    /// Estimates the size in bytes of the group that `command` creates, with its first member or offsets.
    /// Returns 0 for an existing group, which may always grow, because refusing it would stop an application
    /// that has not caused the shortage.
    pub(super) fn growth_of(&self, command: &Command) -> usize {
        match command {
            Command::Classic(ClassicCommand::Join(join)) => self.growth_of_join(join),
            Command::Consumer(ConsumerCommand::Heartbeat(ConsumerHeartbeat { member, topics, .. }))
            | Command::Share(ShareCommand::Heartbeat(ShareHeartbeat { member, topics })) => {
                self.growth_of_heartbeat(member, &|| topics.as_deref().map_or(0, memory::texts))
            }
            Command::Streams(StreamsCommand::Heartbeat(it)) => {
                self.growth_of_heartbeat(&it.member, &|| it.topology.as_deref().map_or(0, topology_memory))
            }
            Command::Share(ShareCommand::AlterOffsets(alter)) => {
                self.size_if_new_group(&alter.group_id, &|| 0)
            }
            Command::Offsets(OffsetsCommand::Commit(commit)) => self.growth_of_commit(commit),
            Command::Offsets(OffsetsCommand::TxnCommit(txn)) => self.growth_of_commit(&txn.commit),
            Command::Offsets(OffsetsCommand::CommitMirrored(copy)) => self.growth_of_commit(&copy.commit),
            _ => 0,
        }
    }

    fn growth_of_commit(&self, commit: &OffsetCommit) -> usize {
        self.size_if_new_group(&commit.group_id, &|| first_commit_memory(commit))
    }

    fn growth_of_join(&self, join: &JoinGroup) -> usize {
        self.size_if_new_group(&join.group_id, &|| {
            // The client id counts twice, because the member id begins with it.
            let names = 2 * memory::text(&join.client_id) + memory::texts(&join.group_instance_id);
            MEMBER_MAPS + MEMBER + names + memory::protocols(&join.protocols)
        })
    }

    /// `subscription` estimates the bytes of the member's topics or topology. It is only called for a new
    /// group.
    fn growth_of_heartbeat(&self, member: &MemberHeartbeat, subscription: &dyn Fn() -> usize) -> usize {
        if !member.joins() {
            return 0;
        }
        self.size_if_new_group(&member.group_id, &|| {
            let ids = memory::text(&member.member_id) + memory::texts(&member.instance_id);
            MEMBER_MAPS + MEMBER + ids + memory::text(&member.client_id) + subscription()
        })
    }

    /// Returns the bytes of a group with this content, or 0 if the group exists.
    fn size_if_new_group(&self, group: &str, content: &dyn Fn() -> usize) -> usize {
        if self.groups.contains_key(group) { 0 } else { GROUP + memory::text(group) + content() }
    }
}

impl Group {
    fn memory(&self) -> usize {
        GROUP + memory::text(&self.id) + self.members.memory() + self.offsets.memory()
    }
}
