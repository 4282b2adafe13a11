//! The memory of a classic group's members.

use std::sync::Arc;

use super::{ClassicGroup, Member};
use crate::memory::{MEMBER, MEMBER_MAPS, protocols, text, texts};

impl ClassicGroup {
    /// True if the group has a member with one of these ids.
    pub(crate) fn knows_member(&self, member_id: &str, instance_id: Option<&Arc<str>>) -> bool {
        self.members.contains_key(member_id) || instance_id.is_some_and(|id| self.statics.contains_key(id))
    }

    /// Estimates the bytes of the members, and of the ids that wait for a join.
    pub(crate) fn memory(&self) -> usize {
        // The first node of this map has room for eleven whole members.
        let maps = if self.members.is_empty() { 0 } else { MEMBER_MAPS + 6 * size_of::<Member>() };
        let members: usize = self.members.values().map(Member::memory).sum();
        let pending: usize = self.pending_joins.iter().map(|id| MEMBER / 2 + text(id)).sum();
        maps + members + pending + texts(self.subscribed.iter().flatten()) + texts(&self.protocol_type)
    }
}

impl Member {
    fn memory(&self) -> usize {
        let names = text(&self.id) + text(&self.client_id) + texts(&self.instance_id);
        MEMBER + names + protocols(&self.protocols) + self.assignment.len()
    }
}
