//! JoinGroup (11), versions 0–9.
//!
//! The response is sent when the join phase of the group completes. Other requests of the connection do not
//! wait for this response.
//!
//! Versions: 0 uses the session timeout as rebalance timeout; 4 requires a new member to join again with the
//! id it gets (KIP-394); 5 adds static members (KIP-345); 7 adds the protocol type and allows a null
//! protocol; 8 adds a reason, which is ignored; 9 adds `skip_assignment` (KIP-814).

use ottla_codec::messages::join_group_response::JoinGroupResponseMember;
use ottla_coordinator_manager::groups::{JoinGroup as Join, JoinResult, JoinedMember, Protocol};

use crate::{
    coordinators::groups::ask_as_client,
    prelude::*,
    text::{copy_bytes, wire_option},
};

pub(crate) struct JoinGroup {
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for JoinGroup {
    type Request = JoinGroupRequest;
    type Response = JoinGroupResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=9;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Read, Resource::group(&request.group_id), |code| {
            response(ctx.api_version, &Arc::from(""), Err(code))
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let member_id = shared(&request.member_id);
        let reply = ask_as_client(ctx, &self.coordinators, &request.group_id, join_command(ctx, &request));
        // The coordinator has its own copy of the data, so the request's frame can be freed.
        reply.map(move |outcome| response(version, &member_id, outcome)).holding(0)
    }
}

fn join_command(ctx: &RequestContext, request: &JoinGroupRequest) -> Join {
    let version = ctx.api_version;
    let protocol = |name: &_, metadata: &_| Protocol { name: shared(name), metadata: copy_bytes(metadata) };
    Join {
        group_id: shared(&request.group_id),
        member_id: shared(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(shared),
        client_id: ctx.client_id().into(),
        client_host: ctx.client_host().into(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if has_rebalance_timeout(version) {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        protocol_type: shared(&request.protocol_type),
        protocols: request.protocols.iter().map(|offer| protocol(&offer.name, &offer.metadata)).collect(),
        requires_known_member_id: requires_known_member_id(version),
        supports_skipping_assignment: can_skip_assignment(version),
    }
}

fn has_rebalance_timeout(version: i16) -> bool {
    version >= 1
}

fn requires_known_member_id(version: i16) -> bool {
    version >= 4
}

fn can_skip_assignment(version: i16) -> bool {
    version >= 9
}

/// True if the protocol name may be null. Older versions send an empty name instead.
fn may_lack_protocol(version: i16) -> bool {
    version >= 7
}

fn response(version: i16, member_id: &Arc<str>, outcome: Outcome<JoinResult>) -> JoinGroupResponse {
    let join = outcome.unwrap_or_else(|error| JoinResult::refusal(member_id, error));
    let member = |member: &JoinedMember| {
        JoinGroupResponseMember::default()
            .with_member_id(wire(&member.member_id))
            .with_group_instance_id(wire_option(member.group_instance_id.as_ref()))
            .with_metadata(member.metadata.clone())
    };
    let protocol = wire_option(join.protocol_name.as_ref());
    JoinGroupResponse::default()
        .with_error_code(join.error.0)
        .with_generation_id(join.generation_id)
        .with_protocol_type(wire_option(join.protocol_type.as_ref()))
        .with_protocol_name(if may_lack_protocol(version) {
            protocol
        } else {
            Some(protocol.unwrap_or_default())
        })
        .with_leader(wire(&join.leader))
        .with_skip_assignment(join.skip_assignment)
        .with_member_id(wire(&join.member_id))
        .with_members(join.members.iter().map(member).collect())
}

#[cfg(test)]
mod tests {
    use ottla_types::ErrorCode;

    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 to a member of a group that does not exist.
    const UNKNOWN_MEMBER: [(i16, &str); 10] = [
        (0, "0019ffffffff0000000000017800000000"),
        (1, "0019ffffffff0000000000017800000000"),
        (2, "000000000019ffffffff0000000000017800000000"),
        (3, "000000000019ffffffff0000000000017800000000"),
        (4, "000000000019ffffffff0000000000017800000000"),
        (5, "000000000019ffffffff0000000000017800000000"),
        (6, "000000000019ffffffff010102780100"),
        (7, "000000000019ffffffff00000102780100"),
        (8, "000000000019ffffffff00000102780100"),
        (9, "000000000019ffffffff0000010002780100"),
    ];

    #[test]
    fn refuses_as_kafka_does_in_every_version() {
        for (version, body) in UNKNOWN_MEMBER {
            let ours = response(version, &"x".into(), Err(ErrorCode::UNKNOWN_MEMBER_ID));
            recorded::check(11, version, &ours, body);
        }
    }
}
