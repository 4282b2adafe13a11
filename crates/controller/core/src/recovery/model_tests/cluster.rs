//! The state of the model, and its steps.
//!
//! A broker that is down is indistinguishable from one that takes no step. A crash and the following
//! registration are therefore a single step, and fencing matters only for an eligible replica, which the
//! controller would otherwise elect.

use ottla_metadata::{LeaderRecoveryState, Partition};
use ottla_replica_core::{Brokers, Event, IsrProposal, IsrResponse, LeaderTerm, NO_BROKER_EPOCH};
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{LeaderEpoch, NodeId, Offset, TopicId};
use uuid::Uuid;

use super::{
    Bug, Scenario,
    node::{Log, Node},
};
use crate::{
    leadership::{ElectionConfig, PartitionChangeBuilder},
    recovery::choice::{Candidates, ReplicaStatus},
};

const NODES: [NodeId; 3] = [0, 1, 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A broker that considers itself the leader appends a record.
    Write(NodeId),
    /// Such a broker deletes its first record.
    Delete(NodeId),
    Fetch {
        follower: NodeId,
        receives: bool,
    },
    /// A broker applies the current metadata.
    ApplyMetadata(NodeId),
    /// The controller decides about the ISR that a broker has proposed.
    AlterPartition(NodeId),
    /// The controller removes a follower from the ISR.
    Shrink(NodeId),
    Fence(NodeId),
    Unfence(NodeId),
    Kill(NodeId),
    PowerFailure {
        node: NodeId,
        keeps: Offset,
    },
    NewDisk(NodeId),
    Recover {
        has_timed_out: bool,
    },
    SetMinimum(usize),
    Reassign,
}

impl Step {
    fn is_fault(self) -> bool {
        matches!(
            self,
            Self::Shrink(_) | Self::Fence(_) | Self::Kill(_) | Self::PowerFailure { .. } | Self::NewDisk(_)
        )
    }
}

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    /// The controller's state of the partition.
    pub(super) partition: Partition,
    pub(super) min_isr: usize,
    pub(super) fenced: [bool; 3],
    pub(super) nodes: [Node; 3],
    /// The epoch of each record that has been below a leader's high watermark.
    pub(super) committed: Vec<LeaderEpoch>,
    pub(super) writes: u8,
    pub(super) faults: u8,
    /// The nodes that have lost data.
    pub(super) lossy: [bool; 3],
}

impl Cluster {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let partition = Partition {
            replicas: scenario.replicas.to_vec(),
            directories: Vec::new(),
            isr: scenario.replicas.to_vec(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            leader: scenario.replicas[0],
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch: 0,
            partition_epoch: 0,
        };
        let mut cluster = Self {
            partition,
            min_isr: scenario.minimums[0],
            fenced: [false; 3],
            nodes: NODES.map(|id| Node::start(id, 0, Log::default(), None)),
            committed: Vec::new(),
            writes: 0,
            faults: 0,
            lossy: [false; 3],
        };
        NODES.into_iter().for_each(|id| cluster.learn(id));
        cluster
    }

    /// Adds the steps that are possible now.
    pub(super) fn steps(&self, scenario: &Scenario, out: &mut Vec<Step>) {
        if !self.partition.has_leader() {
            out.push(Step::Recover { has_timed_out: false });
            // After the timeout, records that only an absent replica has are lost, so this step is explored
            // only if every committed record must survive.
            out.extend(scenario.is_within_promise().then_some(Step::Recover { has_timed_out: true }));
        }
        out.extend(
            scenario.minimums.iter().filter(|it| **it != self.min_isr).map(|it| Step::SetMinimum(*it)),
        );
        out.extend(
            (scenario.target.is_some() && self.partition.replicas == scenario.replicas)
                .then_some(Step::Reassign),
        );
        for id in NODES {
            self.steps_of_broker(scenario, id, out);
            if self.faults < scenario.faults {
                self.faults_of_broker(scenario, id, out);
            }
        }
    }

