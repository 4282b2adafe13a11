//! Collects the members and offsets of a group, in a form common to all four group types.

use ottla_client::Client;
use ottla_diagnosis::{GroupDiagnosis, GroupIndex};
use ottla_gatherer::group::{GroupProgress, Member, Position};
use ottla_report::{GroupLag, Report};

use crate::{
    cluster::BrokerResponses,
    request::{PageError, Result},
};

/// Everything that the pages show about one group.
pub(crate) struct GroupDetails {
    pub listed: GroupLag,
    pub diagnosis: GroupDiagnosis,
    pub reports: BrokerResponses<Report>,
    pub members: Vec<Member>,
    /// The group's positions, with unknown and large lags first.
    pub positions: Vec<Position>,
}

impl GroupDetails {
    /// Collects a group. `sections` selects further sections of the reports.
    pub(crate) async fn gather(client: &Client, id: &str, sections: i32) -> Result<Self> {
        let (nodes, snapshot) =
            ottla_gatherer::gather(client, ottla_gatherer::GROUPS | sections, Some(id)).await?;
        let groups = GroupIndex::of(&snapshot);
        let Some(listed) = groups.listed().next() else {
            // This request fails with the right error if the user may not see the group, or if its
            // coordinator is down.
            client.committed(id).await?;
            let mut running = nodes.iter().filter(|node| !node.fenced);
            if running.any(|node| snapshot.reports.get(&node.id).is_none_or(|report| report.lacks_groups)) {
                return Err(PageError::busy(
                    "A coordinator does not answer. Try again, or look at the overview.",
                ));
            }
            return Err(PageError::missing(format!(
                "The group {id} does not exist. Check its name in the list of groups."
            )));
        };
        let GroupProgress { members, positions, .. } = GroupProgress::of(client, &groups, listed).await?;
        Ok(Self {
            members,
            diagnosis: groups.diagnose(listed),
            listed: listed.clone(),
            reports: BrokerResponses { nodes, by_node: snapshot.reports },
            positions,
        })
    }

    pub(crate) fn is_share_group(&self) -> bool {
        self.listed.is_share_group()
    }
}
