//! Tests of the assignors of consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{TopicId, TopicPartitionId};
use proptest::{
    collection::{btree_set, vec},
    prelude::*,
};
use uuid::Uuid;

use super::Subscriber;
use crate::consumer::Assignor;

type Target = BTreeSet<TopicPartitionId>;

#[derive(Clone, Debug, Default)]
struct Member {
    instance_id: Option<&'static str>,
    topics: Vec<TopicId>,
    previous: Target,
}

#[derive(Clone, Debug)]
struct Group {
    members: Vec<Member>,
    partitions: BTreeMap<TopicId, i32>,
}

fn topic(number: usize) -> TopicId {
    TopicId(Uuid::from_u128(number as u128 + 100))
}

fn partition(number: usize, partition: i32) -> TopicPartitionId {
    TopicPartitionId { topic: topic(number), partition }
}

impl Group {
    /// Returns new members that subscribe to all topics.
    fn new(members: usize, counts: &[i32]) -> Self {
        let partitions: BTreeMap<TopicId, i32> = (0..).map(topic).zip(counts.iter().copied()).collect();
        let member = Member { topics: partitions.keys().copied().collect(), ..Member::default() };
        Self { members: vec![member; members], partitions }
    }

    fn assign(&self, assignor: Assignor) -> Vec<Target> {
        let subscribers: Vec<Subscriber<'_>> = self
            .members
            .iter()
            .map(|it| Subscriber { instance_id: it.instance_id, topics: &it.topics, previous: &it.previous })
            .collect();
        assignor.assign(&subscribers, &self.partitions)
    }

    fn remember(&mut self, targets: &[Target]) {
        for (member, target) in self.members.iter_mut().zip(targets) {
            member.previous.clone_from(target);
        }
    }

    fn exists(&self, id: &TopicPartitionId) -> bool {
        self.partitions.get(&id.topic).is_some_and(|&count| (0..count).contains(&id.partition))
    }

    /// Returns the number of partitions that stay with their members.
    fn kept(&self, targets: &[Target]) -> usize {
        self.members.iter().zip(targets).map(|(it, target)| it.previous.intersection(target).count()).sum()
    }

    /// Asserts that each subscribed partition has one owner, which is a subscriber.
    fn assert_complete(&self, targets: &[Target]) {
        assert_eq!(targets.len(), self.members.len());
        let mut seen = Target::new();
        for (member, target) in self.members.iter().zip(targets) {
            for id in target {
                assert!(self.exists(id) && member.topics.contains(&id.topic), "{id:?} is not subscribed");
                assert!(seen.insert(*id), "{id:?} has two owners");
            }
        }
        let topics: BTreeSet<TopicId> = self.members.iter().flat_map(|it| &it.topics).copied().collect();
        assert_eq!(seen.len() as i32, topics.iter().map(|it| self.partitions[it]).sum::<i32>());
    }

    /// Asserts that no partition could move to a subscriber with at least two fewer.
    fn assert_even(&self, targets: &[Target]) {
        let mut fewest: BTreeMap<TopicId, usize> = BTreeMap::new();
        for (member, target) in self.members.iter().zip(targets) {
            for &topic in &member.topics {
                let count = fewest.entry(topic).or_insert(usize::MAX);
                *count = target.len().min(*count);
            }
        }
        for target in targets {
            for id in target {
                assert!(target.len() <= fewest[&id.topic] + 1, "{id:?} could move");
            }
        }
    }
}

/// Generates groups with arbitrary subscriptions, whose previous targets may overlap and contain partitions
/// that do not exist.
fn any_group() -> impl Strategy<Value = Group> {
    let member = (btree_set(0..5_usize, 0..4), vec((0..6_usize, -1..14_i32), 0..30));
    (vec(1..13_i32, 5), vec(member, 0..8)).prop_map(|(counts, members)| {
        let mut group = Group::new(0, &counts);
        for (topics, previous) in members {
            group.members.push(Member {
                instance_id: None,
                topics: topics.into_iter().map(topic).collect(),
                previous: previous.into_iter().map(|(number, index)| partition(number, index)).collect(),
            });
        }
        group
    })
}

