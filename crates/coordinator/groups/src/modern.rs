//! The logic shared by consumer, Streams and share groups, whose assignments the coordinator computes. Kafka
//! calls these groups modern.
//!
//! ```text
//!   members or topics change     an assignor runs          members give up partitions, then get free ones
//!   ───► group epoch + 1 ──────► target assignment ──────► current assignment, member epoch
//!             (Assigning)             (Reconciling)              (Stable)
//! ```
//!
//! Each member is stored as three records: its [`MemberMetadata`], its target assignment and its
//! [`CurrentAssignment`]. The state of a group is the last value of each key, so a compacted log yields the
//! same group. A decision applies its records immediately, and undoes those that the log refuses (ADR 0030).

mod commits;
mod membership;
mod memory;
mod reconcile;
mod target;
mod timers;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt::Debug,
    mem,
    sync::Arc,
};

use ottla_config::ModernGroupLimits;
use ottla_metadata::Image;
use ottla_types::{CollectTree, Millis};
use smallvec::SmallVec;

use crate::{
    Command, CommitTopic, GroupType, GroupsConfig, Record,
    turn::{DecisionContext, Undo},
};

pub use crate::types::modern::*;
pub(crate) use membership::JoinProtocol;
pub(crate) use target::{Assignor, MAX_INLINE_ASSIGNMENT_SIZE};

/// Epoch of a new group, and of its empty target assignment.
const FIRST_EPOCH: i32 = 1;

/// Keys of the group configs that every type has.
pub(crate) struct GroupConfigKeys {
    pub(crate) session_timeout: &'static str,
    pub(crate) heartbeat_interval: &'static str,
    pub(crate) assignment_interval: &'static str,
    pub(crate) offload: &'static str,
}

/// The behavior that differs between consumer, Streams and share groups.
pub(crate) trait GroupTypeRules: GroupKind {
    /// The state that only this type has.
    type State: Clone + Debug + Default;
    const TYPE: GroupType;
    const KEYS: GroupConfigKeys;

    fn config(config: &GroupsConfig) -> &ModernGroupLimits;

    /// Estimates the bytes of a member's details.
    fn details_memory(details: &Self::Details) -> usize;

    /// Estimates the bytes of the type-specific state.
    fn state_memory(state: &Self::State) -> usize;

    fn record(group: Arc<str>, record: ModernRecord<Self>) -> Record;

    fn command(assigned: ComputedAssignment<Self>) -> Command;

    /// Applies a type-specific record. Returns the record with the key's previous value.
    fn apply(state: &mut Self::State, specific: Self::SpecificRecord) -> Self::SpecificRecord;

    /// Returns the current type-specific records, each with its tombstone.
    fn specific_records(state: &Self::State) -> Vec<[Self::SpecificRecord; 2]>;

    /// Updates the counts in the type-specific state when a member joins, changes or leaves.
    fn recount(_: &mut Self::State, _former: Option<&Self::Details>, _new: Option<&Self::Details>) {}

    /// Forgets work in progress and cached results, after the log has refused records.
    fn reset_cached_state(_: &mut Self::State) {}

    /// Removes the state of members that have left. Returns the metadata hash of the group's topics.
    fn clean_up(group: &mut ModernGroup<Self>, context: &mut DecisionContext<'_>, gone: &[Arc<str>]) -> i64;

    /// Returns the assignor with its inputs.
    fn assignor(group: &ModernGroup<Self>, context: &DecisionContext<'_>) -> Assignor<Self>;

    /// Returns the session timeout in milliseconds of a member that uses the classic protocol.
    fn classic_session_ms(_: &MemberMetadata<Self>) -> Option<i32> {
        None
    }

    /// False if the member does not subscribe to the partition any more.
    fn is_subscribed(_: &Self::State, _: &Image, _: &MemberMetadata<Self>, _: &Self::Assignable) -> bool {
        true
    }

    /// True if another member must revoke something before this member can get the partition.
    fn must_wait(group: &ModernGroup<Self>, member_id: &str, item: &Self::Assignable) -> bool;

    /// True if at most one member may own the partition. False for standby tasks and for the partitions of
    /// share groups.
    fn is_exclusive(_: &Self::Assignable) -> bool {
        true
    }

    /// Returns the same Streams task in its other roles. A member switches a task's role without closing the
    /// task in between.
    fn other_roles(_: &Self::Assignable) -> impl Iterator<Item = Self::Assignable> {
        std::iter::empty()
    }

    /// Returns the partition or task that a member must own to commit offsets for this topic partition.
    fn required_for_commit(
        state: &Self::State,
        topic: &CommitTopic,
        partition: i32,
    ) -> Option<Self::Assignable>;

    /// False if the group cannot have assignments.
    fn is_ready(_: &ModernGroup<Self>) -> bool {
        true
    }
}

/// Member ids by partition.
type Holders<K> = HashMap<<K as GroupKind>::Assignable, SmallVec<Arc<str>, 1>>;

/// A modern group without its offsets. The maps are by member id.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModernGroup<K: GroupTypeRules> {
    pub(crate) id: Arc<str>,
    pub(crate) epoch: Option<GroupEpoch<K>>,
    target: Option<TargetEpoch>,
    pub(crate) member_metadata: BTreeMap<Arc<str>, Arc<MemberMetadata<K>>>,
    targets: BTreeMap<Arc<str>, TargetAssignment<K>>,
    current_assignments: BTreeMap<Arc<str>, Arc<CurrentAssignment<K>>>,
    pub(crate) type_state: K::State,
    /// Instance id to member id (KIP-345).
    static_members: HashMap<Arc<str>, Arc<str>>,
    /// The members that own each partition, including those that have yet to revoke it.
    holders: Holders<K>,
    /// Id of the running computation of a target assignment. The next one starts only after its result has
    /// arrived.
    assignment_job: Option<u64>,
    /// True if the result of `assignment_job` is stale and must be discarded.
    is_job_stale: bool,
    /// Members get no further partitions until this time.
    paused_until: Option<Millis>,
    /// The cluster's `topics_version` when the group's metadata hash was last checked.
    pub(crate) topics_version: Option<u64>,
}

/// Sets or removes a value, and returns the former one.
pub(crate) fn replace<V>(map: &mut BTreeMap<Arc<str>, V>, key: &Arc<str>, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key.clone(), value),
        None => map.remove(key),
    }
}

