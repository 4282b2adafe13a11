//! Settings of a member of the quorum.

use ottla_types::NodeId;
use uuid::Uuid;

use crate::{InitialVoters, VoterEndpoint};

/// Settings of a member. They do not change while it runs.
#[derive(Clone, Debug)]
pub struct Options {
    /// Node id of this member.
    pub node_id: NodeId,
    /// Id of the directory that holds the metadata log.
    pub directory_id: Uuid,
    /// Controller listeners of this node.
    pub endpoints: Vec<VoterEndpoint>,
    /// Initial voters. Ignored if raft has run on this disk before.
    pub initial_voters: InitialVoters,
    /// Election timeout in milliseconds. A voter that knows no leader for this time starts an election. Each
    /// voter adds a random delay, which is shorter than the timeout.
    pub election_ms: i64,
    /// `controller.quorum.fetch.timeout.ms`: how long the leader may be silent before a voter starts an
    /// election, including the random delay. The effective value is at least twice the election timeout.
    pub fetch_timeout_ms: i64,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub max_bytes_between_snapshots: u64,
    /// `metadata.log.max.snapshot.interval.ms`; 0 for no limit.
    pub max_snapshot_interval_ms: i64,
    /// `metadata.max.retention.bytes`; negative for no limit.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`; negative for no limit.
    pub retention_ms: i64,
    /// Number of entries that raft's log keeps for slow followers. When the log has 1.5 times this number,
    /// the oldest entries are removed. A follower that needs older entries gets a snapshot.
    pub max_entries: u64,
}

impl Options {
    /// Returns Kafka's defaults, and an election timeout of 500 ms.
    pub fn new(node_id: NodeId, directory_id: Uuid, initial_voters: InitialVoters) -> Self {
        Self {
            node_id,
            directory_id,
            endpoints: Vec::new(),
            initial_voters,
            election_ms: 500,
            fetch_timeout_ms: 2000,
            max_bytes_between_snapshots: 20 << 20,
            max_snapshot_interval_ms: 60 * 60 * 1000,
            retention_bytes: 100 << 20,
            retention_ms: 7 * 24 * 60 * 60 * 1000,
            max_entries: 10_000,
        }
    }
}
