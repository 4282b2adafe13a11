//! The balancer's log lines. Each state is logged once, when it begins.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::{Discriminant, discriminant},
};

use ottla_balancer_core::{Pause, Plan, PlanEnd, Problem, StepReport};
use ottla_client::Error;
use ottla_types::{ErrorCode, NodeId};
use tracing::{info, warn};

/// The states that were logged.
#[derive(Default)]
pub(super) struct StateLogger {
    pause: Option<Discriminant<Pause>>,
    problems: Vec<Discriminant<Problem>>,
    lost_brokers: BTreeSet<NodeId>,
    failed_dirs: BTreeSet<NodeId>,
    /// True if the last write of the outages has failed.
    outage_write_failed: bool,
    nearly_full: Vec<NodeId>,
    error: Option<ErrorCode>,
}

impl StateLogger {
    /// Logs what has changed since the previous step's report.
    pub(super) fn report(&mut self, report: &StepReport) {
        for id in report.lost_brokers.difference(&self.lost_brokers) {
            warn!(
                "Broker {id} has been down for ottla.balance.broker.timeout.ms. The balancer recreates its \
                 replicas on other brokers"
            );
        }
        self.lost_brokers.clone_from(&report.lost_brokers);
        for id in report.failed_dirs.difference(&self.failed_dirs) {
            warn!(
                "A log directory of broker {id} has been offline for ottla.balance.broker.timeout.ms. The \
                 balancer recreates its replicas on other brokers"
            );
        }
        self.failed_dirs.clone_from(&report.failed_dirs);
        for id in report.nearly_full.iter().filter(|id| !self.nearly_full.contains(id)) {
            info!(
                "Broker {id} gets too few replicas, because its disks are close to ottla.balance.disk.limit.percent"
            );
        }
        self.nearly_full.clone_from(&report.nearly_full);
        for problem in report.problems.iter().filter(|it| !self.problems.contains(&discriminant(it))) {
            let consent = match problem {
                Problem::Racks(_) => " Or allow these moves with ottla.balance.allow.fewer.racks=true.",
                _ => "",
            };
            warn!("The balancer cannot reach a goal. {problem}{consent}");
        }
        self.problems = report.problems.iter().map(discriminant).collect();
        let pause = if report.progress.moves_left > 0 { report.progress.pause.as_ref() } else { None };
        match pause {
            _ if pause.map(discriminant) == self.pause => {}
            Some(pause) => warn!("The balancer pauses, because {pause}"),
            None => info!("The balancer's pause has ended"),
        }
        self.pause = pause.map(discriminant);
        match report.ended {
            Some(PlanEnd::Done) => info!("The balancer has finished its moves"),
            Some(PlanEnd::Outdated) => info!("The balancer drops its plan, because the cluster has changed"),
            Some(PlanEnd::Cancelled) => warn!(
                "Another tool has cancelled a move. The balancer pauses for 60 intervals. Set \
                 ottla.balance.enable=false to stop it"
            ),
            Some(PlanEnd::Stopped) => info!("The balancer has stopped, because ottla.balance.enable is off"),
            None => {}
        }
        if let Some(plan) = &report.begun {
            if let Some(racks) = &plan.fewer_racks {
                warn!(
                    "The balancer reduces rack diversity, as ottla.balance.allow.fewer.racks allows. {racks}"
                );
            }
            info!(
                "The balancer begins {} moves with {} bytes ({})",
                plan.moves.len(),
                plan.bytes(),
                reasons(plan)
            );
        }
    }

    pub(super) fn on_step_failed(&mut self, error: &Error) {
        if self.error.replace(error.code()) != Some(error.code()) {
            warn!("A request of the balancer has failed: {error}. The balancer tries again");
        }
    }

    pub(super) fn on_outage_write(&mut self, outcome: Result<(), String>) {
        if let (false, Err(error)) =
            (std::mem::replace(&mut self.outage_write_failed, outcome.is_err()), outcome)
        {
            warn!(
                "The balancer cannot store the start times of outages: {error}. Until a retry succeeds, the \
                 timeout for a dead broker restarts if another broker takes over the balancer"
            );
        }
    }

    pub(super) fn on_step_succeeded(&mut self) {
        if self.error.take().is_some() {
            info!("The balancer's requests succeed again");
        }
    }
}

/// Returns the number of moves for each reason, such as `racks: 2, leaders: 5`.
fn reasons(plan: &Plan) -> String {
    let mut counts = BTreeMap::new();
    plan.moves.iter().for_each(|one| *counts.entry(one.reason).or_insert(0_usize) += 1);
    counts.iter().map(|(reason, count)| format!("{reason}: {count}")).collect::<Vec<_>>().join(", ")
}
