//! The inputs and outputs of `Partition`, the state machine of one replica.
//!
//! The state machine does no I/O. Its *driver*, the replica manager, reports each [`Event`] and performs the
//! resulting [`Effects`] on the log. Before an append, the driver asks for a decision, which is [`Admitted`]
//! or an [`AppendRefusal`].
//!
//! The messages use these terms:
//!
//! - A *remote prefix* describes the part of a log that is only in remote storage: its offsets, leader epochs
//!   and producer state.
//! - A *pending leader* is elected, but serves nothing until it has compared its log with remote storage.
//! - A *loss* means that a replica lacks records that it had synced to disk. If an operator accepts the loss,
//!   the log is *salvaged*: empty batches replace these records, beginning at the log's *gap*.
//! - A *stray directory* keeps segments that are no longer part of the log, but may be the last copy of their
//!   records.
//! - A *scrub* verifies the checksums of a whole log.
//! - A *mirror* copies a partition from another cluster, and keeps it read-only until the *cutover*.

use ottla_storage_core::{EpochEnd, ProducerRefusal, ProducerTable, RemotePrefix};
use ottla_types::{ErrorCode, FinishedCutover, LeaderEpoch, Millis, MirrorState, NodeId, Offset};

use crate::{Brokers, FollowerFetch, IsrProposal, IsrResponse, LeaderTerm};

/// The settings that affect a partition's state machine. They can change at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionSettings {
    /// `min.insync.replicas`. Values above the number of replicas count as that number.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_time_max_ms: i64,
    /// The state of a mirrored topic. [`MirrorState::follows_source`] changes only with the leader epoch.
    pub mirror: Option<MirrorState>,
    /// The mirror cutover that has made this partition writable.
    pub cutover: Option<FinishedCutover>,
    /// True if a mirrored topic was writable before, so that it can have transactions of this cluster.
    pub was_writable: bool,
}

impl Default for PartitionSettings {
    fn default() -> Self {
        Self {
            min_insync_replicas: 1,
            replica_lag_time_max_ms: 30_000,
            mirror: None,
            cutover: None,
            was_writable: false,
        }
    }
}

/// An event of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The controller made this broker the leader, or changed the partition while this broker leads.
    Lead(LeaderTerm),
    /// The controller made another broker the leader. [`NO_LEADER`](ottla_types::NO_LEADER) means that there
    /// is none.
    Follow {
        /// The leader.
        leader: NodeId,
        /// Epoch of the leader. It increases with every election.
        leader_epoch: LeaderEpoch,
    },
    /// This broker is elected, but must first compare its log with remote storage, for the reason in a
    /// [`RemoteCheckReason`](crate::RemoteCheckReason). It serves nothing until [`Event::Lead`].
    BecomePendingLeader {
        /// Epoch in which it will lead.
        leader_epoch: LeaderEpoch,
        /// True if the election was unclean.
        recovering: bool,
    },
    /// This pending leader is behind remote storage. It discards its local log, and continues after this
    /// remote prefix.
    BehindRemote(Box<RemotePrefix>),
    /// The settings changed. [`Event::Lead`] has settings of its own.
    SettingsChanged(PartitionSettings),
    /// Brokers registered, were fenced or unfenced, or began to shut down.
    Brokers(Brokers),
    /// The [awaited scrub](crate::Partition::awaited_scrub) has read the whole log, and no corruption is
    /// left.
    Scrubbed {
        /// Epoch in which the scrub began.
        leader_epoch: LeaderEpoch,
    },
    /// A follower fetched records.
    FollowerFetched(FollowerFetch),
    /// The controller answered an [`IsrProposal`].
    IsrAnswered {
        /// The proposal.
        proposal: IsrProposal,
        /// The answer.
        answer: IsrResponse,
    },
    /// The leader has accepted this follower's position. Send this event before the response's records.
    LeaderAnswered {
        /// Log start of the leader.
        log_start: Offset,
    },
    /// A Fetch response contained the leader's high watermark and log start.
    LeaderProgress {
        /// High watermark of the leader.
        high_watermark: Offset,
        /// Log start of the leader.
        log_start: Offset,
    },
    /// The leader reported that the logs diverge after the end of this epoch.
    Diverged(EpochEnd),
    /// The leader's log does not contain the end offset of this log.
    OutOfRange {
        /// Log start of the leader.
        leader_start: Offset,
        /// Log end of the leader.
        leader_end: Offset,
    },
    /// This follower must resync: it moves its segments to a stray directory and fetches all records again.
    /// It must not be eligible to lead in the meantime.
    Resync,
    /// The log was truncated.
    Truncated {
        /// The new log end.
        end: Offset,
        /// The producers of the remaining log, rebuilt from a snapshot and the log.
        producers: Box<ProducerTable>,
    },
    /// All records were removed.
    TruncatedFully {
        /// The new log start and log end.
        at: Offset,
    },
    /// Records before `to` were deleted, by retention or DeleteRecords.
    LogStartMoved {
        /// The new log start.
        to: Offset,
    },
    /// Records before `to` have left the disk. They stay readable in remote storage (KIP-405).
    Offloaded {
        /// The new local log start.
        to: Offset,
    },
    /// The records that this follower needs next are only in remote storage. It may skip them, and continue
    /// at the end of this remote prefix.
    MovedToRemote(Box<RemotePrefix>),
    /// All local records were removed, and the log now continues after this remote prefix.
    StartedFrom(Box<RemotePrefix>),
}

