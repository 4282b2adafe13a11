//! `ottla cluster skip-schema-ids`: makes the schema registry skip ids, as a restore does.

use anyhow::Result;
use ottla_client::Client;
use ottla_config::schema_ids;
use ottla_controller_core::state_request;
use serde_json::json;

use super::{Output, forget};
use crate::{commands::prompt::ask, random::random};

pub(super) async fn run(client: &Client, yes: bool, output: &mut Output) -> Result<u8> {
    let size = schema_ids::skip_size(random()() as u32);
    ask(&format!("Existing schemas keep their ids, and new ones skip {size}. Continue?"), yes)?;
    forget::send(client, &state_request(&[schema_ids::skip(size)])).await?;
    let text = format!("New schemas skip {size} ids in each context.");
    output.finish(text, json!({ "applied": true, "skipped_count": size }))
}
