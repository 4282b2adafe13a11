//! Backs up and restores consumer *positions*: committed offsets, the start offsets of share partitions, and
//! Connect's source offsets (ADR 0044).
//!
//! Positions reach the bucket sooner than records do. For example, an application reads input offset 100,
//! writes its output and commits. If the cluster is lost when the commit is in the bucket but the output is
//! not, a restore of the newest positions makes the application skip that input. The backup therefore keeps a
//! history of positions, from which the restore chooses.
//!
//! In each round, a broker first lists the objects with positions, and then records the log end offsets of
//! the partitions that it leads. An application writes its output before it commits, so all output for the
//! listed positions lies before these end offsets. Positions are *covered* if every partition is restored at
//! least up to such an end offset. This rule does not depend on clocks.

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

pub(crate) use self::collect::{collect_ends, collect_groups, collect_sources, has_current_metadata};
use self::snapshot::Snapshot;

/// The positions that a restore gives to consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetChoice {
    /// The log start offsets, so that applications reprocess all input.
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

/// Where groups start that have no position after a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnknownGroups {
    /// At the log start offsets. This includes groups that are really new, because a backup cannot prove that
    /// it contains all groups.
    #[default]
    Earliest,
    /// According to each group's offset reset policy.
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
pub(crate) struct RestoredLog {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// The offset up to which the log is complete: its end, the start of a gap, or the start of a transaction
    /// that the restore aborts.
    pub(crate) complete_until: Offset,
    /// True if the log has Connect's source offsets.
    pub(crate) has_source_offsets: bool,
}

/// The logs of all tiered and compacted partitions.
pub(crate) type RestoredLogs = BTreeMap<TopicPartitionId, RestoredLog>;

/// The positions of a restored cluster.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    choice: OffsetChoice,
    groups: Snapshot,
    /// The offset at which each log with Connect's source offsets must end.
    pub(crate) source_ends: BTreeMap<TopicPartitionId, Offset>,
    /// The highest leader epoch in the committed offsets of each partition. Consumers ignore leaders with
    /// lower epochs.
    pub(crate) leader_epochs: BTreeMap<TopicPartitionId, LeaderEpoch>,
    /// Number of offsets that each group reads again, if there are any.
    repeats: BTreeMap<Arc<str>, i64>,
    /// Name of the partition whose backup is furthest behind, and which therefore limits the covered
    /// positions.
    limited_by: Option<String>,
    /// Names of the topics that had records but are not in the bucket.
    topics_without_backup: BTreeSet<String>,
    /// Lines for the summary about positions that are left out.
    pub(crate) losses: Vec<String>,
}

#[cfg(test)]
mod tests;
