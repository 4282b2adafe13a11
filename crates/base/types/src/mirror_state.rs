//! The state of a topic that is mirrored from another cluster, the *source* (KIP-1279, docs/adr/0079).
//!
//! The leaders of a mirror topic copy the source's batches, and clients cannot write to it. A *cutover* ends
//! the mirroring and makes it a normal writable topic. Before clients may write, each leader appends abort
//! markers, which end the transactions that the source has left open, and reset the producers whose ids both
//! clusters may have issued.

use crate::{LeaderEpoch, ProducerId};

/// The state of a mirror topic. It goes from `Starting` to `Mirroring`, where it can be paused and resumed,
/// and a cutover takes it through `Stopping` to `Stopped`. The methods below rely on the order of the
/// variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorState {
    /// An existing topic has stopped accepting records, and becomes a mirror topic once its own transactions
    /// have ended.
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

    /// Parses a name. An unknown state from a newer version counts as paused, because no records change in
    /// that state.
    pub fn named(name: &str) -> Self {
        let others = [Self::Starting, Self::Mirroring, Self::Stopping, Self::Stopped];
        others.into_iter().find(|state| state.name() == name).unwrap_or(Self::Paused)
    }

    /// True if the source cluster assigns the next offset of each partition.
    pub fn follows_source(self) -> bool {
        matches!(self, Self::Mirroring | Self::Paused)
    }

    /// True if the topic is a mirror topic or is becoming one, and its cutover has not begun.
    pub fn precedes_cutover(self) -> bool {
        self < Self::Stopping
    }

    /// True if clients cannot change the records.
    pub fn is_read_only(self) -> bool {
        self < Self::Stopped
    }
}

/// The last completed cutover of a topic. An election that loses records can also lose the cutover's abort
/// markers, so these values are kept to let a later leader write the markers again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedCutover {
    /// Batches with this or a higher leader epoch were written in this cluster.
    pub own_epoch: LeaderEpoch,
    /// Number of partitions at the cutover. Partitions added later have no mirrored batches, although their
    /// epochs are lower than `own_epoch`.
    pub partitions: i32,
    /// Producer ids below this one may have been issued by both clusters.
    pub old_producer_id_limit: ProducerId,
}
