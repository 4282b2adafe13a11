//! `--reset-offsets`: resets the offsets of each selected group that has no members. The new offsets are
//! computed by [`Reset`].

use ottla_client::Client;
use ottla_types::TopicPartition;

use super::group_ids;
use crate::{
    Console, Exception, Exit, ParsedOptions,
    group_tools::reset::{Offsets, Reset, WIDTHS, check_partitions, is_inactive, selected_partitions, show},
    java,
};

pub(super) async fn reset(
    client: &Client,
    options: &ParsedOptions,
    console: &mut Console,
) -> Result<(), Exit> {
    let mut resets = Vec::new();
    for id in java::map_order(group_ids(client, options).await?, |id| id) {
        let state = client.consumer_group(&id).await.map(|group| group.state).map_err(Exception::from);
        let offsets = if is_inactive(&id, state, console)? {
            let partitions = scope(client, options, &id).await?;
            check_partitions(client, &partitions).await?;
            Reset { client, options, id: &id, partitions: &partitions, console }.run().await?
        } else {
            Offsets::new()
        };
        resets.push((id, offsets));
    }
    show(&resets, options, WIDTHS, console);
    Ok(())
}

/// Returns the partitions that `--all-topics` and `--topic` select.
async fn scope(client: &Client, options: &ParsedOptions, id: &str) -> Result<Vec<TopicPartition>, Exit> {
    if !options.has("all-topics") {
        return selected_partitions(client, options, "topic").await;
    }
    let committed = client.committed(id).await.map_err(Exception::unchecked)?;
    Ok(committed.into_keys().collect())
}
