//! AlterPartitionReassignments (45), versions 0–1 (KIP-455, KIP-860).
//!
//! Moves partitions to other brokers, or cancels such moves. Version 1 can forbid a change of the replication
//! factor.

use futures::FutureExt;
use ottla_codec::messages::{
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    alter_partition_reassignments_response::{ReassignablePartitionResponse, ReassignableTopicResponse},
};
use tokio::time::{Instant, timeout_at};

use crate::prelude::*;

/// Maximum time that a response waits for leaders to sync their logs. After that, the reassignments continue
/// in the background.
const MAX_SYNC_WAIT: Duration = Duration::from_secs(5);

impl ControllerRequest for AlterPartitionReassignmentsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=1;

    fn refuse(&self, _: i16, error: &ApiError) -> AlterPartitionReassignmentsResponse {
        let partition = |partition: &ReassignablePartition| {
            ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error.code.0)
                .with_error_message(message(error))
        };
        let topic = |topic: &ReassignableTopic| {
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(topic.partitions.iter().map(partition).collect())
        };
        AlterPartitionReassignmentsResponse::default()
            .with_allow_replication_factor_change(self.allow_replication_factor_change)
            .with_error_code(error.code.0)
            .with_error_message(message(error))
            .with_responses(self.topics.iter().map(topic).collect())
    }

    fn time_limit(&self) -> Option<Duration> {
        // An empty request has nothing to wait for.
        (!self.topics.is_empty()).then(|| millis(self.timeout_ms))
    }
}

/// Delays the response of `inner`, the handler of a broker or a controller.
///
/// Kafka removes replicas immediately if no records have to be copied, whereas Ottla first lets the leader
/// sync its log to disk. The response waits for that, so that the client's next request sees the same state
/// as on Kafka.
pub(crate) struct AwaitSync<H> {
    pub(crate) inner: H,
    pub(crate) image: Arc<ImageCell>,
}

impl<H> Handler for AwaitSync<H>
where
    H: Handler<Request = AlterPartitionReassignmentsRequest, Response = AlterPartitionReassignmentsResponse>,
{
    type Request = H::Request;
    type Response = H::Response;
    const VERSIONS: RangeInclusive<i16> = H::VERSIONS;

    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        self.inner.work(request)
    }

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        self.inner.authorize(ctx, request)
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let deadline = Instant::now() + MAX_SYNC_WAIT.min(millis(request.timeout_ms) / 2);
        match self.inner.handle(ctx, request) {
            // A forwarded request has no protocol. The forwarding broker does the waiting instead, because
            // many clients share its connection to the controller.
            Reply::Later { answer, holds, next } if ctx.protocol.is_some() => {
                let mut images = self.image.watch();
                let answer = async move {
                    let response = answer.await;
                    let _ = timeout_at(deadline, images.until(|image| !awaits_sync(image, &response))).await;
                    response
                };
                Reply::Later { answer: answer.boxed(), holds, next }
            }
            reply => reply,
        }
    }
}

/// True if a partition whose reassignment the controller has accepted is still waiting for its leader to sync
/// its log.
fn awaits_sync(image: &Image, response: &AlterPartitionReassignmentsResponse) -> bool {
    response.responses.iter().any(|topic_response| {
        let topic = image.topic(&topic_response.name);
        let accepted = topic_response.partitions.iter().filter(|partition| partition.error_code == 0);
        accepted
            .filter_map(|it| topic?.partition(it.partition_index))
            .any(|it| it.reassignment_awaits_fsync())
    })
}