/// Actions that the driver must perform, in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Before `truncate_fully_at` is performed, move the segments to a stray directory instead of deleting
    /// them.
    pub keeps_files: bool,
    /// Rewrite the leader epoch of all batches from this offset on to the epoch of this leader, whose log was
    /// salvaged and has a [gap](crate::Partition::gap) there.
    pub rewrite_epoch_from: Option<Offset>,
    /// Truncate the log to this end offset, then report [`Event::Truncated`].
    pub truncate_to: Option<Offset>,
    /// Remove all records and let the log start at this offset, then report [`Event::TruncatedFully`].
    pub truncate_fully_at: Option<Offset>,
    /// Remove all records and let the log continue after this remote prefix, then report
    /// [`Event::StartedFrom`].
    pub start_from: Option<Box<RemotePrefix>>,
    /// Write this epoch and its start offset to the log's checkpoint.
    pub assign_epoch: Option<(LeaderEpoch, Offset)>,
    /// Advance the log start to this offset.
    pub advance_log_start: Option<Offset>,
    /// Store the new value of [`Partition::loss`](crate::Partition::loss) with the log.
    pub store_loss: bool,
    /// Propose this ISR to the controller.
    pub propose_isr: Option<IsrProposal>,
    /// Offsets or role have changed: publish the new view and wake the requests that wait for it.
    pub view_changed: bool,
    /// Fail the requests that wait for replication, because this broker no longer leads, or because a mirror
    /// has removed records from its log. The high watermark may later pass other records at their offsets.
    pub resigned: bool,
}

/// Role of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This broker leads in this epoch.
    Leader(LeaderEpoch),
    /// Another broker leads, or none does ([`NO_LEADER`](ottla_types::NO_LEADER)).
    Follower {
        /// The leader.
        leader: NodeId,
        /// Epoch of the leader; -1 before the first one.
        leader_epoch: LeaderEpoch,
    },
}

/// Decision about a batch that is not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admitted {
    /// Append the batch with this base offset and leader epoch, then call
    /// [`Partition::on_appended`](crate::Partition::on_appended).
    Append {
        /// Offset of its first record.
        base_offset: Offset,
        /// Leader epoch to write into the batch.
        leader_epoch: LeaderEpoch,
    },
    /// The log already contains the batch.
    Duplicate {
        /// Offset of its first record.
        base_offset: Offset,
        /// Offset of its last record.
        last_offset: Offset,
        /// Its greatest timestamp.
        timestamp: Millis,
    },
}

/// Reason why a batch is not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendRefusal {
    /// Another broker leads the partition.
    #[error("this broker is not the leader of the partition")]
    NotLeader,
    /// A mirror copies the partition from another cluster.
    #[error("the partition is a read-only copy")]
    Mirrored,
    /// The leader has not written the markers of a cutover yet, so a retry will soon be accepted.
    #[error("the mirror of the partition is stopping")]
    MirrorStopping,
    /// The request has acks=all, and fewer replicas are in sync than `min.insync.replicas`.
    #[error(
        "The size of the current ISR {in_sync} is insufficient to satisfy the min.isr requirement of {required}"
    )]
    NotEnoughReplicas {
        /// Number of in-sync replicas.
        in_sync: usize,
        /// Required number.
        required: usize,
    },
    /// The transaction's coordinator has not confirmed that the partition is part of the transaction
    /// (KIP-890).
    #[error("Record was not part of an ongoing transaction")]
    NotInTransaction,
    /// The producer's sequence, epoch or transaction state does not permit the batch.
    #[error(transparent)]
    Producer(#[from] ProducerRefusal),
}

impl AppendRefusal {
    /// Returns Kafka's error code for the Produce response.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::Mirrored => ErrorCode::POLICY_VIOLATION,
            Self::NotEnoughReplicas { .. } | Self::MirrorStopping => ErrorCode::NOT_ENOUGH_REPLICAS,
            Self::NotInTransaction => ErrorCode::INVALID_TXN_STATE,
            Self::Producer(refusal) => refusal.code(),
        }
    }
}
