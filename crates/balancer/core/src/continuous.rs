//! The continuous balancer, which decides when to make a plan, and when the replicas of a failed broker or
//! log directory count as lost.
//!
//! One broker repeatedly passes a snapshot of the cluster to [`ContinuousBalancer::step`], and sends the
//! admin requests that it returns. A *plan* is a list of partition moves, which the [`Mover`] carries out a
//! few at a time. A replica is *lost* once its broker or log directory has been unavailable for
//! [`Policy::broker_timeout_ms`], and is then recreated on another broker. Each step does the following:
//!
//! 1. It determines which brokers and log directories have exceeded that timeout.
//! 2. It drops the moves that have not started yet, if the brokers have changed.
//! 3. It lets the mover check the running moves and start further ones.
//! 4. It begins a plan for lost replicas if there are any, even while other moves are running.
//! 5. If no plan is running and the delay after the last one has passed, it makes a plan for all goals. While
//!    the cluster is unhealthy, the mover *pauses*, and that plan is only reported.
//!
//! Three rules keep partitions from moving back and forth, but none of them delays the replacement of lost
//! replicas:
//!
//! - Once a plan has been carried out, planning again yields no moves.
//! - No plan is made until the brokers have been unchanged for one interval.
//! - A partition moves at most once a day to balance bytes or traffic.

mod outages;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use ottla_types::{ErrorCode, Millis, NodeId, TopicId};

use crate::{Actions, Cluster, Goals, MoveLimits, Mover, Plan, PlanEnd, Problem, Progress, Reason, plan};
pub use outages::{OutageKind, OutageStarts, Outages};

/// Time after a move during which its partition is not moved again to balance bytes or traffic, in
/// milliseconds.
const PINNED_MS: i64 = 24 * 3_600_000;
/// Number of intervals in which no plan is made after an operator has cancelled a move.
const INTERVALS_AFTER_CANCEL: i64 = 60;
/// Minimum time in which no plan is made after moves that relieve a full disk, in milliseconds. The disk
/// looks as full as before until the files of the moved replicas are deleted.
const AFTER_RELIEF_MS: i64 = 75_000;
/// Time that a broker gets for that deletion after its [delay](crate::Broker::delete_delay_ms).
const DELETION_MS: i64 = 15_000;

/// The settings `ottla.balance.*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// False if running moves must be cancelled, and no others may start.
    pub enabled: bool,
    /// Time between two plans, in milliseconds.
    pub interval_ms: i64,
    /// Time after which the replicas on a broker that is down, or in an offline log directory, count as lost,
    /// in milliseconds.
    pub broker_timeout_ms: i64,
    /// See [`Goals::disk_limit_percent`].
    pub disk_limit_percent: u8,
    /// See [`Goals::keeps_racks`].
    pub keeps_racks: bool,
    /// Limits for moves.
    pub limits: MoveLimits,
}

/// The result of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepReport {
    /// Requests to send.
    pub actions: Actions,
    /// New start times of the outages, which the caller must store in the cluster metadata so that they
    /// survive a failover of the balancer (see [`Outages`]). No move depends on the success of that write.
    pub outages: Option<OutageStarts>,
    /// Progress of the moves. During a pause, it includes the moves of a plan that cannot begin.
    pub progress: Progress,
    /// The plan that began in this step.
    pub begun: Option<Plan>,
    /// How the current plan ended, if it ended in this step.
    pub ended: Option<PlanEnd>,
    /// Goals that the latest plan could not reach.
    pub problems: Vec<Problem>,
    /// See [`Plan::nearly_full`].
    pub nearly_full: Vec<NodeId>,
    /// Brokers that have been down for so long that their replicas count as lost.
    pub lost_brokers: BTreeSet<NodeId>,
    /// Brokers with a log directory that has been offline for so long that its replicas count as lost.
    pub failed_dirs: BTreeSet<NodeId>,
    /// True if the next step should come soon, instead of after an interval.
    pub is_busy: bool,
}

/// The in-memory state of the continuous balancer. Another broker can take over without it.
#[derive(Debug, Default)]
pub struct ContinuousBalancer {
    mover: Mover,
    /// Minimum delay between the end of the running plan and the next plan, in milliseconds. `None` if no
    /// plan is running.
    delay_after_plan_ms: Option<i64>,
    /// Earliest time of the next plan.
    next_plan: Option<Millis>,
    /// Earliest time of the next plan for lost replicas.
    next_urgent_plan: Option<Millis>,
    /// For each broker: its id, whether it or one of its log directories counts as lost, and which of its log
    /// directories accept replicas.
    broker_states: Vec<(NodeId, bool, Vec<bool>)>,
    observed_outages: outages::ObservedOutages,
    /// The time of the last plan that copied each partition, by topic id and index. See [`PINNED_MS`].
    last_moved: BTreeMap<(TopicId, i32), Millis>,
    problems: Vec<Problem>,
    nearly_full: Vec<NodeId>,
    /// Moves and bytes of a plan that could not begin.
    postponed: (usize, u64),
}

impl ContinuousBalancer {
    /// Records that a request of the last step has failed. See [`Mover::on_request_failed`].
    pub fn on_request_failed(&mut self, code: ErrorCode) {
        self.mover.on_request_failed(code);
    }

