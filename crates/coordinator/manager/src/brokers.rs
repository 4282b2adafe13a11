//! Requests of transaction coordinators and group coordinators to other brokers.

use std::{ops::RangeInclusive, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use ottla_codec::{
    ErrorCodes, Request,
    messages::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ShareGroupDescribeRequest,
        ShareGroupDescribeResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    },
};
use ottla_metadata::Image;
use ottla_net::peer::{Connections, PeerOptions};
use ottla_types::NodeId;

use crate::MarkerWriter;

/// Maximum size in bytes of the buffers that are kept for later large responses.
const KEPT_BUFFERS: usize = 1 << 20;

/// The brokers of the cluster, including this one. Tests replace them.
pub trait Brokers: Send + Sync + 'static {
    /// Sends WriteTxnMarkers to a broker in the image. Returns `None` if there is no response.
    fn write_markers(
        &self,
        image: &Image,
        broker: NodeId,
        request: WriteTxnMarkersRequest,
    ) -> BoxFuture<'static, Option<WriteTxnMarkersResponse>>;

    /// Sends AddPartitionsToTxn to a broker in the image. Returns `None` if there is no response.
    fn add_partitions(
        &self,
        image: &Image,
        broker: NodeId,
        request: AddPartitionsToTxnRequest,
    ) -> BoxFuture<'static, Option<AddPartitionsToTxnResponse>>;

    /// Sends ShareGroupDescribe to a broker in the image. Returns `None` if there is no response.
    fn describe_share_groups(
        &self,
        image: &Image,
        broker: NodeId,
        request: ShareGroupDescribeRequest,
    ) -> BoxFuture<'static, Option<ShareGroupDescribeResponse>>;
}

/// Sends requests to the inter-broker listeners of brokers.
pub struct ClusterBrokers {
    /// This broker's id and marker writer, through which local markers bypass the network.
    local_writer: Option<(NodeId, MarkerWriter)>,
    listener: Arc<str>,
    connections: Connections<NodeId>,
    /// Separate connections for markers. Responses on a connection arrive in order, and a marker's response
    /// waits until the ISR has replicated it, which would delay the requests of other transactions.
    marker_connections: Connections<NodeId>,
}

impl ClusterBrokers {
    /// The first request to a broker opens the connection. `listener` names the inter-broker listener.
    #[must_use]
    pub fn new(listener: &str, options: PeerOptions) -> Self {
        let connections = Connections::new(options.clone(), KEPT_BUFFERS);
        let marker_connections = Connections::new(options, KEPT_BUFFERS);
        Self { local_writer: None, listener: listener.into(), connections, marker_connections }
    }

    /// Makes `writer` write the markers addressed to this broker, `node_id`, instead of sending them over a
    /// connection.
    #[must_use]
    pub fn with_local_writer(self, node_id: NodeId, writer: MarkerWriter) -> Self {
        Self { local_writer: Some((node_id, writer)), ..self }
    }

    /// Sends a request in the highest common version from `versions`.
    fn send_request<R>(
        &self,
        connections: &Connections<NodeId>,
        image: &Image,
        broker: NodeId,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> BoxFuture<'static, Option<R::Response>>
    where
        R: Request + Send + Sync + 'static,
        R::Response: ErrorCodes + Send,
    {
        let peer = connections.to_broker(image, broker, &self.listener);
        async move {
            match peer?.request::<R>(versions, |_| request).await {
                Ok((_, response)) => Some(response),
                Err(error) => {
                    tracing::debug!("A coordinator's request to broker {broker} failed: {error}");
                    None
                }
            }
        }
        .boxed()
    }
}

impl Brokers for ClusterBrokers {
    fn write_markers(
        &self,
        image: &Image,
        broker: NodeId,
        request: WriteTxnMarkersRequest,
    ) -> BoxFuture<'static, Option<WriteTxnMarkersResponse>> {
        if let Some((node_id, writer)) = &self.local_writer
            && *node_id == broker
        {
            return writer.write(request).map(Some).boxed();
        }
        self.send_request(&self.marker_connections, image, broker, 1..=2, request)
    }

    fn add_partitions(
        &self,
        image: &Image,
        broker: NodeId,
        request: AddPartitionsToTxnRequest,
    ) -> BoxFuture<'static, Option<AddPartitionsToTxnResponse>> {
        self.send_request(&self.connections, image, broker, 4..=5, request)
    }

    fn describe_share_groups(
        &self,
        image: &Image,
        broker: NodeId,
        request: ShareGroupDescribeRequest,
    ) -> BoxFuture<'static, Option<ShareGroupDescribeResponse>> {
        self.send_request(&self.connections, image, broker, 1..=1, request)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_codec::persisted::metadata::{RegisterBrokerRecord, register_broker_record::BrokerEndpoint};
    use ottla_metadata::MetadataEntry;
    use tokio::{net::TcpListener, time::timeout};

    use super::*;

    #[tokio::test]
    async fn sends_markers_over_their_own_connection() {
        let silent = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = silent.local_addr().expect("an address").port();
        let at =
            BrokerEndpoint::default().with_name("B".into()).with_host("127.0.0.1".into()).with_port(port);
        let broker = RegisterBrokerRecord::default().with_broker_id(2).with_end_points(vec![at]);
        let mut image = Image::new();
        image.apply(&MetadataEntry::at_level(broker, i16::MAX));

        // Longer than the test waits, so that no timeout opens the second connection.
        let time_limit = Duration::from_secs(600);
        let options =
            PeerOptions { request_timeout: time_limit, setup_timeout: time_limit, ..PeerOptions::default() };
        let brokers = ClusterBrokers::new("B", options);
        let markers = tokio::spawn(brokers.write_markers(&image, 2, WriteTxnMarkersRequest::default()));
        let joining = tokio::spawn(brokers.add_partitions(&image, 2, AddPartitionsToTxnRequest::default()));
        let mut accepted = Vec::new();
        for _ in 0..2 {
            let connection = timeout(Duration::from_secs(60), silent.accept()).await;
            accepted.push(connection.expect("one connection for each").expect("connects"));
        }
        markers.abort();
        joining.abort();
    }
}
