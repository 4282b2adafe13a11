//! Balances a cluster without a command: decides when to plan, and which brokers are given up.
//!
//! Three rules prevent oscillation. A carried out plan needs no further one. A plan waits until the brokers
//! have not changed for an interval. A partition moves at most once a day for bytes or traffic.
//! The replacement of lost replicas waits for none of this.

mod outages;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use ottla_types::{Millis, NodeId, TopicId};

use crate::{Actions, Cluster, End, Goals, Limits, Mover, Plan, Problem, Progress, Reason, plan};
pub use outages::{OutageKind, OutageStarts, Outages};

/// Time after a move in which its partition does not move for bytes or traffic, in milliseconds.
const PINNED_MS: i64 = 24 * 3_600_000;
/// Intervals without a plan after an operator has cancelled a move.
const INTERVALS_AFTER_CANCEL: i64 = 60;
/// Time without a plan after moves that relieve a disk, in milliseconds. The disk looks as full as before
/// until the files of the replicas are deleted. Kafka's brokers wait a minute for that by default.
const AFTER_RELIEF_MS: i64 = 75_000;

/// The settings `ottla.balance.*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// False if running moves must be cancelled, and no others may start.
    pub enabled: bool,
    /// Time between two plans, in milliseconds.
    pub interval_ms: i64,
    /// Time after which a broker that is down, or an offline log dir, is given up, in milliseconds.
    pub broker_timeout_ms: i64,
    /// See [`Goals::disk_limit_percent`].
    pub disk_limit_percent: u8,
    /// See [`Goals::keeps_racks`].
    pub keeps_racks: bool,
    /// Limits for moves.
    pub limits: Limits,
}

/// The result of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Requests to send.
    pub actions: Actions,
    /// New values for the stored [`Outages`]. No move depends on the success of that write.
    pub outages: Option<OutageStarts>,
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
    /// Brokers with a log dir that has been offline for too long.
    pub failed_dirs: BTreeSet<NodeId>,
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
    /// Earliest time of the next plan for lost replicas.
    next_urgent_plan: Option<Millis>,
    /// Each broker's id, whether it or a log dir is given up, and which of its log dirs accept replicas.
    members: Vec<(NodeId, bool, Vec<bool>)>,
    seen: outages::Seen,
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
    pub fn step(&mut self, cluster: &Cluster, policy: &Policy, outages: &Outages, now: Millis) -> Report {
        let Policy { disk_limit_percent, keeps_racks, .. } = *policy;
        let mut goals = Goals { disk_limit_percent, keeps_racks, ..Goals::default() };
        let outages = self.seen.give_up(cluster, policy, outages, now, &mut goals);
        self.notice_members(cluster, &goals, now.plus(policy.interval_ms));
        if !policy.enabled {
            self.mover.stop();
            (self.postponed, self.problems) = Default::default();
        }
        let (actions, mut progress) = self.mover.step(cluster, &goals, policy.limits, now);
        let mut ended = None;
        if progress.end.is_some() {
            self.mover.begin(Vec::new());
        }
        let mut begun = self.replace_lost(cluster, &goals, policy, now);
        if progress.end.is_none() {
            // The running moves may have been adopted from an earlier balancer.
            self.rest_ms.get_or_insert(policy.interval_ms);
        } else if let Some(rest_ms) = self.rest_ms.take() {
            ended = progress.end;
            let intervals = if ended == Some(End::Cancelled) { INTERVALS_AFTER_CANCEL } else { 1 };
            self.rest_until(now.plus(rest_ms.max(policy.interval_ms.saturating_mul(intervals))));
        } else if policy.enabled && begun.is_none() && self.next_plan.is_none_or(|at| at <= now) {
            self.moved.retain(|_, at| now < at.plus(PINNED_MS));
            goals.pinned = self.moved.keys().copied().collect();
            begun = self.plan(cluster, &goals, progress.pause.is_some(), now);
            self.rest_until(now.plus(policy.interval_ms));
        }
        if begun.is_some() {
            self.rest_ms.get_or_insert(0);
        }
        progress.moves_left += self.postponed.0;
        progress.bytes_left = progress.bytes_left.saturating_add(self.postponed.1);
        let goes_on = progress.pause.is_none() || self.mover.has_urgent_waiting(cluster, &goals);
        let is_busy = begun.is_some() || (progress.end.is_none() && goes_on);
        let problems = self.problems.clone();
        let nearly_full = self.nearly_full.clone();
        let Goals { leaving: given_up, failed_dirs, .. } = goals;
        Report {
            actions,
            outages,
            progress,
            begun,
            ended,
            problems,
            nearly_full,
            given_up,
            failed_dirs,
            is_busy,
        }
    }

    /// Begins a plan for lost replicas, at most once in an interval.
    fn replace_lost(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        policy: &Policy,
        now: Millis,
    ) -> Option<Plan> {
        if !policy.enabled || self.next_urgent_plan.is_some_and(|at| now < at) {
            return None;
        }
        let plan = self.mover.replace_lost(cluster, goals)?;
        self.next_urgent_plan = Some(now.plus(policy.interval_ms));
        // Only a full plan knows the other problems.
        self.problems.retain(|old| {
            plan.moves.is_empty() && plan.problems.iter().all(|new| discriminant(new) != discriminant(old))
        });
        self.problems.extend_from_slice(&plan.problems);
        if plan.moves.is_empty() {
            return None;
        }
        self.postponed = (0, 0);
        Some(plan)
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
            let given_up = if broker.running { &goals.failed_dirs } else { &goals.leaving };
            (broker.id, given_up.contains(&broker.id), accepts.collect())
        });
        let members: Vec<_> = members.collect();
        if members != self.members {
            self.members = members;
            self.mover.outdate();
            self.rest_until(settled);
        }
    }
}

impl Plan {
    /// Returns the bytes that all moves copy.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.moves.iter().map(|one| one.bytes).fold(0, u64::saturating_add)
    }
}
