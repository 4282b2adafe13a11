//! LeaveGroup (13), versions 0–5.
//!
//! Versions: 3 removes several members at once, and identifies static ones by their instance id (KIP-345);
//! older versions remove one member, and return its error as the top-level error; 5 adds a reason, which is
//! ignored.

use ottla_codec::messages::leave_group_response::MemberResponse;
use ottla_coordinator_manager::groups::{LeaveGroup as Leave, LeaveResult, LeavingMember, LeftMember};

use crate::{coordinators::groups::ask, prelude::*, text::wire_option};

pub(crate) struct LeaveGroup {
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for LeaveGroup {
    type Request = LeaveGroupRequest;
    type Response = LeaveGroupResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Read, Resource::group(&request.group_id), |code| {
            response(ctx.api_version, Err(code))
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let members = if has_member_list(version) {
            let members = request.members.iter();
            let leaving = members.map(|member| LeavingMember {
                member_id: shared(&member.member_id),
                group_instance_id: member.group_instance_id.as_ref().map(shared),
            });
            leaving.collect()
        } else {
            vec![LeavingMember { member_id: shared(&request.member_id), group_instance_id: None }]
        };
        let leave = Leave { group_id: shared(&request.group_id), members };
        ask(&self.coordinators, &request.group_id, leave).map(move |outcome| response(version, outcome))
    }
}

fn has_member_list(version: i16) -> bool {
    version >= 3
}

fn response(version: i16, outcome: Outcome<LeaveResult>) -> LeaveGroupResponse {
    let leave = outcome.unwrap_or_else(|error| LeaveResult { error, members: Vec::new() });
    if !has_member_list(version) {
        let member_error = leave.members.first().map_or(leave.error, |member| member.error);
        return LeaveGroupResponse::default().with_error_code(member_error.0);
    }
    let member = |member: &LeftMember| {
        MemberResponse::default()
            .with_member_id(wire(&member.member_id))
            .with_group_instance_id(wire_option(member.group_instance_id.as_ref()))
            .with_error_code(member.error.0)
    };
    LeaveGroupResponse::default()
        .with_error_code(leave.error.0)
        .with_members(leave.members.iter().map(member).collect())
}

#[cfg(test)]
mod tests {
    use ottla_types::ErrorCode;

    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 to a member that leaves an unknown group.
    const UNKNOWN_MEMBER: [(i16, &str); 6] = [
        (0, "0019"),
        (1, "000000000019"),
        (2, "000000000019"),
        (3, "0000000000000000000100016dffff0019"),
        (4, "00000000000002026d0000190000"),
        (5, "00000000000002026d0000190000"),
    ];

    #[test]
    fn refuses_as_kafka_does_in_every_version() {
        for (version, body) in UNKNOWN_MEMBER {
            let error = ErrorCode::UNKNOWN_MEMBER_ID;
            let members = vec![LeftMember { member_id: "m".into(), group_instance_id: None, error }];
            let answer = LeaveResult { error: ErrorCode::NONE, members };
            recorded::check(13, version, &response(version, Ok(answer)), body);
        }
    }
}
