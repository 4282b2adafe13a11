//! Lists share groups and Streams groups.

use ottla_client::{Client, GroupListing};

use super::{canonical_name, parse_filter_list};
use crate::{
    Console, Exception, ParsedOptions, Result, java,
    table::{Table, Width},
};

/// A type of group that has its own tool.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupType {
    /// Name of the type in ListGroups.
    pub name: &'static str,
    /// All states of such groups.
    pub states: &'static [&'static str],
}

impl GroupType {
    /// Prints the groups for `--list`.
    pub(crate) async fn list(
        self,
        client: &Client,
        options: &ParsedOptions,
        console: &mut Console,
    ) -> Result<()> {
        if !options.has("state") {
            self.all(client).await?.iter().for_each(|group| console.line(&group.id));
            return Ok(());
        }
        let states = parse_filter_list(options.value("state")?, "state", self.states)?;
        let mut table = Table::new(self.in_states(client, &states).await?);
        table.column("GROUP", Width::AtLeast(15), |group| group.id.clone());
        table.column("STATE", Width::Unpadded, |group| canonical_name(self.states, &group.state).to_owned());
        table.print(console);
        Ok(())
    }

    /// Returns all groups of this type.
    pub(crate) async fn all(self, client: &Client) -> Result<Vec<GroupListing>> {
        self.in_states(client, &[]).await.map_err(Exception::wrap_in_runtime_exception)
    }

    /// Returns the ids of the groups that `--group` and `--all-groups` select.
    pub(crate) async fn ids(self, client: &Client, options: &ParsedOptions) -> Result<Vec<String>> {
        if !options.has("all-groups") {
            return Ok(options.values("group").into_iter().map(str::to_owned).collect());
        }
        Ok(self.all(client).await?.into_iter().map(|group| group.id).collect())
    }

    /// Returns the groups that are in one of `states`, or all groups if `states` is empty.
    async fn in_states(self, client: &Client, states: &[String]) -> Result<Vec<GroupListing>> {
        let mut groups =
            client.groups(&[self.name.to_owned()], states).await.map_err(Exception::from_future)?;
        // Brokers before Kafka 3.8 cannot filter by type.
        groups.retain(|group| group.kind.eq_ignore_ascii_case(self.name));
        Ok(java::map_order(groups, |group| &group.id))
    }
}
