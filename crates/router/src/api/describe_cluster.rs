//! DescribeCluster (60), versions 0–2 (KIP-700, KIP-919).
//!
//! Versions: 1 adds the endpoint type, which must be "brokers" on this listener; 2 can include fenced
//! brokers. A controller's listener lists the controllers: see `controller::describe_cluster`.

use ottla_codec::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_metadata::Endpoint;

use super::metadata::any_broker;
use crate::{access::OMITTED, prelude::*};

/// Endpoint type of a broker's listener.
pub(crate) const BROKERS: i8 = 1;
/// Endpoint type of a controller's listener.
pub(crate) const CONTROLLERS: i8 = 2;

pub(crate) struct DescribeCluster {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) cluster_id: StrBytes,
}

impl Handler for DescribeCluster {
    type Request = DescribeClusterRequest;
    type Response = DescribeClusterResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=2;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if let Some(refused) = refuse(&request, BROKERS, ctx.api_version) {
            return Reply::Now(refused);
        }
        let image = self.image.load();
        let listed = image.brokers.values().filter(|broker| !broker.fenced || request.include_fenced_brokers);
        let brokers = listed.filter_map(|broker| {
            let node = node(broker.id, broker.listener(&ctx.listener)?);
            Some(node.with_rack(broker.rack.as_deref().map(wire)).with_is_fenced(broker.fenced))
        });
        let described = response(ctx, &request, any_broker(&image, ctx), brokers.collect());
        Reply::Now(described.with_cluster_id(self.cluster_id.clone()))
    }
}

/// Returns the entry of a broker or a controller, without a rack.
pub(crate) fn node(id: NodeId, endpoint: &Endpoint) -> DescribeClusterBroker {
    let node = DescribeClusterBroker::default().with_broker_id(BrokerId(id)).with_rack(None);
    node.with_host(wire(&endpoint.host)).with_port(endpoint.port.into())
}

/// Returns the response to a request that [`refuse`] has accepted, without the cluster id.
pub(crate) fn response(
    ctx: &RequestContext,
    request: &DescribeClusterRequest,
    controller: NodeId,
    nodes: Vec<DescribeClusterBroker>,
) -> DescribeClusterResponse {
    let operations =
        if request.include_cluster_authorized_operations { ctx.cluster_operations() } else { OMITTED };
    DescribeClusterResponse::default()
        .with_controller_id(BrokerId(controller))
        .with_brokers(nodes)
        .with_endpoint_type(request.endpoint_type)
        .with_cluster_authorized_operations(operations)
}

/// Returns an error response if the requested endpoint type differs from `listener_type`, the type of this
/// listener. Returns `None` if the type matches.
pub(crate) fn refuse(
    request: &DescribeClusterRequest,
    listener_type: i8,
    version: i16,
) -> Option<DescribeClusterResponse> {
    let name = |kind| if kind == BROKERS { "BROKER" } else { "CONTROLLER" };
    let (code, message) = match request.endpoint_type {
        kind if kind == listener_type => return None,
        BROKERS | CONTROLLERS => (
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            format!(
                "The request was sent to an endpoint of type {}, but we wanted an endpoint of type {}",
                name(listener_type),
                name(request.endpoint_type)
            ),
        ),
        other => (ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, format!("Unsupported endpoint type {other}")),
    };
    // Version 0 has neither endpoint types nor errors for them, and always requests brokers.
    let code = if version == 0 { ErrorCode::INVALID_REQUEST } else { code };
    let message = Some(StrBytes::from_string(message));
    Some(DescribeClusterResponse::default().with_error_code(code.0).with_error_message(message))
}
