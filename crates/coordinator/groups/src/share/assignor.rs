//! The assignor of share groups, which Kafka calls `simple`.
//!
//! If all members subscribe to the same topics, all partitions form one pool; otherwise each topic is its own
//! pool. Within a pool, every partition gets the same number of members, namely the smallest number that
//! leaves no member without a partition, and the members' partition counts differ by at most one. Members
//! keep their previous partitions where these rules allow it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
};

use ottla_metadata::Image;
use ottla_types::{SharedSort, TopicId, TopicPartitionId};

use super::{Share, StatePartitions};
use crate::modern::MemberView;

type Partitions = BTreeSet<TopicPartitionId>;

/// A member, as the assignor sees it.
#[derive(Debug)]
struct Subscriber<'a> {
    /// The member's topics. Equal subscriptions have the same order.
    topics: Vec<TopicId>,
    /// The last target assignment. Its partitions may be deleted, or no longer subscribed.
    previous: &'a Partitions,
}

/// Returns the partitions of each member. Only partitions whose state is initialized are assigned.
pub(super) fn assign_members(
    members: &[MemberView<Share>],
    state: &StatePartitions,
    image: &Image,
) -> Vec<Partitions> {
    let mut partitions: BTreeMap<TopicId, Vec<TopicPartitionId>> = BTreeMap::new();
    let mut subscribers = Vec::with_capacity(members.len());
    for member in members {
        let mut topics = Vec::new();
        for topic in member.metadata.details.iter().filter_map(|name| image.topic(name)) {
            if !partitions.entry(topic.id).or_insert_with(|| state.usable(topic).collect()).is_empty() {
                topics.push(topic.id);
            }
        }
        subscribers.push(Subscriber { topics, previous: &member.target });
    }
    assign(&subscribers, &partitions)
}

/// Returns the partitions of each subscriber. `partitions` has the sorted partitions of the subscribers'
/// topics.
fn assign(
    subscribers: &[Subscriber<'_>],
    partitions: &BTreeMap<TopicId, Vec<TopicPartitionId>>,
) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); subscribers.len()];
    let mut by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (index, subscriber) in subscribers.iter().enumerate() {
        subscriber.topics.iter().for_each(|topic| by_topic.entry(*topic).or_default().push(index));
    }
    // Each pool has the indexes of its subscribers, and its partitions.
    let mut pools: Vec<(Vec<usize>, Vec<TopicPartitionId>)> = Vec::new();
    let is_uniform = subscribers.windows(2).all(|pair| pair[0].topics == pair[1].topics);
    for (topic, members) in by_topic {
        if pools.is_empty() || !is_uniform {
            pools.push((members, Vec::new()));
        }
        if let Some((_, tps)) = pools.last_mut() {
            tps.extend(partitions.get(&topic).into_iter().flatten());
        }
    }
    for (mut members, tps) in pools {
        // Members with few partitions of other topics get the leftover partitions of this topic.
        members.shared_sort_by_key(|member| targets[*member].len());
        let previous: Vec<&Partitions> = members.iter().map(|member| subscribers[*member].previous).collect();
        for (member, indexes) in members.iter().zip(spread(&tps, &previous)) {
            targets[*member].extend(indexes.into_iter().map(|index| tps[index]));
        }
    }
    targets
}

/// Spreads a pool of sorted `tps` over members with these `previous` targets. Returns each member's
/// partitions as indexes into `tps`.
fn spread(tps: &[TopicPartitionId], previous: &[&Partitions]) -> Vec<Vec<usize>> {
    debug_assert!(tps.is_sorted(), "the partitions are sorted for the binary search");
    let mut taken: Vec<Vec<usize>> = vec![Vec::new(); previous.len()];
    let (Some(first), Some(last), false) = (tps.first(), tps.last(), previous.is_empty()) else {
        return taken;
    };
    // Each partition has `members_per_partition` slots. Every member fills `quota` slots, and `extras`
    // members fill one more.
    let members_per_partition = previous.len().div_ceil(tps.len());
    let slots = members_per_partition * tps.len();
    let quota = slots / previous.len();
    let mut extras = slots % previous.len();
    let mut free_slots = vec![members_per_partition; tps.len()];

    // Members first keep previous partitions up to the quota, and then one more while extra slots are left.
    let index_of = |tp: &TopicPartitionId| tps.binary_search(tp).ok();
    let mut former: Vec<_> =
        previous.iter().map(|it| it.range(*first..=*last).filter_map(index_of)).collect();
    for (assigned, former) in taken.iter_mut().zip(&mut former) {
        while assigned.len() < quota
            && let Some(index) = former.find(|index| free_slots[*index] > 0)
        {
            free_slots[index] -= 1;
            assigned.push(index);
        }
    }
    for (assigned, former) in taken.iter_mut().zip(&mut former) {
        if extras > 0
            && let Some(index) = former.find(|index| free_slots[*index] > 0)
        {
            free_slots[index] -= 1;
            extras -= 1;
            assigned.push(index);
        }
    }

    // Assign round-robin, so that each member gets partitions of all topics. If partitions are shared, the
    // quota is one, so no member can get the same partition twice here.
    let mut free = free_slots.into_iter().enumerate().flat_map(|(index, slots)| iter::repeat_n(index, slots));
    // Members that are below the quota take turns.
    let mut turns: VecDeque<usize> = (0..taken.len()).filter(|member| taken[*member].len() < quota).collect();
    while let Some(member) = turns.pop_front()
        && let Some(index) = free.next()
    {
        taken[member].push(index);
        if taken[member].len() < quota {
            turns.push_back(member);
        }
    }
    let mut turns: VecDeque<usize> =
        (0..taken.len()).filter(|member| taken[*member].len() == quota).collect();
    // Each remaining slot goes to a member at the quota that does not have the partition yet.
    for index in free {
        let position =
            turns.iter().position(|member| members_per_partition == 1 || !taken[*member].contains(&index));
        if let Some(member) = position.and_then(|position| turns.remove(position)) {
            taken[member].push(index);
        }
    }
    debug_assert!(
        taken.iter().all(|assigned| (quota..=quota + 1).contains(&assigned.len())),
        "the loads are even"
    );
    taken
}

#[cfg(test)]
mod tests;
