//! DescribeGroups and ListGroups.

use std::collections::HashSet;

use bytes::Bytes;

use crate::{
    DescribedGroup, DescribedMember, ListGroups, ListedGroup, Member, State, classic::ClassicGroup,
    group::Group,
};

impl ClassicGroup {
    /// Describes the group. Subscriptions are only shown for a stable group, as in Kafka. Assignments are
    /// also shown during a rebalance.
    pub(crate) fn describe(&self) -> DescribedGroup {
        let stable = self.state == State::Stable;
        let member = |member: &Member| DescribedMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: if stable { self.subscription(member) } else { Bytes::new() },
            assignment: member.assignment.clone(),
        };
        DescribedGroup {
            group_id: self.id.clone(),
            state: self.state,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: self.protocol.clone().filter(|_| stable).unwrap_or_default(),
            members: self.members.values().map(member).collect(),
        }
    }
}

/// Returns the groups that pass the filters, sorted by id.
pub(crate) fn list<'a>(groups: impl Iterator<Item = &'a Group>, filter: &ListGroups) -> Vec<ListedGroup> {
    let matches = |wanted: &HashSet<String>, name: &str| {
        wanted.is_empty() || wanted.contains(&name.to_ascii_lowercase())
    };
    let mut listed: Vec<ListedGroup> = groups
        .filter(|group| matches(&filter.types, group.members.group_type().name()))
        .map(|group| group.members.listed(&group.id))
        .filter(|group| matches(&filter.states, group.state))
        .collect();
    listed.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    listed
}
