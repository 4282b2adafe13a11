//! Turns the current state of one partition and a requested change into a `PartitionChangeRecord`, like
//! Kafka's `PartitionChangeBuilder` (KIP-455, KIP-704, KIP-858, KIP-966).
//!
//! The controller uses it whenever an event affects a partition, such as a fenced broker, an AlterPartition
//! request or an election. The caller creates a [`PartitionChangeBuilder`], sets the fields that should
//! differ, and calls [`record`](PartitionChangeBuilder::record), which takes these steps:
//!
//! 1. It completes a reassignment if all replicas that remain are in the ISR. Unlike in Kafka, one of them
//!    must first lead and confirm that it has fsynced its log, so that a power failure cannot lose records of
//!    which the removed replicas had the only durable copies.
//! 2. It computes the eligible leader replicas (ELR), which are outside the ISR but have all committed
//!    records.
//! 3. It elects a leader if necessary: from the ISR, from the ELR if the ISR is empty, and as a last resort a
//!    replica that may lack records. For that last case, brokers describe their logs in their heartbeats
//!    (*log reports*), from which the module `recovery` picks the most complete log.
//! 4. It records what differs, including the last known ELR. That list holds the replicas that have received
//!    every committed record but may have lost some in a crash, and `recovery` waits for their reports.
//!
//! Being marked *ineligible* is unrelated to the ELR. A broker sets that mark on its own replica while its
//! disk hangs or while it repairs the log, by reporting the reserved log directory id [`INELIGIBLE`], and the
//! replica then counts as offline.

use ottla_metadata::{
    LeaderRecoveryState,
    directory::{INELIGIBLE, MIGRATING},
};
use ottla_types::NO_LEADER;

use crate::prelude::*;

/// Value of `leader` in a change record that keeps the leader and its epoch.
pub(crate) const SAME_LEADER: NodeId = -2;

/// Rule by which a leader is elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// Keeps the current leader if it may lead. Otherwise elects the first in-sync replica that may lead.
    Online,
    /// Elects the preferred replica if it may lead. Otherwise like [`Self::Online`].
    Preferred,
    /// Like [`Self::Online`]. If no in-sync replica may lead, elects any active replica, which may lack
    /// records.
    Unclean,
}

/// Configuration that the rules depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionConfig {
    /// `min.insync.replicas` of the topic. For a partition with fewer replicas, their number applies instead.
    pub(crate) min_isr: usize,
    /// `unclean.leader.election.enable` of the topic.
    pub(crate) unclean_election: bool,
    /// True if eligible leader replicas are enabled (KIP-966).
    pub(crate) elr_enabled: bool,
    /// Finalized level of `metadata.version`.
    pub(crate) level: i16,
}

impl ElectionConfig {
    /// Returns the election rule for changes that do not request a rule.
    pub(crate) fn election(&self) -> Election {
        if self.unclean_election { Election::Unclean } else { Election::Online }
    }
}

/// A requested change of one partition. [`PartitionChangeBuilder::new`] starts from the current state, and
/// callers then set the fields that should differ.
pub(crate) struct PartitionChangeBuilder<'a> {
    old: &'a Partition,
    config: ElectionConfig,
    /// True if a broker may lead this partition: the broker is active and the replica's log directory is
    /// online.
    may_lead: &'a dyn Fn(NodeId) -> bool,
    /// Returns the log directory for a replica that has none recorded.
    new_dir: &'a dyn Fn(NodeId) -> Uuid,
    /// Returns the number of replicas that cannot reach a broker. Elections avoid such brokers.
    pub(crate) unreachable_count: &'a dyn Fn(NodeId) -> usize,
    /// True if a broker, when it leads, confirms that it has synced its log to disk, which a reassignment
    /// waits for before it removes replicas. Kafka's brokers do not.
    pub(crate) reports_syncs: &'a dyn Fn(NodeId) -> bool,
    /// True if a broker is active, even if its replica has marked itself ineligible.
    pub(crate) is_active: &'a dyn Fn(NodeId) -> bool,
    /// True if a broker's process may have ended, although it is not fenced yet.
    pub(crate) may_be_dead: &'a dyn Fn(NodeId) -> bool,
    /// True if the leader has confirmed that it has fsynced its log, so that the reassignment may remove
    /// replicas.
    pub(crate) is_synced: bool,
    /// True if the reassignment is cancelled. It then ends even if some remaining replicas are not in sync.
    pub(crate) is_cancelled: bool,
    /// Rule for the election, if the change needs an election.
    pub(crate) election: Election,
    /// True if the last known leader must not be elected merely because it led last. The partition instead
    /// waits for the replicas' [reports about their logs](crate::recovery), because another log may be more
    /// complete.
    pub(crate) waits_for_reports: bool,
    /// Active replica with the most complete log. It leads if no replica is known to have all records.
    pub(crate) most_complete: Option<NodeId>,
    /// Requested ISR.
    pub(crate) isr: Vec<NodeId>,
    /// Requested replicas, preferred leader first.
    pub(crate) replicas: Vec<NodeId>,
    /// Replicas that a reassignment adds.
    pub(crate) adding: Vec<NodeId>,
    /// Replicas that a reassignment removes.
    pub(crate) removing: Vec<NodeId>,
    /// Replica that may have lost records, so that it must not be in the ELR.
    pub(crate) unclean: Option<NodeId>,
    /// Recovery state that the leader reports (KIP-704).
    pub(crate) recovery: LeaderRecoveryState,
    /// Log directory to record for one replica.
    pub(crate) directory: Option<(NodeId, Uuid)>,
}

