//! `--delete`.

use super::group_ids;
use crate::{
    client::Client, console::Console, exception::Result, group_tools::show_deleted, java,
    options::ParsedOptions,
};

pub(super) async fn groups(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let mut outcomes = Vec::new();
    for id in java::map_order(group_ids(client, options).await?, |id| id) {
        let outcome = client.delete_group(&id).await.map_err(Into::into);
        outcomes.push((id, outcome));
    }
    show_deleted("consumer", &outcomes, console);
    Ok(())
}
