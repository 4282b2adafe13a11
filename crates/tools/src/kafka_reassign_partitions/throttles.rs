//! Sets and removes the throttles of `kafka-reassign-partitions`, which are dynamic configs of topics and
//! brokers (KIP-73).
//!
//! A throttle between brokers needs two kinds of configs. Each topic lists its throttled replicas as
//! `partition:broker` pairs, and each broker involved gets the rate limit. Both exist once for the *senders*,
//! the existing replicas, any of which may be the leader, and once for the *receivers*, the replicas that are
//! being added. Pairs of values in this file are always in that order. Moves between log directories only
//! need a rate on the broker.
//!
//! `--execute` sets the throttles before it starts the moves. They stay until `--verify` or `--cancel` calls
//! [`clear`].

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{Client, ConfigChange, ConfigScope, Resource};
use ottla_types::{CollectTree as _, NodeId, TopicPartition, java_string_hash};

use super::{
    commas,
    plan::{Assignment, Dirs},
    plural,
    requests::{self, Moves},
};
use crate::{Console, Exception, Result, java};

/// The topic configs that list the throttled replicas: first the senders, then the receivers.
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// The broker configs with the rate limits for sending and for receiving, in bytes per second.
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The broker config with the rate limit for moves between log directories, in bytes per second.
const DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The brokers that send a partition, and those that receive it.
type SendersAndReceivers = [BTreeSet<NodeId>; 2];

/// Returns the senders and receivers of both running and requested moves. Running moves are included because
/// the new lists replace those in the topic configs, and would otherwise end their throttling. Replicas that
/// a running move is adding cannot be senders yet.
fn senders_and_receivers<'a>(
    running: &'a Moves,
    targets: &'a Assignment,
    current: &Assignment,
) -> BTreeMap<&'a TopicPartition, SendersAndReceivers> {
    let set = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<_>>();
    let mut all = BTreeMap::new();
    for (at, one) in running {
        all.insert(at, [&set(&one.replicas) - &set(&one.adding), set(&one.adding)]);
    }
    for (at, replicas) in targets {
        let [senders, receivers] = all
            .entry(at)
            .or_insert_with(|| [current.get(at).map(|ids| set(ids)).unwrap_or_default(), BTreeSet::new()]);
        *receivers = &set(replicas) - senders;
    }
    all
}

/// Returns the values of [`REPLICAS`] for each topic.
fn throttled_replica_lists<'a>(
    sides: &BTreeMap<&'a TopicPartition, SendersAndReceivers>,
) -> BTreeMap<&'a str, [String; 2]> {
    let mut topics: BTreeMap<&str, [BTreeSet<String>; 2]> = BTreeMap::new();
    for (at, sides) in sides {
        for (list, brokers) in topics.entry(&at.topic).or_default().iter_mut().zip(sides) {
            list.extend(brokers.iter().map(|broker| format!("{}:{broker}", at.partition)));
        }
    }
    topics.into_iter().map(|(topic, lists)| (topic, lists.map(commas))).collect_tree()
}

/// Throttles running and requested moves between brokers to `rate` bytes per second. `current` is the current
/// assignment.
///
/// # Errors
/// The cluster returns an error.
pub(super) async fn limit_brokers(
    client: &Client,
    running: &Moves,
    targets: &Assignment,
    current: &Assignment,
    rate: i64,
) -> Result<()> {
    let sides = senders_and_receivers(running, targets, current);
    let topics = throttled_replica_lists(&sides).into_iter().map(|(topic, lists)| {
        let values = REPLICAS.into_iter().map(str::to_owned).zip(lists.map(Some));
        (Resource::new(ConfigScope::Topic, topic), values.collect())
    });
    apply(client, topics.collect()).await?;
    let brokers: BTreeSet<_> = sides.values().flatten().flatten().collect_tree();
    apply(client, changes(ConfigScope::Broker, brokers, &RATES, Some(rate))).await
}

/// Throttles moves between log directories to `rate` bytes per second, on the brokers of these replicas.
///
/// # Errors
/// The cluster returns an error.
pub(super) async fn limit_dirs(client: &Client, targets: &Dirs, rate: i64) -> Result<()> {
    let brokers: BTreeSet<_> = targets.keys().map(|replica| replica.broker).collect();
    apply(client, changes(ConfigScope::Broker, brokers, &[DIR_RATE], Some(rate))).await
}

/// Removes the throttles from all live brokers, and from the brokers and topics of an assignment.
///
/// # Errors
/// The cluster returns an error.
pub(super) async fn clear(client: &Client, targets: &Assignment, console: &mut Console) -> Result<()> {
    let mut brokers = requests::brokers(client).await?;
    brokers.extend(targets.values().flatten());
    let brokers = java::hash_order(brokers.into_iter().collect(), java::DEFAULT_CAPACITY, |id| *id);
    let s = plural(brokers.len());
    console.line(format_args!("Clearing broker-level throttles on broker{s} {}", commas(&brokers)));
    console.flush();
    apply(client, changes(ConfigScope::Broker, brokers, &[RATES[0], RATES[1], DIR_RATE], None)).await?;
    let topics: BTreeSet<&str> = targets.keys().map(|at| &*at.topic).collect();
    let topics =
        java::hash_order(topics.into_iter().collect(), java::DEFAULT_CAPACITY, |name| java_string_hash(name));
    let s = plural(topics.len());
    console.line(format_args!("Clearing topic-level throttles on topic{s} {}", commas(&topics)));
    apply(client, changes(ConfigScope::Topic, topics, &REPLICAS, None)).await
}

/// Returns changes that give the same value to all keys of all resources.
fn changes<T: ToString>(
    kind: ConfigScope,
    names: impl IntoIterator<Item = T>,
    keys: &[&str],
    value: Option<i64>,
) -> Vec<ConfigChange> {
    let values: Vec<_> =
        keys.iter().map(|&key| (key.to_owned(), value.map(|value| value.to_string()))).collect();
    names.into_iter().map(|name| (Resource::new(kind, name.to_string()), values.clone())).collect()
}

/// Applies all changes before it returns the first error, so that a deleted topic does not leave other topics
/// throttled.
async fn apply(client: &Client, changes: Vec<ConfigChange>) -> Result<()> {
    let results = client.alter_all_configs(&changes).await;
    results.into_iter().collect::<Result<(), _>>().map_err(Exception::from_future)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::Reassignment;

    #[test]
    fn throttles_old_senders_when_a_running_move_is_redirected() {
        let at = |partition| TopicPartition::new("a", partition);
        let to_3 = || Reassignment { replicas: vec![3, 1, 2], adding: vec![3], removing: vec![2] };
        let running = Moves::from([(at(0), to_3()), (at(2), to_3())]);
        let targets = Assignment::from([(at(0), vec![1, 4]), (at(10), vec![2, 5])]);
        let current = Assignment::from([(at(0), vec![3, 1, 2]), (at(10), vec![2])]);
        let expected = ["0:1,0:2,10:2,2:1,2:2", "0:4,10:5,2:3"].map(str::to_owned);
        assert_eq!(
            throttled_replica_lists(&senders_and_receivers(&running, &targets, &current)),
            BTreeMap::from([("a", expected)])
        );
    }
}
