//! `ottla cluster`: shows, balances and drains a running cluster (docs/balancing.md).

mod args;
mod can_stop;
mod forget;
mod jobs;
mod plan;
mod progress;
mod resend;
mod skip_schema_ids;
mod status;

use anyhow::{Result, anyhow};
use ottla_balancer_core::Quorum;
use ottla_balancer_manager::BalancerSnapshot;
use ottla_client::{Client, Error};
use ottla_types::NodeId;

use super::{
    Connection, FAILED, INTERRUPTED, Output, UNHEALTHY, count, few, findings, output::size, signals,
};
pub(super) use args::Command;
pub(super) use status::status_as_json;

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla cluster status
  ottla cluster balance --dry-run
  ottla cluster drain 3 --unregister

Exit codes: 0 done, 1 error or refusal, 2 wrong usage, 3 unhealthy or not safe, 130 interrupted.";

/// Runs the subcommand, and returns the exit code.
pub(super) async fn run(command: &Command, connection: &Connection, output: &mut Output) -> Result<u8> {
    let client = &connection.connect().await?;
    match command {
        Command::Status { brokers_only } => status::run(client, *brokers_only, output).await,
        Command::CanStop { id } => can_stop::run(client, *id, output).await,
        Command::Balance(options) => jobs::balance(client, options, output).await,
        Command::Drain { ids, unregister, options } => {
            jobs::drain(client, ids, *unregister, options, output).await
        }
        Command::SetReplicationFactor { topic, factor, options } => {
            jobs::set_factor(client, topic, (*factor).into(), options, output).await
        }
        Command::ResendDeadLetters(what) => resend::run(client, what, output).await,
        Command::SkipSchemaIds { yes } => skip_schema_ids::run(client, *yes, output).await,
        Command::Forget { part, yes } => forget::run(client, *part, *yes, output).await,
    }
}

/// Takes a snapshot of a cluster that may have no active controller, in which case the quorum is `None`.
async fn snapshot_with_quorum(client: &Client) -> Result<(BalancerSnapshot, Option<Quorum>)> {
    if let Some(quorum) = ottla_balancer_manager::quorum(client).await? {
        // A controller that has just lost its majority still describes the quorum.
        match BalancerSnapshot::take(client).await.map_err(Error::retriable_if_temporary) {
            Err(error) if error.is_retriable() => {}
            snapshot => return Ok((snapshot?, Some(quorum))),
        }
    }
    Ok((BalancerSnapshot::without_controller(client).await?, None))
}

/// Returns the error for an id that no node has.
fn unknown_broker_error(snapshot: &BalancerSnapshot, id: NodeId) -> anyhow::Error {
    let broker_ids = few(snapshot.cluster.brokers.iter().map(|broker| broker.id));
    anyhow!("the cluster has no broker {id}. Its brokers are {broker_ids}")
}
