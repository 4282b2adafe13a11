//! Reads the records for a repair from the other replicas of a partition, or else from remote storage.
//! Followers serve these fetches too, as they do for consumers (KIP-392).

use std::{collections::HashMap, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use ottla_codec::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
};
use ottla_records::batches_lenient;
use ottla_replica_core::repair::{SourceResponse, SourceVerification, is_candidate, sources};
use ottla_service::spawn_job_on;
use ottla_storage_core::Lineage;
use ottla_types::{ErrorCode, NodeId, Offset};
use tokio::runtime::Handle;

use crate::{LeaderConnection, RemoteLogs, RemoteRead, Replica, components::Components};

/// Tag of the empty field that marks a Fetch request as part of a repair. Such a request is authorized like a
/// follower's fetch instead of by the topic's ACLs. Kafka's brokers ignore the field.
///
/// In the response, the partition's field with this tag has the local log start, as an int64. A further byte
/// is 1 if the high watermark is stale.
pub const REPAIR_TAG: i32 = 0x4f54;

/// Longest wait for a response or a download. The source then counts as unavailable for this attempt.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which a download is polled, because its completion wakes only long polls.
const DOWNLOAD_PAUSE: Duration = Duration::from_millis(20);

/// Maximum number of bytes per request, unless one batch is larger.
const MAX_BYTES: usize = 1 << 20;

/// A connection, and the runtime for its requests.
type SourceConnection = (Arc<dyn LeaderConnection>, Handle);

/// Connections for one attempt of a repair.
pub(crate) struct RepairSources<'a> {
    components: &'a Components,
    replica: &'a Replica,
    /// Returns true once the broker shuts down.
    is_stopped: &'a dyn Fn() -> bool,
    /// `None` for a broker that did not answer.
    connections: HashMap<NodeId, Option<SourceConnection>>,
    /// `None` if the partition is not tiered, or if remote storage did not respond.
    remote_logs: Option<Arc<dyn RemoteLogs>>,
}

impl<'a> RepairSources<'a> {
    pub(crate) fn new(
        components: &'a Components,
        replica: &'a Replica,
        is_stopped: &'a dyn Fn() -> bool,
    ) -> Self {
        let remote_logs = replica.tiering().and_then(|_| replica.remote());
        Self { components, replica, is_stopped, connections: HashMap::new(), remote_logs }
    }

    /// Returns about `bytes` of batches from `offset` on, of which the first has a valid checksum. The result
    /// is empty if no replica has a copy, and at least one has removed these batches by compaction.
    pub(super) fn copy(&mut self, offset: Offset, bytes: usize) -> Option<Bytes> {
        let offset = offset.max(self.replica.view().local_start);
        self.copy_from_replica(offset, bytes).or_else(|| self.download(offset, bytes))
    }

    /// Asks the other replicas in turn, and returns the first usable copy.
    fn copy_from_replica(&mut self, offset: Offset, bytes: usize) -> Option<Bytes> {
        let image = self.components.registry.image();
        let id = self.replica.id();
        let others =
            sources(self.components.registry.node, image.partition_by_id(id.topic, id.partition)?, &image);
        let epochs = self.replica.lineage().epochs;
        let mut is_compacted_away = false;
        let copy = others.into_iter().find_map(|node| {
            let partition_data = self.fetch(node, offset, bytes).filter(|it| it.error_code == 0)?;
            if partition_data.records.as_ref().is_none_or(Bytes::is_empty) {
                is_compacted_away |=
                    self.check_response(partition_data, offset).is_ok_and(|it| it.has_compacted_away(offset));
                return None;
            }
            let records = partition_data.records?;
            let first = batches_lenient(records.clone()).next()?.ok()?;
            first.verify_crc().ok()?;
            let epoch = first.header.partition_leader_epoch;
            is_candidate(&epochs, first.header.last_offset(), epoch, partition_data.high_watermark)
                .then_some(records)
        });
        copy.or_else(|| is_compacted_away.then(Bytes::new))
    }

    /// Reads records from remote storage although their offsets are still local, as a consumer would once
    /// their segment has been offloaded.
    fn download(&mut self, offset: Offset, bytes: usize) -> Option<Bytes> {
        let remote_logs = self.remote_logs.as_ref()?;
        let log = self.replica.lineage();
        let end = remote_logs.uploaded_end(self.replica, &log).filter(|end| offset < *end)?;
        // Present the uploaded offsets as offloaded, so that remote storage serves them.
        let log = Lineage { local_start: end, ..log };
        let max_bytes = bytes.min(MAX_BYTES);
        let read =
            RemoteRead { offsets: offset..end, max_bytes, at_least_one_batch: true, wants_aborted: false };
        let polls = 0..TIMEOUT.as_millis() / DOWNLOAD_PAUSE.as_millis();
        for _ in polls.take_while(|_| !(self.is_stopped)()) {
            if let Poll::Ready(records) = remote_logs.read(self.replica, &log, &read) {
                return records.ok()?.parts.into_iter().next();
            }
            std::thread::sleep(DOWNLOAD_PAUSE);
        }
        self.remote_logs = None;
        None
    }