/// Generates groups with equal subscriptions, whose previous targets do not overlap.
fn equal_group() -> impl Strategy<Value = Group> {
    let owners = vec((0..9_usize, 0..9_usize), 36);
    (1..8_usize, vec(1..13_i32, 1..4), owners).prop_map(|(members, counts, owners)| {
        let mut group = Group::new(members, &counts);
        for (at, (one, other)) in owners.into_iter().enumerate() {
            // Taking the minimum skews the assignment toward the first members.
            if let Some(member) = group.members.get_mut(one.min(other)) {
                member.previous.insert(partition(at / 12, (at % 12) as i32));
            }
        }
        group
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn uniform_is_complete_even_and_stable_for_any_group(mut group in any_group()) {
        let targets = group.assign(Assignor::Uniform);
        group.assert_complete(&targets);
        group.assert_even(&targets);
        group.remember(&targets);
        prop_assert_eq!(group.assign(Assignor::Uniform), targets);
    }

    #[test]
    fn uniform_moves_fewest_when_subscriptions_are_equal(group in equal_group()) {
        let targets = group.assign(Assignor::Uniform);
        group.assert_complete(&targets);
        group.assert_even(&targets);
        let total = group.partitions.values().sum::<i32>() as usize;
        let share = total / targets.len();
        let extras = total % targets.len();
        let had: Vec<usize> =
            group.members.iter().map(|it| it.previous.iter().filter(|id| group.exists(id)).count()).collect();
        let within_share: usize = had.iter().map(|&count| count.min(share)).sum();
        let above_share = had.iter().filter(|&&count| count > share).count();
        prop_assert_eq!(group.kept(&targets), within_share + above_share.min(extras));
    }

    #[test]
    fn range_splits_each_topic_in_order_for_any_group(group in any_group()) {
        let targets = group.assign(Assignor::Range);
        group.assert_complete(&targets);
        for (topic, &count) in &group.partitions {
            let readers = group.members.iter().zip(&targets).filter(|(it, _)| it.topics.contains(topic));
            let range_of = |target: &Target| -> Vec<i32> {
                target.iter().filter(|id| id.topic == *topic).map(|id| id.partition).collect()
            };
            let ranges: Vec<Vec<i32>> = readers.map(|(_, target)| range_of(target)).collect();
            prop_assert!(ranges.concat().is_sorted());
            for (at, range) in ranges.iter().enumerate() {
                let share = count as usize / ranges.len();
                let extras = count as usize % ranges.len();
                prop_assert_eq!(range.len(), share + usize::from(at < extras));
            }
        }
    }
}

#[test]
fn range_orders_by_instance_id_when_members_are_static() {
    let mut group = Group::new(3, &[4, 4]);
    group.members[1].instance_id = Some("b");
    group.members[2].instance_id = Some("a");
    let both = |indexes: &[i32]| -> Target {
        indexes.iter().flat_map(|&at| [partition(0, at), partition(1, at)]).collect()
    };
    assert_eq!(group.assign(Assignor::Range), [both(&[3]), both(&[2]), both(&[0, 1])]);
}

#[test]
fn uniform_shares_each_topic_when_a_member_joins() {
    let mut group = Group::new(2, &[2, 2]);
    group.members[0].previous = [partition(0, 0), partition(0, 1), partition(1, 0), partition(1, 1)].into();
    assert_eq!(group.assign(Assignor::Uniform)[1], Target::from([partition(0, 1), partition(1, 1)]));
}

#[test]
fn uniform_moves_one_share_when_a_large_group_grows() {
    let mut group = Group::new(1000, &[1000; 10]);
    let joiner = group.members.pop().expect("a member");
    let before = group.assign(Assignor::Uniform);
    group.remember(&before);
    group.members.push(joiner);
    let targets = group.assign(Assignor::Uniform);
    group.assert_complete(&targets);
    assert!(targets.iter().all(|target| target.len() == 10));
    assert_eq!(group.kept(&targets), 9990);
}

#[test]
fn uniform_passes_load_on_when_subscriptions_form_a_chain() {
    // Each member shares one topic with each neighbor. The first topics are large.
    let counts: Vec<i32> = (0..=1000).map(|number| if number < 100 { 60 } else { 4 }).collect();
    let mut group = Group::new(0, &counts);
    for (number, &count) in counts[1..].iter().enumerate() {
        let previous = (0..count).map(|index| partition(number + 1, index)).collect();
        group.members.push(Member {
            instance_id: None,
            topics: vec![topic(number), topic(number + 1)],
            previous,
        });
    }
    let targets = group.assign(Assignor::Uniform);
    group.assert_complete(&targets);
    group.assert_even(&targets);
}
