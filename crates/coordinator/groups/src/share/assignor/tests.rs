//! Tests of the assignor of share groups.

use proptest::prelude::*;

use super::*;

fn topic(number: usize) -> TopicId {
    TopicId(uuid::Uuid::from_u128(number as u128 + 1))
}

fn tp(number: usize, partition: i32) -> TopicPartitionId {
    TopicPartitionId { topic: topic(number), partition }
}

/// Assigns topics with these partition counts. The bits of a subscription choose the topics.
fn run(counts: &[i32], subscriptions: &[u8], previous: &[Partitions]) -> Vec<Partitions> {
    let tps = |(number, count): (usize, &i32)| {
        (topic(number), (0..*count).map(|partition| tp(number, partition)).collect::<Vec<_>>())
    };
    let none = Partitions::new();
    let readers: Vec<Subscriber<'_>> = (subscriptions.iter().enumerate())
        .map(|(index, bits)| Subscriber {
            topics: (0..counts.len()).filter(|bit| bits & (1 << bit) != 0).map(topic).collect(),
            previous: previous.get(index).unwrap_or(&none),
        })
        .collect();
    assign(&readers, &counts.iter().enumerate().map(tps).collect())
}

/// Checks that the `size` partitions of one pool are spread evenly. `parts` has each member's partitions.
fn check_pool(parts: &[Partitions], size: usize) {
    let mut holders: BTreeMap<TopicPartitionId, usize> = BTreeMap::new();
    parts.iter().flatten().for_each(|tp| *holders.entry(*tp).or_default() += 1);
    assert_eq!(holders.len(), size, "each partition has a member");
    assert!(holders.values().all(|count| *count == parts.len().div_ceil(size)), "{holders:?}");
    let fewest = parts.iter().map(Partitions::len).min().unwrap_or(0);
    assert!(fewest > 0 && parts.iter().all(|part| part.len() <= fewest + 1), "{parts:?}");
}

fn targets() -> impl Strategy<Value = Vec<Partitions>> {
    let tps = (0usize..4, 0i32..9).prop_map(|(number, partition)| tp(number, partition));
    prop::collection::vec(prop::collection::btree_set(tps, 0..6), 0..12)
}

proptest! {
    #[test]
    fn balances_all_partitions_when_subscriptions_are_equal(
        counts in prop::collection::vec(1i32..8, 1..4),
        members in 1usize..20,
        previous in targets(),
    ) {
        let targets = run(&counts, &vec![7; members], &previous);
        check_pool(&targets, counts.iter().sum::<i32>() as usize);
        prop_assert_eq!(run(&counts, &vec![7; members], &targets), targets);
    }

    #[test]
    fn balances_each_topic_when_subscriptions_differ(
        counts in prop::collection::vec(1i32..8, 3),
        mut subscriptions in prop::collection::vec(0u8..8, 0..12),
        previous in targets(),
    ) {
        subscriptions.extend([7, 1]);
        let targets = run(&counts, &subscriptions, &previous);
        for (number, count) in counts.iter().enumerate() {
            let mut parts = Vec::new();
            for (bits, target) in subscriptions.iter().zip(&targets) {
                let part: Partitions = target.iter().filter(|it| it.topic == topic(number)).copied().collect();
                if bits & (1 << number) == 0 {
                    prop_assert!(part.is_empty());
                } else {
                    parts.push(part);
                }
            }
            check_pool(&parts, *count as usize);
        }
    }

    #[test]
    fn moves_partitions_only_to_the_member_that_joins(members in 1usize..10, count in 10i32..40) {
        let before = run(&[count], &vec![1; members], &[]);
        let after = run(&[count], &vec![1; members + 1], &before);
        prop_assert!(before.iter().zip(&after).all(|(old, new)| new.is_subset(old)));
    }
}

#[test]
fn balances_when_the_group_is_large() {
    let before = run(&[20_000], &[1; 999], &[]);
    check_pool(&run(&[20_000], &[1; 1000], &before), 20_000);
    check_pool(&run(&[999], &[1; 1000], &before), 999);
}