    /// True if a broker serves all its committed records without corruption.
    pub(super) fn is_healthy(&mut self, node: NodeId) -> bool {
        let mut verification = SourceVerification::default();
        while !(self.is_stopped)() {
            let view = self.replica.view();
            let from = verification.offset(view.log_start..view.local_start, view.high_watermark);
            if let Some(is_healthy) = verification.on_response(self.fetch_and_check(node, from)) {
                return is_healthy;
            }
        }
        false
    }

    /// True if a broker answers, and the disk of its replica has neither failed nor hangs.
    pub(crate) fn has_working_disk(&mut self, node: NodeId) -> bool {
        // No log has this offset, so the broker reads nothing.
        let partition_data = self.fetch(node, Offset::MAX, 0);
        partition_data
            .is_some_and(|partition_data| partition_data.error_code != ErrorCode::KAFKA_STORAGE_ERROR.0)
    }

    /// Fetches batches from a broker, and checks them.
    fn fetch_and_check(&mut self, node: NodeId, from: Offset) -> Result<SourceResponse, ErrorCode> {
        let partition_data = self.fetch(node, from, MAX_BYTES).ok_or(ErrorCode::NETWORK_EXCEPTION)?;
        self.check_response(partition_data, from)
    }

    /// Checks the response to a Fetch that began at `from`.
    fn check_response(
        &self,
        partition_data: PartitionData,
        from: Offset,
    ) -> Result<SourceResponse, ErrorCode> {
        if partition_data.error_code != 0 {
            return Err(ErrorCode(partition_data.error_code));
        }
        let records = partition_data.records.unwrap_or_default();
        if records.is_empty() && from < partition_data.high_watermark && self.replica.tiering().is_some() {
            // The broker still waits for remote storage.
            return Err(ErrorCode::REQUEST_TIMED_OUT);
        }
        let mut last = None;
        for batch in batches_lenient(records) {
            let valid = batch.and_then(|batch| batch.verify_crc().map(|()| batch.header.last_offset()));
            last = Some(valid.ok().filter(|last| *last >= from).ok_or(ErrorCode::CORRUPT_MESSAGE)?);
        }
        let field =
            partition_data.unknown_tagged_fields.get(&REPAIR_TAG).and_then(|it| it.split_first_chunk());
        let local_start = field.map(|(start, _)| i64::from_be_bytes(*start));
        Ok(SourceResponse {
            log_start: partition_data.log_start_offset,
            local_start,
            high_watermark: partition_data.high_watermark,
            is_stale: field.is_some_and(|(_, rest)| rest.first() == Some(&1)),
            last,
        })
    }

    /// Returns a broker's response for the partition. `None` if there is none.
    fn fetch(&mut self, node: NodeId, offset: Offset, bytes: usize) -> Option<PartitionData> {
        let id = self.replica.id();
        let max_bytes = i32::try_from(bytes.min(MAX_BYTES)).ok()?;
        let partition = FetchPartition::default()
            .with_partition(id.partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default().with_topic_id(id.topic.0).with_partitions(vec![partition]);
        let mut request = FetchRequest::default().with_max_bytes(max_bytes).with_topics(vec![topic]);
        request.unknown_tagged_fields.insert(REPAIR_TAG, Bytes::new());

        let slot = self
            .connections
            .entry(node)
            .or_insert_with(|| self.components.fetchers.connection_to_broker(node));
        let (connection, runtime) = slot.clone()?;
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        spawn_job_on(&runtime, async move { drop(sender.send(connection.fetch(request).await)) });
        let Ok(Ok(response)) = receiver.recv_timeout(TIMEOUT) else {
            // Leave `None` in the map, so that this attempt does not ask the broker again.
            slot.take().inspect(|(connection, _)| connection.close());
            return None;
        };
        response.responses.into_iter().next()?.partitions.into_iter().next()
    }
}

impl Drop for RepairSources<'_> {
    fn drop(&mut self) {
        self.connections.values().flatten().for_each(|(connection, _)| connection.close());
    }
}
