//! `ottla cluster forget`: deletes a part of Ottla's own state, which `kafka-configs` cannot reach.

use anyhow::Result;
use ottla_client::{Client, Destination, Error};
use ottla_codec::messages::IncrementalAlterConfigsRequest;
use ottla_config::{restored, schema_ids};
use ottla_controller_core::delete_state_request;
use serde_json::json;

use super::Output;
use crate::commands::prompt::ask;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum StateKind {
    /// The record of ids that the schema registry has assigned, so that they can be reused
    SchemaIds,
    /// The rule after a restore that groups without committed offsets start at the log start offset
    UnknownGroups,
    /// The settings recorded by a restore, against which each additional node is checked
    RestoredSettings,
}

pub(super) async fn run(client: &Client, kind: StateKind, yes: bool, output: &mut Output) -> Result<u8> {
    let request = match kind {
        StateKind::SchemaIds => delete_state_request(schema_ids::PREFIX),
        StateKind::UnknownGroups => delete_state_request(restored::EARLIEST_UNTIL.name()),
        // Kafka's controllers can only delete an exact key, not a prefix. Deleting the first chunk is enough,
        // because the others are meaningless without it.
        StateKind::RestoredSettings => delete_state_request(restored::GUARDS.at(0).name()),
    };
    ask("This cannot be undone. Continue?", yes)?;
    send(client, &request).await?;
    output.finish("Done.", json!({ "applied": true }))
}

/// Sends a change of Ottla's own state to the controller.
pub(super) async fn send(client: &Client, request: &IncrementalAlterConfigsRequest) -> Result<()> {
    let response = client.send("incrementalAlterConfigs", Destination::Controller, request.clone()).await?;
    Ok(response
        .responses
        .iter()
        .try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))?)
}
