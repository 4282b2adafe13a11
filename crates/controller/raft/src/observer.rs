//! The protocol logic of an observer of the metadata quorum (KIP-595, KIP-630, KIP-853).
//!
//! It does no I/O: it takes the controllers' responses and returns actions to perform on the local log.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_codec::{
    messages::{
        BrokerId, FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, TopicName,
        fetch_request::{FetchPartition, FetchTopic, ReplicaState},
        fetch_snapshot_request::{PartitionSnapshot, SnapshotId as WireSnapshotId, TopicSnapshot},
    },
    text::wire,
};
use ottla_types::{ErrorCode, LeaderEpoch, METADATA_TOPIC, NodeId, Offset, TopicId};
use uuid::Uuid;

use crate::SnapshotId;

/// Host and port of a listener.
pub type Address = (Arc<str>, u16);

/// Address of a controller's listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerAddress {
    /// Node id.
    pub id: NodeId,
    /// Host.
    pub host: Arc<str>,
    /// Port.
    pub port: u16,
}

/// Longest time that the leader may wait for new records, in milliseconds.
pub const MAX_WAIT_MS: i32 = 500;
/// Maximum size of a snapshot in bytes. A larger one is refused.
const SNAPSHOT_MAX: i64 = 4 << 30;

/// Identity of this node, and its size limits for responses.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Node id.
    pub node_id: NodeId,
    /// Id of the cluster that the log directories are formatted for.
    pub cluster_id: Arc<str>,
    /// Id of the log directory that holds the metadata log.
    pub directory_id: Uuid,
    /// `controller.quorum.fetch.max.bytes`.
    pub max_bytes: i32,
    /// `controller.quorum.fetch.snapshot.max.bytes`.
    pub snapshot_max_bytes: i32,
}

/// End of the local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// Offset of the next record.
    pub offset: Offset,
    /// Epoch of the last record; 0 if there is none.
    pub epoch: LeaderEpoch,
}

/// The next request to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRequest {
    /// Fetch the records after the end of the local log.
    Log,
    /// Fetch a snapshot from a byte position on.
    Snapshot {
        /// The snapshot.
        id: SnapshotId,
        /// Number of bytes that have arrived.
        position: i64,
    },
}

/// What to do after a response.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Append these batches, if any. Then apply all records below the high watermark.
    Append {
        /// Record batches, of which the last one may be incomplete.
        records: Bytes,
        /// First offset that is not committed.
        high_watermark: Offset,
    },
    /// Truncate the local log, which differs from the leader's log.
    Truncate {
        /// An epoch of the leader's log.
        epoch: LeaderEpoch,
        /// The offset at which that epoch ends.
        end: Offset,
    },
    /// Start to fetch a snapshot, because the leader's log begins after the end of the local log. Delete an
    /// unfinished older snapshot.
    BeginSnapshot(SnapshotId),
    /// Append these bytes to the snapshot.
    AppendToSnapshot {
        /// The snapshot.
        id: SnapshotId,
        /// The next bytes.
        bytes: Bytes,
        /// True if the snapshot ends with these bytes.
        last: bool,
    },
    /// Send the request again, to the leader that the response names.
    AskLeader,
    /// The controller belongs to another cluster, so ignore its response. The text is for the operator.
    WrongCluster(String),
    /// Retry after a backoff. The text, if any, is a warning for the operator.
    Wait(Option<String>),
}

/// State of an observer.
#[derive(Debug)]
pub struct Observer {
    identity: Identity,
    /// Configured addresses of controllers. The observer asks them in turn while it knows no leader.
    bootstrap: Vec<Address>,
    /// `controller.quorum.voters`: addresses by node id.
    voters: BTreeMap<NodeId, Address>,
    /// True if the quorum is static. Then `voters` overrides the addresses in responses.
    is_static: bool,
    /// Index of the next address in `bootstrap`, modulo its length.
    next_bootstrap: usize,
    epoch: LeaderEpoch,
    leader: Option<ControllerAddress>,
    /// The highest high watermark that any leader has sent.
    high_watermark: Offset,
    next_request: NextRequest,
}

