//! DescribeCluster (60), versions 0–2 (KIP-700, KIP-919).
//!
//! Versions: 1 adds the endpoint type, which must be "brokers" on this listener; 2 can include fenced
//! brokers. A controller's listener lists the controllers: see `controller::describe_cluster`.

use std::{ops::RangeInclusive, sync::Arc};

use ottla_codec::{
    StrBytes,
    messages::{
        BrokerId, DescribeClusterRequest, DescribeClusterResponse,
        describe_cluster_response::DescribeClusterBroker,
    },
};
use ottla_metadata::ImageCell;
use ottla_types::ErrorCode;

use super::metadata::any_broker;
use crate::{Authorization, Handler, Reply, RequestContext};
use crate::{access::OMITTED, text::wire};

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
            let endpoint = broker.listener(&ctx.listener)?;
            let rack = broker.rack.as_deref().map(wire);
            Some(
                DescribeClusterBroker::default()
                    .with_broker_id(BrokerId(broker.id))
                    .with_host(wire(&endpoint.host))
                    .with_port(endpoint.port.into())
                    .with_rack(rack)
                    .with_is_fenced(broker.fenced),
            )
        });
        let with_operations = request.include_cluster_authorized_operations;
        Reply::Now(
            DescribeClusterResponse::default()
                .with_cluster_id(self.cluster_id.clone())
                .with_controller_id(BrokerId(any_broker(&image, ctx)))
                .with_brokers(brokers.collect())
                .with_endpoint_type(BROKERS)
                .with_cluster_authorized_operations(if with_operations {
                    ctx.cluster_operations()
                } else {
                    OMITTED
                }),
        )
    }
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
