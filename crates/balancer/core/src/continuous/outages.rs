//! Measures how long brokers have been down, and log dirs offline.
//!
//! The balancer moves to another broker at each restart of its host. So the cluster stores the start of each
//! outage in a dynamic setting, such as `broker:5:1767225600000,dir:2:1767225700000` (ADR 0064).

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{Millis, NodeId};

use crate::{Cluster, Goals, Policy, Resource, Setting};

/// Intervals for which a balancer must see an outage itself, before the stored start counts. After a stop of
/// the whole cluster, the brokers get this time to return.
const OWN_INTERVALS: i64 = 3;
/// The kinds of outages, as the setting names them.
const BROKER: &str = "broker";
const DIR: &str = "dir";

/// The outages that the cluster has stored.
#[derive(Clone, Copy, Debug)]
pub struct Outages<'a> {
    /// The value of [`Outages::KEY`]. Entries that cannot be read are dropped.
    pub stored: &'a str,
    /// The time on the wall clock.
    pub wall: Millis,
}

impl Outages<'_> {
    /// The configuration key, among the defaults of all brokers.
    pub const KEY: &'static str = "ottla.balance.outages";

    fn start(&self, kind: &str, id: NodeId) -> Option<i64> {
        let prefix = format!("{kind}:{id}:");
        self.stored.split(',').find_map(|entry| entry.strip_prefix(&prefix)?.parse().ok())
    }
}

/// The time at which this balancer has first seen each outage, by kind and broker.
#[derive(Debug, Default)]
pub(super) struct Seen(BTreeMap<(&'static str, NodeId), Millis>);

impl Seen {
    /// Adds the outages that have lasted too long to the goals. Returns the change of the stored ones.
    pub(super) fn give_up(
        &mut self,
        cluster: &Cluster,
        policy: &Policy,
        outages: Outages<'_>,
        now: Millis,
        goals: &mut Goals,
    ) -> Option<Setting> {
        let before = std::mem::take(&mut self.0);
        let mut entries = Vec::new();
        let brokers = (BROKER, down(cluster), &mut goals.leaving);
        let mut offline = cluster.with_offline_dirs();
        // A broker that does not answer shows no dirs, which does not end their outage.
        let silent = cluster.brokers.iter().filter(|it| !it.running).map(|it| it.id);
        offline.extend(
            silent.filter(|id| before.contains_key(&(DIR, *id)) || outages.start(DIR, *id).is_some()),
        );
        let dirs = (DIR, offline, &mut goals.failed_dirs);
        for (kind, ids, given_up) in [brokers, dirs] {
            for id in ids {
                let first = before.get(&(kind, id)).copied().unwrap_or(now);
                self.0.insert((kind, id), first);
                let seen_ms = now.since(first);
                let stored = outages.start(kind, id);
                let start = stored.unwrap_or(outages.wall.0.saturating_sub(seen_ms));
                let is_confirmed = seen_ms >= policy.interval_ms.saturating_mul(OWN_INTERVALS);
                let stored_ms = if is_confirmed { outages.wall.0.saturating_sub(start) } else { 0 };
                if seen_ms.max(stored_ms) >= policy.broker_timeout_ms {
                    given_up.insert(id);
                }
                // A quick restart causes no change of the setting.
                if policy.enabled && (stored.is_some() || is_confirmed) && cluster.replicas_on(id) > 0 {
                    entries.push(format!("{kind}:{id}:{start}"));
                }
            }
        }
        let value = (!entries.is_empty()).then(|| entries.join(","));
        let differs = value.as_deref().unwrap_or("") != outages.stored;
        differs.then_some(Setting { resource: Resource::Cluster, key: Outages::KEY, value })
    }
}

/// Returns the brokers that are down.
fn down(cluster: &Cluster) -> BTreeSet<NodeId> {
    let mut down: BTreeSet<NodeId> =
        cluster.brokers.iter().filter(|it| !it.running).map(|it| it.id).collect();
    // A broker with in-sync replicas works, even if it does not answer this node.
    if !down.is_empty() {
        let led = cluster.partitions().filter(|(_, partition)| partition.leader >= 0);
        for replica in led.flat_map(|(_, partition)| &partition.replicas).filter(|it| it.in_sync) {
            down.remove(&replica.broker);
        }
    }
    down
}
