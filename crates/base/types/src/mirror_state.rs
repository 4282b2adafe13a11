//! The state of a topic that is mirrored from another cluster, the *source* (KIP-1279, docs/adr/0079).
//!
//! The leaders of a mirror topic copy the source's batches, and clients cannot write to it. A *cutover* ends
//! the mirroring and makes it a normal writable topic. Before it accepts a write, each leader aborts the
//! transactions that the source has left open.

use crate::LeaderEpoch;

/// The state of a mirror topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorState {
    /// Leaders copy batches from the source.
    Mirroring,
    /// Nothing is copied, and clients still cannot write.
    Paused,
    /// The topic has been cut over, and clients can write.
    Stopped,
}

impl MirrorState {
    /// Returns the name in reports and in tools.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mirroring => "MIRRORING",
            Self::Paused => "PAUSED",
            Self::Stopped => "STOPPED",
        }
    }

    /// Parses a name. An unknown state from another version counts as paused, because no records change in
    /// that state.
    pub fn named(name: &str) -> Self {
        let others = [Self::Mirroring, Self::Stopped];
        others.into_iter().find(|state| state.name() == name).unwrap_or(Self::Paused)
    }

    /// True before the cutover, while the source cluster assigns the next offset of each partition and
    /// clients cannot write.
    pub fn follows_source(self) -> bool {
        self != Self::Stopped
    }
}

/// The last cutover of a topic. An election that loses records can also lose the markers that aborted the
/// source's open transactions, so these values are kept to let any later leader write them again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedCutover {
    /// Batches with this or a higher leader epoch were written in this cluster.
    pub own_epoch: LeaderEpoch,
    /// Number of partitions at the cutover. Partitions added later have no mirrored batches, although their
    /// epochs are lower than `own_epoch`.
    pub partitions: i32,
}
