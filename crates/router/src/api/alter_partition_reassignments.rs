//! AlterPartitionReassignments (45), versions 0–1 (KIP-455, KIP-860).
//!
//! Moves partitions to other brokers, or cancels such moves. Version 1 can forbid a change of the replication
//! factor.

use ottla_codec::messages::{
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    alter_partition_reassignments_response::{ReassignablePartitionResponse, ReassignableTopicResponse},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    controller_request::{OnController, PendingChange},
    controllers::Forwarded,
    prelude::*,
};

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

/// Serves the API on a broker.
///
/// Kafka removes replicas immediately if no records have to be copied, whereas Ottla first lets the leader
/// sync its log to disk. The response waits for that, so that the client's next request sees the same state
/// as on Kafka.
pub(crate) struct OnBroker {
    pub(crate) controller: Forwarded<OnController<AlterPartitionReassignmentsRequest>>,
    pub(crate) image: Arc<ImageCell>,
}

impl Handler for OnBroker {
    type Request = AlterPartitionReassignmentsRequest;
    type Response = AlterPartitionReassignmentsResponse;
    const VERSIONS: RangeInclusive<i16> = Self::Request::SUPPORTED;

    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        self.controller.work(request)
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let deadline = Instant::now() + MAX_SYNC_WAIT.min(millis(request.timeout_ms) / 2);
        let pending = self.controller.ask(ctx, request.clone());
        let mut images = self.image.watch();
        let synced = async move {
            let response = pending.await?;
            let _ = timeout_at(deadline, images.until(|image| !awaits_sync(image, &response))).await;
            Ok(response)
        };
        PendingChange::new(synced).reply_to(request, ctx.api_version)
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