impl<'a> PartitionChangeBuilder<'a> {
    /// Returns a change that requests nothing yet.
    pub(crate) fn new(
        old: &'a Partition,
        config: ElectionConfig,
        may_lead: &'a dyn Fn(NodeId) -> bool,
        new_dir: &'a dyn Fn(NodeId) -> Uuid,
    ) -> Self {
        Self {
            old,
            config: ElectionConfig { min_isr: config.min_isr.min(old.replicas.len()), ..config },
            may_lead,
            new_dir,
            unreachable_count: &|_| 0,
            reports_syncs: &|_| false,
            is_active: may_lead,
            may_be_dead: &|_| false,
            is_synced: false,
            is_cancelled: old.is_reassignment_canceled(),
            election: config.election(),
            waits_for_reports: false,
            most_complete: None,
            isr: old.isr.clone(),
            replicas: old.replicas.clone(),
            adding: old.adding_replicas.clone(),
            removing: old.removing_replicas.clone(),
            unclean: None,
            recovery: old.leader_recovery_state,
            directory: None,
        }
    }

    /// Returns the record that makes the change; `None` if nothing differs.
    pub(crate) fn record(mut self, topic: TopicId, index: i32) -> Option<PartitionChangeRecord> {
        let old = self.old;
        // `SAME_LEADER` and the recovery state -1 both mean "no change".
        let mut record = PartitionChangeRecord {
            partition_id: index,
            topic_id: topic.0,
            leader: SAME_LEADER,
            leader_recovery_state: -1,
            ..Default::default()
        };
        let untouched = record.clone();
        let successor = self.complete_reassignment();
        let mut elr = self.next_elr();
        let is_unclean = self.elect(successor, &mut elr, &mut record);
        // `min.insync.replicas` may have been lowered to one while there was no leader. The new leader then
        // commits alone, so the other replicas cannot stay eligible.
        if !self.isr.is_empty() && (!self.config.elr_enabled || self.isr.len() >= self.config.min_isr) {
            elr.clear();
        }
        if record.leader == SAME_LEADER && old.replicas.iter().any(|node| !self.replicas.contains(node)) {
            // Recording the same leader again bumps the leader epoch, so that a removed replica cannot
            // continue as a follower.
            record.leader = old.leader;
        }
        if elr != old.elr {
            record.eligible_leader_replicas = Some(elr);
        }
        // Without the ELR feature, the ISR never becomes empty, because only its last members may lead again.
        if (!self.isr.is_empty() || self.config.elr_enabled) && self.isr != old.isr {
            record.isr = Some(self.isr.clone());
        }
        self.bump_epoch_on_shrink(&mut record);
        self.record_assignment(&mut record);
        self.update_last_known_elr(is_unclean && self.election == Election::Unclean, &mut record);
        if self.recovery != old.leader_recovery_state {
            record.leader_recovery_state = self.recovery.value();
        }
        (record != untouched).then_some(record)
    }

