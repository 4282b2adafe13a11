//! Connects this broker's replicas to their leaders and to the active controller.

use std::{pin::Pin, sync::Arc};

use ottla_cluster::{
    connections::Connections,
    controller::{ActiveController, Answer},
};
use ottla_config::BrokerConfig;
use ottla_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use ottla_replica::{ControllerLink, ReplicaManager, ReplicationParts};
use ottla_router::Controllers;
use ottla_types::{ErrorCode, NodeId};

use crate::{security::Security, settings};

/// Sends requests of this node to the active controller.
pub(crate) struct ToController(pub(crate) Arc<Controllers>);

impl ActiveController for ToController {
    fn register_broker(&self, request: BrokerRegistrationRequest) -> Answer<'_, BrokerRegistrationResponse> {
        Box::pin(self.0.send(request))
    }

    fn heartbeat(&self, request: BrokerHeartbeatRequest) -> Answer<'_, BrokerHeartbeatResponse> {
        Box::pin(self.0.send(request))
    }

    fn register_controller(
        &self,
        request: ControllerRegistrationRequest,
    ) -> Answer<'_, ControllerRegistrationResponse> {
        Box::pin(self.0.send(request))
    }
}

impl ControllerLink for ToController {
    fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> Pin<Box<dyn Future<Output = Result<AlterPartitionResponse, ErrorCode>> + Send + '_>> {
        Box::pin(self.0.send(request))
    }

    fn assign_dirs(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> Pin<Box<dyn Future<Output = Result<AssignReplicasToDirsResponse, ErrorCode>> + Send + '_>> {
        Box::pin(self.0.send(request))
    }
}

/// Maximum bytes of buffers that all fetchers together keep for large responses.
const KEPT_BUFFERS: usize = 32 << 20;

/// Starts to follow leaders. The fetchers wait until the broker is registered.
pub(crate) fn start(
    config: &BrokerConfig,
    replicas: &Arc<ReplicaManager>,
    controller: Arc<ToController>,
    security: &Security,
) {
    let options = settings::fetchers(config, &security.brokers);
    let connections = Connections::<NodeId>::new(options, KEPT_BUFFERS);
    replicas.start_replication(ReplicationParts {
        links: Arc::new(move |host: &str, port| connections.separate(host, port)),
        controller,
        runtime: tokio::runtime::Handle::current(),
    });
}
