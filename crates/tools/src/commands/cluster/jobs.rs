//! `ottla cluster balance`, `drain` and `set-replication-factor`. Each computes a plan from a snapshot of the
//! cluster, shows it, asks for confirmation, and then carries out its moves.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use ottla_balancer_core::{FactorChange, Goals, MoveLimits, Plan, plan};
use ottla_balancer_manager::{BalancerSnapshot, ClusterWatcher, PlanRun, RunOutcome, check_plan, is_reached};
use ottla_client::{Client, Node, Topic};
use ottla_types::{ErrorCode, NodeId, SystemClock};
use serde_json::json;
use tokio::time::sleep;

use super::{
    INTERRUPTED, Output,
    args::Options,
    count, few,
    plan::{confirm, print, to_json},
    progress::ProgressReporter,
    signals::Signals,
    status::NO_CONTROLLER,
    unknown_broker_error,
};

/// Time between the two cluster snapshots from which traffic is measured.
const SAMPLE: Duration = Duration::from_secs(1);
/// Maximum number of snapshots to take while waiting for the controller to fence a dead broker.
const MAX_FENCING_SNAPSHOTS: usize = 30;
/// Interval at which a broker is polled while waiting for it to stop.
const POLL: Duration = Duration::from_millis(250);

/// Spreads replicas and leaders evenly. Returns the exit code.
pub(super) async fn balance(client: &Client, options: &Options, output: &mut Output) -> Result<u8> {
    let mut goals = Goals { disk_limit_percent: options.disk_limit, ..Goals::default() };
    let clock = SystemClock::new();
    let mut watcher = ClusterWatcher::new(client, &clock);
    let (snapshot, plan) = prepare(&mut watcher, &mut goals, output).await?;
    print(&plan, options, output);
    if options.dry_run {
        return finish(false, &plan, output);
    }
    // An earlier run may have left moves and throttles.
    if !plan.moves.is_empty() || snapshot.cluster.has_own_throttle() {
        let question =
            if plan.moves.is_empty() { "Finish the moves of an earlier run?" } else { "Move them?" };
        confirm(question, &plan, options)?;
        let mut signals = Signals::catch()?;
        let reporter = ProgressReporter::new(&mut signals, &output.command_prefix);
        match carry_out(watcher, goals, &plan, options, reporter).await? {
            RunOutcome::Interrupted => return interrupted(&plan, output),
            RunOutcome::Done(moves) => output.line_now(format_args!("Finished {}.", count(moves, "move"))),
        }
    }
    finish(true, &plan, output)
}

/// Cordons the brokers `ids` and moves their replicas away. With `unregister`, it then waits until each has
/// stopped, and unregisters it. Returns the exit code.
pub(super) async fn drain(
    client: &Client,
    ids: &[NodeId],
    unregister: bool,
    options: &Options,
    output: &mut Output,
) -> Result<u8> {
    let leaving = ids.iter().copied().collect();
    let mut goals =
        Goals { disk_limit_percent: options.disk_limit, leaving, only_leaving: true, ..Goals::default() };
    let clock = SystemClock::new();
    let mut watcher = ClusterWatcher::new(client, &clock);
    let (snapshot, plan) = prepare(&mut watcher, &mut goals, output).await?;
    print(&plan, options, output);
    if options.dry_run {
        return finish(false, &plan, output);
    }
    confirm(&format!("Cordon and drain broker {}?", few(&goals.leaving)), &plan, options)?;
    let mut signals = Signals::catch()?;
    let reporter = ProgressReporter::new(&mut signals, &output.command_prefix);
    let outcome = carry_out(watcher, goals.clone(), &plan, options, reporter).await;
    if !outcome.as_ref().is_ok_and(|outcome| *outcome != RunOutcome::Interrupted) {
        if goals.leaving.iter().any(|id| snapshot.cluster.is_running(*id)) {
            output.line_now(
                "The broker stays cordoned. To use it again, delete cordoned.log.dirs with kafka-configs.",
            );
        }
        outcome?;
        return interrupted(&plan, output);
    }
    let voters =
        ottla_balancer_manager::quorum(client).await?.map(|quorum| quorum.voters).unwrap_or_default();
    for id in &goals.leaving {
        let advice = match voters.iter().any(|voter| voter.id == *id) {
            true => {
                format!(
                    "It is a quorum voter, so check before you stop it: {} can-stop {id}",
                    output.command_prefix
                )
            }
            false => "It may be stopped now.".to_owned(),
        };
        output.line_now(format_args!("Broker {id} has no replicas. {advice}"));
    }
    let removed = if unregister { Vec::from_iter(&goals.leaving) } else { Vec::new() };
    for id in removed {
        if !unregister_when_stopped(client, *id, &mut signals, output).await? {
            return interrupted(&plan, output);
        }
    }
    finish(true, &plan, output)
}

