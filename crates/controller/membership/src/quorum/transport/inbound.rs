//! Passes the messages of another controller to the quorum.

use ottla_codec::messages::OttlaRaftRequest;
use ottla_raft::{PeerInfo, RejectedSender, VoterEndpoint, decode_message};
use tracing::debug;

use crate::quorum::Quorum;

/// Maximum number of endpoints that are kept per node. Further ones are ignored.
const MAX_ENDPOINTS: usize = 16;

/// Passes a request that came over `connection` to the quorum. The caller has checked its cluster id and node
/// ids.
///
/// # Errors
/// If the sender must not use its node id. In this case, no message was accepted.
pub fn deliver(
    quorum: &dyn Quorum,
    connection: u64,
    request: &OttlaRaftRequest,
) -> Result<(), RejectedSender> {
    let endpoints = request.endpoints.iter().take(MAX_ENDPOINTS).map(|at| VoterEndpoint {
        name: at.name.as_str().into(),
        host: at.host.as_str().into(),
        port: at.port,
    });
    let sender = PeerInfo {
        id: request.from,
        directory_id: request.from_directory_id,
        endpoints: endpoints.collect(),
    };
    let messages: Vec<_> = request.messages.iter().filter_map(|bytes| decode_message(bytes)).collect();
    if messages.len() != request.messages.len() {
        debug!("Controller {} sent messages that cannot be read", request.from);
    }
    quorum.deliver(connection, sender, request.sender_raft_id.cast_unsigned(), messages)
}
