//! `--delete`.

use super::group_ids;
use crate::{
    client::Client, console::Console, exception::Exception, group_tools::print_error, java, options::Given,
};

pub(super) async fn groups(client: &Client, given: &Given, console: &mut Console) -> Result<(), Exception> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for id in java::map_order(group_ids(client, given).await?, |id| id) {
        match client.delete_group(&id).await {
            Ok(()) => deleted.push(format!("'{id}'")),
            Err(error) => failed.push((id, error)),
        }
    }
    let deleted = deleted.join(", ");
    if failed.is_empty() {
        console.line(format_args!("Deletion of requested consumer groups ({deleted}) was successful."));
        return Ok(());
    }
    print_error(console, "Deletion of some consumer groups failed:");
    for (id, error) in failed {
        console.line(format_args!("* Group '{id}' could not be deleted due to: {}", error.full()));
    }
    if !deleted.is_empty() {
        console.line(format_args!("\nThese consumer groups were deleted successfully: {deleted}"));
    }
    Ok(())
}
