//! Invariants of a classic group that must hold between commands.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::ClassicGroup;
use crate::ClassicGroupState;

/// Debug builds check a group only if it has at most this many members, each with at most this many
/// protocols.
const MAX_CHECKED: usize = 8;

impl ClassicGroup {
    /// True if [`check`](Self::check) is cheap enough to run after every command.
    pub(crate) fn is_small(&self) -> bool {
        self.members.len() + self.pending_member_ids.len() <= MAX_CHECKED
            && self.members.values().all(|member| member.protocols.len() <= MAX_CHECKED)
    }

    /// Panics with a description of the first invariant that is violated.
    pub(crate) fn check(&self) {
        let joining = self.members.values().filter(|member| member.join.is_some()).count();
        assert_eq!(self.joining, joining, "waiting joins are counted");
        let mut offers: BTreeMap<_, usize> = BTreeMap::new();
        for member in self.members.values() {
            let names: BTreeSet<_> = member.protocols.iter().map(|protocol| protocol.name.clone()).collect();
            names.into_iter().for_each(|name| *offers.entry(name).or_default() += 1);
        }
        assert_eq!(self.protocol_support, offers, "offers are counted");
        let statics: HashMap<_, _> = self
            .members
            .values()
            .filter_map(|member| Some((member.instance_id.clone()?, member.id.clone())))
            .collect();
        assert_eq!(self.static_members, statics, "each static member is found by its instance id");
        assert!(
            self.pending_member_ids.iter().all(|id| !self.members.contains_key(id)),
            "a pending id belongs to no member"
        );
        match self.state {
            ClassicGroupState::Empty => assert!(self.members.is_empty(), "an empty group has no members"),
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                assert!(!self.members.is_empty(), "a generation has members")
            }
            // The group may have no members, while it waits for clients that have only been given a member id
            // or for the end of the initial delay.
            ClassicGroupState::PreparingRebalance => {}
        }
        if !self.members.is_empty() {
            let leader = self.leader.as_ref().expect("a group with members has a leader");
            assert!(self.members.contains_key(leader), "the leader is a member");
        }
        self.check_waiting();
    }

    fn check_waiting(&self) {
        let joins = self.members.values().any(|member| member.join.is_some());
        let syncs = self.members.values().any(|member| member.sync.is_some());
        assert!(
            !joins || self.state == ClassicGroupState::PreparingRebalance,
            "joins wait only in the join phase"
        );
        assert!(
            !syncs || self.state == ClassicGroupState::CompletingRebalance,
            "syncs wait only in the sync phase"
        );
    }

    /// Panics if a phase, member or pending member id has no timer that would end it. Call this only after
    /// the commands of all expired timers have been processed.
    #[cfg(test)]
    pub(crate) fn check_timers(&self, timers: &ottla_state_machine::TimerQueue<crate::Timer>) {
        use crate::ClassicTimer;

        let is_set = |timer| timers.get(&timer).is_some();
        match self.state {
            ClassicGroupState::Empty | ClassicGroupState::Stable => {}
            ClassicGroupState::PreparingRebalance => {
                assert!(is_set(self.timer(ClassicTimer::Join)), "the join phase has a deadline");
            }
            ClassicGroupState::CompletingRebalance => {
                assert!(is_set(self.timer(ClassicTimer::Sync)), "the sync phase has a deadline");
            }
        }
        for member in self.members.values() {
            let session = is_set(self.timer(ClassicTimer::Session(member.id.clone())));
            assert!(
                session || member.may_skip_heartbeats(),
                "a member without a waiting request has a session"
            );
        }
        for id in &self.pending_member_ids {
            assert!(
                is_set(self.timer(ClassicTimer::Session(id.clone()))),
                "an id that was handed out expires"
            );
        }
    }
}
