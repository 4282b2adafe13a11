//! Checks that consumer groups and Streams groups assign each partition or task to one member at a time,
//! based on the responses that the members received.
//!
//! A member that was removed from its group keeps using its partitions until it notices the removal, so
//! exclusive ownership can only be checked within a lease that the coordinator implicitly grants:
//!
//! - The lease ends one timeout after the member *sent* its last successful request.
//! - A request does not renew the lease if the member was using a partition outside the assignment in the
//!   response, because the rebalance timeout may be running in that case.
//! - Responses from a deposed coordinator grant no lease. As in Kafka, that broker keeps confirming members
//!   until it learns of its successor.
//!
//! Within their leases, no two members use the same partition or active task, and no process has two copies
//! of a task. Regardless of leases, a member cannot commit after its partition has moved to another member.
//! After the faults have ended, every group becomes stable with a complete assignment.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, Millis};

use super::{Violation, violation};
use crate::{
    env::Addr,
    member_state::{Assignable, Confirmation, MemberState, STATEFUL, Source, TIMEOUT_MS},
};

/// Length of a lease in milliseconds. The coordinator's clock may run 5 % too fast.
const LEASE_MS: i64 = TIMEOUT_MS as i64 * 94 / 100;

#[derive(Default)]
pub(crate) struct Ownership {
    members: BTreeMap<Addr, Member>,
    /// The newest leader of the only partition of `__consumer_offsets`.
    coordinator: Option<Coordinator>,
    /// The member that last got each partition or active task, by group.
    last_owners: BTreeMap<(&'static str, Assignable), Addr>,
    /// Commits that must fail, by the id of the request.
    zombie_commits: BTreeMap<u64, ZombieCommit>,
    /// Time of the last change of any member's epoch or partitions.
    changed_at: Millis,
    /// Number of checked moves of a partition or active task to another member.
    pub(crate) handovers: usize,
}

#[derive(Default)]
struct Member {
    holding: MemberState,
    /// The partitions that the member received under a lease and is still using.
    leased: BTreeSet<Assignable>,
    lease_end: Millis,
    /// The assignment that the member had at an allowed loss in `__consumer_offsets`, which the coordinator
    /// may no longer know. Cleared when the member receives another assignment or rejoins.
    forgotten: Option<BTreeSet<Assignable>>,
}

struct Coordinator {
    node: Addr,
    epoch: LeaderEpoch,
    since: Millis,
}

struct ZombieCommit {
    sent: Millis,
    /// A partition that had already moved to another member when the commit was sent.
    item: Assignable,
}

impl Ownership {
    /// Records that a broker has become the leader of `__consumer_offsets`.
    pub(super) fn led(&mut self, now: Millis, node: Addr, epoch: LeaderEpoch) {
        if self.coordinator.as_ref().is_none_or(|known| known.epoch <= epoch) {
            self.coordinator = Some(Coordinator { node, epoch, since: now });
        }
    }

    /// Ends all leases after an allowed loss in `__consumer_offsets`.
    pub(super) fn lost(&mut self, now: Millis) {
        self.zombie_commits.clear();
        self.coordinator.iter_mut().for_each(|coordinator| coordinator.since = now);
        for member in self.members.values_mut() {
            member.forgotten = Some(member.holding.assigned.clone());
            member.leased.clear();
        }
    }

    /// True if `node` has been the newest coordinator from `sent` until now.
    fn has_coordinated(&self, node: Addr, sent: Millis) -> bool {
        self.coordinator.as_ref().is_some_and(|known| known.node == node && known.since < sent)
    }

    /// Checks the updated assignment of the member at `addr`, and renews its lease.
    pub(super) fn holds(
        &mut self,
        now: Millis,
        addr: Addr,
        holding: &MemberState,
        confirmation: Option<&Confirmation>,
    ) -> Result<(), Violation> {
        let confirmation = confirmation.filter(|it| self.has_coordinated(it.from, it.sent));
        let member = self.members.entry(addr).or_default();
        if member.holding != *holding {
            member.holding = holding.clone();
            self.changed_at = now;
        }
        member.leased = &member.leased & &holding.used();
        if holding.epoch == 0 {
            member.lease_end = now;
            member.forgotten = None;
        }
        if member.forgotten.as_ref().is_some_and(|assigned| *assigned != holding.assigned) {
            // A former coordinator may have sent the new assignment.
            member.forgotten = confirmation.is_none().then(|| holding.assigned.clone());
        }
        let Some(confirmation) = confirmation else { return Ok(()) };
        if confirmation.used.is_subset(&holding.assigned) {
            member.lease_end = confirmation.sent.plus(LEASE_MS);
        }
        if member.lease_end <= now || member.forgotten.is_some() {
            return Ok(());
        }
        member.leased.extend(holding.assigned.iter().cloned());
        for item in holding.assigned.iter().filter(|item| !item.is_standby) {
            let former = self.last_owners.insert((holding.group, item.clone()), addr);
            self.handovers += usize::from(former.is_some_and(|former| former != addr));
        }
        self.check_conflicts(now, addr, holding)
    }

