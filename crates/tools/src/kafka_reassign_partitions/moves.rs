//! `--execute`, `--verify`, `--cancel` and `--list` of `kafka-reassign-partitions`.
//!
//! The first three read the *plan*, the file of `--reassignment-json-file`, which can ask for two kinds of
//! moves: reassignments between brokers, which are sent to the controller, and moves between the log
//! directories of one broker, which are sent to that broker. Each action handles the reassignments first.

use std::{collections::BTreeSet, time::Duration};

use ottla_client::Client;
use ottla_types::CollectTree as _;

use super::{
    commas, failed,
    log_dirs::{self, ReplicaLogDirs},
    plan::{Assignment, Dirs, Plan, to_json},
    plural, requests, throttles,
};
use crate::{Console, Exception, ParsedOptions, Result, java};

/// The option that forbids changing the replication factor.
pub(super) const SAME_FACTOR: &str = "disallow-replication-factor-change";

/// Returns how long to wait for moves between log directories to start.
fn timeout(options: &ParsedOptions) -> Result<Duration> {
    let millis: i64 = options.number("timeout")?.unwrap_or(10_000);
    Ok(Duration::from_millis(millis.try_into().unwrap_or(0)))
}

/// Sets the throttles, and then starts the moves of the plan.
///
/// # Errors
/// The plan does not match the cluster, other reassignments are in progress, or the cluster returns an error.
pub(super) async fn execute(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let limit = |name| options.number::<i64>(name).map(|rate| rate.filter(|rate| *rate >= 0));
    let rate = limit("throttle")?;
    let dir_rate = limit("replica-alter-log-dirs-throttle")?;
    let timeout = timeout(options)?;
    let plan = Plan::read(options)?;
    plan.check()?;
    let targets = plan.assignment();
    let running = requests::running(client).await?;
    if !running.is_empty() && !options.has("additional") {
        return Err(Exception::terse(
            "Cannot execute because there is an existing partition assignment.  Use --additional to override \
             this and create a new partition assignment in addition to the existing one. The --additional \
             flag can also be used to change the throttle by resubmitting the current reassignment.",
        ));
    }
    let current = current_assignment(client, &targets).await?;
    let rollback = to_json(&current, &log_dirs::current(client, &current).await?);
    console.line(format_args!("Current partition replica assignment\n\n{rollback}\n"));
    console.line("Save this to use as the --reassignment-json-file option during rollback");
    if rate.or(dir_rate).is_some() {
        console.line(
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the \
             throttle is removed.",
        );
    }
    // Flush now, because the operator needs the rollback plan even if the tool is killed after its first
    // change.
    console.flush();
    if let Some(rate) = rate {
        throttles::limit_brokers(client, &running, &targets, &current, rate).await?;
        console.line(format_args!("The inter-broker throttle limit was set to {rate} B/s"));
    }
    if let Some(rate) = dir_rate {
        throttles::limit_dirs(client, &plan.dirs, rate).await?;
        console.line(format_args!("The replica-alter-dir throttle limit was set to {rate} B/s"));
    }
    let errors = requests::reassign(client, &targets, options.has(SAME_FACTOR)).await;
    if !errors.is_empty() {
        return Err(Exception::terse(format!("Error reassigning partition(s):\n{}", errors.join("\n"))));
    }
    let s = plural(targets.len());
    let all = commas(targets.keys());
    console.line(format_args!("Successfully started partition reassignment{s} for {all}"));
    log_dirs::start(client, plan.dirs, timeout, console).await
}

/// Returns the current replicas of the partitions in `targets`. Fails unless all brokers in `targets` are
/// live and all its partitions exist.
async fn current_assignment(client: &Client, targets: &Assignment) -> Result<Assignment> {
    let brokers = requests::brokers(client).await?;
    if let Some(id) = targets.values().flatten().filter(|id| !brokers.contains(id)).min() {
        return Err(failed(format!("Unknown broker id {id}")));
    }
    let mut current =
        requests::existing_replicas(client, targets.keys().map(|at| &*at.topic).collect()).await?;
    current.retain(|at, _| targets.contains_key(at));
    let missing: Vec<_> = targets.keys().filter(|at| !current.contains_key(at)).cloned().collect();
    if missing.is_empty() {
        return Ok(current);
    }
    let missing = java::join(java::partition_order(missing, |at| at), ", ");
    Err(requests::unknown(&format!("Unable to find partition: {missing}")))
}

