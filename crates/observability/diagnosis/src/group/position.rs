//! Computes the lag of a group in one partition, in records and in time, for the diagnosis of groups.
//!
//! The high watermark minus the committed offset overstates the lag, because it counts transaction markers,
//! aborted records and deleted records. The diagnosis therefore asks the partition's leader for the first
//! real record at or after the group's offset. This is the waiting record, and both the lag and its [`Age`]
//! are measured from it.

use std::fmt;

use ottla_report::{
    SharePartitionReport,
    progress::{GroupPosition, NextRecord, ProbeResult},
};
use ottla_types::TopicPartition;

use crate::{LAG_THRESHOLD_MS, text::duration};

/// The age of a waiting record, which is the first record that a group has not finished in a partition. Its
/// text is `3 min`, `≥ 3 min` or `unknown`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Age {
    /// Milliseconds; 0 if no record waits.
    pub ms: i64,
    /// False if `ms` is only a lower bound.
    pub is_exact: bool,
}

impl Age {
    pub(super) fn older(self, other: Self) -> Self {
        Self { ms: self.ms.max(other.ms), is_exact: self.is_exact && other.is_exact }
    }

    /// True if the age is known to be below [`LAG_THRESHOLD_MS`]. An inexact age can be neither young nor
    /// old.
    pub(super) fn is_young(self) -> bool {
        self.is_exact && !self.is_old()
    }

    pub(super) fn is_old(self) -> bool {
        self.ms >= LAG_THRESHOLD_MS
    }
}

impl fmt::Display for Age {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ms {
            ms if self.is_exact => out.write_str(&duration(ms)),
            ..1000 => out.write_str("unknown"),
            ms => write!(out, "≥ {}", duration(ms)),
        }
    }
}

/// Everything that is known about a group in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Position<'a> {
    /// Name of the topic.
    pub topic: &'a str,
    /// The group's offset and assignment. In a share group, the offset is the first one that is not finished.
    pub group_position: GroupPosition,
    /// The state of the log at that offset. `None` if no leader has responded.
    pub log: Option<&'a ProbeResult>,
    /// The state of a share partition.
    pub share_partition: Option<&'a SharePartitionReport>,
    /// True if a member has any partition of the topic.
    pub(super) is_topic_read: bool,
    /// True if no leader has reported the share partition, so that `share_partition` has only the start
    /// offset and lag that the share coordinator has stored.
    pub(super) is_stored: bool,
}

impl Position<'_> {
    /// Returns the partition.
    #[must_use]
    pub fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic, self.group_position.partition)
    }

    /// Returns the offset of the first record that the group has not finished.
    #[must_use]
    pub fn waiting_offset(&self) -> Option<i64> {
        let log = self.log?;
        let first = self.group_position.offset.max(log.start);
        match log.next {
            // The leader has found only markers and aborted records. A share group with `read_uncommitted`
            // also receives aborted records, so it still has a waiting record if any delivered one is
            // unfinished.
            NextRecord::Nothing => {
                self.share_partition.is_some_and(|share_partition| share_partition.open > 0).then_some(first)
            }
            NextRecord::Record { offset, .. } => Some(offset),
            NextRecord::Unknown | NextRecord::Tiered(_) => Some(first),
        }
    }

    /// Returns the number of offsets from the [`waiting_offset`](Self::waiting_offset) record on. `None` if
    /// it is unknown.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        let end = self.log?.end;
        let Some(waiting) = self.waiting_offset() else { return Some(0) };
        let lag = end
            .saturating_sub(waiting)
            .min(self.share_partition.map_or(i64::MAX, |share_partition| share_partition.lag));
        (self.group_position.offset >= 0).then_some(lag.max(0))
    }

    /// True if the waiting record is younger than [`LAG_THRESHOLD_MS`], even if the group has no offset.
    pub(super) fn has_new_record(&self) -> bool {
        self.log.is_some_and(|log| {
            matches!(log.next, NextRecord::Record { age_ms: Some(..LAG_THRESHOLD_MS), .. })
        })
    }

    /// Returns the age of the waiting record.
    #[must_use]
    pub fn age(&self) -> Age {
        match (self.lag(), self.log.map(|log| log.next)) {
            (Some(0), _) => Age { ms: 0, is_exact: true },
            // A timestamp far in the future says nothing about how long the record has waited.
            (Some(_), Some(NextRecord::Record { age_ms: Some(ms), .. })) => {
                Age { ms: ms.max(0), is_exact: ms > -LAG_THRESHOLD_MS }
            }
            (Some(_), Some(NextRecord::Tiered(ms))) => Age { ms: ms.max(0), is_exact: false },
            _ => Age::default(),
        }
    }
}
