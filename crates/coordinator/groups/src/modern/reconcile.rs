//! Reconciliation: moves a member's current assignment toward its target assignment (KIP-848).
//!
//! Consumer, Streams and share groups call [`ModernGroup::reconcile`] on each heartbeat. A partition must not
//! have two owners, so a member passes through these states, skipping those in which it has nothing to wait
//! for:
//!
//! 1. `Unrevoked`: the member must revoke the partitions that are not in its target. It keeps its epoch until
//!    a heartbeat no longer reports them as owned.
//! 2. `Unreleased`: the member has advanced to the target epoch, but other members still own some of its new
//!    partitions. It receives each one after the previous owner has revoked it.
//! 3. `Stable`: the member owns its whole target.
//!
//! In a Streams group, "partition" means one copy of a task in one *role*: active, standby or warm-up. A
//! member that gets the same task in another role must hold one of the two copies at all times, so that it
//! keeps the task's local state. Only consumer partitions and active tasks are *exclusive*, that is, limited
//! to one owner. Standby and warm-up tasks and the partitions of share groups are not.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_types::CollectTree;

use super::{
    CurrentAssignment, GroupTypeRules, JOIN_EPOCH, MAX_INLINE_ASSIGNMENT_SIZE, MemberMetadata, MemberState,
    ModernGroup, ModernRecord,
};
use crate::turn::DecisionContext;

/// The inputs of one reconciliation step for one member.
struct ReconcileStep<'a, K: GroupTypeRules> {
    group: &'a ModernGroup<K>,
    image: &'a Image,
    id: &'a str,
    metadata: &'a MemberMetadata<K>,
    current: &'a CurrentAssignment<K>,
    /// The partitions that the member reports as owned. `None` if it sent no report, which confirms no
    /// revocation.
    owned: Option<&'a BTreeSet<K::Assignable>>,
}

impl<K: GroupTypeRules> ModernGroup<K> {
    /// Performs the member's next reconciliation step. Returns true if its assignment has changed.
    /// `resubscribed` is true if the member may have unsubscribed from topics.
    pub(crate) fn reconcile(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &Arc<str>,
        owned: Option<&BTreeSet<K::Assignable>>,
        resubscribed: bool,
    ) -> bool {
        let current = self.current(id);
        let Some(metadata) = self.member_metadata.get(id) else { return false };
        let step = ReconcileStep {
            group: self,
            image: &context.cluster.image,
            id,
            metadata,
            current: &current,
            owned,
        };

        // After the log has refused a member's assignment as too large, the group hands out no partitions for
        // a while, so that the expensive write is not retried on every heartbeat. Members that are joining or
        // revoking partitions still advance.
        let is_paused = self.paused_until.is_some_and(|until| context.ctx.now < until)
            && current.epoch > JOIN_EPOCH
            && current.revoking.is_empty();
        // A member that is revoking partitions does not advance until it confirms the revocation, even if its
        // target changes.
        let next = if is_paused
            || self.is_reconciled(&current)
            || step.may_still_own_any(&current.revoking, &current.assigned)
        {
            if resubscribed { step.without_dropped_topics() } else { None }
        } else {
            Some(step.next_assignment())
        };
        let Some(next) = next.filter(|next| *next != *current) else { return false };
        debug_assert!(step.takes_only_free(&next), "member {id} gets a partition that another one still has");
        if K::classic_session_ms(metadata).is_none() {
            self.cancel_rebalance_timer(context, id);
            if !next.revoking.is_empty() {
                self.start_rebalance_timer(context, id);
            }
        }
        let changed = next.assigned != current.assigned;
        self.write_record(context, ModernRecord::Current(id.clone(), Some(Arc::new(next))));
        changed
    }

    /// True if a member, or the static member that it replaces, has or gets more than
    /// [`MAX_INLINE_ASSIGNMENT_SIZE`] partitions, so that reconciling it may take more than a few
    /// milliseconds.
    pub(crate) fn is_large_member(&self, id: &Arc<str>, instance_id: Option<&Arc<str>>) -> bool {
        let id = self.static_member(instance_id).unwrap_or(id);
        self.targets.get(id).is_some_and(|target| target.len() > MAX_INLINE_ASSIGNMENT_SIZE)
            || self
                .current_assignments
                .get(id)
                .is_some_and(|it| it.assigned.len() + it.revoking.len() > MAX_INLINE_ASSIGNMENT_SIZE)
    }

