//! Unclean recovery: elects the most complete log if no available replica is known to have all committed
//! records (KIP-966, docs/adr/0024).
//!
//! Brokers report their logs without a leader in each heartbeat. So the reports are soft state, and a new
//! controller has them after one heartbeat interval.

mod choice;

use std::collections::{BTreeMap, BTreeSet};

use ottla_codec::messages::BrokerHeartbeatRequest;
use ottla_metadata::{BrokerRegistration, Image, Partition, Topic, directory::WITHDRAWN};
use ottla_mirror_core::stored::first_own_epoch;
use ottla_replica_core::recovery::{LogReport, REPORTS_TAG, decode_reports};
use ottla_types::{LeaderEpoch, Millis, NodeId, TopicPartitionId};

use self::choice::{Ballot, Presence};
use crate::{
    DecisionBuilder,
    brokers::Timer,
    elections::MAX_ELECTIONS_PER_DECISION,
    partitions::{Affected, dir_online, topics_with},
};

/// Reports of one broker. `None` for a broker that cannot report, such as Kafka.
type Reports = Option<BTreeMap<TopicPartitionId, LogReport>>;

/// Soft state of unclean recoveries.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Reports in the last heartbeat of each broker's current process.
    reports: BTreeMap<NodeId, Reports>,
    /// Time of each broker's last heartbeat.
    seen: BTreeMap<NodeId, Millis>,
    /// Brokers whose process has ended on a running machine. Their silence is no sign of a power cut.
    ended: BTreeSet<NodeId>,
    /// Brokers that were unfenced when this controller became active, and have given no sign since.
    unheard: BTreeSet<NodeId>,
    /// Time of the last heartbeat before each broker's latest crash.
    crashed: BTreeMap<NodeId, Millis>,
    /// Leader epoch of each partition that waits for absent replicas, and the begin of the wait.
    waiting: BTreeMap<TopicPartitionId, (LeaderEpoch, Millis)>,
}

impl Recovery {
    /// Returns the state of a new controller. Unfenced brokers count as seen now.
    pub(crate) fn new(image: &Image, now: Millis) -> Self {
        let unheard: BTreeSet<NodeId> = image.alive_brokers().map(|broker| broker.id).collect();
        Self { seen: unheard.iter().map(|id| (*id, now)).collect(), unheard, ..Self::default() }
    }

    /// True if the broker has been silent since this controller became active.
    pub(crate) fn is_unheard(&self, node: NodeId) -> bool {
        self.unheard.contains(&node)
    }

    /// True if the broker shuts down, or its process seems to have ended since its last heartbeat.
    pub(crate) fn has_ended(&self, node: NodeId) -> bool {
        self.ended.contains(&node)
    }

    /// Returns the replicas of a partition with a leader that seem to have crashed together.
    ///
    /// That is the in-sync set, if all members are unheard and one has returned from a crash. The partition's
    /// record keeps the set, because the next controller cannot tell when that member crashed.
    pub(crate) fn crashed_in_sync(&self, partition: &Partition, min_isr: usize) -> Option<Vec<NodeId>> {
        let Partition { isr, last_known_elr, .. } = partition;
        if !partition.has_leader() || !isr.iter().all(|node| self.is_unheard(*node)) {
            return None;
        }
        if last_known_elr.len() > 1 {
            return Some(last_known_elr.clone());
        }
        let has_crashed = isr.iter().any(|node| self.crashed.contains_key(node));
        (has_crashed && isr.len() >= min_isr.max(2)).then(|| isr.clone())
    }

    /// Notes that a broker has registered after a crash.
    pub(crate) fn note_crash(&mut self, node: NodeId) {
        self.crashed.extend(self.seen.get(&node).map(|seen| (node, *seen)));
    }

    /// Notes whether a broker shuts down, or its machine has closed its connections.
    pub(crate) fn note_end(&mut self, node: NodeId, has_ended: bool) {
        self.unheard.remove(&node);
        match has_ended {
            true => self.ended.insert(node),
            false => self.ended.remove(&node),
        };
    }

