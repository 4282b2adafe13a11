//! Reasons why a partition is not being mirrored, that is, copied from its source cluster with its original
//! offsets.
//!
//! The partition's local leader detects a problem and reports it in its status, which `kafka-cluster-mirrors`
//! displays. Problems are never persisted. Each leader detects them anew, so a problem ends as soon as its
//! cause does.
//!
//! Some problems are transient, while the others are *failures*, which need an operator. Some failures can be
//! overcome at the cost of records: `--recover --truncate` removes local records that the source lacks, and
//! `--recover --skip` continues after offsets that the source has removed. The command stores a [`Consent`]
//! in the metadata, which names the offsets that the operator was shown, so that it does not cover a later
//! loss. The leader then acts on that consent.
//!
//! In the variants, `fork` is the offset from which the two logs may differ, `end` is the local log end
//! offset, and `start` is the source's log start offset.

use std::ops::Range;

use ottla_mirror_state::Consent;
use ottla_types::{ErrorCode, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

const COPY_ANEW: &str = "Keep the local records with --stop, or delete the topic here to mirror it again";

/// The reason why a partition is not being mirrored. The message includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant shows the meaning of its fields")]
pub enum MirrorProblem {
    #[error("the leader waits for the source, to compare both logs")]
    Unchecked,
    #[error("a transaction of this cluster is open. Mirroring begins after its commit, abort or timeout")]
    OwnTransaction,
    #[error(
        "mirroring begins when the source answers, and all partitions of the topic have a leader and have \
         replicated the ends of their transactions"
    )]
    Starting,
    #[error("{0}")]
    Waiting(String),
    #[error("the leader waits for a leader epoch above {0}")]
    NeedsEpoch(LeaderEpoch),
    #[error("the mirror's user may not read the topic. Allow Read at the source")]
    Denied,
    #[error("the source has no such partition, or hides it. Check its ACLs. {COPY_ANEW}")]
    Missing,
    #[error("the source has deleted the topic, and created another one with its name. {COPY_ANEW}")]
    Recreated,
    #[error("the source's log is not the one that was copied: they differ before offset {0}. {COPY_ANEW}")]
    Differs(Offset),
    #[error(
        "the source lacks the {} records from offset {fork} on. Keep them with --stop, or move them into \
         files with --recover --truncate",
        end - fork
    )]
    Diverged { fork: Offset, end: Offset, epoch: LeaderEpoch },
    #[error(
        "the source has deleted all offsets before {start}, so the mirror cannot check whether it ever had the \
         {} records from offset {fork} on. Keep them with --stop. Or continue at {start}: move them into \
         files with --recover --truncate{}",
        end - fork,
        if start < end { "" } else { ", or delete them with --recover --skip" }
    )]
    Uncompared { fork: Offset, end: Offset, epoch: LeaderEpoch, start: Offset },
    #[error(
        "the source has deleted all offsets before {start}, so the mirror cannot check whether it ever had the \
         {} records from offset {fork} on. They may be compacted or in the bucket, so they cannot move into \
         files. Keep them with --stop. Or delete them with --recover --skip, and continue at {start}",
        end - fork
    )]
    UncomparedUntruncatable { fork: Offset, end: Offset, start: Offset },
    #[error(
        "the records from offset {0} on differ from the source's. They cannot be removed here, because they \
         may be compacted or in the bucket. {COPY_ANEW}"
    )]
    DivergedUntruncatable(Offset),
    #[error(
        "the source has deleted the offsets {end} to {}, which were not mirrored yet. Keep the local records \
         with --stop. Or continue with --recover --skip. If retention follows the source, that also deletes \
         all earlier records here",
        start - 1
    )]
    Expired { end: Offset, start: Offset },
    #[error(
        "the source has compacted offset {offset} while the mirror may have been behind for longer than \
         delete.retention.ms. Deleted keys could stay here. {COPY_ANEW}. Or accept that with --recover --skip"
    )]
    Compacted { offset: Offset, source_end: Offset },
    #[error(
        "the source has removed records from offset {0} on, and may have removed the outcome of an open \
         transaction. {COPY_ANEW}"
    )]
    TransactionMarkerLost(Offset),
    #[error("the source's batch at offset {0} is corrupt: {1}. Let another replica lead it at the source")]
    Corrupt(Offset, String),
    #[error(
        "the source's batch at offset {0} has a format older than Kafka 0.11. Delete such records at the \
         source, or use MirrorMaker for this topic"
    )]
    OldFormat(Offset),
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
        !matches!(
            self,
            Self::Unchecked | Self::OwnTransaction | Self::Starting | Self::Waiting(_) | Self::NeedsEpoch(_)
        )
    }

    /// True for a failure that concerns specific offsets, and so does not suggest that the source has a
    /// different topic with the same name.
    pub fn concerns_records(&self) -> bool {
        self.is_failure()
            && !matches!(self, Self::Denied | Self::Missing | Self::Recreated | Self::Differs(_))
    }

    /// Returns the offset from which the local log may differ from the source's.
    pub fn fork(&self) -> Option<Offset> {
        match *self {
            Self::Recreated | Self::Differs(_) => Some(0),
            Self::DivergedUntruncatable(fork) | Self::UncomparedUntruncatable { fork, .. } => Some(fork),
            _ => Some(self.truncatable_range()?.start),
        }
    }

    /// Returns the consent that `--recover --truncate` stores, if it would let the partition continue.
    pub fn consent_to_truncate(&self) -> Option<Consent> {
        match *self {
            Self::Diverged { fork, epoch, .. } | Self::Uncompared { fork, epoch, .. } => {
                Some(Consent::Truncate { offset: fork, epoch })
            }
            _ => None,
        }
    }

    /// Returns the consent that `--recover --skip` stores, if it would let the partition continue.
    pub fn consent_to_skip(&self) -> Option<Consent> {
        match *self {
            // The source still has records at our last offsets, and they may differ from ours. Skipping would
            // keep ours, so only a truncation helps.
            Self::Uncompared { start, end, .. } if start < end => None,
            Self::Expired { start: to, .. }
            | Self::Uncompared { start: to, .. }
            | Self::UncomparedUntruncatable { start: to, .. }
            | Self::Compacted { source_end: to, .. } => Some(Consent::Skip(to)),
            _ => None,
        }
    }

    /// Returns the problem that remains if the records of [`truncatable_range`](Self::truncatable_range)
    /// cannot be removed.
    #[must_use]
    pub fn into_untruncatable(self) -> Self {
        match self {
            Self::Diverged { fork, .. } => Self::DivergedUntruncatable(fork),
            Self::Uncompared { fork, end, start, .. } if start < end => Self::DivergedUntruncatable(fork),
            Self::Uncompared { fork, end, start, .. } => Self::UncomparedUntruncatable { fork, end, start },
            other => other,
        }
    }

    /// Returns the offsets at the end of the local log whose removal would end this problem.
    pub fn truncatable_range(&self) -> Option<Range<Offset>> {
        match *self {
            Self::Diverged { fork, end, .. } | Self::Uncompared { fork, end, .. } => Some(fork..end),
            _ => None,
        }
    }

    /// Returns the offset to which the leader may truncate, if `consent` covers this problem.
    pub fn truncation(&self, consent: Option<Consent>) -> Option<Offset> {
        (self.consent_to_truncate() == consent).then_some(self.truncatable_range()?.start)
    }
}
