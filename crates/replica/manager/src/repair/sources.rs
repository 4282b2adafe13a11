//! Reads records from the other replicas of a partition. Followers answer, too, as they do for consumers
//! (KIP-392).

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_codec::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
};
use ottla_records::batches_lenient;
use ottla_service::spawn_job_on;
use ottla_types::{NodeId, Offset};
use tokio::runtime::Handle;

use crate::{LeaderLink, Replica, parts::Parts};

/// Tag of the empty field that marks a Fetch request for a repair. The sender needs the permission of
/// followers instead of the topic's. Kafka's brokers ignore it.
pub const REPAIR_TAG: i32 = 0x4f54;

/// Longest wait for a response. The broker then counts as unavailable for this attempt.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of bytes per request, unless one batch is larger.
const MAX_BYTES: usize = 1 << 20;

/// A connection, and the runtime for its requests.
type Link = (Arc<dyn LeaderLink>, Handle);

/// Connections for one attempt of a repair.
pub(super) struct Sources<'a> {
    parts: &'a Parts,
    replica: &'a Replica,
    /// `None` for a broker that did not answer.
    links: HashMap<NodeId, Option<Link>>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(parts: &'a Parts, replica: &'a Replica) -> Self {
        Self { parts, replica, links: HashMap::new() }
    }

    /// Returns about `bytes` of batches from `offset` on, of the first replica whose first batch is sound.
    pub(super) fn copy(&mut self, offset: Offset, bytes: usize) -> Option<Bytes> {
        let image = self.parts.registry.image();
        let id = self.replica.id();
        let is_other = |node: &&NodeId| {
            **node != self.parts.registry.node && image.broker(**node).is_some_and(|broker| !broker.fenced)
        };
        let others: Vec<_> =
            image.partition_by_id(id.topic, id.partition)?.replicas.iter().filter(is_other).collect();
        let offset = offset.max(self.replica.view().local_start);
        others.into_iter().find_map(|node| {
            let (records, _) = self.fetch(*node, offset, bytes)?;
            batches_lenient(records.clone()).next()?.ok()?.verify_crc().ok().map(|()| records)
        })
    }

    /// True if a broker serves all its committed records without damage.
    pub(super) fn is_healthy(&mut self, node: NodeId, is_stopped: &dyn Fn() -> bool) -> bool {
        let mut next = 0;
        let mut end = Offset::MAX;
        while next < end && !is_stopped() {
            let from = next.max(self.replica.view().local_start);
            let Some((records, high_watermark)) = self.fetch(node, from, MAX_BYTES) else { return false };
            if records.is_empty() && from < high_watermark && self.replica.tiering().is_some() {
                // The broker still waits for remote storage.
                return false;
            }
            next = Offset::MAX;
            end = end.min(high_watermark);
            for batch in batches_lenient(records) {
                let last = batch.and_then(|batch| batch.verify_crc().map(|()| batch.header.last_offset()));
                let Some(last) = last.ok().filter(|last| *last >= from) else { return false };
                next = last.saturating_add(1);
            }
        }
        next >= end
    }

    /// Returns records and the high watermark. `None` after an error.
    fn fetch(&mut self, node: NodeId, offset: Offset, bytes: usize) -> Option<(Bytes, Offset)> {
        let id = self.replica.id();
        let max_bytes = i32::try_from(bytes.min(MAX_BYTES)).ok()?;
        let partition = FetchPartition::default()
            .with_partition(id.partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default().with_topic_id(id.topic.0).with_partitions(vec![partition]);
        let mut request = FetchRequest::default().with_max_bytes(max_bytes).with_topics(vec![topic]);
        request.unknown_tagged_fields.insert(REPAIR_TAG, Bytes::new());

        let slot = self.links.entry(node).or_insert_with(|| self.parts.replication.link_to(node));
        let (link, runtime) = slot.clone()?;
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        spawn_job_on(&runtime, async move { drop(sender.send(link.fetch(request).await)) });
        let Ok(Ok(response)) = receiver.recv_timeout(TIMEOUT) else {
            slot.take().inspect(|(link, _)| link.close());
            return None;
        };
        let answer = response.responses.into_iter().next()?.partitions.into_iter().next()?;
        (answer.error_code == 0).then(|| (answer.records.unwrap_or_default(), answer.high_watermark))
    }
}

impl Drop for Sources<'_> {
    fn drop(&mut self) {
        self.links.values().flatten().for_each(|(link, _)| link.close());
    }
}
