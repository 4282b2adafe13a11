//! Connects this broker's replicas to their leaders and to the active controller.

use std::sync::Arc;

use ottla_config::MemoryPool;
use ottla_membership::controller::ActiveController;
use ottla_net::{BufferPool, peer::Connections};
use ottla_replica_manager::{ReplicaManager, ReplicationContext};
use ottla_types::NodeId;

use crate::{
    memory::{self, BufferPoolOwner},
    node::NodeContext,
    settings,
};

/// Starts to follow leaders. The fetchers wait until the broker is registered.
pub(crate) fn start(node: &NodeContext, replicas: &Arc<ReplicaManager>, controller: ActiveController) {
    let options = settings::fetchers(&node.config, node.peers());
    let connections = Connections::<NodeId>::new(
        options,
        memory::buffer_pool_bytes(&node.config.memory, BufferPoolOwner::Followers),
    );
    let used = &node.exporter.metrics().memory;
    used.add(MemoryPool::BufferPools.name(), connections.buffers(), BufferPool::kept);
    replicas.start_replication(ReplicationContext {
        connector: Arc::new(connections),
        controller: Arc::new(controller),
        runtime: tokio::runtime::Handle::current(),
    });
}