    /// Processes a new cluster snapshot, and returns the requests to send.
    pub fn step(&mut self, cluster: &Cluster, policy: &Policy, outages: &Outages, now: Millis) -> StepReport {
        let Policy { disk_limit_percent, keeps_racks, .. } = *policy;
        let mut goals = Goals { disk_limit_percent, keeps_racks, ..Goals::default() };
        let outages = self.observed_outages.mark_timed_out(cluster, policy, outages, now, &mut goals);
        self.check_broker_changes(cluster, &goals, now.plus(policy.interval_ms));
        if !policy.enabled {
            self.mover.stop();
            (self.postponed, self.problems) = Default::default();
        }
        let (actions, mut progress) = self.mover.step(cluster, &goals, policy.limits, now);
        let mut ended = None;
        // An empty plan resets the mover, which would otherwise keep reporting how the last plan ended.
        if progress.end.is_some() {
            self.mover.begin(Vec::new());
        }
        let mut begun = self.replace_lost(cluster, &goals, policy, now);
        if progress.end.is_none() {
            // Moves are running. If they were adopted from an earlier balancer, no delay was set for them
            // yet.
            self.delay_after_plan_ms.get_or_insert(policy.interval_ms);
        } else if let Some(delay_ms) = self.delay_after_plan_ms.take() {
            ended = progress.end;
            // The running plan has just ended, so the delay before the next one begins.
            let intervals = if ended == Some(PlanEnd::Cancelled) { INTERVALS_AFTER_CANCEL } else { 1 };
            self.postpone_plan_until(now.plus(delay_ms.max(policy.interval_ms.saturating_mul(intervals))));
        } else if policy.enabled && begun.is_none() && self.next_plan.is_none_or(|at| at <= now) {
            // No plan is running and the delay has passed. The partitions that were copied within the last
            // `PINNED_MS` are pinned, so that the next plan does not move them again for bytes or traffic.
            self.last_moved.retain(|_, at| now < at.plus(PINNED_MS));
            goals.pinned = self.last_moved.keys().copied().collect();
            begun = self.plan_and_begin(cluster, &goals, progress.pause.is_some(), now);
            self.postpone_plan_until(now.plus(policy.interval_ms));
        }
        if begun.is_some() {
            self.delay_after_plan_ms.get_or_insert(0);
        }
        progress.moves_left += self.postponed.0;
        progress.bytes_left = progress.bytes_left.saturating_add(self.postponed.1);
        // Urgent moves, such as those for lost replicas, start even while the mover pauses.
        let can_progress = progress.pause.is_none() || self.mover.has_urgent_waiting(cluster, &goals);
        let is_busy = begun.is_some() || (progress.end.is_none() && can_progress);
        let mut problems = self.problems.clone();
        problems.extend(progress.stuck.clone().map(Problem::NoReplacement));
        let nearly_full = self.nearly_full.clone();
        let Goals { leaving: lost_brokers, failed_dirs, .. } = goals;
        StepReport {
            actions,
            outages,
            progress,
            begun,
            ended,
            problems,
            nearly_full,
            lost_brokers,
            failed_dirs,
            is_busy,
        }
    }

    /// Begins a plan that replaces lost replicas, at most once per interval.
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
        // Old problems of other kinds are kept if this plan has no moves, because only a full plan can tell
        // whether they still exist. If it has moves, all old problems are dropped.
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

    /// Makes a plan, and begins it unless moves are paused.
    fn plan_and_begin(
        &mut self,
        cluster: &Cluster,
        goals: &Goals,
        is_paused: bool,
        now: Millis,
    ) -> Option<Plan> {
        let plan = plan(cluster, goals);
        self.problems.clone_from(&plan.problems);
        self.nearly_full.clone_from(&plan.nearly_full);
        self.postponed = if is_paused { (plan.moves.len(), plan.bytes()) } else { (0, 0) };
        if is_paused || plan.moves.is_empty() {
            return None;
        }
        let copies = plan.moves.iter().filter(|one| one.copies_data());
        self.last_moved.extend(copies.map(|one| ((one.topic_id, one.index), now)));
        let relieves_disk = plan.moves.iter().any(|one| one.reason == Reason::Disk);
        let delays = cluster.brokers.iter().map(|broker| broker.delete_delay_ms.saturating_add(DELETION_MS));
        self.delay_after_plan_ms =
            Some(if relieves_disk { delays.fold(AFTER_RELIEF_MS, i64::max) } else { 0 });
        self.mover.begin(plan.moves.clone());
        Some(plan)
    }

    /// Postpones the next plan until `at`, unless it is already postponed for longer.
    fn postpone_plan_until(&mut self, at: Millis) {
        self.next_plan = self.next_plan.max(Some(at));
    }

    /// If brokers or their log directories have changed, drops the plan and delays the next one until
    /// `settled`, so that brokers that join at about the same time are covered by one plan.
    fn check_broker_changes(&mut self, cluster: &Cluster, goals: &Goals, settled: Millis) {
        let broker_states = cluster.brokers.iter().map(|broker| {
            let accepts = broker.dirs.iter().map(|dir| !dir.cordoned && !dir.offline);
            let lost = if broker.running { &goals.failed_dirs } else { &goals.leaving };
            (broker.id, lost.contains(&broker.id), accepts.collect())
        });
        let broker_states: Vec<_> = broker_states.collect();
        if broker_states != self.broker_states {
            self.broker_states = broker_states;
            self.mover.on_brokers_changed();
            self.postpone_plan_until(settled);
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