    /// Completes the reassignment once all remaining replicas are in the ISR, and one of them has synced its
    /// log to disk.
    ///
    /// If only the sync is missing, returns the remaining replica that must become the leader and confirm it.
    fn complete_reassignment(&mut self) -> Option<NodeId> {
        if self.adding.is_empty() && self.removing.is_empty() {
            return None;
        }
        let stays = |node: &&NodeId| !self.removing.contains(node);
        let isr: Vec<NodeId> = self.isr.iter().filter(stays).copied().collect();
        let replicas: Vec<NodeId> = self.replicas.iter().filter(stays).copied().collect();
        let has_lagging_replica = !self.is_cancelled && replicas.iter().any(|node| !isr.contains(node));
        if isr.is_empty() || replicas.is_empty() || has_lagging_replica {
            return None;
        }
        // The replica that would lead after the completion. Only the remaining ISR counts, not the ELR.
        let successor = self.clean_leader(&isr, &[]);
        if !self.removing.is_empty() && !self.is_synced && successor.is_some_and(self.reports_syncs) {
            // The removal must wait for the successor's fsync. It takes over the leadership now, unless a
            // cancelled reassignment is waiting for a repair.
            let keeps_leader = successor == Some(self.old.leader);
            return if keeps_leader || !self.awaits_repair(&replicas) { successor } else { None };
        }
        self.isr = isr;
        self.replicas = replicas;
        self.adding.clear();
        self.removing.clear();
        None
    }

    /// True if a cancelled reassignment must leave the leadership with the added replicas for now, because
    /// one of the `remaining` replicas has marked itself ineligible in order to repair its log. To repair a
    /// compacted log, it may have to replicate the log again from a healthy leader, and the added replicas
    /// may have the only healthy copies.
    fn awaits_repair(&self, remaining: &[NodeId]) -> bool {
        let is_repairing =
            |node: &NodeId| self.old.directory_of(*node) == Some(INELIGIBLE) && (self.is_active)(*node);
        self.old.is_reassignment_canceled() && remaining.iter().any(is_repairing)
    }

    /// Returns the eligible leader replicas for the requested ISR; none if that ISR has at least `min_isr`
    /// members.
    ///
    /// The ELR feature can be disabled while the ISR is empty. The eligible replicas are then kept until one
    /// of them leads, because they are the only replicas with all committed records. They cannot fall behind
    /// in the meantime, because nothing is committed without a leader.
    fn next_elr(&self) -> Vec<NodeId> {
        let isr_stays_empty = self.old.isr.is_empty() && self.isr.is_empty();
        if (!self.config.elr_enabled && !isr_stays_empty) || self.isr.len() >= self.config.min_isr {
            return Vec::new();
        }
        let mut candidates: Vec<NodeId> = self.old.elr.iter().chain(&self.old.isr).copied().collect();
        candidates.sort_unstable();
        candidates.dedup();
        candidates.retain(|node| {
            !self.isr.contains(node) && self.unclean != Some(*node) && self.replicas.contains(node)
        });
        candidates
    }

    /// Elects a leader if necessary: first without data loss, then uncleanly if that is allowed, else none.
    /// Returns true if the new leader was neither in sync nor eligible.
    fn elect(
        &mut self,
        successor: Option<NodeId>,
        elr: &mut Vec<NodeId>,
        record: &mut PartitionChangeRecord,
    ) -> bool {
        let old = self.old;
        if let Some(leader) = successor.or_else(|| self.clean_leader(&self.isr, elr)) {
            // A leader from the ELR becomes the only member of the ISR.
            if elr.contains(&leader) {
                self.isr = vec![leader];
                elr.retain(|node| *node != leader);
            }
            if leader != old.leader {
                record.leader = leader;
            }
        } else if let Some(leader) = self.unclean_leader(elr) {
            record.leader = leader;
            self.isr = vec![leader];
            elr.clear();
            self.recovery = LeaderRecoveryState::Recovering;
            return true;
        } else if old.leader != NO_LEADER {
            record.leader = NO_LEADER;
        }
        false
    }

    /// Returns a leader that has all committed records.
    fn clean_leader(&self, isr: &[NodeId], elr: &[NodeId]) -> Option<NodeId> {
        let is_electable = |node: &NodeId| {
            (isr.contains(node) || (isr.is_empty() && elr.contains(node))) && (self.may_lead)(*node)
        };
        let preferred =
            if self.election == Election::Preferred { self.replicas.first().copied() } else { None };
        // The order of choice is the preferred replica if it was requested and all active replicas can reach
        // it, then the current leader, and then the replica that the fewest others fail to reach.
        let preferred = preferred.filter(|node| (self.unreachable_count)(*node) == 0);
        let first = preferred
            .into_iter()
            .chain([self.old.leader])
            .find(|node| *node != NO_LEADER && is_electable(node));
        first.or_else(|| {
            self.replicas
                .iter()
                .copied()
                .filter(is_electable)
                .min_by_key(|node| (self.unreachable_count)(*node))
        })
    }

