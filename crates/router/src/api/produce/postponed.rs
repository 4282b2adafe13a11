//! Retries the batches of a Produce request that could not be appended immediately.
//!
//! The first pass over the request (`appending.rs`) postpones a batch in two cases: its topic validates
//! records and the batch needs a schema that this broker does not know yet, or its disk hangs and an error
//! would not help the producer, because no other broker can take over the partition. `Appender::resume` waits
//! for the disks and then for the schemas, without occupying a thread. It then tries each postponed batch
//! once more, and replaces the batch's placeholder in the response with the result.

use ottla_codec::messages::produce_request::PartitionProduceData;
use ottla_net::blocking::TimeSlice;
use ottla_replica_manager::Replica;
use tokio::time::{Instant, sleep};

use super::{Appender, ProduceProgress, appending::Appending, uses_ids};
use crate::{prelude::*, topics::topic_ref::TopicRef};

/// Interval at which a hung disk is polled.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The postponed batches of a request.
#[derive(Default)]
pub(super) struct Postponed {
    /// Each batch, with the indexes of its topic and partition in the response.
    pub(super) batches: Vec<((usize, usize), PartitionProduceData)>,
    /// The replicas of these batches.
    pub(super) replicas: Vec<Arc<Replica>>,
}

impl Appender {
    /// Waits for the disks and the schemas, and appends the postponed batches.
    pub(super) async fn resume(
        &self,
        ctx: &RequestContext,
        mut progress: ProduceProgress,
    ) -> ProduceProgress {
        let Postponed { batches, replicas } = std::mem::take(&mut progress.postponed);
        if batches.is_empty() {
            return progress;
        }
        let began = Instant::now();
        while replicas.iter().any(|it| it.awaits_disk()) && began.elapsed() < progress.timeout {
            sleep(DISK_CHECK_INTERVAL).await;
        }
        // Wait for schemas only if a topic validates them. `refuses` is true if any of these topics rejects
        // invalid records.
        let wait_result = match replicas.iter().filter_map(|it| Some(it.schema_validation()?.refuses)).max() {
            Some(refuses) => Some(self.schemas.wait(refuses).await),
            None => Some(Ok(())),
        };
        let mut appending = Appending { appender: self, ctx, wait_result, progress };
        TimeSlice::begin().for_each(batches, |(response_index, partition)| {
            let topic = &appending.progress.response.responses[response_index.0];
            let id = TopicId(topic.topic_id);
            let name = topic.name.clone();
            let hosted = TopicRef::new(uses_ids(ctx.api_version), id, &name).hosted(&self.replicas);
            let response = appending.respond(hosted.as_deref(), (id, &name), partition, response_index);
            appending.progress.response.responses[response_index.0].partition_responses[response_index.1] =
                response;
        });
        appending.finish()
    }
}
