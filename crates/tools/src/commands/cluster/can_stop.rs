//! `ottla cluster can-stop`: checks whether it is safe to restart a node now. It is not safe if a partition
//! would go offline or fall below `min.insync.replicas`, or if the controller quorum would lose its majority.

use anyhow::Result;
use ottla_balancer_core::Quorum;
use ottla_balancer_manager::BalancerSnapshot;
use ottla_client::{Client, Node};
use ottla_types::{NodeId, TopicPartition};
use serde_json::json;

use super::{
    Output, UNHEALTHY, count, few, snapshot_with_quorum, status::NO_CONTROLLER, unknown_broker_error,
};

pub(super) async fn run(client: &Client, id: NodeId, output: &mut Output) -> Result<u8> {
    let (snapshot, quorum) = snapshot_with_quorum(client).await?;
    // A dedicated controller is not among the brokers. Without a quorum, any id may be that of a voter.
    let may_vote = quorum.as_ref().is_none_or(|quorum| quorum.voters.iter().any(|voter| voter.id == id));
    if snapshot.cluster.broker(id).is_none() && !may_vote {
        return Err(unknown_broker_error(&snapshot, id));
    }
    let reasons = reasons(&snapshot, quorum.as_ref(), id, &output.command_prefix);
    output.print_json(|| json!({ "id": id, "safe": reasons.is_empty(), "reasons": reasons }));
    if reasons.is_empty() {
        output.line(format_args!("Node {id} can stop now."));
        return Ok(0);
    }
    output.line(format_args!("Node {id} cannot stop safely:"));
    reasons.iter().for_each(|reason| output.line(format_args!("  - {reason}")));
    Ok(UNHEALTHY)
}

/// Returns the reasons why a node must not stop.
fn reasons(
    snapshot: &BalancerSnapshot,
    quorum: Option<&Quorum>,
    id: NodeId,
    command_prefix: &str,
) -> Vec<String> {
    let affected = snapshot.cluster.depending_on(id);
    let effects =
        [(&affected.offline, "go offline"), (&affected.below_minimum, "fall below min.insync.replicas")];
    let effects = effects.into_iter().filter(|(names, _)| !names.is_empty()).map(|(names, effect)| {
        format!("{} would {effect}: {}.", count(names.len(), "partition"), few(names))
    });
    let mut reasons: Vec<String> = effects.collect();
    let has_no_spare = |name: &&TopicPartition| {
        let found = snapshot.cluster.partition(&name.topic, name.partition);
        found.is_some_and(|(topic, partition)| partition.target().count() <= topic.min_in_sync)
    };
    let without_spare: Vec<_> =
        affected.offline.iter().chain(&affected.below_minimum).filter(has_no_spare).collect();
    if !without_spare.is_empty() {
        reasons.push(format!(
            "Waiting does not help {}: there is no spare replica. Add replicas, or run: {command_prefix} drain {id}",
            few(without_spare)
        ));
    }
    if let Some(Node { address: (host, port), .. }) =
        snapshot.unresponsive_brokers().find(|node| node.id == id)
    {
        reasons.push(format!("The broker may still serve clients, but does not answer at {host}:{port}."));
    }
    match quorum {
        None => reasons.push(NO_CONTROLLER.to_owned()),
        Some(quorum) if quorum.survives_without(id) => {}
        Some(quorum) => {
            let current = few(quorum.voters.iter().filter(|voter| voter.current).map(|voter| voter.id));
            let voters = count(quorum.voters.len(), "voter");
            reasons.push(format!("The quorum of {voters} would lose its majority. Up to date: {current}."));
        }
    }
    reasons
}
