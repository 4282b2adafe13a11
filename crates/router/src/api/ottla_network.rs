//! OttlaNetwork: reports this node's clock, and the peers that it cannot reach (ADR 0049). This is a private
//! API.
//!
//! Other nodes need ClusterAction on the cluster, and operators need Describe.

use ottla_membership::network::NetworkWatch;

use crate::prelude::*;

pub(crate) struct OttlaNetwork(pub(crate) Arc<NetworkWatch>);

impl Handler for OttlaNetwork {
    type Request = OttlaNetworkRequest;
    type Response = OttlaNetworkResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let operation = if request.node_id >= 0 { Operation::ClusterAction } else { Operation::Describe };
        // Nodes and console pages send this request automatically and work without the response, so a denial
        // is not logged.
        if ctx.would_allow(operation, Resource::CLUSTER) {
            return Authorization::Pass;
        }
        let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        Authorization::refuse(OttlaNetworkResponse::default().with_error_code(denied.0))
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        Reply::later(self.0.clone().answer(request)).before_next_request()
    }
}
