//! Measures how long brokers have been down, and log dirs offline.
//!
//! The balancer moves to another broker at each restart of its host. So the cluster stores the start of each
//! outage in its metadata (ADR 0064).

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{
    Overrides,
    state::{StateKey, Unreadable, Write},
};
use ottla_types::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::{Cluster, Goals, Policy};

/// Intervals for which a balancer must see an outage itself, before the stored start counts. After a stop of
/// the whole cluster, the brokers get this time to return.
const OWN_INTERVALS: i64 = 3;
/// The key of the outages, among the defaults of all brokers.
const KEY: StateKey<OutageStarts> = StateKey::new("ottla.state.local.balancer.outages", 1);

/// The part of a broker that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutageKind {
    /// The whole broker.
    Broker,
    /// One of its log dirs.
    Dir,
}

/// The wall clock in ms at which each outage began, by kind and broker.
pub type OutageStarts = BTreeMap<OutageKind, BTreeMap<NodeId, i64>>;

/// The outages that the cluster has stored.
#[derive(Clone, Debug)]
pub struct Outages {
    /// Their starts.
    pub stored: OutageStarts,
    /// The time on the wall clock.
    pub wall: Millis,
}

impl Outages {
    /// Reads the defaults of all brokers. If the value is unreadable, only the balancer's own timers count.
    pub fn read(defaults: &Overrides, wall: Millis) -> Self {
        Self { stored: KEY.get(defaults).ok().flatten().unwrap_or_default(), wall }
    }

    /// Prepares the write that replaces the starts in `defaults`.
    ///
    /// # Errors
    /// The stored value is unreadable.
    pub fn write(defaults: &Overrides, starts: &OutageStarts) -> Result<Write, Unreadable> {
        KEY.write(defaults, (!starts.is_empty()).then_some(starts))
    }

    fn start(&self, kind: OutageKind, id: NodeId) -> Option<i64> {
        self.stored.get(&kind)?.get(&id).copied()
    }
}

/// The time at which this balancer has first seen each outage, by kind and broker.
#[derive(Debug, Default)]
pub(super) struct Seen(BTreeMap<(OutageKind, NodeId), Millis>);

impl Seen {
    /// Adds the outages that have lasted too long to the goals. Returns the starts, if they have changed.
    pub(super) fn give_up(
        &mut self,
        cluster: &Cluster,
        policy: &Policy,
        outages: &Outages,
        now: Millis,
        goals: &mut Goals,
    ) -> Option<OutageStarts> {
        let before = std::mem::take(&mut self.0);
        let mut starts = OutageStarts::new();
        let brokers = (OutageKind::Broker, down(cluster), &mut goals.leaving);
        let mut offline = cluster.with_offline_dirs();
        // A broker that does not answer shows no dirs, which does not end their outage.
        let silent = cluster.brokers.iter().filter(|it| !it.running).map(|it| it.id);
        offline.extend(silent.filter(|id| {
            before.contains_key(&(OutageKind::Dir, *id)) || outages.start(OutageKind::Dir, *id).is_some()
        }));
        let dirs = (OutageKind::Dir, offline, &mut goals.failed_dirs);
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
                // A quick restart causes no write.
                if policy.enabled && (stored.is_some() || is_confirmed) && cluster.replicas_on(id) > 0 {
                    starts.entry(kind).or_default().insert(id, start);
                }
            }
        }
        (starts != outages.stored).then_some(starts)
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
