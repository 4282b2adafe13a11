//! Measures how long brokers have been down and log directories have been offline.
//!
//! The balancer fails over to another broker whenever its own broker restarts, which would reset timers that
//! exist only in memory. The start of each outage is therefore stored in the cluster metadata (ADR 0064).

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{
    Overrides,
    state::{StateKey, StateWrite, UnreadableState},
};
use ottla_types::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::{Cluster, Goals, Policy};

/// Number of intervals for which a balancer must observe an outage itself before it trusts the stored start
/// time. After a shutdown of the whole cluster, this gives the brokers time to come back.
const OWN_INTERVALS: i64 = 3;
/// The key under which the outages are stored in the cluster-wide default broker config.
const KEY: StateKey<OutageStarts> = StateKey::new("ottla.state.local.balancer.outages", 1);

/// The part of a broker that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutageKind {
    /// The whole broker.
    Broker,
    /// One of its log directories.
    Dir,
}

/// The wall-clock time in ms at which each outage began, by kind and broker.
pub type OutageStarts = BTreeMap<OutageKind, BTreeMap<NodeId, i64>>;

/// The outages that the cluster has stored.
#[derive(Clone, Debug)]
pub struct Outages {
    /// Their start times.
    pub stored: OutageStarts,
    /// The current wall-clock time.
    pub wall: Millis,
}

impl Outages {
    /// Reads the outages from the cluster-wide default broker config. If the value is unreadable, only the
    /// balancer's own timers count.
    pub fn read(defaults: &Overrides, wall: Millis) -> Self {
        Self { stored: KEY.get(defaults).ok().flatten().unwrap_or_default(), wall }
    }

    /// Prepares the write that replaces the start times in `defaults`.
    ///
    /// # Errors
    /// The stored value is unreadable.
    pub fn write(defaults: &Overrides, starts: &OutageStarts) -> Result<StateWrite, UnreadableState> {
        KEY.write(defaults, (!starts.is_empty()).then_some(starts))
    }

    fn start(&self, kind: OutageKind, id: NodeId) -> Option<i64> {
        self.stored.get(&kind)?.get(&id).copied()
    }
}

/// The times at which this balancer has first seen the outages.
#[derive(Debug, Default)]
pub(super) struct ObservedOutages {
    /// By kind and broker.
    first: BTreeMap<(OutageKind, NodeId), Millis>,
    /// By broker and number of its offline log directories, from 2 on.
    further_dirs: BTreeMap<(NodeId, usize), Millis>,
}

impl ObservedOutages {
    /// Adds the brokers and log directories whose outage has exceeded the timeout to `goals`. Returns the
    /// start times to store, if they have changed.
    pub(super) fn mark_timed_out(
        &mut self,
        cluster: &Cluster,
        policy: &Policy,
        outages: &Outages,
        now: Millis,
        goals: &mut Goals,
    ) -> Option<OutageStarts> {
        let previously_observed = std::mem::take(&mut self.first);
        let mut starts = OutageStarts::new();
        let brokers = (OutageKind::Broker, down_brokers(cluster), &mut goals.leaving);
        let mut offline = cluster.brokers_with_offline_dirs();
        // An unresponsive broker reports no directories, which must not end their outage.
        let silent = cluster.brokers.iter().filter(|it| !it.running).map(|it| it.id);
        offline.extend(silent.filter(|id| {
            previously_observed.contains_key(&(OutageKind::Dir, *id))
                || outages.start(OutageKind::Dir, *id).is_some()
        }));
        let dirs = (OutageKind::Dir, offline, &mut goals.failed_dirs);
        for (kind, ids, timed_out) in [brokers, dirs] {
            for id in ids {
                let first_seen = previously_observed.get(&(kind, id)).copied().unwrap_or(now);
                self.first.insert((kind, id), first_seen);
                // The outage is measured in two ways: `seen_ms` by this balancer's own observation, and
                // `stored_ms` from the stored start time, which only counts after `OWN_INTERVALS`.
                let seen_ms = now.since(first_seen);
                let stored = outages.start(kind, id);
                let start = stored.unwrap_or(outages.wall.0.saturating_sub(seen_ms));
                let is_confirmed = seen_ms >= policy.interval_ms.saturating_mul(OWN_INTERVALS);
                let stored_ms = if is_confirmed { outages.wall.0.saturating_sub(start) } else { 0 };
                if seen_ms.max(stored_ms) >= policy.broker_timeout_ms {
                    timed_out.insert(id);
                }
                // Only confirmed outages are stored, so that a quick restart causes no write.
                if policy.enabled && (stored.is_some() || is_confirmed) && cluster.replicas_on(id) > 0 {
                    starts.entry(kind).or_default().insert(id, start);
                }
            }
        }
        self.wait_for_further_dirs(cluster, policy, now, goals);
        (starts != outages.stored).then_some(starts)
    }

    /// Gives each further log directory that fails on a broker its own timeout. A snapshot does not show in
    /// which offline directory a replica is, so none of that broker's replicas count as lost until then.
    fn wait_for_further_dirs(&mut self, cluster: &Cluster, policy: &Policy, now: Millis, goals: &mut Goals) {
        let observed = std::mem::take(&mut self.further_dirs);
        for broker in &cluster.brokers {
            for count in 2..=broker.dirs.iter().filter(|dir| dir.offline).count() {
                let first_seen = observed.get(&(broker.id, count)).copied().unwrap_or(now);
                self.further_dirs.insert((broker.id, count), first_seen);
                if now.since(first_seen) < policy.broker_timeout_ms {
                    goals.failed_dirs.remove(&broker.id);
                }
            }
        }
    }
}

/// Returns the brokers that are down.
fn down_brokers(cluster: &Cluster) -> BTreeSet<NodeId> {
    let mut down: BTreeSet<NodeId> =
        cluster.brokers.iter().filter(|it| !it.running).map(|it| it.id).collect();
    // A broker with in-sync replicas is working, even if it does not respond to this node.
    if !down.is_empty() {
        let led = cluster.partitions().filter(|(_, partition)| partition.leader >= 0);
        for replica in led.flat_map(|(_, partition)| &partition.replicas).filter(|it| it.in_sync) {
            down.remove(&replica.broker);
        }
    }
    down
}
