//! Balances a cluster without a command: decides when to plan, and which brokers are given up.
//!
//! Three rules prevent oscillation. A carried out plan needs no further one. A plan waits until the brokers
//! have not changed for an interval. A partition moves at most once a day for bytes or traffic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{Millis, NodeId, TopicId};

use crate::{Actions, Cluster, End, Goals, Limits, Mover, Plan, Problem, Progress, Reason, plan};

/// Time after a move in which its partition does not move for bytes or traffic, in milliseconds.
const PINNED_MS: i64 = 24 * 3_600_000;
/// Intervals without a plan after an operator has cancelled a move.
const INTERVALS_AFTER_CANCEL: i64 = 60;
/// Time without a plan after moves that relieve a disk, in milliseconds. Brokers delete the files of a
/// replica after `file.delete.delay.ms`, by default a minute. Until then, the disk looks as full as before.
const AFTER_RELIEF_MS: i64 = 75_000;

/// The settings `ottla.balance.*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// False if running moves must be cancelled, and no others may start.
    pub enabled: bool,
    /// Time between two plans, in milliseconds.
    pub interval_ms: i64,
    /// Time after which a broker that is down is given up, in milliseconds.
    pub broker_timeout_ms: i64,
    /// See [`Goals::disk_limit_percent`].
    pub disk_limit_percent: u8,
    /// Limits for moves.
    pub limits: Limits,
}

/// The result of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Requests to send.
    pub actions: Actions,
    /// State of the moves. During a pause, it includes those of a plan that cannot begin.
    pub progress: Progress,
    /// The plan that this step has begun.
    pub begun: Option<Plan>,
    /// The way in which a plan has ended in this step.
    pub ended: Option<End>,
    /// Goals that the latest plan could not reach.
    pub problems: Vec<Problem>,
    /// See [`Plan::nearly_full`].
    pub nearly_full: Vec<NodeId>,
    /// Brokers that have been down for too long.
    pub given_up: BTreeSet<NodeId>,
    /// True if the next step should come soon, instead of after an interval.
    pub is_busy: bool,
}

/// The memory of the continuous balancer. Another broker can take over without it.
#[derive(Debug, Default)]
pub struct Continuous {
    mover: Mover,
    /// The rest after the plan that runs, in milliseconds. `None` if no plan runs.
    rest_ms: Option<i64>,
    /// Earliest time of the next plan.
    next_plan: Option<Millis>,
    /// Each broker's id, whether it is given up, and which of its log dirs accept replicas.
    members: Vec<(NodeId, bool, Vec<bool>)>,
    down_since: BTreeMap<NodeId, Millis>,
    moved: BTreeMap<(TopicId, i32), Millis>,
    problems: Vec<Problem>,
    nearly_full: Vec<NodeId>,
    /// Moves and bytes of a plan that could not begin.
    postponed: (usize, u64),
}

impl Continuous {
    /// See [`Mover::failed`].
    pub fn failed(&mut self) {
        self.mover.failed();
    }

    /// Looks at a new survey. Returns the requests to send.
    pub fn step(&mut self, cluster: &Cluster, policy: &Policy, now: Millis) -> Report {
        let leaving = self.given_up(cluster, policy, now);
        let mut goals = Goals { disk_limit_percent: policy.disk_limit_percent, leaving, ..Goals::default() };
        self.notice_members(cluster, &goals, now.plus(policy.interval_ms));
        if !policy.enabled {
            self.mover.stop();
            (self.postponed, self.problems) = Default::default();
        }
        let (actions, mut progress) = self.mover.step(cluster, &goals, policy.limits, now);
        let mut begun = None;
        let mut ended = None;
        if progress.end.is_some() {
            self.mover.begin(Vec::new());
        }
        if progress.end.is_none() {
            // The running moves may have been adopted from an earlier balancer.
            self.rest_ms.get_or_insert(policy.interval_ms);
        } else if let Some(rest_ms) = self.rest_ms.take() {
            ended = progress.end;
            let intervals = if ended == Some(End::Cancelled) { INTERVALS_AFTER_CANCEL } else { 1 };
            self.rest_until(now.plus(rest_ms.max(policy.interval_ms.saturating_mul(intervals))));
        } else if policy.enabled && self.next_plan.is_none_or(|at| at <= now) {
            self.moved.retain(|_, at| now < at.plus(PINNED_MS));
            goals.pinned = self.moved.keys().copied().collect();
            begun = self.plan(cluster, &goals, progress.pause.is_some(), now);
            self.rest_until(now.plus(policy.interval_ms));
        }
        progress.moves_left += self.postponed.0;
        progress.bytes_left = progress.bytes_left.saturating_add(self.postponed.1);
        let is_busy = begun.is_some() || (progress.end.is_none() && progress.pause.is_none());
        let problems = self.problems.clone();
        let nearly_full = self.nearly_full.clone();
        Report { actions, progress, begun, ended, problems, nearly_full, given_up: goals.leaving, is_busy }
    }

    /// Makes a plan, and begins it unless moves pause.
    fn plan(&mut self, cluster: &Cluster, goals: &Goals, pauses: bool, now: Millis) -> Option<Plan> {
        let plan = plan(cluster, goals);
        self.problems.clone_from(&plan.problems);
        self.nearly_full.clone_from(&plan.nearly_full);
        self.postponed = if pauses { (plan.moves.len(), plan.bytes()) } else { (0, 0) };
        if pauses || plan.moves.is_empty() {
            return None;
        }
        let copies = plan.moves.iter().filter(|one| one.copies());
        self.moved.extend(copies.map(|one| ((one.topic_id, one.index), now)));
        let relieves = plan.moves.iter().any(|one| one.reason == Reason::Disk);
        self.rest_ms = Some(if relieves { AFTER_RELIEF_MS } else { 0 });
        self.mover.begin(plan.moves.clone());
        Some(plan)
    }

    fn rest_until(&mut self, at: Millis) {
        self.next_plan = self.next_plan.max(Some(at));
    }

    /// Drops the plan if brokers or their log dirs have changed. Brokers that join together get one plan.
    fn notice_members(&mut self, cluster: &Cluster, goals: &Goals, settled: Millis) {
        let members = cluster.brokers.iter().map(|broker| {
            let accepts = broker.dirs.iter().map(|dir| !dir.cordoned && !dir.offline);
            (broker.id, goals.leaving.contains(&broker.id), accepts.collect())
        });
        let members: Vec<_> = members.collect();
        if members != self.members {
            self.members = members;
            self.mover.outdate();
            self.rest_until(settled);
        }
    }

    /// Returns the brokers that have been down for too long.
    fn given_up(&mut self, cluster: &Cluster, policy: &Policy, now: Millis) -> BTreeSet<NodeId> {
        let mut down: BTreeSet<NodeId> =
            cluster.brokers.iter().filter(|it| !it.running).map(|it| it.id).collect();
        // A broker with in-sync replicas works, even if it does not answer this node.
        if !down.is_empty() {
            let led = cluster.partitions().filter(|(_, partition)| partition.leader >= 0);
            for replica in led.flat_map(|(_, partition)| &partition.replicas).filter(|it| it.in_sync) {
                down.remove(&replica.broker);
            }
        }
        self.down_since.retain(|id, _| down.contains(id));
        down.retain(|id| self.down_since.entry(*id).or_insert(now).plus(policy.broker_timeout_ms) <= now);
        down
    }
}

impl Plan {
    /// Returns the bytes that all moves copy.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.moves.iter().map(|one| one.bytes).fold(0, u64::saturating_add)
    }
}
