//! Estimates the memory usage of a classic group's members.

use super::{ClassicGroup, Member};
use crate::memory::{MEMBER, MEMBER_MAPS, protocols, text, texts};

impl ClassicGroup {
    /// Estimates the size in bytes of the members and of the pending member ids.
    pub(crate) fn memory(&self) -> usize {
        // The B-tree stores members inline, and even its first node has space for eleven of them.
        let maps = if self.members.is_empty() { 0 } else { MEMBER_MAPS + 6 * size_of::<Member>() };
        let members: usize = self.members.values().map(Member::memory).sum();
        let pending: usize = self.pending_member_ids.iter().map(|id| MEMBER / 2 + text(id)).sum();
        maps + members + pending + texts(self.subscribed.iter().flatten()) + texts(&self.protocol_type)
    }
}

impl Member {
    fn memory(&self) -> usize {
        let names = text(&self.id) + text(&self.client_id) + texts(&self.instance_id);
        MEMBER + names + protocols(&self.protocols) + self.assignment.len()
    }
}
