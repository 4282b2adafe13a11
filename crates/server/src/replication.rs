//! Connects this broker's replicas to their leaders and to the active controller.

use std::sync::Arc;

use ottla_membership::controller::ActiveController;
use ottla_net::peer::Connections;
use ottla_replica_manager::{ReplicaManager, ReplicationParts};
use ottla_types::NodeId;

use crate::{node::NodeParts, settings};

/// Maximum bytes of buffers that all fetchers together keep for large responses.
const KEPT_BUFFERS: usize = 32 << 20;

/// Starts to follow leaders. The fetchers wait until the broker is registered.
pub(crate) fn start(node: &NodeParts, replicas: &Arc<ReplicaManager>, controller: ActiveController) {
    let options = settings::fetchers(&node.config, node.peers());
    let connections = Connections::<NodeId>::new(options, KEPT_BUFFERS);
    replicas.start_replication(ReplicationParts {
        links: Arc::new(connections),
        controller: Arc::new(controller),
        runtime: tokio::runtime::Handle::current(),
    });
}
