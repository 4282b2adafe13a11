//! Adds the current leader to responses with NOT_LEADER_OR_FOLLOWER (KIP-951). This saves the client a
//! Metadata request.

use std::sync::Arc;

use ottla_metadata::{Image, Topic};
use ottla_types::{LeaderEpoch, NodeId};

/// Address of a leader on the listener of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderEndpoint {
    /// Node id.
    pub(crate) node: NodeId,
    /// Advertised host.
    pub(crate) host: Arc<str>,
    /// Advertised port.
    pub(crate) port: i32,
    /// Rack.
    pub(crate) rack: Option<Arc<str>>,
}

/// Returns leader and epoch of a partition, and the leader's address. Returns `None` for an unknown
/// partition.
pub(crate) fn leader_hint(
    image: &Image,
    topic: &Topic,
    partition: i32,
    listener: &str,
) -> Option<((NodeId, LeaderEpoch), Option<LeaderEndpoint>)> {
    let assigned = topic.partition(partition)?;
    let endpoint = image.broker(assigned.leader).and_then(|broker| {
        broker.listener(listener).map(|endpoint| LeaderEndpoint {
            node: broker.id,
            host: Arc::clone(&endpoint.host),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
        })
    });
    Some(((assigned.leader, assigned.leader_epoch), endpoint))
}
