//! `ottla cluster forget`: deletes a part of Ottla's own state, which `kafka-configs` cannot reach.

use anyhow::Result;
use ottla_client::{Client, Error, To};
use ottla_config::{restored, schema_ids};
use ottla_controller_core::forget_request;
use serde_json::json;

use super::{Output, plan::ask};

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Part {
    /// The ids that the schema registry has given, so that it can give them again
    SchemaIds,
    /// The rule of a restore that groups without a position begin at the log start
    UnknownGroups,
    /// The settings of a restore, with which each further node is compared
    RestoredSettings,
}

pub(super) async fn run(client: &Client, part: Part, yes: bool, output: &mut Output) -> Result<u8> {
    let request = match part {
        Part::SchemaIds => forget_request(schema_ids::PREFIX),
        Part::UnknownGroups => forget_request(restored::EARLIEST_UNTIL.name()),
        // Kafka's controllers delete only a whole key, and the other pieces mean nothing without the first.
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
