//! One group of the classic protocol: its members and its state.
//!
//! ```text
//!           join                  all joined, or timeout         leader's SyncGroup
//!   Empty ────────► PreparingRebalance ────────────► CompletingRebalance ────────────► Stable
//!     ▲                │        ▲  ▲                          │                           │
//!     └────────────────┘        │  └──────────────────────────┘                           │
//!       no member left          └─────────────────────────────────────────────────────────┘
//!                                  a member joins or leaves, or a timeout expires
//! ```
//!
//! Each submodule implements one part of the protocol: [`join`], [`static_members`] (static members),
//! [`rebalance`], [`sync`] and [`sessions`] (heartbeats, sessions, leaving). This file has the data and the
//! helpers that they share.

mod invariants;
mod join;
mod lifecycle;
mod member;
mod memory;
mod rebalance;
mod sessions;
mod static_members;
pub(crate) mod subscription;
mod sync;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use ottla_types::{CollectTree, ErrorCode};

use crate::{
    ClassicGroupState, ClassicTimer, DescribedGroup, DescribedMember, GroupSnapshot, JoinedMember,
    MemberSnapshot, Protocol, Record, Timer, counts::adjust_count,
};
use rebalance::InitialDelay;
use static_members::ReplacedStaticMember;

pub use member::Member;

/// The protocol type of consumers. The coordinator reads the topics of their subscriptions.
pub(crate) const CONSUMER: &str = "consumer";

/// A group without its offsets.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClassicGroup {
    pub(crate) id: Arc<str>,
    pub(crate) state: ClassicGroupState,
    /// The state before the last change.
    previous_state: ClassicGroupState,
    /// Wall-clock time of the last state change, in milliseconds. `None` for groups that only have offsets,
    /// and for groups loaded from records of an old version.
    pub(crate) state_since_ms: Option<i64>,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<Arc<str>>,
    pub(crate) protocol: Option<Arc<str>>,
    leader: Option<Arc<str>>,
    pub(crate) members: BTreeMap<Arc<str>, Member>,
    /// Instance id to member id (KIP-345).
    static_members: HashMap<Arc<str>, Arc<str>>,
    /// Number of members that support each protocol.
    protocol_support: BTreeMap<Arc<str>, usize>,
    /// Number of members that wait for the end of the join phase.
    joining: usize,
    /// Member ids that were handed out and not used yet (KIP-394).
    pub(crate) pending_member_ids: BTreeSet<Arc<str>>,
    /// Members that got the generation but have not sent SyncGroup yet.
    pending_syncs: BTreeSet<Arc<str>>,
    initial_delay: Option<InitialDelay>,
    /// The previous state of a static member that rejoined with a new member id. It is kept for a rollback
    /// until the log has accepted the record with the new id.
    replaced: Option<ReplacedStaticMember>,
    /// Topics that the consumers of a stable group read. `None` if they are unknown.
    pub(crate) subscribed: Option<BTreeSet<Arc<str>>>,
    /// True from a downgrade until the next generation. During that time, a member may still name the
    /// protocol that the consumer group confirmed to it, instead of the group's.
    is_converted: bool,
}

