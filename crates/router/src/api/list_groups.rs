//! ListGroups (16), versions 0–5.
//!
//! Lists the groups that this broker coordinates. While some coordinator shards are loading, the response has
//! an error, but still lists the groups of the other shards.
//!
//! Versions: 4 adds states, also as a filter (KIP-518); 5 adds types (KIP-848).

use futures::FutureExt;
use ottla_codec::messages::list_groups_response::ListedGroup;
use ottla_coordinator_manager::{
    GroupListing,
    groups::{ListGroups as Filter, ListedGroup as Listed},
};

use crate::prelude::*;

pub(crate) struct ListGroups {
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for ListGroups {
    type Request = ListGroupsRequest;
    type Response = ListGroupsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=5;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        // Brokers may list all share groups, because partition leaders have to find those that have no
        // consumers.
        let is_broker_listing_share_groups =
            matches!(&request.types_filter[..], [only] if only.as_str() == "share") && ctx.is_broker();
        if is_broker_listing_share_groups || ctx.would_allow(Operation::Describe, Resource::CLUSTER) {
            return Authorization::Pass;
        }
        let ctx = ctx.clone();
        Authorization::then(move |response: &mut ListGroupsResponse| {
            response
                .groups
                .retain(|group| ctx.would_allow(Operation::Describe, Resource::group(&group.group_id)));
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let states = request.states_filter.iter().map(|name| name.as_str());
        let filter = Filter::new(states, request.types_filter.iter().map(|name| name.as_str()));
        Reply::later(self.coordinators.list(filter).map(response))
    }
}

fn response(listing: GroupListing) -> ListGroupsResponse {
    let group = |group: &Listed| {
        ListedGroup::default()
            .with_group_id(GroupId(wire(&group.group_id)))
            .with_protocol_type(wire(&group.protocol_type))
            .with_group_state(wire(group.state))
            .with_group_type(wire(group.group_type.name()))
    };
    ListGroupsResponse::default()
        .with_error_code(listing.error.0)
        .with_groups(listing.groups.iter().map(group).collect())
}