    fn steps_of_broker(&self, scenario: &Scenario, id: NodeId, out: &mut Vec<Step>) {
        let Node { log, replica, .. } = self.node(id);
        let leads = replica.leads().is_some();
        let has_leader = self.leader_of(id).is_some();
        let possible = [
            (Step::Unfence(id), self.fenced[id as usize]),
            (Step::ApplyMetadata(id), !self.is_current(id)),
            (Step::Write(id), leads && self.writes < scenario.writes),
            (Step::Delete(id), leads && scenario.deletes_records && log.start < replica.high_watermark()),
            (Step::AlterPartition(id), replica.pending_isr().is_some()),
            (Step::Fetch { follower: id, receives: true }, has_leader),
            (Step::Fetch { follower: id, receives: false }, has_leader),
        ];
        out.extend(possible.into_iter().filter_map(|(step, is_possible)| is_possible.then_some(step)));
    }

    fn faults_of_broker(&self, scenario: &Scenario, id: NodeId, out: &mut Vec<Step>) {
        let is_fenced = self.fenced[id as usize];
        let is_in_sync = self.partition.is_in_sync(id);
        let may_lose =
            self.lossy[id as usize] || self.lossy.iter().filter(|it| **it).count() < scenario.lossy_nodes;
        let possible = [
            (Step::Shrink(id), is_in_sync && self.partition.leader != id),
            (Step::Fence(id), self.partition.is_eligible(id) && !is_fenced),
            (Step::Kill(id), true),
            (Step::NewDisk(id), may_lose && scenario.replaces_disks),
        ];
        out.extend(possible.into_iter().filter_map(|(step, is_possible)| is_possible.then_some(step)));
        let log = &self.node(id).log;
        if may_lose {
            out.extend((log.start..log.end()).map(|keeps| Step::PowerFailure { node: id, keeps }));
        }
    }

    /// Returns the state after a step, or `None` if the step has no effect.
    pub(super) fn after(&self, scenario: &Scenario, step: Step) -> Option<Self> {
        let mut next = self.clone();
        next.faults += u8::from(step.is_fault());
        match step {
            Step::Write(id) => {
                next.writes += 1;
                next.nodes[id as usize].write();
            }
            Step::Delete(id) => next.nodes[id as usize].delete_first(),
            Step::Fetch { follower, receives } => {
                let pair = [follower, self.leader_of(follower)?].map(|id| id as usize);
                let [follower, leader] = next.nodes.get_disjoint_mut(pair).ok()?;
                follower.fetch_from(leader, receives);
            }
            Step::ApplyMetadata(id) => next.learn(id),
            Step::AlterPartition(id) => next.alter_partition(id)?,
            Step::Shrink(id) => next.change(|change| change.isr.retain(|other| *other != id)),
            Step::Fence(id) | Step::Unfence(id) => {
                next.fenced[id as usize] = step == Step::Fence(id);
                next.change(|change| change.isr.retain(|other| *other != id));
            }
            Step::Kill(id) => next.restart(id, self.node(id).replica.loss()),
            Step::PowerFailure { node, keeps } => {
                next.lossy[node as usize] = true;
                next.nodes[node as usize].log.truncate(keeps);
                next.restart(node, self.node(node).replica.loss());
            }
            Step::NewDisk(id) => {
                next.lossy[id as usize] = true;
                next.nodes[id as usize].log = Log::default();
                next.restart(id, Some(LogLoss::End));
            }
            Step::Recover { has_timed_out } => {
                let winner = self.winner(scenario, has_timed_out)?;
                next.change(|change| change.most_complete = Some(winner));
            }
            Step::SetMinimum(min_isr) => next.set_minimum(min_isr),
            Step::Reassign => next.reassign(scenario.target?),
        }
        next.settle(scenario);
        Some(next)
    }