impl ClassicGroup {
    /// Returns a group without members.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self { id, ..Self::default() }
    }

    /// Returns a group from its record: stable if it has members, else empty.
    pub(crate) fn restore(id: Arc<str>, snapshot: &GroupSnapshot) -> Self {
        let mut group = Self::new(id);
        group.generation = snapshot.generation;
        group.state_since_ms = snapshot.state_since_ms;
        group.protocol_type = Some(snapshot.protocol_type.clone()).filter(|kind| !kind.is_empty());
        group.protocol.clone_from(&snapshot.protocol);
        let protocol = snapshot.protocol.clone().unwrap_or_default();
        for member in &snapshot.members {
            group.insert_member(Member::restore(member, &protocol));
        }
        if !group.members.is_empty() {
            group.state = ClassicGroupState::Stable;
            group.previous_state = ClassicGroupState::Stable;
            group.leader = snapshot.leader.clone().filter(|leader| group.members.contains_key(leader));
            group.leader = group.leader.or_else(|| group.members.keys().next().cloned());
        }
        group.subscribed = group.read_subscriptions();
        group
    }

    /// Returns the state that is written to the group's record.
    pub(crate) fn snapshot(&self) -> GroupSnapshot {
        let to_snapshot = |member: &Member| MemberSnapshot {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: self.subscription(member),
            assignment: member.assignment.clone(),
        };
        GroupSnapshot {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_since_ms: self.state_since_ms,
            members: self.members.values().map(to_snapshot).collect(),
        }
    }

    /// True if the log has a record of the group. A group that only has offsets has none.
    pub(crate) fn has_records(&self) -> bool {
        self.state_since_ms.is_some() || self.protocol_type.is_some() || self.generation != 0
    }

    /// Returns the group's record, if it has one.
    pub(crate) fn records(&self) -> Vec<Record> {
        self.has_records().then(|| self.record()).into_iter().collect()
    }

    fn record(&self) -> Record {
        Record::Group { group: self.id.clone(), value: self.snapshot() }
    }

    pub(crate) fn tombstones(&self) -> Vec<Record> {
        vec![Record::GroupTombstone { group: self.id.clone() }]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state == ClassicGroupState::Empty
    }

    fn timer(&self, timer: ClassicTimer) -> Timer {
        Timer::Classic(self.id.clone(), timer)
    }

    pub(crate) fn leader(&self) -> Arc<str> {
        self.leader.clone().unwrap_or_default()
    }

    pub(crate) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// True if the group has no members, and no handed-out member ids.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_empty() && self.members.is_empty() && self.pending_member_ids.is_empty()
    }

    /// True if the members are consumers, so that the coordinator can read their subscriptions.
    pub(crate) fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// True if a member reads the topic. Consumers with an unreadable subscription may read any topic.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed.as_ref().map_or(self.has_consumers(), |topics| topics.contains(topic))
    }

    /// Returns the longest rebalance timeout of all members, in milliseconds.
    fn rebalance_timeout_ms(&self) -> i64 {
        self.members.values().map(|member| i64::from(member.rebalance_timeout_ms)).max().unwrap_or(0)
    }

    fn all_have_joined(&self) -> bool {
        self.joining == self.members.len() && self.pending_member_ids.is_empty()
    }

    /// Returns the metadata of `member` for the chosen protocol.
    pub(crate) fn subscription(&self, member: &Member) -> Bytes {
        self.protocol.as_ref().and_then(|protocol| member.metadata(protocol)).unwrap_or_default()
    }

    /// Returns all members for the leader's JoinGroup response.
    fn members_for_leader(&self) -> Vec<JoinedMember> {
        let to_joined_member = |member: &Member| JoinedMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            metadata: self.subscription(member),
        };
        self.members.values().map(to_joined_member).collect()
    }

    /// Checks that `member_id` is a member. With an instance id, `member_id` must be the current member of
    /// that instance (KIP-345).
    pub(crate) fn validate_member(
        &self,
        member_id: &Arc<str>,
        instance_id: Option<&Arc<str>>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                Some(current) if current != member_id => return Err(ErrorCode::FENCED_INSTANCE_ID),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) }
    }

    /// True if a member with these protocols can join: at least one protocol must be supported by all
    /// members.
    fn supports_protocols(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.state == ClassicGroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type) && protocols.iter().any(|it| self.is_common(it))
    }

    /// True if all members support the protocol.
    fn is_common(&self, protocol: &Protocol) -> bool {
        self.protocol_support.get(&protocol.name).copied().unwrap_or(0) == self.members.len()
    }

    /// Returns the protocol that most members prefer among those that all support. A tie goes to the first
    /// name in sorted order.
    fn choose_protocol(&self) -> Option<Arc<str>> {
        let common = |protocol: &&Protocol| self.is_common(protocol);
        let mut votes: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for vote in self.members.values().filter_map(|member| member.protocols.iter().find(common)) {
            *votes.entry(&vote.name).or_default() += 1;
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.clone())
    }

    /// Adds a member. The first member becomes the leader.
    fn insert_member(&mut self, member: Member) {
        // Count the member as a supporter of each of its protocols.
        self.update_protocol_support(&member.protocols, true);
        self.joining += usize::from(member.join.is_some());
        self.pending_member_ids.remove(&member.id);
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member.id.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member or a handed-out id. Another member becomes leader if the leader was removed.
    fn take_member(&mut self, member_id: &str) -> Option<Member> {
        self.pending_member_ids.remove(member_id);
        self.pending_syncs.remove(member_id);
        let member = self.members.remove(member_id)?;
        // Stop counting the member as a supporter of its protocols.
        self.update_protocol_support(&member.protocols, false);
        self.joining -= usize::from(member.join.is_some());
        if let Some(instance_id) = &member.instance_id
            && self.static_members.get(instance_id) == Some(&member.id)
        {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Updates `protocol_support` for a member with these protocols: adds the member if `is_added` is true,
    /// and subtracts it otherwise. A protocol that is listed twice counts once.
    fn update_protocol_support(&mut self, protocols: &[Protocol], is_added: bool) {
        let distinct: BTreeSet<&Arc<str>> = protocols.iter().map(|protocol| &protocol.name).collect_tree();
        for name in distinct {
            adjust_count(&mut self.protocol_support, name, is_added);
        }
    }

    fn enter_state(&mut self, state: ClassicGroupState, wall_ms: i64) {
        self.previous_state = self.state;
        self.state = state;
        self.state_since_ms = Some(wall_ms);
    }

    /// Returns the topics of all subscriptions. `None` if the members are not consumers, or if a subscription
    /// cannot be parsed.
    fn read_subscriptions(&self) -> Option<BTreeSet<Arc<str>>> {
        if !self.has_consumers() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscription::topics(self.subscription(member))?);
        }
        Some(topics)
    }

    /// Describes the group. Only a stable group shows subscriptions and assignments, because those of a
    /// rebalancing one are outdated (KAFKA-21648).
    pub(crate) fn describe(&self) -> DescribedGroup {
        let stable = self.state == ClassicGroupState::Stable;
        let member = |member: &Member| DescribedMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: if stable { self.subscription(member) } else { Bytes::new() },
            assignment: if stable { member.assignment.clone() } else { Bytes::new() },
        };
        DescribedGroup {
            group_id: self.id.clone(),
            state: self.state,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: if stable { self.protocol.clone().unwrap_or_default() } else { Default::default() },
            members: self.members.values().map(member).collect(),
        }
    }
}