    /// Compares the assignment of the member at `addr` with all leased partitions of its group.
    fn check_conflicts(&self, now: Millis, addr: Addr, holding: &MemberState) -> Result<(), Violation> {
        let group = holding.group;
        let rivals = self.members.iter().filter(|(_, it)| it.holding.group == group && it.lease_end > now);
        for (other, member) in rivals {
            let shares_process = holding.process.is_some() && holding.process == member.holding.process;
            for used in &member.leased {
                for item in holding.assigned.iter().filter(|item| item.is_copy_of(used)) {
                    let what = || format!("{group}: {addr} gets {item:?} while {other} uses {used:?}");
                    if *other == addr && item == used {
                        continue;
                    }
                    if !item.is_standby && !used.is_standby {
                        return violation("one-owner", what());
                    }
                    if shares_process {
                        return violation("one-copy-per-process", what());
                    }
                }
            }
        }
        Ok(())
    }

    /// Records that the member at `addr` sends the offset commit `id`, which must fail if one of its
    /// partitions has moved to another member.
    pub(super) fn commits(&mut self, now: Millis, addr: Addr, id: u64) {
        let Some(member) = self.members.get(&addr) else { return };
        let has_moved = |item: &&Assignable| {
            self.last_owners.get(&(member.holding.group, (*item).clone())).is_some_and(|owner| *owner != addr)
        };
        if let Some(item) = member.leased.iter().find(has_moved) {
            self.zombie_commits.insert(id, ZombieCommit { sent: now, item: item.clone() });
        }
    }

    /// Checks a commit that the broker `from` has accepted.
    pub(super) fn committed(&self, from: Addr, id: u64) -> Result<(), Violation> {
        match self.zombie_commits.get(&id) {
            Some(ZombieCommit { sent, item }) if self.has_coordinated(from, *sent) => {
                violation("zombies-cannot-commit", format!("node {from} accepts a former owner of {item:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the reason why a group is not stable. `image` has the committed metadata.
    pub(crate) fn unstable(&self, now: Millis, image: &Image) -> Option<String> {
        let mut groups: BTreeMap<&str, Vec<&MemberState>> = BTreeMap::new();
        for (addr, Member { holding, lease_end, .. }) in &self.members {
            if holding.topics.is_empty() {
                continue;
            }
            if *lease_end <= now || !holding.revoking.is_empty() {
                return Some(format!("member {addr} has not settled: {holding:?}"));
            }
            groups.entry(holding.group).or_default().push(holding);
        }
        let flawed =
            groups.values().find_map(|members| Some(format!("{}: {members:?}", flaw(members, image)?)));
        // The sessions of crashed members end within this time.
        let is_recent = now < self.changed_at.plus(TIMEOUT_MS.into());
        flawed.or_else(|| is_recent.then(|| "the assignments of groups keep changing".to_owned()))
    }
}

/// Returns what is wrong with the assignment of one group, or `None` if it is complete.
fn flaw(members: &[&MemberState], image: &Image) -> Option<&'static str> {
    if members.iter().any(|member| member.epoch != members[0].epoch) {
        return Some("the epochs differ");
    }
    if members.iter().any(|member| !member.assigned.is_subset(&assignable_to(member, image))) {
        return Some("a member has a partition or task that it does not want");
    }
    let all: BTreeSet<Assignable> = members.iter().flat_map(|member| assignable_to(member, image)).collect();
    let owners = |item: &Assignable| members.iter().filter(|member| member.assigned.contains(item)).count();
    all.iter().any(|item| owners(item) != 1).then_some("a partition or task does not have exactly one owner")
}

/// Returns all partitions or tasks that may be assigned to a member.
fn assignable_to(member: &MemberState, image: &Image) -> BTreeSet<Assignable> {
    let topics: Vec<_> = member.topics.iter().filter_map(|name| image.topic(name)).collect();
    let mut items = BTreeSet::new();
    for topic in &topics {
        for partition in 0..topic.partition_count() {
            if member.process.is_none() {
                items.insert(Assignable::of_topic(topic.id, partition));
            } else if topics.len() == member.topics.len() {
                // A Streams group has tasks only while all its topics exist.
                let task = Assignable {
                    source: Source::Subtopology(topic.name.clone()),
                    partition,
                    is_standby: false,
                };
                items.insert(Assignable { is_standby: &*topic.name == STATEFUL, ..task.clone() });
                items.insert(task);
            }
        }
    }
    items
}
