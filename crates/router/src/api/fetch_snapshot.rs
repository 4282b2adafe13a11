//! FetchSnapshot (59), versions 0–1 (KIP-630, KIP-853).
//!
//! Returns a metadata snapshot in chunks. Observers fetch a snapshot if they have no records, or if their
//! position is before the start of the metadata log. Only the leader returns data. Version 1 adds the
//! leader's address and the observer's directory id.

use ottla_codec::messages::{
    fetch_snapshot_request,
    fetch_snapshot_response::{
        LeaderIdAndEpoch, NodeEndpoint, PartitionSnapshot, SnapshotId as WireId, TopicSnapshot,
    },
};
use ottla_raft::SnapshotId;
use ottla_types::METADATA_TOPIC;
use tracing::error;

use crate::{
    MetadataLogView,
    prelude::*,
    quorum::quorum_leader::{QuorumLeader, check_leader},
};

/// Maximum size of a chunk in bytes. The observer fetches the remainder with further requests.
const MAX_CHUNK_BYTES: usize = 8 << 20;

pub(crate) struct FetchSnapshot {
    pub(crate) leader: QuorumLeader,
    pub(crate) log: Arc<dyn MetadataLogView>,
    pub(crate) cluster_id: Arc<str>,
}

impl FetchSnapshot {
    /// Reads the requested chunk of a snapshot, provided that this controller leads in the request's epoch.
    fn read_chunk(
        &self,
        requested: &fetch_snapshot_request::PartitionSnapshot,
        max_bytes: i32,
    ) -> Result<PartitionSnapshot, ErrorCode> {
        check_leader(&self.leader.quorum.status().borrow(), requested.current_leader_epoch)?;
        let id =
            SnapshotId { end_offset: requested.snapshot_id.end_offset, epoch: requested.snapshot_id.epoch };
        if id == SnapshotId::BOOTSTRAP {
            return Err(ErrorCode::SNAPSHOT_NOT_FOUND);
        }
        let position = u64::try_from(requested.position);
        let max_bytes = usize::try_from(max_bytes).unwrap_or(0).min(MAX_CHUNK_BYTES);
        let chunk = self.log.snapshot(id, position.unwrap_or(0), max_bytes).map_err(|e| {
            error!("The snapshot {id:?} could not be read: {e}");
            ErrorCode::UNKNOWN_SERVER_ERROR
        })?;
        let chunk = chunk.ok_or(ErrorCode::SNAPSHOT_NOT_FOUND)?;
        if position.map_or(true, |position| position >= chunk.size) {
            return Err(ErrorCode::POSITION_OUT_OF_RANGE);
        }
        let wire_id = WireId::default().with_end_offset(id.end_offset).with_epoch(id.epoch);
        Ok(PartitionSnapshot::default()
            .with_snapshot_id(wire_id)
            .with_size(i64::try_from(chunk.size).unwrap_or(i64::MAX))
            .with_position(requested.position)
            .with_unaligned_records(chunk.bytes))
    }
}

