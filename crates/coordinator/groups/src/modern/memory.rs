//! Estimates the memory usage of a modern group's members.

use std::sync::Arc;

use super::{GroupTypeRules, MemberMetadata, ModernGroup};
use crate::memory::{ENTRY, MEMBER, MEMBER_MAPS, text, texts};

impl<K: GroupTypeRules> ModernGroup<K> {
    /// Estimates the bytes of the members and their assignments.
    pub(crate) fn memory(&self) -> usize {
        let member = |(id, metadata): (&Arc<str>, &Arc<MemberMetadata<K>>)| {
            let names = text(id)
                + text(&metadata.client_id)
                + texts(&metadata.instance_id)
                + texts(&metadata.rack_id);
            MEMBER + names + K::details_memory(&metadata.details)
        };
        let members: usize = self.member_metadata.iter().map(member).sum();
        let targets: usize = self.targets.values().map(|target| target.len()).sum();
        let currents: usize =
            self.current_assignments.values().map(|it| it.assigned.len() + it.revoking.len()).sum();
        let entries = targets + currents + self.holders.len();
        MEMBER_MAPS + members + ENTRY * entries + K::state_memory(&self.type_state)
    }
}
