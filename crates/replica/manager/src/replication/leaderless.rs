//! Reports the logs of this broker's replicas whose partitions have no leader (docs/adr/0081).
//!
//! A partition stays without a leader if no available replica is known to have all committed records, for
//! example after all of them have crashed. Each broker then sends a [`LogReport`] with its heartbeats, which
//! has the offsets and leader epochs of its log and any known loss of records, so that the controller can
//! elect the most complete replica. If there is still no leader after ten seconds, the broker logs what the
//! operator can do.
//!
//! Two kinds of log need special descriptions. A *closed* log has segment files that contradict their
//! checkpoint, so the broker leaves them untouched and uses an empty log instead. A *salvaged* log was opened
//! anyway, with empty batches in place of the missing records.

use std::{collections::BTreeSet, sync::Arc};

use ottla_replica_core::election::LogReport;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{Millis, NodeId, TopicPartition, TopicPartitionId, UNCLEAN_ELECTION_COMMAND};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{DiskState, registry::ReplicaRegistry};

/// Time in milliseconds without a leader after which the broker logs a warning that explains why.
const WARN_AFTER_MS: i64 = 10_000;

/// Maximum number of partitions that are logged individually with that warning.
const LOGGED_WAITS: usize = 100;

/// A replica whose partition has no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingReplica {
    /// The partition.
    pub name: TopicPartition,
    /// The brokers that have a replica of the partition but are not active.
    pub absent: Vec<NodeId>,
    /// The extent of this broker's log, such as `has end offset 120`. Electing this replica would discard
    /// all other records.
    pub log: String,
}

/// This broker's partitions without a leader, if they have other replicas or a closed log.
pub(crate) struct LeaderlessPartitions {
    registry: Arc<ReplicaRegistry>,
    waiting: Mutex<LeaderlessState>,
    added: Notify,
}

#[derive(Default)]
struct LeaderlessState {
    partitions: BTreeSet<TopicPartitionId>,
    /// Time at which the warning is due. `None` once it has been logged.
    warn_at: Option<Millis>,
}

impl LeaderlessPartitions {
    pub(crate) fn new(registry: Arc<ReplicaRegistry>) -> Self {
        Self { registry, waiting: Mutex::default(), added: Notify::new() }
    }

    /// Adds partitions that have lost their leaders. Their replicas must already be in the registry.
    pub(crate) fn add(&self, partitions: Vec<TopicPartitionId>) {
        if partitions.is_empty() {
            return;
        }
        let mut waiting = self.waiting.lock();
        waiting.partitions.extend(partitions);
        waiting.warn_at = Some(self.registry.clock.ticks().plus(WARN_AFTER_MS));
        self.added.notify_one();
    }

    /// Waits until there is a new report.
    pub(crate) async fn wait_for_report(&self) {
        self.added.notified().await;
    }

    /// Returns the reports. Forgets partitions that have a leader again or are gone.
    pub(crate) fn reports(&self) -> Vec<(TopicPartitionId, LogReport)> {
        let mut reports = Vec::new();
        self.waiting.lock().partitions.retain(|id| {
            let replica = self.registry.by_id(*id).filter(|replica| replica.is_in_service());
            let Some(replica) = replica else { return false };
            // The heartbeat must not wait for a disk, so a later heartbeat carries this report.
            let report = replica.peek_unless(DiskState::Stalled, |state| state.partition.report());
            let Some(report) = report else { return true };
            // Only a partition without a leader has a report. The others are removed from the set.
            report.map(|report| reports.push((*id, report))).is_some()
        });
        reports
    }

    /// Describes the logs of the [`reports`](Self::reports).
    pub(crate) fn describe(&self) -> Vec<WaitingReplica> {
        let image = self.registry.image();
        let is_absent = |node: &NodeId| image.broker(*node).is_none_or(|broker| !broker.is_active());
        let describe = |(id, report): (TopicPartitionId, LogReport)| {
            let replica = self.registry.by_id(id)?;
            let assigned = image.partition_by_id(id.topic, id.partition)?;
            let absent = assigned.replicas.iter().copied().filter(is_absent).collect();
            let mut log = extent(&report, replica.location().reader.loss_description());
            let node = self.registry.node;
            if !assigned.is_eligible(node) && !assigned.last_known_elr.contains(&node) {
                log.push_str(", but is not known to have received all committed records");
            }
            Some(WaitingReplica { name: replica.name.clone(), absent, log })
        };
        self.reports().into_iter().filter_map(describe).collect()
    }

    /// Tells the operator once why partitions still have no leader, and how to end the wait.
    pub(crate) fn warn_if_due(&self, now: Millis) {
        if self.waiting.lock().warn_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let waiting = self.describe();
        let Some(WaitingReplica { name, absent, log }) = waiting.first() else { return };
        for WaitingReplica { name, absent, log } in waiting.iter().take(LOGGED_WAITS).skip(1) {
            let remedy = remedy(absent);
            tracing::info!("{name} has no leader. Its log on this broker {log}. {remedy}");
        }
        let remedy = remedy(absent);
        tracing::warn!(
            "Partitions without a leader: {}, such as {name}, whose log on this broker {log}. No available \
             replica is known to have all committed records. {remedy}. If that is impossible, \
             `{UNCLEAN_ELECTION_COMMAND}` elects the best available replica, and discards the records that \
             it lacks",
            waiting.len(),
        );
    }
}

/// Returns the advice for ending a wait without losing records.
fn remedy(absent: &[NodeId]) -> String {
    if absent.is_empty() {
        "Restore any lost files".to_owned()
    } else {
        format!("Start the absent brokers {absent:?}, and restore any lost files")
    }
}

/// Describes the offsets that a log has, as a phrase that follows "its log". `problem` names the offsets that
/// a closed log lacks. A salvaged log is also reported as [`LogLoss::Closed`], but has no `problem`.
fn extent(report: &LogReport, problem: Option<String>) -> String {
    let LogReport { start, end, .. } = report;
    match (report.loss, problem) {
        (Some(LogLoss::Closed { end, .. }), Some(problem)) => {
            format!("has end offset {end} and is closed ({problem})")
        }
        (Some(LogLoss::Closed { end, .. }), None) => format!("has end offset {end} and was salvaged"),
        (Some(LogLoss::Start { .. }), _) => {
            format!("has end offset {end} and has lost the offsets before {start}")
        }
        (Some(_), _) => format!("has end offset {end} and has lost its later records"),
        (None, _) => format!("has end offset {end}"),
    }
}
