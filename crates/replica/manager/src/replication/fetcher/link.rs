//! Connections to leaders.

use std::sync::Arc;

use futures::future::BoxFuture;
use ottla_codec::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use ottla_net::peer::{Connections, Peer, PeerError, PeerId};
use ottla_types::NodeId;

/// Reason why a request to a leader failed, for the log.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LinkError(pub String);

/// A connection to a broker. It opens with the first request.
pub trait LeaderLink: Send + Sync + 'static {
    /// Sends Fetch, version 16 (Kafka 3.7) to 18. The records of the response are slices of its frame.
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'_, Result<FetchResponse, LinkError>>;

    /// Sends ListOffsets, version 4 to 11.
    fn list_offsets(
        &self,
        request: ListOffsetsRequest,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, LinkError>>;

    /// Sends OffsetForLeaderEpoch, version 3 or 4.
    fn end_of_epoch(
        &self,
        request: OffsetForLeaderEpochRequest,
    ) -> BoxFuture<'_, Result<OffsetForLeaderEpochResponse, LinkError>>;

    /// Closes the connection, so that the current request fails. The next request opens another connection.
    fn close(&self);
}

/// Makes connections to brokers.
pub trait LeaderLinks: Send + Sync + 'static {
    /// Returns a separate connection to the broker at this address.
    fn link(&self, broker: NodeId, host: &str, port: u16) -> Arc<dyn LeaderLink>;
}

impl LeaderLinks for Connections<NodeId> {
    fn link(&self, broker: NodeId, host: &str, port: u16) -> Arc<dyn LeaderLink> {
        Arc::new(self.separate(Some(PeerId::Broker(broker)), host, port))
    }
}

impl From<PeerError> for LinkError {
    fn from(error: PeerError) -> Self {
        Self(error.to_string())
    }
}

impl LeaderLink for Peer {
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'_, Result<FetchResponse, LinkError>> {
        Box::pin(async move { Ok(self.ask(16..=18, |_| request).await?.1) })
    }

    fn list_offsets(
        &self,
        request: ListOffsetsRequest,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, LinkError>> {
        Box::pin(async move { Ok(self.ask(4..=11, |_| request).await?.1) })
    }

    fn end_of_epoch(
        &self,
        request: OffsetForLeaderEpochRequest,
    ) -> BoxFuture<'_, Result<OffsetForLeaderEpochResponse, LinkError>> {
        Box::pin(async move { Ok(self.ask(3..=4, |_| request).await?.1) })
    }

    fn close(&self) {
        Self::close(self);
    }
}
