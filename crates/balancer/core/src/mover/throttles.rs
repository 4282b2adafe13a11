//! Derives the throttles from the running moves in every step, so that a throttle is removed when its move
//! ends.

use std::collections::BTreeMap;

use ottla_types::NodeId;

use super::Mover;
use crate::{
    Broker, Cluster, ConfigChange, Resource, ThrottleRates, ThrottledReplicas,
    throttle::{self, ThrottleEntries},
};

impl Mover {
    /// Returns the changes that throttle the running moves, and no others.
    pub(super) fn throttle_changes(&mut self, cluster: &Cluster, throttle: Option<u64>) -> Vec<ConfigChange> {
        let mut lists: BTreeMap<&str, [ThrottleEntries; 2]> = BTreeMap::new();
        // A throttle also counts the bytes that producers write, so their traffic is added to the rate.
        // Otherwise a move might never catch up.
        let mut traffic: BTreeMap<NodeId, u64> = BTreeMap::new();
        for planned in self.running.values().map(|run| &run.planned).filter(|planned| planned.copies_data()) {
            let Some(partition) = planned.find_partition(cluster) else { continue };
            if planned.adding().next().is_some() {
                let [sending, fetching] = lists.entry(&planned.topic).or_default();
                sending.extend(planned.from.iter().map(|broker| (planned.index, *broker)));
                fetching.extend(planned.adding().map(|broker| (planned.index, broker)));
            }
            for broker in planned.from.iter().copied().chain(planned.adding()) {
                let sum = traffic.entry(broker).or_default();
                *sum = sum.saturating_add(partition.traffic.saturating_mul(planned.to.len() as u64));
            }
        }
        let mut changes = Vec::new();
        let none = Default::default();
        for topic in &cluster.topics {
            let own = lists.get(&*topic.name).unwrap_or(&none);
            for ((key, list), own) in ThrottledReplicas::KEYS.into_iter().zip(&topic.throttled.0).zip(own) {
                if let Some(list) = throttle::replace_own_entries(list, own) {
                    let value = (!list.is_empty()).then_some(list);
                    changes.push(ConfigChange { resource: Resource::Topic(topic.name.clone()), key, value });
                }
            }
        }
        // A mover cannot take over the moves between log directories that an earlier mover has started, so
        // they are not among its running moves. Their brokers keep the throttle rate until these moves end.
        let replicas = cluster.partitions().flat_map(|(_, partition)| &partition.replicas);
        let copying: Vec<NodeId> = replicas.filter(|it| it.future.is_some()).map(|it| it.broker).collect();
        for broker in cluster.brokers.iter().filter(|broker| broker.running) {
            match traffic.get(&broker.id) {
                Some(traffic) => {
                    let rate = throttle.map(|rate| throttle::with_mark(rate.saturating_add(*traffic)));
                    self.update_rate(broker, rate, &mut changes);
                }
                None if copying.contains(&broker.id) => {}
                None => {
                    self.rates.remove(&broker.id);
                    // The broker takes part in no move, so the balancer's rates are deleted (`true` allows
                    // changing rates that are already set).
                    set_rates(broker, None, true, &mut changes);
                }
            }
        }
        changes
    }

    /// Sets a broker's throttle rate. A mover overwrites an existing rate only once for each new value, so
    /// that two movers with different limits do not keep overwriting each other.
    fn update_rate(&mut self, broker: &Broker, new_rate: Option<u64>, changes: &mut Vec<ConfigChange>) {
        // The rate is kept while it is within 20% of the new value, because the traffic estimate changes in
        // every step.
        let is_near = |set: &&Option<u64>| match (**set, new_rate) {
            (Some(set), Some(new_rate)) => set.abs_diff(new_rate) <= new_rate / 5,
            (set, new_rate) => set == new_rate,
        };
        let kept_rate = self.rates.get(&broker.id).filter(is_near).copied();
        self.rates.insert(broker.id, kept_rate.unwrap_or(new_rate));
        // Rates that the broker already has are overwritten only if this mover has chosen a new value.
        set_rates(broker, kept_rate.unwrap_or(new_rate), kept_rate.is_none(), changes);
    }
}

/// Sets the rates that a broker lacks. With `overwrites_own`, also changes those that the balancer has set.
fn set_rates(broker: &Broker, rate: Option<u64>, overwrites_own: bool, changes: &mut Vec<ConfigChange>) {
    for (key, current_rate) in ThrottleRates::KEYS.into_iter().zip(broker.rates.0) {
        if current_rate != rate
            && current_rate.is_none_or(|current_rate| overwrites_own && throttle::is_own_rate(current_rate))
        {
            let value = rate.map(|rate| rate.to_string());
            changes.push(ConfigChange { resource: Resource::Broker(broker.id), key, value });
        }
    }
}
