//! Connects this broker's replicas to their leaders and to the active controller.

use std::sync::Arc;

use ottla_config::MemoryPart;
use ottla_membership::controller::ActiveController;
use ottla_net::{BufferPool, peer::Connections};
use ottla_replica_manager::{ReplicaManager, ReplicationParts};
use ottla_types::NodeId;

use crate::{
    memory::{self, Pool},
    node::NodeParts,
    settings,
};

/// Starts to follow leaders. The fetchers wait until the broker is registered.
pub(crate) fn start(node: &NodeParts, replicas: &Arc<ReplicaManager>, controller: ActiveController) {
    let options = settings::fetchers(&node.config, node.peers());
    let connections =
        Connections::<NodeId>::new(options, memory::kept_bytes(&node.config.memory, Pool::Followers));
    let used = &node.exporter.metrics().memory;
    used.add(MemoryPart::BufferPools.name(), connections.buffers(), BufferPool::kept);
    replicas.start_replication(ReplicationParts {
        links: Arc::new(connections),
        controller: Arc::new(controller),
        runtime: tokio::runtime::Handle::current(),
    });
}