impl Observer {
    /// Creates an observer whose log ends with `epoch`. `bootstrap` must not be empty.
    pub fn new(
        identity: Identity,
        bootstrap: Vec<Address>,
        voters: BTreeMap<NodeId, Address>,
        epoch: LeaderEpoch,
    ) -> Self {
        assert!(!bootstrap.is_empty(), "the configuration names controllers");
        Self {
            // Spreads the brokers over the controllers.
            next_bootstrap: usize::try_from(identity.node_id).unwrap_or(0),
            identity,
            bootstrap,
            voters,
            is_static: true,
            epoch,
            leader: None,
            high_watermark: -1,
            next_request: NextRequest::Log,
        }
    }

    /// Records the `kraft.version` of the local log.
    pub fn set_kraft_version(&mut self, version: i16) {
        self.is_static = version == 0;
    }

    /// Returns the active controller. `None` while it is unknown.
    pub fn leader(&self) -> Option<&ControllerAddress> {
        self.leader.as_ref()
    }

    /// Returns the address for the next request.
    pub fn target(&self) -> Address {
        match &self.leader {
            Some(leader) => (leader.host.clone(), leader.port),
            None => self.bootstrap[self.next_bootstrap % self.bootstrap.len()].clone(),
        }
    }

    /// Returns the next request.
    pub fn next_request(&self) -> NextRequest {
        self.next_request
    }

    /// Chooses another controller for the next request, because this one did not respond or sent an invalid
    /// response.
    pub fn record_failure(&mut self) {
        self.leader = None;
        self.next_bootstrap = self.next_bootstrap.wrapping_add(1);
    }

    /// Builds a request for the records after the end of the local log.
    pub fn fetch(&self, end: LogEnd, version: i16) -> FetchRequest {
        let mut partition = FetchPartition::default()
            .with_partition(0)
            .with_current_leader_epoch(self.epoch)
            .with_fetch_offset(end.offset)
            .with_last_fetched_epoch(end.epoch)
            .with_log_start_offset(-1);
        if version >= 17 {
            partition = partition.with_replica_directory_id(self.identity.directory_id);
        }
        if version >= 18 {
            partition = partition.with_high_watermark(self.high_watermark);
        }
        let topic = FetchTopic::default().with_topic_id(TopicId::METADATA.0).with_partitions(vec![partition]);
        let state =
            ReplicaState::default().with_replica_id(BrokerId(self.identity.node_id)).with_replica_epoch(-1);
        FetchRequest::default()
            .with_cluster_id(Some(wire(&self.identity.cluster_id)))
            .with_replica_state(state)
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_max_bytes(self.identity.max_bytes)
            .with_session_epoch(-1)
            .with_topics(vec![topic])
    }

    /// Builds a request for the bytes of a snapshot from `position` on.
    pub fn fetch_snapshot(&self, id: SnapshotId, position: i64, version: i16) -> FetchSnapshotRequest {
        let snapshot_id = WireSnapshotId::default().with_end_offset(id.end_offset).with_epoch(id.epoch);
        let mut partition = PartitionSnapshot::default()
            .with_partition(0)
            .with_current_leader_epoch(self.epoch)
            .with_snapshot_id(snapshot_id)
            .with_position(position);
        if version >= 1 {
            partition = partition.with_replica_directory_id(self.identity.directory_id);
        }
        let topic = TopicSnapshot::default()
            .with_name(TopicName(wire(METADATA_TOPIC)))
            .with_partitions(vec![partition]);
        FetchSnapshotRequest::default()
            .with_cluster_id(Some(wire(&self.identity.cluster_id)))
            .with_replica_id(BrokerId(self.identity.node_id))
            .with_max_bytes(self.identity.snapshot_max_bytes)
            .with_topics(vec![topic])
    }

