//! OttlaNetwork: the clock of this node, and the peers that it cannot reach (ADR 0049). This is a private
//! API.
//!
//! Other nodes need ClusterAction on the cluster, and operators need Describe.

use std::{ops::RangeInclusive, sync::Arc};

use ottla_codec::messages::{OttlaConsoleResponse, OttlaNetworkRequest};
use ottla_membership::network::NetworkWatch;
use ottla_security_core::acl::{Operation, Resource};
use ottla_types::ErrorCode;

use super::ottla_act_as::answer;
use crate::{Authorization, Handler, Reply, RequestContext};

pub(crate) struct OttlaNetwork(pub(crate) Arc<NetworkWatch>);

impl Handler for OttlaNetwork {
    type Request = OttlaNetworkRequest;
    type Response = OttlaConsoleResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let operation =
            if request.node_id.is_some() { Operation::ClusterAction } else { Operation::Describe };
        // Nodes and pages ask on their own, and do without the answer. So a denial is not logged.
        match ctx.would_allow(operation, Resource::CLUSTER) {
            true => Authorization::Pass,
            false => Authorization::refuse(answer(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        }
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        Reply::later(self.0.clone().answer(request)).before_next_request()
    }
}
