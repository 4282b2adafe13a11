//! The state of a topic that a mirror copies from another cluster (KIP-1279, docs/adr/0079).

use crate::{LeaderEpoch, ProducerId};

/// The state of a mirrored topic. A switch passes through the states in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorState {
    /// An existing topic takes no more records. It becomes a copy when its own transactions have ended.
    Starting,
    /// Leaders copy batches from the source.
    Mirroring,
    /// Nothing is copied, and clients still cannot write.
    Paused,
    /// Leaders abort the transactions that the source has left open.
    Stopping,
    /// Clients can write.
    Stopped,
}

impl MirrorState {
    /// Returns the name in reports and in tools.
    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "STARTING",
            Self::Mirroring => "MIRRORING",
            Self::Paused => "PAUSED",
            Self::Stopping => "STOPPING",
            Self::Stopped => "STOPPED",
        }
    }

    /// Reads a name. A state of a newer version counts as paused, because that changes no record.
    pub fn named(name: &str) -> Self {
        let others = [Self::Starting, Self::Mirroring, Self::Stopping, Self::Stopped];
        others.into_iter().find(|state| state.name() == name).unwrap_or(Self::Paused)
    }

    /// True if the next offset of each partition belongs to the source.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Mirroring | Self::Paused)
    }

    /// True if the topic is a copy, or becomes one.
    pub fn precedes_switch(self) -> bool {
        self < Self::Stopping
    }

    /// True if clients cannot change the records.
    pub fn is_read_only(self) -> bool {
        self < Self::Stopped
    }
}

/// The last finished switch of a topic. With it, a leader can write the switch's markers again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedSwitch {
    /// Batches from this leader epoch on were written in this cluster.
    pub own_epoch: LeaderEpoch,
    /// Number of partitions at that time. Later ones have no copied batch, although their epochs are lower.
    pub partitions: i32,
    /// Both clusters may have issued the producer ids below this one.
    pub old_ids: ProducerId,
}
