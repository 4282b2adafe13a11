//! The assignors of consumer groups.

mod uniform;

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{SharedSort, TopicId, TopicPartitionId};

use super::Assignor;

/// A member, as an assignor sees it.
#[derive(Clone, Debug)]
pub(crate) struct Subscriber<'a> {
    /// `group.instance.id` of a static member.
    pub(crate) instance_id: Option<&'a str>,
    /// The member's topics, sorted and distinct. All of them exist.
    pub(crate) topics: &'a [TopicId],
    /// The member's previous target assignment. It may contain partitions that no longer exist, that the
    /// member no longer subscribes to, or that are also in another member's target.
    pub(crate) previous: &'a BTreeSet<TopicPartitionId>,
}

impl Assignor {
    /// Returns the partitions of each member. `members` are sorted by member id. `partitions` has the
    /// partition count of every topic that a member subscribes to.
    pub(crate) fn assign(
        self,
        members: &[Subscriber<'_>],
        partitions: &BTreeMap<TopicId, i32>,
    ) -> Vec<BTreeSet<TopicPartitionId>> {
        debug_assert!(
            members.iter().all(|member| member.topics.is_sorted_by(|a, b| a < b)),
            "the topics of a member are sorted and distinct"
        );
        match self {
            Self::Uniform => uniform::assign(members, partitions),
            Self::Range => assign_ranges(members, partitions),
        }
    }
}

/// Gives each subscriber of a topic one contiguous range of its partitions. If they do not divide evenly, the
/// first ranges get one more.
fn assign_ranges(
    members: &[Subscriber<'_>],
    partitions: &BTreeMap<TopicId, i32>,
) -> Vec<BTreeSet<TopicPartitionId>> {
    // Static members come first, ordered by instance id, so that they keep their ranges when their member ids
    // change.
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.shared_sort_by_key(|&member| (members[member].instance_id.is_none(), members[member].instance_id));
    let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for member in order {
        for &topic in members[member].topics {
            subscribers.entry(topic).or_default().push(member);
        }
    }
    let mut targets = vec![BTreeSet::new(); members.len()];
    for (topic, subscribers) in subscribers {
        let mut rest = 0..partitions.get(&topic).copied().unwrap_or(0);
        for (served, &member) in subscribers.iter().enumerate() {
            let length = rest.len().div_ceil(subscribers.len() - served);
            let range = rest.by_ref().take(length);
            targets[member].extend(range.map(|partition| TopicPartitionId { topic, partition }));
        }
    }
    targets
}

#[cfg(test)]
mod tests;
