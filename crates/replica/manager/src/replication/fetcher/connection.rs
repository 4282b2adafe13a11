//! Connections to leaders.

use std::sync::Arc;

use futures::future::BoxFuture;
use ottla_codec::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use ottla_net::peer::{Connections, Peer, PeerError, PeerId};
use ottla_types::NodeId;

/// A connection to a broker. It opens with the first request.
pub trait LeaderConnection: Send + Sync + 'static {
    /// Sends Fetch, version 16 (Kafka 3.7) to 18. The records of the response are slices of its frame.
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'_, Result<FetchResponse, PeerError>>;

    /// Sends ListOffsets, version 4 to 11.
    fn list_offsets(
        &self,
        request: ListOffsetsRequest,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, PeerError>>;

    /// Sends OffsetForLeaderEpoch, version 3 or 4.
    fn end_of_epoch(
        &self,
        request: OffsetForLeaderEpochRequest,
    ) -> BoxFuture<'_, Result<OffsetForLeaderEpochResponse, PeerError>>;

    /// Closes the connection, so that the current request fails. The next request opens another connection.
    fn close(&self);
}

/// Makes connections to brokers.
pub trait LeaderConnector: Send + Sync + 'static {
    /// Returns a separate connection to the broker at this address.
    fn new_connection(&self, broker: NodeId, host: &str, port: u16) -> Arc<dyn LeaderConnection>;
}

impl LeaderConnector for Connections<NodeId> {
    fn new_connection(&self, broker: NodeId, host: &str, port: u16) -> Arc<dyn LeaderConnection> {
        Arc::new(self.separate(Some(PeerId::Broker(broker)), host, port))
    }
}

impl LeaderConnection for Peer {
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'_, Result<FetchResponse, PeerError>> {
        Box::pin(async move { Ok(self.request(16..=18, |_| request).await?.1) })
    }

    fn list_offsets(
        &self,
        request: ListOffsetsRequest,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, PeerError>> {
        Box::pin(async move { Ok(self.request(4..=11, |_| request).await?.1) })
    }

    fn end_of_epoch(
        &self,
        request: OffsetForLeaderEpochRequest,
    ) -> BoxFuture<'_, Result<OffsetForLeaderEpochResponse, PeerError>> {
        Box::pin(async move { Ok(self.request(3..=4, |_| request).await?.1) })
    }

    fn close(&self) {
        Self::close(self);
    }
}
