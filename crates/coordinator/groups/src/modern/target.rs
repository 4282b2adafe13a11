//! Computes the target assignment of a consumer, Streams or share group (KIP-848).
//!
//! 1. A change of members, subscriptions or topics bumps the group epoch. The target assignment is outdated
//!    for as long as its own epoch is lower.
//! 2. Heartbeats call [`ModernGroup::assign`], which runs the assignor on a snapshot of the members, unless
//!    the previous assignment is too recent or a computation is already running.
//! 3. [`ModernGroup::apply_computed_assignment`] writes the targets that have changed, followed by the target
//!    epoch.
//!
//! All groups of one `__consumer_offsets` partition (a *shard*) share one lock. A small assignment is
//! computed immediately, but a large one would block the other groups, so it runs as a background job whose
//! result returns as a command. The result is discarded if the job has become *stale* meanwhile, for example
//! because a static member got a new id, the last member left, or a change was rolled back.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    ComputedAssignment, GroupEpoch, GroupTypeRules, MemberView, ModernGroup, ModernRecord, TargetEpoch,
};
use crate::{Work, turn::DecisionContext};

/// Largest [`Assignor::size`] that is computed under the shard's lock, which takes about a millisecond. A
/// larger assignment is computed in the background, and the heartbeat that starts it does not wait for it.
pub(crate) const MAX_INLINE_ASSIGNMENT_SIZE: usize = 4096;

/// Computes the partitions of each member.
type Assign<K> =
    Box<dyn Fn(&[MemberView<K>]) -> Vec<BTreeSet<<K as super::GroupKind>::Assignable>> + Send + Sync>;

/// An assignor with all inputs except the members.
pub(crate) struct Assignor<K: GroupTypeRules> {
    /// An estimate of the cost: the number of partitions, plus members times topics.
    pub(crate) size: usize,
    pub(crate) assign: Assign<K>,
}

impl<K: GroupTypeRules> ModernGroup<K> {
    /// Bumps the group epoch, which makes a new target assignment necessary.
    pub(crate) fn bump_epoch(
        &mut self,
        context: &mut DecisionContext<'_>,
        topics_hash: i64,
        metadata: K::Metadata,
    ) {
        let epoch = self.group_epoch().saturating_add(1);
        self.write_record(context, ModernRecord::Epoch(Some(GroupEpoch { epoch, topics_hash, metadata })));
    }

    /// Bumps the group epoch if the member owns a subscribed partition that is in no member's target. That
    /// means that a target record is missing from the log, and the partition would have no owner once the
    /// member revokes it.
    pub(super) fn replace_lost_target(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        let Some(member_metadata) = self.member_metadata.get(id) else { return };
        let current = self.current(id);
        let own_target = self.targets.get(id).cloned().unwrap_or_default();
        let mut untargeted = BTreeSet::new();
        for item in current.assigned.keys().filter(|item| !own_target.contains(*item)) {
            if K::is_exclusive(item)
                && K::is_subscribed(&self.type_state, &context.cluster.image, member_metadata, item)
            {
                untargeted.insert(item);
            }
        }
        if untargeted.is_empty() || self.group_epoch() > self.target_epoch() {
            return;
        }
        for item in self.targets.values().flat_map(|target| target.iter()) {
            untargeted.remove(item);
        }
        if !untargeted.is_empty() {
            let topics_hash = self.topics_hash();
            let metadata = self.epoch.as_ref().map(|epoch| epoch.metadata.clone()).unwrap_or_default();
            self.bump_epoch(context, topics_hash, metadata);
        }
    }

    /// True while a target assignment is being computed.
    pub(crate) fn is_assigning(&self) -> bool {
        self.assignment_job.is_some()
    }

    /// True if a new target assignment is needed, but the last one is too recent (KIP-1263).
    pub(crate) fn waits_for_interval(&self, context: &DecisionContext<'_>) -> bool {
        let Some(target) = self.target.filter(|target| target.epoch < self.group_epoch()) else {
            return false;
        };
        let group_override = context.cluster.group_value(&self.id, K::KEYS.assignment_interval);
        let interval_ms = K::config(context.config).assignment_interval_ms.with_override(group_override);
        // Use the absolute value, because the timestamp can be in the future if the clock was set back or if
        // another broker wrote it.
        let age_ms = context.wall_ms().saturating_sub(target.computed_at_ms).saturating_abs();
        target.computed_at_ms != 0 && age_ms < interval_ms.into()
    }

    /// Computes a new target assignment if the group needs one, or starts its computation.
    pub(crate) fn assign(&mut self, context: &mut DecisionContext<'_>) {
        if !self.waits_for_interval(context) {
            self.assign_now(context);
        }
    }

    /// Works like [`assign`](Self::assign), but does not wait for the assignment interval.
    pub(crate) fn assign_now(&mut self, context: &mut DecisionContext<'_>) {
        if self.target_epoch() >= self.group_epoch() || self.assignment_job.is_some() {
            return;
        }
        let Assignor { size, assign } = K::assignor(self, context);
        let group_override = context.cluster.group_value::<String>(&self.id, K::KEYS.offload);
        let may_offload = group_override
            .map_or(K::config(context.config).offloads_assignor, |group_override| {
                group_override.eq_ignore_ascii_case("true")
            });
        let group_id = self.id.clone();
        let epoch = self.group_epoch();
        let members = self.members();
        let job = (context.ctx.rng)();
        let compute_assignment = move || {
            let targets = members.iter().zip(assign(&members));
            // An unchanged target shares the allocation of the previous one.
            let targets = targets.map(|(member, items)| match items == *member.target {
                true => (member.id.clone(), member.target.clone()),
                false => (member.id.clone(), Arc::new(items)),
            });
            ComputedAssignment { group_id: group_id.clone(), job, epoch, targets: targets.collect() }
        };
        self.assignment_job = Some(job);
        self.is_job_stale = false;
        if size > MAX_INLINE_ASSIGNMENT_SIZE && may_offload {
            context.work.push(Work::compute(move || K::command(compute_assignment())));
        } else {
            self.apply_computed_assignment(context, compute_assignment());
        }
    }

    /// Writes the records of a computed target assignment. If members have joined or left during the
    /// computation, the group epoch is already higher, so another assignment follows.
    pub(crate) fn apply_computed_assignment(
        &mut self,
        context: &mut DecisionContext<'_>,
        assigned: ComputedAssignment<K>,
    ) {
        // Ignore the result of another job. A stale result of the running job ends that job, but is
        // discarded.
        if self.assignment_job.take_if(|job| *job == assigned.job).is_none() || self.is_job_stale {
            return;
        }
        let epoch = assigned.epoch;
        let members = assigned.targets.len();
        for (id, target) in assigned.targets {
            if self.member_metadata.contains_key(&id) && self.targets.get(&id) != Some(&target) {
                self.write_record(context, ModernRecord::Target(id, Some(target)));
            }
        }
        let target = TargetEpoch { epoch, computed_at_ms: context.wall_ms() };
        self.write_record(context, ModernRecord::TargetEpoch(Some(target)));
        context.log(format!(
            "Computed the target assignment of group {} for epoch {epoch} and {members} members",
            self.id
        ));
    }
}
