//! DescribeGroups (15), versions 0–6.
//!
//! Versions: 3 adds authorized operations (KIP-430); 4 adds instance ids; 6 returns an error for a group that
//! does not exist or is not a classic group (KIP-1043). Older versions describe it as a dead group.

use ottla_codec::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use ottla_coordinator_manager::groups::{DescribeGroup, DescribedGroup as Group, DescribedMember as Member};

use crate::{
    access::OMITTED, coordinators::groups::ask_all, prelude::*, repeats::distinct, text::wire_option,
};

pub(crate) struct DescribeGroups {
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for DescribeGroups {
    type Request = DescribeGroupsRequest;
    type Response = DescribeGroupsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=6;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let denied = ctx.take_denied(Operation::Describe, &mut request.groups, |id| Resource::group(id));
        Authorization::without(denied, |response: &mut DescribeGroupsResponse, denied| {
            let refused = |id| {
                DescribedGroup::default()
                    .with_group_id(id)
                    .with_error_code(ErrorCode::GROUP_AUTHORIZATION_FAILED.0)
            };
            response.groups.splice(0..0, denied.into_iter().map(refused));
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let ctx = ctx.clone();
        let with_operations = request.include_authorized_operations;
        // Describe each group once, so that a small request cannot cause a huge response.
        let groups = distinct(&request.groups);
        let requests = groups.iter().map(|id| shared(id)).map(|id| (id.clone(), DescribeGroup(id)));
        ask_all(&self.coordinators, requests).map(move |outcomes| {
            let groups = groups.iter().zip(outcomes);
            let operations = |id: &GroupId| match with_operations {
                true => ctx.authorized_operations(Resource::group(id)),
                false => OMITTED,
            };
            let groups = groups.map(|(id, outcome)| describe(version, id, outcome, operations(id)));
            DescribeGroupsResponse::default().with_groups(groups.collect())
        })
    }
}

/// True if this version reports an unknown group as GROUP_ID_NOT_FOUND.
fn has_group_id_not_found(version: i16) -> bool {
    version >= 6
}

fn describe(
    version: i16,
    id: &GroupId,
    outcome: Outcome<Result<Group, ApiError>>,
    operations: i32,
) -> DescribedGroup {
    let described = DescribedGroup::default().with_group_id(id.clone());
    match outcome {
        Err(error) => described.with_error_code(error.0),
        Ok(Ok(group)) => fill_group(described, &group).with_authorized_operations(operations),
        Ok(Err(error)) if has_group_id_not_found(version) => described
            .with_group_state(wire(DEAD))
            .with_error_code(error.code.0)
            .with_error_message(message(&error)),
        Ok(Err(_)) => described.with_group_state(wire(DEAD)).with_authorized_operations(operations),
    }
}

/// The state of a group that does not exist, or has another type.
const DEAD: &str = "Dead";

fn fill_group(described: DescribedGroup, group: &Group) -> DescribedGroup {
    let member = |member: &Member| {
        DescribedGroupMember::default()
            .with_member_id(wire(&member.member_id))
            .with_group_instance_id(wire_option(member.group_instance_id.as_ref()))
            .with_client_id(wire(&member.client_id))
            .with_client_host(wire(&member.client_host))
            .with_member_metadata(member.metadata.clone())
            .with_member_assignment(member.assignment.clone())
    };
    described
        .with_group_state(wire(group.state.name()))
        .with_protocol_type(wire(&group.protocol_type))
        .with_protocol_data(wire(&group.protocol))
        .with_members(group.members.iter().map(member).collect())
}

#[cfg(test)]
mod tests {
    use ottla_codec::StrBytes;

    use super::*;
    use crate::{testing, testing::recorded};

    /// Responses of Kafka 4.4 for two groups that do not exist. One has an empty name.
    const UNKNOWN_GROUPS: [(i16, &str); 7] = [
        (0, "00000002000000000004446561640000000000000000000000076e6f67726f75700004446561640000000000000000"),
        (
            1,
            "0000000000000002000000000004446561640000000000000000000000076e6f67726f75700004446561640000000000000000",
        ),
        (
            2,
            "0000000000000002000000000004446561640000000000000000000000076e6f67726f75700004446561640000000000000000",
        ),
        (
            3,
            "000000000000000200000000000444656164000000000000000000000d48000000076e6f67726f7570000444656164000000000000000000000d48",
        ),
        (
            4,
            "000000000000000200000000000444656164000000000000000000000d48000000076e6f67726f7570000444656164000000000000000000000d48",
        ),
        (5, "0000000003000001054465616401010100000d48000000086e6f67726f7570054465616401010100000d480000"),
        (
            6,
            "000000000300451247726f757020206e6f7420666f756e642e010544656164010101800000000000451947726f7570206e6f67726f7570206e6f7420666f756e642e086e6f67726f75700544656164010101800000000000",
        ),
    ];

    #[test]
    fn describes_unknown_groups_as_kafka_does() {
        for (version, body) in UNKNOWN_GROUPS {
            let all = testing::context(15, version).authorized_operations(Resource::group("g"));
            let operations = if version >= 3 { all } else { OMITTED };
            let unknown = |id: &'static str| {
                let error = ApiError::new(ErrorCode::GROUP_ID_NOT_FOUND, format!("Group {id} not found."));
                describe(version, &GroupId(StrBytes::from_static_str(id)), Ok(Err(error)), operations)
            };
            // Kafka answers in no particular order.
            let groups = vec![unknown(""), unknown("nogroup")];
            recorded::check(15, version, &DescribeGroupsResponse::default().with_groups(groups), body);
        }
    }
}
