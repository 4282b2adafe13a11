//! DeleteGroups (42), versions 0–3.
//!
//! Deletes empty groups and their offsets (KIP-229). For a share group, the response waits until the share
//! coordinators have deleted its state.
//!
//! Versions: 3 adds an error message, which Kafka sets for streams groups only.

use ottla_codec::messages::delete_groups_response::DeletableGroupResult;
use ottla_coordinator_manager::groups::DeleteGroup;

use crate::{coordinators::groups::ask_all, prelude::*, repeats::distinct};

pub(crate) struct DeleteGroups {
    pub(crate) coordinators: Arc<Coordinators>,
}

impl Handler for DeleteGroups {
    type Request = DeleteGroupsRequest;
    type Response = DeleteGroupsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=3;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let denied = ctx.take_denied(Operation::Delete, &mut request.groups_names, |id| Resource::group(id));
        Authorization::without(denied, |response: &mut DeleteGroupsResponse, denied| {
            let refused = distinct(&denied).into_iter().map(|id| {
                DeletableGroupResult::default()
                    .with_group_id(id)
                    .with_error_code(ErrorCode::GROUP_AUTHORIZATION_FAILED.0)
            });
            response.results.extend(refused);
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        // As in Kafka, a group that the request names twice is deleted and answered once.
        let groups = distinct(&request.groups_names);
        let requests = groups.iter().map(|id| shared(id)).map(|id| (id.clone(), DeleteGroup(id)));
        ask_all(&self.coordinators, requests).map(move |outcomes| response(groups, outcomes))
    }
}

fn response(groups: Vec<GroupId>, outcomes: Vec<Outcome<ErrorCode>>) -> DeleteGroupsResponse {
    let result = |(id, outcome)| {
        let (Ok(error) | Err(error)): Outcome<ErrorCode> = outcome;
        DeletableGroupResult::default().with_group_id(id).with_error_code(error.0)
    };
    DeleteGroupsResponse::default().with_results(groups.into_iter().zip(outcomes).map(result).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{testing::recorded, text::wire};

    /// Responses of Kafka 4.4 for a group that does not exist.
    const UNKNOWN_GROUP: [(i16, &str); 4] = [
        (0, "000000000000000100076e6f67726f75700045"),
        (1, "000000000000000100076e6f67726f75700045"),
        (2, "0000000002086e6f67726f757000450000"),
        (3, "0000000002086e6f67726f75700045000000"),
    ];

    #[test]
    fn refuses_unknown_group_as_kafka_does() {
        for (version, body) in UNKNOWN_GROUP {
            let ours = response(vec![GroupId(wire("nogroup"))], vec![Ok(ErrorCode::GROUP_ID_NOT_FOUND)]);
            recorded::check(42, version, &ours, body);
        }
    }
}