    /// Records newly committed offsets, and normalizes the state on which no later step depends.
    fn settle(&mut self, scenario: &Scenario) {
        for Node { log, replica, .. } in self.nodes.iter().filter(|it| it.replica.leads().is_some()) {
            let new = self.committed.len() as Offset..replica.high_watermark();
            self.committed
                .extend(new.map(|offset| log.get(offset).expect("only committed records are deleted")));
        }
        self.fenced = NODES.map(|id| self.fenced[id as usize] && self.partition.elr.contains(&id));
        if scenario.lossy_nodes == NODES.len() {
            self.lossy = [true; 3];
        }
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize]
    }

    /// True if the broker has applied the current metadata.
    pub(super) fn is_current(&self, id: NodeId) -> bool {
        let node = self.node(id);
        match self.partition.leader == id {
            true => node.seen == Some((self.partition.partition_epoch, self.min_isr)),
            false if self.partition.is_replica(id) => {
                node.replica.leader_epoch() == self.partition.leader_epoch
            }
            false => node.seen.is_none() && node.log.end() == 0,
        }
    }

    /// Returns the broker that answers the Fetch requests of a follower.
    fn leader_of(&self, follower: NodeId) -> Option<NodeId> {
        let (id, epoch) = self.node(follower).replica.follows()?;
        let leader = &self.node(id).replica;
        let answers =
            leader.leads() == Some(epoch) && leader.check_follower(follower, NO_BROKER_EPOCH, true).is_ok();
        answers.then_some(id)
    }

    fn learn(&mut self, id: NodeId) {
        let Partition { leader, leader_epoch, partition_epoch, .. } = self.partition;
        let node = &mut self.nodes[id as usize];
        if !self.partition.is_replica(id) {
            *node = Node::start(id, node.broker_epoch, Log::default(), None);
            return;
        }
        // The clock never advances, so the backoff after a refusal, a fraction of the lag time, must be zero.
        let rules = ottla_replica_core::PartitionSettings {
            min_insync_replicas: self.min_isr,
            replica_lag_time_max_ms: 1,
            ..Default::default()
        };
        let term = LeaderTerm::of(&self.partition, Brokers::default(), rules);
        node.on(if leader == id { Event::Lead(term) } else { Event::Follow { leader, leader_epoch } });
        node.seen = Some((partition_epoch, self.min_isr));
    }

    fn restart(&mut self, id: NodeId, loss: Option<LogLoss>) {
        let old = &mut self.nodes[id as usize];
        *old = Node::start(id, old.broker_epoch + 1, std::mem::take(&mut old.log), loss);
        self.fenced[id as usize] = true;
        self.change(|change| {
            change.isr.retain(|other| *other != id);
            change.unclean = Some(id);
        });
    }

    // ---- the controller

    fn rules(&self) -> ElectionConfig {
        // At this level, leaders keep their epochs when the ISR shrinks, and partitions have no log dirs.
        let level = crate::releases::levels::ISR_SHRINK_KEEPS_EPOCH;
        ElectionConfig { min_isr: self.min_isr, unclean_election: false, elr_enabled: true, level }
    }

    fn change(&mut self, intent: impl FnOnce(&mut PartitionChangeBuilder<'_>)) {
        let may_lead = |id: NodeId| !self.fenced[id as usize];
        let mut change =
            PartitionChangeBuilder::new(&self.partition, self.rules(), &may_lead, &|_| Uuid::nil());
        change.waits_for_reports = true;
        intent(&mut change);
        if let Some(record) = change.record(TopicId::ZERO, 0) {
            self.partition.apply(&record);
        }
    }

    /// Returns whether the controller accepts a proposal, or `None` if the proposal is outdated.
    pub(super) fn accepts(&self, asked: &IsrProposal) -> Option<bool> {
        let may_join = |(id, epoch): (&NodeId, &i64)| {
            !self.fenced[*id as usize] && [NO_BROKER_EPOCH, self.node(*id).broker_epoch].contains(epoch)
        };
        let is_current = asked.partition_epoch == self.partition.partition_epoch;
        is_current.then(|| asked.isr.iter().zip(&asked.broker_epochs).all(may_join))
    }

    fn alter_partition(&mut self, id: NodeId) -> Option<()> {
        let proposal = self.node(id).replica.pending_isr()?.clone();
        if self.accepts(&proposal)? {
            self.change(|change| {
                change.isr = proposal.isr;
                change.recovery = LeaderRecoveryState::Recovered;
            });
        } else {
            self.nodes[id as usize].on(Event::IsrAnswered { proposal, answer: IsrResponse::Refused });
        }
        Some(())
    }

    fn set_minimum(&mut self, min_isr: usize) {
        let (elr, last_known_elr) = self.rules().elr_after_min_isr_change(&self.partition);
        self.partition.partition_epoch += i32::from(!elr.is_empty() || !last_known_elr.is_empty());
        self.partition.elr = elr;
        self.partition.last_known_elr = last_known_elr;
        self.min_isr = min_isr;
    }

    fn reassign(&mut self, target: &[NodeId]) {
        self.change(|change| {
            change.adding = target.iter().copied().filter(|id| !change.replicas.contains(id)).collect();
            change.removing = change.replicas.iter().copied().filter(|id| !target.contains(id)).collect();
            change.replicas = [target, &change.removing].concat();
        });
    }

    fn has_reported(&self, id: NodeId) -> bool {
        !self.fenced[id as usize] && self.is_current(id)
    }

    /// Returns the winner of an automatic recovery election.
    fn winner(&self, scenario: &Scenario, has_timed_out: bool) -> Option<NodeId> {
        let reports =
            NODES.map(|id| if self.has_reported(id) { self.node(id).replica.report() } else { None });
        let presence =
            |id: NodeId| reports[id as usize].as_ref().map_or(ReplicaStatus::Absent, ReplicaStatus::Reported);
        let last = self.partition.last_known_leader()?;
        let mut members = self.rules().members(&self.partition);
        let mut partition = self.partition.clone();
        match scenario.bug {
            None => {}
            Some(Bug::NewestLogWins) if self.node(last).replica.loss().is_none() => {}
            Some(Bug::NewestLogWins) => members.clone_from(&partition.replicas),
            Some(Bug::LastLeaderWins) => return self.has_reported(last).then_some(last),
            Some(Bug::TimeoutSkipsMembers) if has_timed_out => {
                members = NODES.into_iter().filter(|id| self.has_reported(*id)).collect();
            }
            Some(Bug::TimeoutSkipsMembers) => {}
            Some(Bug::OthersAreIgnored) => partition.replicas.clone_from(&members),
        }
        Candidates::new(&partition, members, presence).automatic_winner(has_timed_out)
    }

    // ---- the properties

    /// Returns the length of the longest prefix of the committed records that a broker has stored or
    /// deliberately deleted.
    fn stored_by(&self, id: NodeId) -> usize {
        let log = &self.node(id).log;
        let has = |(epoch, offset): &(&LeaderEpoch, Offset)| {
            *offset < log.start || log.get(*offset) == Some(**epoch)
        };
        self.committed.iter().zip(0..).take_while(has).count()
    }

    pub(super) fn most_stored(&self) -> usize {
        self.partition.replicas.iter().map(|id| self.stored_by(*id)).max().unwrap_or(0)
    }

    /// True if the elected leader lacks one of the first `count` committed records.
    pub(super) fn leader_lacks(&self, count: usize) -> bool {
        self.partition.has_leader() && self.stored_by(self.partition.leader) < count
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.partition.leader_recovery_state == LeaderRecoveryState::Recovering
    }

    pub(super) fn needs_operator(&self, scenario: &Scenario) -> bool {
        !self.partition.has_leader()
            && self.partition.replicas.iter().all(|id| self.has_reported(*id))
            && self.winner(scenario, false).is_none()
    }
}