impl Handler for FetchSnapshot {
    type Request = FetchSnapshotRequest;
    type Response = FetchSnapshotResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::ClusterAction, Resource::CLUSTER, |code| {
            FetchSnapshotResponse::default().with_error_code(code.0)
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let refused = |code: ErrorCode| Reply::Now(FetchSnapshotResponse::default().with_error_code(code.0));
        if request.cluster_id.as_ref().is_some_and(|id| id.as_str() != &*self.cluster_id) {
            return refused(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let [topic] = &request.topics[..] else { return refused(ErrorCode::INVALID_REQUEST) };
        let [requested] = &topic.partitions[..] else { return refused(ErrorCode::INVALID_REQUEST) };
        let (leader, epoch) = self.leader.current();
        let is_metadata_log = topic.name.as_str() == METADATA_TOPIC && requested.partition == 0;
        let partition = if is_metadata_log {
            let current = LeaderIdAndEpoch::default().with_leader_id(leader.into()).with_leader_epoch(epoch);
            self.read_chunk(requested, request.max_bytes).unwrap_or_else(failed).with_current_leader(current)
        } else {
            failed(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        };
        let topic = TopicSnapshot::default()
            .with_name(TopicName(wire(&topic.name)))
            .with_partitions(vec![partition.with_index(requested.partition)]);
        let mut response = FetchSnapshotResponse::default().with_topics(vec![topic]);
        if names_endpoints(ctx)
            && let Some(endpoint) = self.leader.endpoint(leader, &ctx.listener)
        {
            response.node_endpoints.push(
                NodeEndpoint::default()
                    .with_node_id(leader.into())
                    .with_host(wire(&endpoint.host))
                    .with_port(u16::try_from(endpoint.port).unwrap_or(0)),
            );
        }
        Reply::Now(response)
    }
}

fn failed(code: ErrorCode) -> PartitionSnapshot {
    PartitionSnapshot::default().with_error_code(code.0)
}

/// True if the response has the leader's address.
fn names_endpoints(ctx: &RequestContext) -> bool {
    ctx.api_version >= 1
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_codec::messages::{BrokerId, fetch_snapshot_request::TopicSnapshot as AskedTopic};

    use super::*;
    use crate::testing::{FakeLog, FakeQuorum, ask, image};

    const ID: SnapshotId = SnapshotId { end_offset: 10, epoch: 3 };

    fn node(is_active: bool) -> FetchSnapshot {
        let snapshots = vec![(ID, Bytes::from_static(b"a snapshot"))];
        let log = FakeLog { snapshots, ..FakeLog::new(10, &[4]) };
        FetchSnapshot {
            leader: QuorumLeader { quorum: FakeQuorum::new(is_active), image: image() },
            log: Arc::new(log),
            cluster_id: "c".into(),
        }
    }

    fn request(id: SnapshotId, position: i64, epoch: i32) -> FetchSnapshotRequest {
        let wanted =
            fetch_snapshot_request::SnapshotId::default().with_end_offset(id.end_offset).with_epoch(id.epoch);
        let partition = fetch_snapshot_request::PartitionSnapshot::default()
            .with_current_leader_epoch(epoch)
            .with_snapshot_id(wanted)
            .with_position(position);
        let topic = AskedTopic::default()
            .with_name(TopicName(METADATA_TOPIC.into()))
            .with_partitions(vec![partition]);
        FetchSnapshotRequest::default().with_max_bytes(4).with_topics(vec![topic])
    }

    async fn piece(node: &FetchSnapshot, request: FetchSnapshotRequest) -> PartitionSnapshot {
        let partition = ask(node, 1, request).await;
        partition.topics[0].partitions[0].clone()
    }

    #[tokio::test]
    async fn returns_a_snapshot_in_pieces() {
        let node = node(true);
        let mut whole = Vec::new();
        while whole.len() < 10 {
            let chunk = piece(&node, request(ID, whole.len() as i64, 1)).await;
            assert_eq!((chunk.error_code, chunk.size, chunk.position), (0, 10, whole.len() as i64));
            assert_eq!((chunk.snapshot_id.end_offset, chunk.snapshot_id.epoch), (10, 3));
            whole.extend_from_slice(&chunk.unaligned_records);
        }
        assert_eq!(whole, b"a snapshot");
    }

    #[tokio::test]
    async fn returns_errors_for_invalid_requests() {
        let leader = node(true);
        let other = SnapshotId { epoch: 2, ..ID };
        for (requested, code) in [
            (request(other, 0, 1), ErrorCode::SNAPSHOT_NOT_FOUND),
            (request(SnapshotId::BOOTSTRAP, 0, 1), ErrorCode::SNAPSHOT_NOT_FOUND),
            (request(ID, 10, 1), ErrorCode::POSITION_OUT_OF_RANGE),
            (request(ID, -1, 1), ErrorCode::POSITION_OUT_OF_RANGE),
            (request(ID, 0, 0), ErrorCode::FENCED_LEADER_EPOCH),
            (request(ID, 0, 2), ErrorCode::UNKNOWN_LEADER_EPOCH),
        ] {
            let chunk = piece(&leader, requested).await;
            assert_eq!(chunk.error_code, code.0);
            assert_eq!(chunk.current_leader.leader_id, BrokerId(1));
        }
        let partition = ask(&node(false), 1, request(ID, 0, 1)).await;
        assert_eq!(partition.topics[0].partitions[0].error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
        assert_eq!(
            (partition.node_endpoints[0].node_id, partition.node_endpoints[0].port),
            (BrokerId(1), 24_092)
        );
    }

    #[tokio::test]
    async fn refuses_other_clusters_and_other_logs() {
        let node = node(true);
        let wrong_cluster = request(ID, 0, 1).with_cluster_id(Some("zz".into()));
        assert_eq!(ask(&node, 1, wrong_cluster).await.error_code, ErrorCode::INCONSISTENT_CLUSTER_ID.0);
        assert_eq!(ask(&node, 1, request(ID, 0, 1).with_topics(vec![])).await.error_code, 42);
        let mut other = request(ID, 0, 1);
        other.topics[0].name = TopicName("x".into());
        assert_eq!(piece(&node, other).await.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    }
}
