//! Requests of this broker's replicas to the active controller.

use futures::future::BoxFuture;
use ottla_codec::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use ottla_types::ErrorCode;

/// Sends requests to the active controller. Implementations find the controller and may retry, without a time
/// limit.
pub trait ControllerClient: Send + Sync + 'static {
    /// Sends AlterPartition, version 3. Fails with the response's top-level error code.
    fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, ErrorCode>>;

    /// Sends AssignReplicasToDirs. Fails with the response's top-level error code.
    fn assign_dirs(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> BoxFuture<'_, Result<AssignReplicasToDirsResponse, ErrorCode>>;
}
