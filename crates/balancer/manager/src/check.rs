//! Decides whether the balancer may carry out the plan for an operator's command, such as a rebalance, a
//! drain or a change of the replication factor.
//!
//! `ottla cluster` and the console call [`check_plan`] before they change anything, so that a hopeless
//! command fails at once with the reason. While the command runs, each further plan passes through
//! [`check_goals`].
//!
//! The command's [`Goals`] list the brokers to drain (`leaving`) or the new replication factor (`factor`).
//! While a broker with replicas is down, the balancer *pauses* and starts only *urgent* moves, which lower
//! the replication factor or replace *lost* replicas, whose broker or log directory was declared permanently
//! failed.

use ottla_balancer_core::{Cluster, Goals, Move, Pause, Plan, Problem};
use ottla_types::FirstFew;

use crate::run::{RunError, impossible};

/// Checks the first plan of a command, before anything changes. The caller must separately obtain consent for
/// a plan that reduces rack diversity.
///
/// # Errors
/// A broker is down and no move is urgent, or the goals cannot be reached.
pub fn check_plan(cluster: &Cluster, plan: &Plan, goals: &Goals) -> Result<(), RunError> {
    // A command whose only goal is already reached moves nothing, so it need not wait for other brokers.
    if (goals.only_leaving || goals.factor.is_some()) && is_reached(cluster, goals) {
        return Ok(());
    }
    match cluster.pause_reason(goals) {
        Some(pause @ Pause::BrokerDown(_)) if !has_urgent_move(cluster, plan, goals) => {
            // The plan's problems are reported too, because they may remain when the broker is back.
            let problem = check_goals(cluster, plan, goals).err().map(|why| format!("{why} Besides, "));
            impossible(format!("{}{pause}", problem.unwrap_or_default()))
        }
        _ => check_goals(cluster, plan, goals),
    }
}

/// True if the plan has an urgent move, which runs even during a pause.
pub(crate) fn has_urgent_move(cluster: &Cluster, plan: &Plan, goals: &Goals) -> bool {
    plan.moves.iter().any(|one| one.is_urgent(cluster, goals))
}

/// Fails if the plan cannot drain its brokers or change the replication factor. A partial drain is allowed if
/// it has urgent moves, or if it has other work and either the broker is down or only offline partitions
/// would remain. The possible moves are then made first, and this check fails for the next plan.
pub(crate) fn check_goals(cluster: &Cluster, plan: &Plan, goals: &Goals) -> Result<(), RunError> {
    let blocking = || plan.problems.iter().filter(|it| !matches!(it, Problem::DiskAboveLimit { .. }));
    let reasons = blocking().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    if reasons.is_empty() {
        return Ok(());
    }
    if let Some(factor) = &goals.factor {
        return impossible(format!("the replication factor of {} cannot change. {reasons}", factor.topic));
    }
    let undrained = plan.after.iter().find(|load| load.replicas > 0 && goals.leaving.contains(&load.broker));
    let Some(id) = undrained.map(|load| load.broker) else { return Ok(()) };
    // Throttles of the balancer count as work, because an earlier run has left them and possibly its moves.
    let has_work = plan.moves.iter().any(Move::copies_data) || cluster.has_own_throttle();
    let only_offline = blocking().all(|it| matches!(it, Problem::Offline { .. }));
    if has_urgent_move(cluster, plan, goals) || (has_work && (only_offline || !cluster.is_running(id))) {
        return Ok(());
    }
    let mut kept = FirstFew::default();
    let its_partitions = cluster.partitions().filter(|(_, partition)| partition.replica(id).is_some());
    its_partitions.for_each(|(topic, partition)| kept.push(topic.name_of(partition)));
    impossible(format!("broker {id} cannot be drained. It still has {kept}. {reasons}"))
}

/// True if the leaving brokers are empty, and the topic has its new replication factor.
#[must_use]
pub fn is_reached(cluster: &Cluster, goals: &Goals) -> bool {
    let has_factor = goals.factor.as_ref().is_none_or(|factor| {
        let mut own = cluster.partitions().filter(|(topic, _)| topic.name == factor.topic);
        cluster.partition(&factor.topic, 0).is_some()
            && own.all(|(_, partition)| {
                partition.replicas.len() == factor.replicas && !partition.is_reassigning()
            })
    });
    has_factor && goals.leaving.iter().all(|id| cluster.replicas_on(*id) == 0)
}
