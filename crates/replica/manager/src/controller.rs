//! Requests of this broker's replicas to the active controller.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use ottla_codec::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use ottla_types::ErrorCode;
use tokio::sync::Notify;

/// Sends requests to the active controller. Implementations find the controller and may retry, without a time
/// limit.
pub trait ControllerLink: Send + Sync + 'static {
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

/// Wakes and ends a task that sends requests to the controller.
#[derive(Default)]
pub(crate) struct Signal {
    woken: Notify,
    stopped: AtomicBool,
}

impl Signal {
    /// Reports that there is something to send.
    pub(crate) fn wake(&self) {
        self.woken.notify_one();
    }

    /// Ends the task after its current request.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.woken.notify_one();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Waits for [`wake`](Self::wake) or [`stop`](Self::stop).
    pub(crate) async fn woken(&self) {
        self.woken.notified().await;
    }
}
