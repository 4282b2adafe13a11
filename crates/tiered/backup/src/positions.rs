//! Positions of consumers: committed offsets, starts of share partitions, and Connect's source offsets.
//!
//! Positions reach the bucket sooner than records. With the newest positions, a restored application would
//! skip the input whose output is lost. So the backup keeps a history of positions.
//!
//! In each round, a broker first lists the objects with positions. It then notes the ends of the partitions
//! that it leads. An application writes its output before it commits, so the output for the listed positions
//! is before the noted ends. Positions are *covered* if every partition is restored up to such an end. The
//! rule compares no clocks.

mod choose;
mod collect;
mod ends;
mod first;
mod read;
mod records;
mod snapshot;
mod summary;

use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
    sync::Arc,
};

use ottla_types::{LeaderEpoch, Offset, TopicPartitionId};

use self::snapshot::Snapshot;
pub(crate) use self::{
    collect::{collect_ends, collect_groups, collect_sources},
    read::Stored,
};

/// The positions that a restore gives to consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetChoice {
    /// The log starts. Applications repeat all input.
    Earliest,
    /// The newest positions whose output in tiered and compacted topics is all restored.
    #[default]
    Covered,
    /// The newest positions. Applications skip the input whose output is lost.
    Newest,
}

impl FromStr for OffsetChoice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "earliest" => Ok(Self::Earliest),
            "covered" => Ok(Self::Covered),
            "newest" => Ok(Self::Newest),
            _ => Err("expected earliest, covered or newest"),
        }
    }
}

/// The start of the groups that have no position after a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnknownGroups {
    /// The log starts, also for groups that are really new. No backup can prove that it has all groups.
    #[default]
    Earliest,
    /// The choice of each group's reset policy.
    Reset,
}

impl FromStr for UnknownGroups {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "earliest" => Ok(Self::Earliest),
            "reset" => Ok(Self::Reset),
            _ => Err("expected earliest or reset"),
        }
    }
}

/// The restored log of a partition. The default is a log that starts empty.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Restored {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// The end, or an earlier offset: that of a gap, or of a transaction that the restore aborts.
    pub(crate) whole_until: Offset,
    /// True if the log has Connect's source offsets.
    pub(crate) has_source_offsets: bool,
}

/// The logs of all tiered and compacted partitions.
pub(crate) type RestoredLogs = BTreeMap<TopicPartitionId, Restored>;

/// The positions of a restored cluster.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    choice: OffsetChoice,
    groups: Snapshot,
    /// The offset at which each log with Connect's source offsets must end.
    pub(crate) source_ends: BTreeMap<TopicPartitionId, Offset>,
    /// The greatest leader epoch in the commits of each partition. Consumers ignore older leaders.
    pub(crate) leader_epochs: BTreeMap<TopicPartitionId, LeaderEpoch>,
    /// Number of offsets that each group reads again, if there are any.
    repeats: BTreeMap<Arc<str>, i64>,
    /// Name of the partition whose lost records are the oldest.
    limited_by: Option<String>,
    /// Names of the topics that had records, and that the bucket lacks.
    outside: BTreeSet<String>,
    /// Lines for the summary about positions that are left out.
    pub(crate) losses: Vec<String>,
}

#[cfg(test)]
mod tests;