impl<K: GroupTypeRules> ModernGroup<K> {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self { id, ..Self::default() }
    }

    /// Applies a record and adds it to the decision.
    pub(crate) fn write_record(&mut self, context: &mut DecisionContext<'_>, record: ModernRecord<K>) {
        let former = self.apply(record.clone());
        context.register_undo(Undo::Apply(K::record(self.id.clone(), former)));
        context.records.push(K::record(self.id.clone(), record));
    }

    /// Applies a record, in any order. Returns the record with the key's former value.
    pub(crate) fn apply(&mut self, record: ModernRecord<K>) -> ModernRecord<K> {
        match record {
            ModernRecord::Epoch(epoch) => ModernRecord::Epoch(mem::replace(&mut self.epoch, epoch)),
            ModernRecord::TargetEpoch(target) => {
                ModernRecord::TargetEpoch(mem::replace(&mut self.target, target))
            }
            ModernRecord::Member(id, metadata) => {
                let former = replace(&mut self.member_metadata, &id, metadata.clone());
                // Remove the former instance id from the index (`false`), and add the new one (`true`).
                former.iter().for_each(|former| self.index_instance_id(&id, former, false));
                metadata.iter().for_each(|metadata| self.index_instance_id(&id, metadata, true));
                let [old, new] = [&former, &metadata].map(|it| it.as_ref().map(|it| &it.details));
                K::recount(&mut self.type_state, old, new);
                ModernRecord::Member(id, former)
            }
            ModernRecord::Target(id, target) => {
                ModernRecord::Target(id.clone(), replace(&mut self.targets, &id, target))
            }
            ModernRecord::Current(id, current) => {
                let former = replace(&mut self.current_assignments, &id, current.clone());
                // Remove the former partitions from the index (`false`), and add the new ones (`true`).
                former.iter().for_each(|former| self.index_holders(&id, former, false));
                current.iter().for_each(|current| self.index_holders(&id, current, true));
                ModernRecord::Current(id, former)
            }
            ModernRecord::Specific(specific) => {
                ModernRecord::Specific(K::apply(&mut self.type_state, specific))
            }
        }
    }

    /// Adds a static member to the index of instance ids, or removes it if `is_added` is false.
    fn index_instance_id(&mut self, id: &Arc<str>, metadata: &MemberMetadata<K>, is_added: bool) {
        let Some(instance_id) = &metadata.instance_id else { return };
        if is_added {
            self.static_members.insert(instance_id.clone(), id.clone());
        } else if self.static_members.get(instance_id) == Some(id) {
            self.static_members.remove(instance_id);
        }
    }

    /// Adds the member to the owners of its partitions, or removes it if `is_added` is false.
    fn index_holders(&mut self, id: &Arc<str>, current: &CurrentAssignment<K>, is_added: bool) {
        for item in current.assigned.keys().chain(current.revoking.keys()) {
            let holders = self.holders.entry(item.clone()).or_default();
            holders.retain(|holder| holder != id);
            if is_added {
                holders.push(id.clone());
            } else if holders.is_empty() {
                self.holders.remove(item);
            }
        }
    }

    /// Returns the ids of all members. All three maps are consulted, because a corrupt log may lack some of a
    /// member's records.
    fn member_ids(&self) -> BTreeSet<&Arc<str>> {
        self.member_metadata
            .keys()
            .chain(self.targets.keys())
            .chain(self.current_assignments.keys())
            .collect_tree()
    }

    pub(crate) fn has_records(&self) -> bool {
        self.epoch.is_some()
            || self.target.is_some()
            || !self.is_empty()
            || !K::specific_records(&self.type_state).is_empty()
    }

    /// Returns the records from which the group can be loaded again.
    pub(crate) fn records(&self) -> Vec<Record> {
        let mut records = vec![ModernRecord::Epoch(self.epoch.clone())];
        records.extend(
            K::specific_records(&self.type_state)
                .into_iter()
                .map(|[record, _]| ModernRecord::Specific(record)),
        );
        for id in self.member_ids() {
            records.push(ModernRecord::Member(id.clone(), self.member_metadata.get(id).cloned()));
            records.push(ModernRecord::Target(id.clone(), self.targets.get(id).cloned()));
            records.push(ModernRecord::Current(id.clone(), self.current_assignments.get(id).cloned()));
        }
        records.push(ModernRecord::TargetEpoch(self.target));
        let values = records.into_iter().filter(|record| !record.is_tombstone());
        values.map(|record| K::record(self.id.clone(), record)).collect()
    }

    /// Returns the tombstones that delete the group, with that of the group epoch last.
    pub(crate) fn tombstones(&self) -> Vec<Record> {
        let members = self.member_ids().into_iter().flat_map(Self::member_tombstones);
        let specific = K::specific_records(&self.type_state)
            .into_iter()
            .map(|[_, tombstone]| ModernRecord::Specific(tombstone));
        let records = members
            .chain([ModernRecord::TargetEpoch(None)])
            .chain(specific)
            .chain([ModernRecord::Epoch(None)]);
        records.map(|record| K::record(self.id.clone(), record)).collect()
    }

    /// Returns the tombstones of a member. Kafka's loader fails if they have another order.
    fn member_tombstones(id: &Arc<str>) -> [ModernRecord<K>; 3] {
        [
            ModernRecord::Current(id.clone(), None),
            ModernRecord::Target(id.clone(), None),
            ModernRecord::Member(id.clone(), None),
        ]
    }

    pub(crate) fn len(&self) -> usize {
        self.member_metadata.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.member_metadata.is_empty() && self.targets.is_empty() && self.current_assignments.is_empty()
    }

    /// Returns the group epoch, which is never lower than the epoch of the target assignment.
    pub(crate) fn group_epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(FIRST_EPOCH, |it| it.epoch).max(self.target_epoch())
    }

    pub(crate) fn target_epoch(&self) -> i32 {
        self.target.map_or(FIRST_EPOCH, |target| target.epoch)
    }

    pub(crate) fn topics_hash(&self) -> i64 {
        self.epoch.as_ref().map_or(0, |it| it.topics_hash)
    }

    pub(crate) fn current(&self, member_id: &str) -> Arc<CurrentAssignment<K>> {
        self.current_assignments.get(member_id).cloned().unwrap_or_default()
    }

    /// Returns the members other than `member_id` that own the partition or have yet to revoke it.
    pub(crate) fn other_holders(
        &self,
        member_id: &str,
        item: &K::Assignable,
    ) -> impl Iterator<Item = &Arc<str>> {
        self.holders.get(item).into_iter().flatten().filter(move |holder| ***holder != *member_id)
    }

    /// True if the member is fully reconciled with the latest target assignment.
    fn is_reconciled(&self, current: &CurrentAssignment<K>) -> bool {
        current.state == MemberState::Stable && current.epoch == self.target_epoch()
    }

    pub(crate) fn state(&self) -> GroupState {
        if self.is_empty() {
            GroupState::Empty
        } else if !K::is_ready(self) {
            GroupState::NotReady
        } else if self.group_epoch() > self.target_epoch() {
            GroupState::Assigning
        } else if self.current_assignments.values().all(|current| self.is_reconciled(current)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Returns all members, sorted by id.
    pub(crate) fn members(&self) -> Vec<MemberView<K>> {
        let view = |(id, metadata): (&Arc<str>, &Arc<MemberMetadata<K>>)| MemberView {
            id: id.clone(),
            metadata: metadata.clone(),
            current: self.current(id),
            target: self.targets.get(id).cloned().unwrap_or_default(),
        };
        self.member_metadata.iter().map(view).collect()
    }

    pub(crate) fn describe(&self) -> DescribedModernGroup<K> {
        let epoch = self.group_epoch();
        let target_epoch = self.target_epoch();
        DescribedModernGroup { state: self.state(), epoch, target_epoch, members: self.members() }
    }
}
