//! The plain data types of each group type, from which commands, responses and records are built.

use std::sync::Arc;

use bytes::Bytes;
use ottla_types::{ApiError, ErrorCode};

pub(crate) mod consumer;
pub(crate) mod modern;
pub(crate) mod share;
pub(crate) mod streams;

/// The protocol of a group's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GroupType {
    /// Members use JoinGroup and SyncGroup. A group that only has offsets is also classic.
    Classic,
    /// The consumer rebalance protocol (KIP-848).
    Consumer,
    /// The Streams rebalance protocol (KIP-1071).
    Streams,
    /// Share groups (KIP-932).
    Share,
}

impl GroupType {
    /// Returns the error for a request that expects a group of this type but finds another type.
    pub(crate) fn mismatch(self, id: &str) -> ApiError {
        ApiError::new(ErrorCode::GROUP_ID_NOT_FOUND, format!("Group {id} is not a {} group.", self.name()))
    }

    /// Returns the name in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Streams => "streams",
            Self::Share => "share",
        }
    }
}

/// State of a classic group, with Kafka's names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ClassicGroupState {
    /// No members. The group may have offsets.
    #[default]
    Empty,
    /// Waits for members to join.
    PreparingRebalance,
    /// Waits for the leader's assignment.
    CompletingRebalance,
    /// Every member has its assignment.
    Stable,
}

impl ClassicGroupState {
    /// Returns the name that Kafka's tools print.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// An assignment strategy that a member supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The name, such as `range`.
    pub name: Arc<str>,
    /// The member's subscription, opaque to the coordinator.
    pub metadata: Bytes,
}