/// Changes the replication factor of `topic` to `replicas`. Returns the exit code.
pub(super) async fn set_factor(
    client: &Client,
    topic: &str,
    replicas: usize,
    options: &Options,
    output: &mut Output,
) -> Result<u8> {
    let factor = Some(FactorChange { topic: topic.into(), replicas });
    let mut goals = Goals { disk_limit_percent: options.disk_limit, factor, ..Goals::default() };
    let clock = SystemClock::new();
    let mut watcher = ClusterWatcher::new(client, &clock);
    let (BalancerSnapshot { cluster, .. }, plan) = prepare(&mut watcher, &mut goals, output).await?;
    print(&plan, options, output);
    if replicas == 1 {
        output.line_now("Warning: With one replica, the loss of a disk destroys records.");
    } else if cluster.partition(topic, 0).is_some_and(|(topic, _)| topic.min_in_sync == replicas) {
        output.line_now(format_args!(
            "Warning: min.insync.replicas is {replicas}, too. Writes with acks=all fail while one replica is down."
        ));
    }
    if options.dry_run {
        return finish(false, &plan, output);
    }
    // An earlier run may have left its throttle behind. If other topics are moving, the throttle is still in
    // use.
    let has_unused_throttle =
        cluster.has_own_throttle() && !cluster.partitions().any(|(_, it)| it.is_moving());
    if !is_reached(&cluster, &goals) || has_unused_throttle {
        confirm(&format!("Change the replication factor of {topic} to {replicas}?"), &plan, options)?;
        let mut signals = Signals::catch()?;
        let reporter = ProgressReporter::new(&mut signals, &output.command_prefix);
        if carry_out(watcher, goals, &plan, options, reporter).await? == RunOutcome::Interrupted {
            return interrupted(&plan, output);
        }
    }
    output.line_now(format_args!("Each partition of {topic} has {}.", count(replicas, "replica")));
    finish(true, &plan, output)
}

/// Takes a cluster snapshot and computes the plan. Fails for an unknown broker or topic, and for a plan that
/// cannot run.
async fn prepare(
    watcher: &mut ClusterWatcher<'_>,
    goals: &mut Goals,
    output: &mut Output,
) -> Result<(BalancerSnapshot, Plan)> {
    let mut snapshot = watcher.snapshot().await.map_err(|error| match error.retriable_if_temporary() {
        error if error.is_retriable() => anyhow!("{NO_CONTROLLER} The last error: {error}"),
        error => error.into(),
    })?;
    if let Some(id) = goals.leaving.iter().find(|id| snapshot.cluster.broker(**id).is_none()) {
        return Err(unknown_broker_error(&snapshot, *id));
    }
    if let Some(FactorChange { topic, .. }) = &goals.factor
        && snapshot.cluster.partition(topic, 0).is_none()
    {
        bail!("the cluster has no topic {topic}. List its topics with: ottla kafka-topics --list");
    }
    for round in 1.. {
        sleep(SAMPLE).await;
        snapshot = watcher.snapshot().await?;
        // A dead broker still leads its partitions until the controller fences it.
        let Some(Node { id, address: (host, port), .. }) = snapshot.unresponsive_brokers().next() else {
            break;
        };
        match round {
            1 => output.line_now(format_args!("Broker {id} does not respond. Waiting until it is fenced.")),
            MAX_FENCING_SNAPSHOTS => {
                bail!("broker {id} is running, but unreachable at {host}:{port}. Check advertised.listeners")
            }
            _ => {}
        }
    }
    // The operator reviews the plan, so an offline log directory counts as lost without waiting for a
    // timeout.
    goals.failed_dirs = snapshot.cluster.brokers_with_offline_dirs();
    let plan = plan(&snapshot.cluster, goals);
    check_plan(&snapshot.cluster, &plan, goals)?;
    Ok((snapshot, plan))
}

async fn carry_out(
    watcher: ClusterWatcher<'_>,
    goals: Goals,
    plan: &Plan,
    options: &Options,
    mut reporter: ProgressReporter<'_>,
) -> Result<RunOutcome> {
    // The run may compute further plans, which must not reduce rack diversity either, unless the user has
    // allowed it.
    let goals = Goals { keeps_racks: !options.allow_fewer_racks, ..goals };
    let limits =
        MoveLimits { throttle: options.throttle.0, moves_per_broker: options.moves_per_broker.into() };
    Ok(PlanRun::new(watcher, goals, limits, &mut reporter).carry_out(plan).await?)
}

/// Waits until a broker has stopped, and unregisters it. False if a signal ends the wait.
async fn unregister_when_stopped(
    client: &Client,
    id: NodeId,
    signals: &mut Signals,
    output: &mut Output,
) -> Result<bool> {
    let mut is_first = true;
    loop {
        match client.cluster_with_fenced().await {
            Ok(cluster) if cluster.nodes.iter().all(|node| node.id != id || node.fenced) => break,
            Err(error) if !error.is_retriable() => return Err(error.into()),
            _ if signals.has_arrived() => return Ok(false),
            _ if std::mem::take(&mut is_first) => {
                output.line_now(format_args!("Waiting until broker {id} has stopped."))
            }
            _ => signals.sleep(POLL).await,
        }
    }
    // Below `metadata.version` 4.3, controllers ignore the cordon, so the broker may have been assigned new
    // replicas.
    let has_replica = |topic: &Topic| topic.partitions.iter().any(|one| one.replicas.contains(&id));
    if let Some(topic) = client.topics().await?.into_iter().find(has_replica) {
        bail!("broker {id} was assigned a new replica of {}. Start it, and drain it again", topic.name);
    }
    match client.unregister_broker(id).await {
        Err(error) if error.code() == ErrorCode::BROKER_ID_NOT_REGISTERED => {}
        done => done.with_context(|| format!("cannot unregister broker {id}"))?,
    }
    output.line_now(format_args!("Broker {id} is unregistered."));
    Ok(true)
}

fn finish(is_applied: bool, plan: &Plan, output: &mut Output) -> Result<u8> {
    output.print_json(|| json!({ "applied": is_applied, "interrupted": false, "plan": to_json(plan) }));
    Ok(0)
}

fn interrupted(plan: &Plan, output: &mut Output) -> Result<u8> {
    output.line_now("Interrupted. Finished moves are kept. Run the same command to continue.");
    output.print_json(|| json!({ "applied": false, "interrupted": true, "plan": to_json(plan) }));
    Ok(INTERRUPTED)
}
