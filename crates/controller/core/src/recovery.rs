//! Unclean recovery: elects a leader for a partition when no available replica is known to have all committed
//! records, for example after a power failure of all its brokers (KIP-966, docs/adr/0081).
//!
//! The active controller then compares the logs of the replicas and elects the most complete one:
//!
//! 1. In each heartbeat, a broker sends a [`LogReport`] for each of its leaderless partitions. It contains
//!    the log's offsets and leader epochs, and says whether the broker has found records missing (`loss`).
//! 2. `store_log_reports` keeps these reports and sets a timer that calls `recover`.
//! 3. `recover` collects the status of each replica, and the module `choice` picks the winner or decides to
//!    wait. Unless the topic allows unclean elections, it waits indefinitely for the replicas that had
//!    received every committed record (the *members*), and up to `ottla.unclean.recovery.timeout.ms` for the
//!    others.
//!
//! The reports are kept only in memory, because a new controller has them all again after one heartbeat
//! interval.
//!
//! A replica that lacks the end of its log, or whose segment files contradict its checkpoint (a *closed*
//! log), marks itself *ineligible*: its broker reports the reserved log directory id [`INELIGIBLE`] for it.
//! Other elections treat such a replica as offline, but a recovery still considers its report.

mod choice;
#[cfg(test)]
mod model_tests;

use ottla_metadata::directory::INELIGIBLE;
use ottla_replica_core::election::{LogReport, REPORTS_TAG, decode_reports};
use ottla_types::{LeaderEpoch, TopicPartitionId};

use self::choice::{Candidates, ReplicaStatus};
use crate::{
    brokers::Timer,
    elections::MAX_ELECTIONS_PER_DECISION,
    leadership::ElectionConfig,
    partitions::{dir_online, topics_with},
    prelude::*,
};

/// Reports of one broker. `None` for a broker that cannot report, such as Kafka.
type Reports = Option<BTreeMap<TopicPartitionId, LogReport>>;

/// Soft state of unclean recoveries.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Reports in the last heartbeat of each broker's current process.
    reports: BTreeMap<NodeId, Reports>,
    /// Brokers whose process seems to have ended since their last heartbeat, and those that have not sent one
    /// to this controller yet.
    suspects: BTreeSet<NodeId>,
    /// For each partition that waits for absent replicas, its leader epoch and the time when the wait began.
    waiting: BTreeMap<TopicPartitionId, (LeaderEpoch, Millis)>,
}

impl Recovery {
    /// Returns the state of a new controller.
    pub(crate) fn new(image: &Image) -> Self {
        Self { suspects: image.alive_brokers().map(|broker| broker.id).collect(), ..Self::default() }
    }

    /// True if the broker may be dead although it is not fenced. Electing it uncleanly would discard the
    /// records of other replicas without serving any client.
    pub(crate) fn may_be_dead(&self, node: NodeId) -> bool {
        self.suspects.contains(&node)
    }

    /// Marks a broker as possibly dead until its next heartbeat.
    pub(crate) fn suspect(&mut self, node: NodeId) {
        self.suspects.insert(node);
    }

    /// Extends the waits for absent replicas by a pause of the controller, in which no report could arrive.
    pub(crate) fn extend_waits(&mut self, now: Millis, ms: i64) {
        for (_, since) in self.waiting.values_mut() {
            *since = since.plus(ms).min(now);
        }
    }

    /// Forgets the reports of a process that has ended.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.reports.remove(&node);
    }

    /// Returns a broker's report, unless the partition has had a leader since.
    fn report(&self, node: NodeId, id: TopicPartitionId, partition: &Partition) -> Option<&LogReport> {
        let report = self.reports.get(&node)?.as_ref()?.get(&id)?;
        (report.leader_epoch == partition.leader_epoch).then_some(report)
    }

    fn cannot_report(&self, node: NodeId) -> bool {
        matches!(self.reports.get(&node), Some(None))
    }

    /// True if a replica has reported lost records, and there are other replicas that may have them.
    pub(crate) fn has_lost(&self, node: NodeId, id: TopicPartitionId, partition: &Partition) -> bool {
        let report = self.report(node, id, partition);
        partition.replicas.len() > 1 && report.is_some_and(|report| report.loss.is_some())
    }

    /// True if the partition should wait for log reports instead of electing its last known leader, as Kafka
    /// would. Waiting is pointless if there is only one replica, or if that leader is a Kafka broker, whose
    /// log cannot be compared because it sends no reports.
    pub(crate) fn waits_for_reports(&self, partition: &Partition) -> bool {
        partition.replicas.len() > 1
            && partition.last_known_leader().is_none_or(|last| !self.cannot_report(last))
    }
}

