//! Checks the log reports that brokers send in their heartbeats for partitions without a leader.
//!
//! A recovery election may ignore a replica only if its report has not arrived when the timeout expires. Only
//! a fault may cause that, so every heartbeat must report all such logs that are readable.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartitionId};

use super::{Disks, Violation, violation};
use crate::quorum::RECOVERY_TIMEOUT_MS;

/// A partition, and the leader epoch in which it has no leader.
type LeaderlessEpoch = (TopicPartitionId, LeaderEpoch);

#[derive(Default)]
pub(super) struct Reports {
    /// The reports that have reached the active controller, each with its broker epoch.
    arrived: BTreeSet<(i64, LeaderlessEpoch)>,
    /// The time at which the first report reached any controller.
    began: BTreeMap<LeaderlessEpoch, Millis>,
    /// The start offset that each log had on disk when its broker first reported it. Retention may advance it
    /// afterwards.
    starts: BTreeMap<LeaderlessEpoch, BTreeMap<NodeId, Offset>>,
}

impl Reports {
    /// Records the reports in a heartbeat of `node`.
    pub(super) fn sent(&mut self, node: NodeId, sent: &[LeaderlessEpoch], disks: &Disks<'_>) {
        for wait in sent {
            if let Some(log) = disks.log(node, wait.0) {
                self.starts.entry(*wait).or_default().entry(node).or_insert(log.start());
            }
        }
    }

    pub(super) fn starts(&self, wait: LeaderlessEpoch) -> BTreeMap<NodeId, Offset> {
        self.starts.get(&wait).cloned().unwrap_or_default()
    }

    /// Records that a report has reached a controller.
    pub(super) fn received(
        &mut self,
        now: Millis,
        broker_epoch: i64,
        wait: LeaderlessEpoch,
        is_active: bool,
    ) {
        self.began.entry(wait).or_insert(now);
        self.arrived.extend(is_active.then_some((broker_epoch, wait)));
    }

    pub(super) fn controller_changed(&mut self) {
        self.arrived.clear();
    }

    pub(super) fn has_arrived(&self, broker_epoch: i64, wait: LeaderlessEpoch) -> bool {
        self.arrived.contains(&(broker_epoch, wait))
    }

    /// True if the shortened recovery timeout may have expired on the controller, whose clock can run 5%
    /// fast.
    pub(super) fn has_timed_out(&self, now: Millis, wait: LeaderlessEpoch) -> bool {
        self.began.get(&wait).is_some_and(|began| now.since(*began) >= RECOVERY_TIMEOUT_MS * 94 / 100)
    }
}

/// Checks that a heartbeat reports each log that is online, and has no leader in the broker's metadata.
pub(super) fn check_sent(node: NodeId, sent: &[LeaderlessEpoch], disks: &Disks<'_>) -> Result<(), Violation> {
    let host = &disks.0[&node];
    for tp in host.disk.logs.keys().filter(|tp| !host.disk.is_offline(**tp)) {
        let partition = host.broker.as_ref().and_then(|it| it.image.partition_by_id(tp.topic, tp.partition));
        let waiting = partition.filter(|it| !it.has_leader() && it.is_replica(node) && it.replicas.len() > 1);
        if waiting.is_some_and(|it| !sent.contains(&(*tp, it.leader_epoch))) {
            return violation("logs-are-reported", format!("{tp:?}: node {node} reports only {sent:?}"));
        }
    }
    Ok(())
}