    /// Processes the response to [`fetch`](Self::fetch).
    pub fn on_fetch_response(&mut self, mut response: FetchResponse, end: LogEnd) -> Action {
        if response.error_code != 0 {
            return self.on_error(ErrorCode(response.error_code));
        }
        let Some(mut partition) = response
            .responses
            .iter_mut()
            .find(|topic| topic.topic_id == TopicId::METADATA.0)
            .and_then(|topic| topic.partitions.iter_mut().find(|one| one.partition_index == 0))
            .map(std::mem::take)
        else {
            return self.on_malformed_response("an answer without the metadata log");
        };
        let endpoints = response.node_endpoints.iter().filter_map(|at| {
            Some((at.node_id.0, (Arc::from(at.host.as_str()), u16::try_from(at.port).ok()?)))
        });
        let endpoints: BTreeMap<NodeId, Address> = endpoints.collect();
        let leader = (partition.current_leader.leader_id.0, partition.current_leader.leader_epoch);
        if let Some(action) = self.update_leader(ErrorCode(partition.error_code), leader, &endpoints) {
            return action;
        }
        let snapshot =
            SnapshotId { end_offset: partition.snapshot_id.end_offset, epoch: partition.snapshot_id.epoch };
        let diverging = &partition.diverging_epoch;
        if diverging.epoch >= 0 || diverging.end_offset >= 0 {
            if diverging.epoch < 0 || diverging.end_offset < 0 {
                return self.on_malformed_response("an incomplete diverging epoch");
            }
            return Action::Truncate { epoch: diverging.epoch, end: diverging.end_offset };
        }
        if snapshot.end_offset >= 0 || snapshot.epoch >= 0 {
            if snapshot.end_offset <= 0 || snapshot.epoch < 0 {
                return self.on_malformed_response("an incomplete snapshot id");
            }
            // A snapshot of a later epoch also replaces a longer log, whose tail was never committed.
            if snapshot.end_offset <= end.offset && snapshot.epoch <= end.epoch {
                return self.on_malformed_response("a snapshot of records that this node has");
            }
            self.next_request = NextRequest::Snapshot { id: snapshot, position: 0 };
            return Action::BeginSnapshot(snapshot);
        }
        let records = partition.records.take().unwrap_or_default();
        self.high_watermark = self.high_watermark.max(partition.high_watermark);
        Action::Append { records, high_watermark: self.high_watermark }
    }

    /// Processes the response to [`fetch_snapshot`](Self::fetch_snapshot).
    pub fn on_fetch_snapshot_response(&mut self, mut response: FetchSnapshotResponse) -> Action {
        let NextRequest::Snapshot { id, position } = self.next_request else { return Action::Wait(None) };
        if response.error_code != 0 {
            self.next_request = NextRequest::Log;
            return self.on_error(ErrorCode(response.error_code));
        }
        let topics = response.topics.iter_mut().flat_map(|topic| topic.partitions.iter_mut());
        let Some(partition) = topics.into_iter().find(|one| one.index == 0).map(std::mem::take) else {
            self.next_request = NextRequest::Log;
            return self.on_malformed_response("an answer without the metadata log's snapshot");
        };
        let endpoints = response.node_endpoints.iter();
        let endpoints = endpoints.map(|at| (at.node_id.0, (Arc::from(at.host.as_str()), at.port))).collect();
        let leader = (partition.current_leader.leader_id.0, partition.current_leader.leader_epoch);
        if let Some(action) = self.update_leader(ErrorCode(partition.error_code), leader, &endpoints) {
            // The snapshot is gone, or another controller leads. The response to the next Fetch names the
            // current snapshot.
            self.next_request = NextRequest::Log;
            return action;
        }
        let bytes = partition.unaligned_records;
        let next = position.saturating_add(i64::try_from(bytes.len()).unwrap_or(i64::MAX));
        let same =
            partition.snapshot_id.end_offset == id.end_offset && partition.snapshot_id.epoch == id.epoch;
        if !same || partition.position != position || next > partition.size || partition.size > SNAPSHOT_MAX {
            self.next_request = NextRequest::Log;
            return self.on_malformed_response("bytes of another snapshot, or from another position");
        }
        let last = next == partition.size;
        if bytes.is_empty() && !last {
            self.next_request = NextRequest::Log;
            return self.on_malformed_response("no bytes of an unfinished snapshot");
        }
        self.next_request =
            if last { NextRequest::Log } else { NextRequest::Snapshot { id, position: next } };
        Action::AppendToSnapshot { id, bytes, last }
    }