impl DecisionBuilder<'_, '_> {
    /// Stores the log reports of a heartbeat, and schedules a recovery if they can lead to an election.
    pub(crate) fn store_log_reports(
        &mut self,
        broker: &BrokerRegistration,
        request: &BrokerHeartbeatRequest,
    ) {
        let field = request.unknown_tagged_fields.get(&REPORTS_TAG);
        let reports: Reports = field.map(|bytes| decode_reports(bytes).into_iter().flatten().collect());
        let has_reports = reports.as_ref().is_some_and(|reports| !reports.is_empty());
        if request.want_shut_down {
            self.soft_state.recovery.suspect(broker.id);
        } else {
            self.soft_state.recovery.suspects.remove(&broker.id);
        }
        let is_first = self.soft_state.recovery.reports.insert(broker.id, reports).is_none();
        // A new controller learns only from the first heartbeat that a broker cannot report. Partitions that
        // this broker led last then need not wait any longer.
        if has_reports || (is_first && !broker.fenced && field.is_none()) {
            self.soft_state.timers.set(Timer::Recover, self.ctx.now);
        }
    }

    /// Elects leaders in all partitions that need not wait any longer for reports.
    pub(crate) fn recover(&mut self) {
        let state = self.state;
        let now = self.ctx.now;
        let timeout_ms = state.settings.config.controller.unclean_recovery_timeout_ms;
        // A partition with a single replica needs a recovery only if its log is closed, which means that its
        // files contradict its checkpoint. The replica is then marked ineligible.
        let leaderless =
            |it: &Partition| !it.has_leader() && (it.replicas.len() > 1 || it.directories == [INELIGIBLE]);
        let previous_waits = std::mem::take(&mut self.soft_state.recovery.waiting);
        for topic in topics_with(&state.image, &leaderless) {
            let config = self.election_config(topic);
            for (index, partition) in topic.iter().filter(|(_, partition)| leaderless(partition)) {
                let id = TopicPartitionId { topic: topic.id, partition: index };
                // The wait for absent replicas starts again if the leader epoch has changed.
                let since = previous_waits.get(&id).filter(|(epoch, _)| *epoch == partition.leader_epoch);
                let since = since.map_or(now, |(_, since)| *since);
                let candidates = self.candidates(id, partition, config);
                let has_reports = candidates.has_reports();
                // The timeout does not apply to a broker that may be dead: the election waits until it sends
                // a heartbeat or is fenced.
                let is_suspected_dead =
                    |node: &NodeId| state.is_active(*node) && self.soft_state.recovery.may_be_dead(*node);
                let has_timed_out =
                    now.since(since) >= timeout_ms && !partition.replicas.iter().any(is_suspected_dead);
                let leader = match config.unclean_election {
                    true => candidates.unclean_winner(),
                    false => candidates.automatic_winner(has_timed_out),
                };
                // Once this decision is full, the timer fires at once to elect the remaining leaders in
                // another.
                if self.records.len() >= MAX_ELECTIONS_PER_DECISION {
                    self.soft_state.timers.set(Timer::Recover, now);
                } else {
                    self.change_partition(topic, index, |change| change.most_complete = leader);
                }
                if has_reports {
                    self.soft_state.recovery.waiting.insert(id, (partition.leader_epoch, since));
                }
            }
        }
    }

    /// Returns the best of the available replicas, for an operator's unclean election. `None` without
    /// reports.
    pub(crate) fn unclean_winner(&mut self, topic: &Topic, index: i32) -> Option<NodeId> {
        let id = TopicPartitionId { topic: topic.id, partition: index };
        let config = self.election_config(topic);
        self.candidates(id, &*self.partition(topic, index)?, config).unclean_winner()
    }

    /// Collects what the controller knows about each replica of a leaderless partition.
    fn candidates(
        &self,
        id: TopicPartitionId,
        partition: &Partition,
        config: ElectionConfig,
    ) -> Candidates<'_> {
        let recovery = &self.soft_state.recovery;
        let status_of = |node| match recovery.report(node, id, partition) {
            _ if !self.state.is_active(node) || recovery.may_be_dead(node) => ReplicaStatus::Absent,
            // A replica that has lost records stays marked ineligible until it has replicated the log again
            // from a leader. There is no leader now, so its report must count despite the mark.
            Some(report) if report.loss.is_some() && partition.directory_of(node) == Some(INELIGIBLE) => {
                ReplicaStatus::Reported(report)
            }
            _ if !dir_online(self.image(), partition, node) => ReplicaStatus::Absent,
            Some(report) => ReplicaStatus::Reported(report),
            None if recovery.cannot_report(node) => ReplicaStatus::CannotReport,
            None => ReplicaStatus::Absent,
        };
        Candidates::new(partition, config.members(partition), status_of)
    }
}
