//! Heartbeat (12), versions 0–4.
//!
//! Versions: 3 adds static members (KIP-345).

use ottla_coordinator_manager::groups;

use crate::{coordinators::groups::ask, prelude::*};

pub(crate) struct Heartbeat {
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for Heartbeat {
    type Request = HeartbeatRequest;
    type Response = HeartbeatResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=4;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Read, Resource::group(&request.group_id), |code| {
            response(Err(code))
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let heartbeat = groups::Heartbeat {
            group_id: shared(&request.group_id),
            generation_id: request.generation_id,
            member_id: shared(&request.member_id),
            group_instance_id: request.group_instance_id.as_ref().map(shared),
        };
        ask(&self.coordinators, &request.group_id, heartbeat).map(response)
    }
}

fn response(outcome: Outcome<ErrorCode>) -> HeartbeatResponse {
    let (Ok(error) | Err(error)) = outcome;
    // As in Kafka, a coordinator that is still loading accepts every heartbeat, because an error would make
    // clients assume that they have lost their membership.
    let error = if error == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS { ErrorCode::NONE } else { error };
    HeartbeatResponse::default().with_error_code(error.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 to a member of an unknown group.
    const UNKNOWN_MEMBER: [(i16, &str); 5] =
        [(0, "0019"), (1, "000000000019"), (2, "000000000019"), (3, "000000000019"), (4, "00000000001900")];

    #[test]
    fn refuses_as_kafka_does_in_every_version() {
        for (version, body) in UNKNOWN_MEMBER {
            recorded::check(12, version, &response(Err(ErrorCode::UNKNOWN_MEMBER_ID)), body);
        }
    }

    #[test]
    fn confirms_members_while_the_group_is_loading() {
        assert_eq!(response(Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)).error_code, 0);
    }
}