    /// Updates the leader and epoch from a response. Returns `None` if the rest of the response can be used.
    fn update_leader(
        &mut self,
        error: ErrorCode,
        (leader, epoch): (NodeId, LeaderEpoch),
        endpoints: &BTreeMap<NodeId, Address>,
    ) -> Option<Action> {
        let before = (self.leader.as_ref().map(|leader| leader.id), self.epoch);
        if epoch > self.epoch {
            self.epoch = epoch;
            self.leader = None;
        } else if epoch >= 0 && epoch < self.epoch {
            // This controller has not heard of the latest leader yet.
            self.record_failure();
            return Some(Action::Wait(None));
        }
        if epoch == self.epoch && leader >= 0 {
            let configured = self.voters.get(&leader);
            let reported = endpoints.get(&leader);
            let address = if self.is_static { configured.or(reported) } else { reported.or(configured) };
            match address {
                Some((host, port)) if self.leader.is_none() && !host.is_empty() => {
                    self.leader = Some(ControllerAddress { id: leader, host: host.clone(), port: *port });
                }
                _ => {}
            }
        }
        if error.is_ok() {
            return None;
        }
        let leader_found =
            self.leader.is_some() && before != (self.leader.as_ref().map(|leader| leader.id), self.epoch);
        if leader_found {
            return Some(Action::AskLeader);
        }
        let expected = matches!(
            error,
            ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::FENCED_LEADER_EPOCH
                | ErrorCode::UNKNOWN_LEADER_EPOCH
                | ErrorCode::BROKER_NOT_AVAILABLE
                | ErrorCode::SNAPSHOT_NOT_FOUND
        );
        self.record_failure();
        Some(Action::Wait((!expected).then(|| format!("The controller responded with {error}"))))
    }

    /// Handles a top-level error code in a response, and switches to another controller.
    fn on_error(&mut self, error: ErrorCode) -> Action {
        self.record_failure();
        if error == ErrorCode::INCONSISTENT_CLUSTER_ID {
            return Action::WrongCluster(format!(
                "The controllers belong to another cluster than this node's log directories, which are formatted for \
                 cluster {} ({error}).",
                self.identity.cluster_id
            ));
        }
        // A controller that knows no leader responds with this code.
        let expected = error == ErrorCode::BROKER_NOT_AVAILABLE;
        Action::Wait((!expected).then(|| format!("The controller refused to send its log: {error}")))
    }

    /// Handles a response that violates the protocol, and switches to another controller.
    fn on_malformed_response(&mut self, what: &str) -> Action {
        self.record_failure();
        Action::Wait(Some(format!("The controller sent {what}")))
    }
}

/// Returns the offset to truncate the local log to, so that it agrees with the leader's log. In the leader's
/// log, `epoch` ends at offset `end`.
pub fn truncation_offset(
    epochs: &[(LeaderEpoch, Offset)],
    log_end: Offset,
    epoch: LeaderEpoch,
    end: Offset,
) -> Offset {
    // Find the latest local epoch that is not newer than `epoch`, and its end in the local log.
    let index = epochs.partition_point(|(local_epoch, _)| *local_epoch <= epoch);
    let local_end = epochs.get(index).map_or(log_end, |(_, start)| *start);
    match index.checked_sub(1).map(|index| epochs[index].0) {
        Some(local_epoch) if local_epoch == epoch => local_end.min(end),
        Some(_) => local_end,
        None => epochs.first().map_or(log_end, |(_, start)| *start).min(end),
    }
}

/// Returns the only partition of a response.
#[cfg(test)]
fn partition(response: &mut FetchResponse) -> &mut ottla_codec::messages::fetch_response::PartitionData {
    &mut response.responses[0].partitions[0]
}

#[cfg(test)]
#[path = "observer_tests.rs"]
mod tests;
