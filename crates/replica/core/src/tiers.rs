//! A log whose older records are in remote storage (KIP-405).

use std::ops::Range;

use ottla_types::{LeaderEpoch, Offset};

use crate::{LeaderEpochs, ProducerTable};

/// Offsets and leader epochs of a log. They tell which remote segments have its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// Leader epochs from the log start on.
    pub epochs: LeaderEpochs,
    /// First readable offset.
    pub log_start: Offset,
    /// First offset on this broker's disk. Earlier ones are only in remote storage.
    pub local_start: Offset,
    /// Offset of the next record.
    pub log_end: Offset,
}

impl Lineage {
    /// Returns the offsets of the records of an epoch. `None` if the log does not have the epoch.
    pub fn offsets_of(&self, epoch: LeaderEpoch) -> Option<Range<Offset>> {
        let entries = self.epochs.entries();
        let at = entries.binary_search_by_key(&epoch, |(known, _)| *known).ok()?;
        Some(entries[at].1..entries.get(at + 1).map_or(self.log_end, |(_, next)| *next))
    }
}

/// Facts about the records before a local log. A replica needs them, but does not need the records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteHead {
    /// First readable offset.
    pub log_start: Offset,
    /// First offset of the local log.
    pub local_start: Offset,
    /// Leader epochs that begin before the local log. They may also begin before the log start.
    pub epochs: LeaderEpochs,
    /// Producers before the local log. See [`ProducerTable::at_local_start`].
    pub producers: ProducerTable,
}

impl RemoteHead {
    /// True if this head has records, and a log that starts at `log_start` loses none by it.
    pub fn extends(&self, log_start: Offset) -> bool {
        self.log_start <= log_start && self.log_start < self.local_start
    }
}
