//! SyncGroup (14), versions 0–5.
//!
//! Members get their response when the leader's assignment is known and durable.
//!
//! Versions: 3 adds static members (KIP-345); 5 adds protocol type and name, which are required (KIP-559).

use ottla_coordinator_manager::groups::{SyncGroup as Sync, SyncResult};

use crate::{
    coordinators::groups::ask,
    prelude::*,
    text::{copy_bytes, wire_option},
};

pub(crate) struct SyncGroup {
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for SyncGroup {
    type Request = SyncGroupRequest;
    type Response = SyncGroupResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Read, Resource::group(&request.group_id), |code| {
            response(Err(code))
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if must_name_protocol(ctx.api_version)
            && (request.protocol_type.is_none() || request.protocol_name.is_none())
        {
            return Reply::Now(response(Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)));
        }
        let assignments = request.assignments.iter();
        let sync = Sync {
            group_id: shared(&request.group_id),
            generation_id: request.generation_id,
            member_id: shared(&request.member_id),
            group_instance_id: request.group_instance_id.as_ref().map(shared),
            protocol_type: request.protocol_type.as_ref().map(shared),
            protocol_name: request.protocol_name.as_ref().map(shared),
            assignments: assignments
                .map(|given| (shared(&given.member_id), copy_bytes(&given.assignment)))
                .collect(),
        };
        // The coordinator has copies, so the request's frame can be freed.
        ask(&self.coordinators, &request.group_id, sync).map(response).holding(0)
    }
}

fn must_name_protocol(version: i16) -> bool {
    version >= 5
}

fn response(outcome: Outcome<SyncResult>) -> SyncGroupResponse {
    let sync = outcome.unwrap_or_else(SyncResult::refusal);
    SyncGroupResponse::default()
        .with_error_code(sync.error.0)
        .with_protocol_type(wire_option(sync.protocol_type.as_ref()))
        .with_protocol_name(wire_option(sync.protocol_name.as_ref()))
        .with_assignment(sync.assignment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 to a member of an unknown group.
    const UNKNOWN_MEMBER: [(i16, &str); 6] = [
        (0, "001900000000"),
        (1, "00000000001900000000"),
        (2, "00000000001900000000"),
        (3, "00000000001900000000"),
        (4, "0000000000190100"),
        (5, "00000000001900000100"),
    ];

    #[test]
    fn refuses_as_kafka_does_in_every_version() {
        for (version, body) in UNKNOWN_MEMBER {
            recorded::check(14, version, &response(Err(ErrorCode::UNKNOWN_MEMBER_ID)), body);
        }
    }
}