    /// True if `node` has crashed within `ms` of the last heartbeat of `absent`, which may have lost power.
    fn crashed_with(&self, node: NodeId, absent: NodeId, ms: i64) -> bool {
        let times = self.crashed.get(&node).zip(self.seen.get(&absent));
        !self.ended.contains(&absent)
            && times.is_some_and(|(crashed, seen)| crashed.0.abs_diff(seen.0) <= ms.unsigned_abs())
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

    /// True if the log of the last known leader can be compared with other logs.
    pub(crate) fn is_awaited(&self, partition: &Partition) -> bool {
        partition.replicas.len() > 1
            && partition.last_known_elr.first().is_none_or(|last| !self.cannot_report(*last))
    }
}

impl DecisionBuilder<'_, '_> {
    /// Stores the reports of a heartbeat, and plans a recovery if they can lead to an election.
    pub(crate) fn note_reports(&mut self, broker: &BrokerRegistration, request: &BrokerHeartbeatRequest) {
        let field = request.unknown_tagged_fields.get(&REPORTS_TAG);
        let reports: Reports = field.map(|bytes| decode_reports(bytes).into_iter().flatten().collect());
        let has_reports = reports.as_ref().is_some_and(|reports| !reports.is_empty());
        self.soft.recovery.seen.insert(broker.id, self.ctx.now);
        self.soft.recovery.note_end(broker.id, request.want_shut_down);
        let is_first = self.soft.recovery.reports.insert(broker.id, reports).is_none();
        // A new controller learns only now whether a last known leader can report.
        if has_reports || (is_first && !broker.fenced && field.is_none()) {
            self.soft.timers.set(Timer::Recover, self.ctx.now);
        }
    }

    /// Removes the record of a common crash from the partitions in which this running broker is in sync.
    pub(crate) fn refute_common_crash(&mut self, node: NodeId) {
        let is_recorded = |it: &Partition| it.last_known_elr.len() > 1 && it.is_in_sync(node);
        self.change_partitions(&Affected::which(&is_recorded));
    }

    /// Elects leaders in all partitions that need not wait any longer for reports.
    pub(crate) fn recover(&mut self) {
        let state = self.state;
        let now = self.ctx.now;
        let timeout_ms = state.settings.config.controller.unclean_recovery_timeout_ms;
        let leaderless = |partition: &Partition| !partition.has_leader() && partition.replicas.len() > 1;
        let before = std::mem::take(&mut self.soft.recovery.waiting);
        for topic in topics_with(&state.image, &leaderless) {
            let rules = self.rules(topic);
            for (index, partition) in topic.iter().filter(|(_, partition)| leaderless(partition)) {
                let id = TopicPartitionId { topic: topic.id, partition: index };
                let since = before.get(&id).filter(|(epoch, _)| *epoch == partition.leader_epoch);
                let since = since.map_or(now, |(_, since)| *since);
                let ballot = self.ballot(id, partition);
                let has_reports = ballot.has_reports();
                // Heartbeats are several times as frequent as this.
                let ms = state.settings.broker_session_timeout_ms / 2;
                let together = |node, absent| self.soft.recovery.crashed_with(node, absent, ms);
                let crashed = ballot.common_crash(rules.min_isr, &together);
                let leader = match rules.unclean_election {
                    true => ballot.best(),
                    false => ballot.winner(now.since(since) >= timeout_ms, crashed.is_some()),
                };
                if self.facts.len() >= MAX_ELECTIONS_PER_DECISION {
                    self.soft.timers.set(Timer::Recover, now);
                } else {
                    self.change(topic, index, |change| {
                        change.most_complete = leader;
                        change.crashed = crashed;
                    });
                }
                if has_reports {
                    self.soft.recovery.waiting.insert(id, (partition.leader_epoch, since));
                }
            }
        }
    }

    /// Returns the best of the available replicas, for an operator's unclean election. `None` without
    /// reports.
    pub(crate) fn best_replica(&self, topic: &Topic, index: i32) -> Option<NodeId> {
        let id = TopicPartitionId { topic: topic.id, partition: index };
        self.ballot(id, &*self.partition(topic, index)?).best()
    }

    fn ballot<'a>(&'a self, id: TopicPartitionId, partition: &'a Partition) -> Ballot<'a> {
        let recovery = &self.soft.recovery;
        let presence = |node| match recovery.report(node, id, partition) {
            _ if !self.state.is_active(node) => Presence::Absent,
            // A replica that has started over stays withdrawn until a leader has refilled it.
            Some(report) if report.loss.is_some() && partition.directory_of(node) == Some(WITHDRAWN) => {
                Presence::Reported(report)
            }
            _ if !dir_online(self.image(), partition, node) => Presence::Absent,

            Some(report) => Presence::Reported(report),
            None if recovery.cannot_report(node) => Presence::Silent,
            None => Presence::Absent,
        };
        let configs = self.image().topic_by_id(id.topic).map(|topic| self.image().topic_config(&topic.name));
        Ballot {
            partition,
            first_own_epoch: configs.map_or(0, |configs| first_own_epoch(configs, id.partition)),
            replicas: partition.replicas.iter().map(|node| (*node, presence(*node))).collect(),
        }
    }
}
