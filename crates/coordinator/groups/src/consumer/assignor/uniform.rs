//! The uniform assignor, which balances the partition counts of the members while moving few partitions.
//!
//! Members first keep their previous partitions, and each unassigned partition goes to the subscriber with
//! the fewest. Then partitions are moved until none has a subscriber with at least two partitions fewer than
//! its owner. If all subscriptions are equal, no member both loses and gains partitions, so the number of
//! moves is minimal.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    mem,
};

use ottla_types::{CollectTree, SharedSort, TopicId, TopicPartitionId};

use super::Subscriber;

/// The partitions of all topics that have the same subscribers. Members are identified by their index.
#[derive(Default)]
struct Pool {
    subscribers: Vec<usize>,
    free: Vec<TopicPartitionId>,
    /// The partitions of each owner. An owner gives up the last one first.
    held: BTreeMap<usize, Vec<TopicPartitionId>>,
}

/// A member and the number of its partitions in all pools.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    partitions: usize,
    member: usize,
}

/// Returns the partitions of each member.
pub(super) fn assign(
    members: &[Subscriber<'_>],
    partitions: &BTreeMap<TopicId, i32>,
) -> Vec<BTreeSet<TopicPartitionId>> {
    let mut pools = make_pools(members, partitions);
    let mut loads = vec![0; members.len()];
    for (&member, held) in pools.iter().flat_map(|pool| &pool.held) {
        loads[member] += held.len();
    }
    // Pools with few subscribers go first, so that the more flexible pools can even out the loads afterwards.
    pools.shared_sort_by_key(|pool| pool.subscribers.len());
    for pool in &mut pools {
        pool.hand_out_free(&mut loads);
    }
    balance_pools(&mut pools, &mut loads);

    let mut targets = vec![Vec::new(); members.len()];
    for (member, held) in pools.into_iter().flat_map(|pool| pool.held) {
        targets[member].extend(held);
    }
    targets.into_iter().map(BTreeSet::from_iter).collect()
}

/// Builds the pools, leaving each partition with its previous owner.
fn make_pools(members: &[Subscriber<'_>], partitions: &BTreeMap<TopicId, i32>) -> Vec<Pool> {
    // Members with equal subscriptions form a class. The topics of a class are visited only once.
    let mut classes: BTreeMap<&[TopicId], Vec<usize>> = BTreeMap::new();
    for (member, subscriber) in members.iter().enumerate() {
        classes.entry(subscriber.topics).or_default().push(member);
    }
    let mut classes_of: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (class, &topics) in classes.keys().enumerate() {
        for &topic in topics {
            classes_of.entry(topic).or_default().push(class);
        }
    }
    let classes: Vec<Vec<usize>> = classes.into_values().collect();

    let owners = last_owners(members, partitions);
    let mut pools: BTreeMap<Vec<usize>, Pool> = BTreeMap::new();
    for (topic, readers) in classes_of {
        let pool = pools.entry(readers).or_insert_with_key(|readers| Pool {
            subscribers: readers.iter().flat_map(|&class| &classes[class]).copied().collect(),
            ..Pool::default()
        });
        for (partition, owner) in (0..).zip(owners.get(&topic).into_iter().flatten()) {
            let id = TopicPartitionId { topic, partition };
            match *owner {
                Some(member) => pool.held.entry(member).or_default().push(id),
                None => pool.free.push(id),
            }
        }
    }
    // Topics differ in traffic, so sort by partition index: an owner then loses some partitions of each topic
    // instead of all partitions of one.
    for held in pools.values_mut().flat_map(|pool| pool.held.values_mut()) {
        held.shared_sort_by_key(|id| id.partition);
    }
    pools.into_values().collect()
}

/// Returns for each partition the first subscriber that has it in its previous target.
fn last_owners(
    members: &[Subscriber<'_>],
    partitions: &BTreeMap<TopicId, i32>,
) -> BTreeMap<TopicId, Vec<Option<usize>>> {
    let mut owners: BTreeMap<TopicId, Vec<Option<usize>>> = partitions
        .iter()
        .map(|(&topic, &count)| (topic, vec![None; usize::try_from(count).unwrap_or(0)]))
        .collect_tree();
    for (member, subscriber) in members.iter().enumerate() {
        for id in subscriber.previous {
            if subscriber.topics.binary_search(&id.topic).is_ok()
                && let Ok(index) = usize::try_from(id.partition)
                && let Some(owner) = owners.get_mut(&id.topic).and_then(|topic| topic.get_mut(index))
            {
                *owner = owner.or(Some(member));
            }
        }
    }
    owners
}

/// Balances the pools until no partition moves. The loop terminates, because each move lowers the sum of the
/// squared loads.
fn balance_pools(pools: &mut [Pool], loads: &mut [usize]) {
    let mut pools_of = vec![Vec::new(); loads.len()];
    for (index, pool) in pools.iter().enumerate() {
        for &member in &pool.subscribers {
            pools_of[member].push(index);
        }
    }
    let mut uneven: Vec<usize> = (0..pools.len()).collect();
    while !uneven.is_empty() {
        let mut changed = BTreeSet::new();
        for &index in &uneven {
            pools[index].balance(loads, &mut changed);
        }
        // A changed load can unbalance every pool that the member subscribes to, so visit those pools again.
        uneven = changed.into_iter().flat_map(|member| &pools_of[member]).copied().collect();
        uneven.sort_unstable();
        uneven.dedup();
    }
}

impl Load {
    fn of_member(member: usize, loads: &[usize]) -> Self {
        Self { partitions: loads[member], member }
    }
}

impl Pool {
    /// Returns the subscribers, with the lowest load on top.
    fn takers(&self, loads: &[usize]) -> BinaryHeap<Reverse<Load>> {
        self.subscribers.iter().map(|&member| Reverse(Load::of_member(member, loads))).collect()
    }

    fn hand_out_free(&mut self, loads: &mut [usize]) {
        let mut takers = self.takers(loads);
        for id in mem::take(&mut self.free) {
            let Some(Reverse(taker)) = takers.pop() else { return };
            self.held.entry(taker.member).or_default().push(id);
            loads[taker.member] += 1;
            takers.push(Reverse(Load::of_member(taker.member, loads)));
        }
    }

    /// Moves partitions from the most loaded to the least loaded member. Adds both members of each move to
    /// `changed`.
    fn balance(&mut self, loads: &mut [usize], changed: &mut BTreeSet<usize>) {
        // A move leaves stale entries for its two members in the opposite heaps, but the loop ends before it
        // would use one.
        let mut takers = self.takers(loads);
        let mut givers: BinaryHeap<Load> =
            self.held.keys().map(|&member| Load::of_member(member, loads)).collect();
        while let Some(giver) = givers.pop()
            && let Some(&Reverse(taker)) = takers.peek()
            && giver.partitions >= taker.partitions + 2
        {
            let Some(id) = self.held.get_mut(&giver.member).and_then(Vec::pop) else { continue };
            self.held.entry(taker.member).or_default().push(id);
            loads[giver.member] -= 1;
            loads[taker.member] += 1;
            changed.extend([giver.member, taker.member]);
            givers.push(Load::of_member(giver.member, loads));
            takers.pop();
            takers.push(Reverse(Load::of_member(taker.member, loads)));
        }
    }
}
