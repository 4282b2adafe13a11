//! Reasons why a partition is not being mirrored, that is, copied from its source cluster with its original
//! offsets.
//!
//! The partition's local leader detects a problem and reports it in its status, which `kafka-cluster-mirrors`
//! displays. Problems are never persisted. Each leader detects them anew, so a problem ends as soon as its
//! cause does. Some problems are transient, while the others are *failures*, which need an operator.

use ottla_types::{ErrorCode, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

const COPY_ANEW: &str = "Set the topic aside and copy it anew with --recover. To keep its records and make \
    it writable instead, use --stop --topics TOPIC";

/// The explanation and the remedy for a topic that is *in doubt*, because the two clusters may have compacted
/// it differently.
pub const DOUBT: &str = "it may be compacted differently than the source, because the mirror was behind for \
    longer than delete.retention.ms, or cleanup.policy has lost `compact`. Deleted keys or aborted records may \
    remain here, or overwritten records may be missing. Copy it anew with --recover, or cut over with --accept \
    compaction";

/// The reason why a partition is not being mirrored. The message includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant shows the meaning of its fields")]
pub enum MirrorProblem {
    #[error("the leader waits for the source, to compare both logs")]
    Unchecked,
    #[error("{0}")]
    Waiting(String),
    #[error("the leader waits for a leader epoch above {0}")]
    NeedsEpoch(LeaderEpoch),
    #[error("the leader waits for the controller to record that a tombstone may be missing")]
    NeedsDoubt,
    #[error("the mirror's user may not read the topic. Allow Read at the source")]
    Denied,
    #[error(
        "the source has no such partition, or hides it. Check its ACLs. Delete the topic here, or make it \
         writable with --stop --topics TOPIC"
    )]
    Missing,
    #[error("the source has deleted the topic, and created another one with its name. {COPY_ANEW}")]
    Recreated,
    #[error(
        "the records from offset {0} on differ from the source's, or the source has deleted those that \
         could be compared. {COPY_ANEW}"
    )]
    Differs(Offset),
    #[error("the source's batch at offset {0} is corrupt: {1}. Let another replica lead it at the source")]
    Corrupt(Offset, String),
    #[error(
        "the source's batch at offset {0} {1}. Delete the oldest records at the source, or use MirrorMaker for \
         this topic"
    )]
    Unsupported(Offset, String),
}

impl MirrorProblem {
    /// Returns the problem for the error code of a partition at the source.
    pub fn of_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => Self::Denied,
            _ => Self::Waiting(format!("the source has answered {code}")),
        }
    }

    /// True if an operator must act. Other problems usually end by themselves.
    pub fn is_failure(&self) -> bool {
        !matches!(self, Self::Unchecked | Self::Waiting(_) | Self::NeedsEpoch(_) | Self::NeedsDoubt)
    }

    /// True if the problem ends when `--recover` sets the topic aside and copies it anew.
    pub fn needs_new_copy(&self) -> bool {
        self.fork().is_some()
    }

    /// Returns the offset from which the local log may differ from the source's.
    pub fn fork(&self) -> Option<Offset> {
        match *self {
            Self::Recreated => Some(0),
            Self::Differs(fork) => Some(fork),
            _ => None,
        }
    }
}