/// Prints the progress of the plan. Removes the throttles once the whole cluster has no reassignment.
///
/// # Errors
/// The plan is malformed, or the cluster returns an error.
pub(super) async fn verify(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let plan = Plan::read(options)?;
    let targets = plan.assignment();
    let running = requests::running(client).await?;
    let topics_to_describe: BTreeSet<_> =
        targets.keys().filter(|at| !running.contains_key(at)).map(|at| &*at.topic).collect();
    let (current, _) = requests::replicas(client, topics_to_describe).await?;
    console.line("Status of partition reassignment:");
    for (at, target) in &targets {
        let replicas = current.get(at).map_or(&[][..], Vec::as_slice);
        if running.contains_key(at) {
            console.line(format_args!("Reassignment of partition {at} is still in progress."));
        } else if replicas == target {
            console.line(format_args!("Reassignment of partition {at} is completed."));
        } else {
            let replicas = commas(replicas);
            let target = commas(target);
            console.line(format_args!(
                "There is no active reassignment of partition {at}, but replica set is {replicas} rather \
                 than {target}."
            ));
        }
    }
    console.flush();
    let replica_dirs = ReplicaLogDirs::of(client, plan.dirs.keys()).await?;
    let lines: Vec<_> = plan.dirs.iter().map(|(replica, dir)| replica_dirs.progress(replica, dir)).collect();
    console.line(lines.join("\n"));
    let is_done = running.is_empty() && plan.dirs.keys().all(|replica| replica_dirs.is_settled(replica));
    if is_done && !options.has("preserve-throttles") {
        throttles::clear(client, &targets, console).await?;
    }
    Ok(())
}

/// Cancels the running moves of the plan, and removes the throttles.
///
/// # Errors
/// The plan is malformed, or the cluster returns an error.
pub(super) async fn cancel(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let timeout = timeout(options)?;
    let plan = Plan::read(options)?;
    let targets = plan.assignment();
    let mut running = requests::running(client).await?;
    running.retain(|at, one| targets.contains_key(at) && !(one.adding.is_empty() && one.removing.is_empty()));
    if running.is_empty() {
        console.line("None of the specified partition reassignments are active.");
    } else {
        // An empty replica list cancels a reassignment. The replication factor is not checked (`false`).
        let cancelled: Assignment = running.into_keys().map(|at| (at, Vec::new())).collect_tree();
        let errors = requests::reassign(client, &cancelled, false).await;
        if !errors.is_empty() {
            let s = plural(errors.len());
            let errors = errors.join("\n");
            return Err(Exception::terse(format!(
                "Error cancelling partition reassignment{s} for:\n{errors}"
            )));
        }
        let s = plural(cancelled.len());
        let all = commas(cancelled.keys());
        console.line(format_args!("Successfully cancelled partition reassignment{s} for: {all}"));
    }
    console.flush();
    // Moving a replica to its current log directory cancels the move that is in progress.
    let ReplicaLogDirs { current, future } = ReplicaLogDirs::of(client, plan.dirs.keys()).await?;
    let back: Dirs = current.into_iter().filter(|(replica, _)| future.contains_key(replica)).collect_tree();
    if back.is_empty() {
        // Kafka's tool prints no newline here.
        console.bytes(b"None of the specified partition moves are active.");
    }
    log_dirs::start(client, back, timeout, console).await?;
    if !options.has("preserve-throttles") {
        throttles::clear(client, &targets, console).await?;
    }
    Ok(())
}

/// Prints all running reassignments.
///
/// # Errors
/// The cluster returns an error.
pub(super) async fn list(client: &Client, console: &mut Console) -> Result<()> {
    let running = requests::running(client).await?;
    console.line(match running.is_empty() {
        true => "No partition reassignments found.",
        false => "Current partition reassignments:",
    });
    for (at, one) in running {
        let lists = [("replicas", one.replicas), ("adding", one.adding), ("removing", one.removing)];
        let lists = lists.iter().filter(|(_, ids)| !ids.is_empty());
        let lists: Vec<_> = lists.map(|(name, ids)| format!("{name}: {}.", commas(ids))).collect();
        console.line(format_args!("{at}: {}", lists.join(" ")));
    }
    Ok(())
}