    /// True if the member is waiting for a partition that another member still owns.
    pub(crate) fn is_blocked(&self, id: &str) -> bool {
        let current = self.current(id);
        let target = self.targets.get(id);
        let mut items = target.into_iter().flat_map(|target| target.iter());
        items.any(|item| !current.assigned.contains_key(item) && K::must_wait(self, id, item))
    }
}

impl<K: GroupTypeRules> ReconcileStep<'_, K> {
    /// True if the member may still be using one of the `revoking` partitions. If a response was lost, the
    /// member may report a Streams task in its previous role, which counts too.
    fn may_still_own_any(
        &self,
        revoking: &BTreeMap<K::Assignable, i32>,
        assigned: &BTreeMap<K::Assignable, i32>,
    ) -> bool {
        let Some(owned) = self.owned else { return !revoking.is_empty() };
        let has_old_copy =
            |item| K::other_roles(item).any(|it| owned.contains(&it) && !assigned.contains_key(&it));
        revoking.keys().any(|item| owned.contains(item) || has_old_copy(item))
    }

    /// True if no other member has an exclusive partition that is new in `next`.
    fn takes_only_free(&self, next: &CurrentAssignment<K>) -> bool {
        let is_new =
            |item: &&K::Assignable| K::is_exclusive(item) && !self.current.assigned.contains_key(item);
        next.assigned
            .keys()
            .filter(is_new)
            .all(|item| self.group.other_holders(self.id, item).next().is_none())
    }

    fn is_subscribed(&self, item: &K::Assignable) -> bool {
        K::is_subscribed(&self.group.type_state, self.image, self.metadata, item)
    }

    /// Revokes the partitions of topics that the member has unsubscribed from. This needs no new target
    /// assignment.
    fn without_dropped_topics(&self) -> Option<CurrentAssignment<K>> {
        let mut next = CurrentAssignment { previous_epoch: self.current.epoch, ..self.current.clone() };
        let mut revoking = next.revoking.clone();
        revoking.extend(next.assigned.extract_if(.., |item, _| !self.is_subscribed(item)));
        if next.assigned.len() == self.current.assigned.len() {
            return None;
        }
        if self.may_still_own_any(&revoking, &next.assigned) {
            next.state = MemberState::Unrevoked;
            next.revoking = revoking;
        }
        Some(next)
    }

    /// Returns the member's next assignment. It keeps its epoch while it has partitions to revoke, and
    /// otherwise moves to the target epoch with those partitions of its target that are free.
    fn next_assignment(&self) -> CurrentAssignment<K> {
        let target = self.group.targets.get(self.id).into_iter().flat_map(|target| target.iter());
        let target: Vec<&K::Assignable> = target.filter(|item| self.is_subscribed(item)).collect();
        let in_target = |item: &K::Assignable| target.binary_search_by(|it| (*it).cmp(item)).is_ok();
        let mut assigned = self.current.assigned.clone();
        // If a standby task is to become active on this member, do not revoke the standby copy. It is
        // replaced once the active copy is free, so that the task's local state is not lost.
        let is_changing_role = |item: &K::Assignable| {
            !K::is_exclusive(item) && K::other_roles(item).any(|copy| in_target(&copy))
        };
        let revoking: BTreeMap<_, _> =
            assigned.extract_if(.., |item, _| !in_target(item) && !is_changing_role(item)).collect_tree();
        let missing = target.iter().copied().filter(|item| !assigned.contains_key(item));
        let (blocked, free): (Vec<_>, Vec<_>) =
            missing.partition(|item| K::must_wait(self.group, self.id, item));
        let previous_epoch = self.current.epoch;
        if self.may_still_own_any(&revoking, &assigned) {
            // An active task that becomes a standby is assigned in its new role right away, so that it keeps
            // its local state too.
            let is_demoted =
                |item: &&K::Assignable| K::other_roles(item).any(|copy| revoking.contains_key(&copy));
            assigned.extend(free.into_iter().filter(is_demoted).map(|item| (item.clone(), 0)));
            let state = MemberState::Unrevoked;
            return CurrentAssignment { epoch: previous_epoch, previous_epoch, state, assigned, revoking };
        }
        let epoch = self.group.target_epoch();
        for item in free {
            for copy in K::other_roles(item) {
                assigned.remove(&copy);
            }
            // Only exclusive partitions record the epoch in which they were assigned (KIP-1251).
            assigned.insert(item.clone(), if K::is_exclusive(item) { epoch } else { 0 });
        }
        let state = if blocked.is_empty() { MemberState::Stable } else { MemberState::Unreleased };
        CurrentAssignment { epoch, previous_epoch, state, assigned, revoking: BTreeMap::new() }
    }
}
