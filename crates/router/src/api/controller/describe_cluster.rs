//! DescribeCluster (60) on a controller's listener, versions 0–2 (KIP-919).
//!
//! Lists the registered controllers that have an endpoint for the listener on which the request arrived.
//! `controller_id` is the active controller, or -1 if it is not in the list.

use ottla_controller_core::MIN_RELEASE_FOR_CONTROLLER_CLIENTS;
use ottla_metadata::feature;
use ottla_types::NO_LEADER;

use crate::{access::denied::denied, api::describe_cluster, prelude::*};

pub(crate) struct DescribeCluster {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) quorum: Arc<dyn Quorum>,
    pub(crate) cluster_id: StrBytes,
}

impl Handler for DescribeCluster {
    type Request = DescribeClusterRequest;
    type Response = DescribeClusterResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=2;

    /// As in Kafka, listing the controllers requires Alter on the cluster.
    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Alter, Resource::CLUSTER, |code| {
            let refused = DescribeClusterResponse::default().with_error_code(code.0);
            refused.with_error_message(message(&denied(code)))
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        if let Some(refused) = describe_cluster::refuse(&request, describe_cluster::CONTROLLERS, version) {
            return Reply::Now(refused);
        }
        let image = self.image.load();
        // Return an error, because with an empty list clients would wait until they time out. Level 0 is
        // exempt, since it only means that the node is new.
        if (1..MIN_RELEASE_FOR_CONTROLLER_CLIENTS.level)
            .contains(&image.feature_level(feature::METADATA_VERSION))
        {
            let why = "Direct-to-controller communication is not supported with the current MetadataVersion.";
            let refused =
                DescribeClusterResponse::default().with_error_code(ErrorCode::UNSUPPORTED_VERSION.0);
            return Reply::Now(refused.with_error_message(Some(wire(why))));
        }
        let controllers = image.controllers.values().filter_map(|controller| {
            let endpoint = controller.listeners.iter().find(|listener| listener.name == ctx.listener)?;
            Some(describe_cluster::node(controller.id, endpoint))
        });
        let controllers: Vec<_> = controllers.collect();
        let active = self.quorum.status().borrow().leader.unwrap_or(NO_LEADER);
        let active =
            if controllers.iter().any(|node| node.broker_id.0 == active) { active } else { NO_LEADER };
        let described = describe_cluster::response(ctx, &request, active, controllers);
        Reply::Now(described.with_cluster_id(self.cluster_id.clone()))
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::api;

    use super::*;
    use crate::{
        api::describe_cluster::{BROKERS, CONTROLLERS},
        testing::{FakeQuorum, ask, body, image},
    };

    async fn describe(version: i16, request: DescribeClusterRequest) -> String {
        let node = DescribeCluster {
            image: image(),
            quorum: FakeQuorum::new(true),
            cluster_id: "FDKordlvRwas5H1N1sN4Kw".into(),
        };
        body(api::DESCRIBE_CLUSTER, version, ask(&node, version, request).await)
    }

    #[tokio::test]
    async fn lists_controllers_as_kafka_does() {
        let of = |kind| DescribeClusterRequest::default().with_endpoint_type(kind);
        let head = "00000000000000021746444b6f72646c76527761733548314e31734e344b770000000104";
        assert_eq!(
            describe(1, of(CONTROLLERS)).await,
            format!(
                "{head}000000010a3132372e302e302e3100005e1c0000000000020a3132372e302e302e3100005e1d0000\
                 000000030a3132372e302e302e3100005e1e00008000000000"
            )
            .replace(' ', "")
        );
        assert_eq!(
            describe(2, of(CONTROLLERS)).await,
            format!(
                "{head}000000010a3132372e302e302e3100005e1c000000000000020a3132372e302e302e3100005e1d000000\
                 000000030a3132372e302e302e3100005e1e0000008000000000"
            )
            .replace(' ', "")
        );
        let wrong =
            "615468652072657175657374207761732073656e7420746f20616e20656e64706f696e74206f662074797065\
                     20434f4e54524f4c4c45522c206275742077652077616e74656420616e20656e64706f696e74206f66207479\
                     70652042524f4b4552"
                .replace(' ', "");
        assert_eq!(describe(0, of(BROKERS)).await, format!("00000000002a{wrong}01ffffffff018000000000"));
        assert_eq!(describe(1, of(BROKERS)).await, format!("000000000072{wrong}0101ffffffff018000000000"));
    }
}
