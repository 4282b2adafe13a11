//! Replicas whose partitions have no leader. Heartbeats report their logs, so that the controller can elect
//! the most complete one (docs/adr/0081).

use std::{collections::BTreeSet, sync::Arc};

use ottla_replica_core::recovery::LogReport;
use ottla_types::{Millis, TopicPartitionId, UNCLEAN_ELECTION_COMMAND};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{DiskState, registry::Registry};

/// Time without a leader after which the log explains the wait, in ms.
const WARN_AFTER_MS: i64 = 10_000;

/// The partitions of this broker that have no leader, and other replicas or a closed log.
pub(crate) struct Leaderless {
    registry: Arc<Registry>,
    waiting: Mutex<Waiting>,
    added: Notify,
}

#[derive(Default)]
struct Waiting {
    partitions: BTreeSet<TopicPartitionId>,
    /// Time of the warning. `None` after it.
    warn_at: Option<Millis>,
}

impl Leaderless {
    pub(crate) fn new(registry: Arc<Registry>) -> Self {
        Self { registry, waiting: Mutex::default(), added: Notify::new() }
    }

    /// Notes partitions that have lost their leaders. The registry must have their replicas.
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
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    /// Returns the reports. Forgets partitions that have a leader again or are gone.
    pub(crate) fn reports(&self) -> Vec<(TopicPartitionId, LogReport)> {
        let mut reports = Vec::new();
        self.waiting.lock().partitions.retain(|id| {
            let replica = self.registry.by_id(*id).filter(|replica| replica.is_in_service());
            let Some(replica) = replica else { return false };
            // The heartbeat must not wait for a disk. A later one has this report.
            let report = replica.peek_unless(DiskState::Stalls, |owned| owned.partition.report());
            let Some(report) = report else { return true };
            report.map(|report| reports.push((*id, report))).is_some()
        });
        reports
    }

    /// Tells the operator once why partitions still have no leader, and how to end the wait.
    pub(crate) fn warn_if_due(&self, now: Millis) {
        if self.waiting.lock().warn_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let reports = self.reports();
        let image = self.registry.image();
        let Some(replica) = reports.first().and_then(|(id, _)| self.registry.by_id(*id)) else { return };
        let Some(partition) = image.partition(&replica.name.topic, replica.name.partition) else { return };
        let is_absent = |node: &&i32| image.broker(**node).is_none_or(|broker| !broker.is_active());
        let absent: Vec<_> = partition.replicas.iter().filter(is_absent).collect();
        let problem = replica.place().reader.problem().map(|it| format!(" ({it} on this broker)"));
        tracing::warn!(
            "Partitions without a leader: {}, such as {}{}. No available replica is known to have all committed \
             records. Absent brokers: {absent:?}. Start them, or repair their log dirs. If that is impossible, \
             `{UNCLEAN_ELECTION_COMMAND}` elects the best available replica, and gives up the records that it lacks",
            reports.len(),
            replica.name,
            problem.unwrap_or_default()
        );
    }
}