    /// Returns a leader that may lack records: the replica with the most complete log. Without reports about
    /// logs, it is the last known leader, as in Kafka. Any other replica needs an unclean election.
    fn unclean_leader(&self, elr: &[NodeId]) -> Option<NodeId> {
        if self.most_complete.is_some() {
            return self.most_complete;
        }
        let is_electable = |node: &NodeId| (self.may_lead)(*node) && !(self.may_be_dead)(*node);
        let is_unclean_election = self.election == Election::Unclean;
        if self.config.elr_enabled
            && (is_unclean_election || !self.waits_for_reports)
            && self.isr.is_empty()
            && elr.is_empty()
            && let Some(last) = self.old.last_known_leader()
            && self.replicas.contains(&last)
            && is_electable(&last)
        {
            return Some(last);
        }
        if is_unclean_election { self.replicas.iter().copied().find(is_electable) } else { None }
    }

    /// Bumps the leader epoch when the ISR shrinks, which brokers expect before `metadata.version` 3.6-IV0.
    fn bump_epoch_on_shrink(&self, record: &mut PartitionChangeRecord) {
        let shrinks = |isr: &Vec<NodeId>| self.old.isr.iter().any(|node| !isr.contains(node));
        if self.config.level < levels::ISR_SHRINK_KEEPS_EPOCH
            && record.leader == SAME_LEADER
            && record.isr.as_ref().is_some_and(shrinks)
        {
            record.leader = self.old.leader;
        }
    }

    /// Updates the last known ELR: the replicas that have received every committed record (the
    /// [members](crate::members)), but are in neither the ISR nor the ELR after `record`. While the partition
    /// has no leader, the last leader comes first in the list, because Kafka takes the first entry for the
    /// last leader.
    ///
    /// `with_consent` means an unclean election that an operator has requested or enabled. The new leader's
    /// log then defines what is committed, so the former members are dropped: their logs must not replace its
    /// records in a later recovery.
    fn update_last_known_elr(&self, with_consent: bool, record: &mut PartitionChangeRecord) {
        let old = self.old;
        if !self.config.elr_enabled {
            return;
        }
        let mut new = old.clone();
        new.apply(record);
        let last_leader = if old.has_leader() { Some(old.leader) } else { old.last_known_leader() };
        let last_leader = if new.has_leader() { None } else { last_leader };
        let mut last_known_elr = Vec::from_iter(last_leader);
        if !with_consent && !self.config.can_commit(&new) {
            let has_left = |node: &NodeId| {
                new.is_replica(*node) && !new.is_eligible(*node) && Some(*node) != last_leader
            };
            last_known_elr.extend(self.config.members(old).into_iter().filter(has_left));
        }
        record.last_known_elr = (last_known_elr != old.last_known_elr).then_some(last_known_elr);
    }

    /// Records changed replicas, their log directories, and the progress of a reassignment.
    fn record_assignment(&self, record: &mut PartitionChangeRecord) {
        let old = self.old;
        if self.config.level >= levels::DIRECTORIES
            && (self.directory.is_some() || self.replicas != old.replicas)
        {
            let directory = |node: &NodeId| match self.directory {
                Some((holder, dir)) if holder == *node => dir,
                _ => old.directory_of(*node).unwrap_or_else(|| (self.new_dir)(*node)),
            };
            let directories: Vec<Uuid> = self.replicas.iter().map(directory).collect();
            let before = old.replicas.iter().map(|node| old.directory_of(*node).unwrap_or(MIGRATING));
            if !before.eq(directories.iter().copied()) {
                record.directories = Some(directories);
            }
        }
        let differs = |new: &Vec<NodeId>, old: &Vec<NodeId>| (new != old).then(|| new.clone());
        record.replicas = differs(&self.replicas, &old.replicas);
        record.removing_replicas = differs(&self.removing, &old.removing_replicas);
        record.adding_replicas = differs(&self.adding, &old.adding_replicas);
    }
}

#[cfg(test)]
#[path = "leadership_tests.rs"]
mod tests;
