//! `ottla cluster forget`: deletes a part of Ottla's own state, which `kafka-configs` cannot reach.

use anyhow::Result;
use ottla_client::{Client, Error, To};
use ottla_config::{restored, schema_ids};
use ottla_controller_core::forget_request;
use serde_json::json;

use super::{Output, plan::ask};

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Part {
    /// The record of ids that the schema registry has assigned, so that they can be reused
    SchemaIds,
    /// The rule after a restore that groups without committed offsets start at the log start offset
    UnknownGroups,
    /// The settings recorded by a restore, against which each additional node is checked
    RestoredSettings,
}

pub(super) async fn run(client: &Client, part: Part, yes: bool, output: &mut Output) -> Result<u8> {
    let request = match part {
        Part::SchemaIds => forget_request(schema_ids::PREFIX),
        Part::UnknownGroups => forget_request(restored::EARLIEST_UNTIL.name()),
        // Kafka's controllers can only delete an exact key, not a prefix. Deleting the first chunk is enough,
        // because the others are meaningless without it.
        Part::RestoredSettings => forget_request(restored::GUARDS.at(0).name()),
    };
    ask("This cannot be undone. Continue?", yes)?;
    let sent = client.call(
        "incrementalAlterConfigs",
        To::Controller,
        |_| request.clone(),
        |_, answer| {
            answer
                .responses
                .iter()
                .try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
        },
    );
    sent.await?;
    output.line("Done.");
    output.object(|| json!({ "result": "done" }));
    Ok(0)
}
