//! State of the quorum on one node, and the errors of commands.

use ottla_types::{LeaderEpoch, NodeId, Offset};

/// Maximum size of a batch in the metadata log, in bytes. Kafka has the same limit. Larger decisions are
/// divided into several batches, or refused if their command is not divisible.
pub const MAX_BATCH_BYTES: usize = 8 << 20;

/// The reason why a submitted command got no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// This node is not the leader. The command had no effect.
    #[error("not the leader of the metadata quorum")]
    NotLeader {
        /// Node id of the leader, if known.
        leader: Option<NodeId>,
    },
    /// Leadership was lost before the command's records were committed. They may still be committed later.
    #[error("leadership of the metadata quorum was lost")]
    Lost,
    /// The queue is full. The command had no effect.
    #[error("the metadata quorum's queue is full")]
    Busy,
    /// The command's records exceed the maximum size of a batch. The command had no effect.
    #[error("the records have {bytes} bytes, and a batch of the metadata log has at most {MAX_BATCH_BYTES}")]
    TooLarge {
        /// Size of the records in bytes.
        bytes: usize,
    },
    /// The command's records cannot be encoded. The command had no effect.
    #[error("the records cannot be encoded")]
    Invalid,
    /// The driver has stopped.
    #[error("the metadata quorum's driver has stopped")]
    Stopped,
}

/// State of the quorum as the driver knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Node id of the leader.
    pub leader: Option<NodeId>,
    /// Leader epoch, which is the raft term.
    pub epoch: LeaderEpoch,
    /// True if this node is the active controller and accepts commands.
    pub is_active: bool,
    /// True while this node is rejoining, or is waiting to regain its vote with a new directory (ADR 0025).
    pub awaits_vote: bool,
    /// First offset that is not committed.
    pub high_watermark: Offset,
    /// `kraft.version`.
    pub kraft_version: i16,
    /// The message of the error that stopped the driver, if any.
    pub error: Option<String>,
}
