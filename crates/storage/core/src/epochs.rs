//! Leader epochs of a log: which leader wrote which offsets (KIP-101, KIP-279, KIP-320).

use ottla_types::{LeaderEpoch, Offset};

/// End of an epoch, for responses to OffsetForLeaderEpoch, and to a Fetch whose sender has a diverging log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch that is not later than the requested one; -1 if it is unknown.
    pub epoch: LeaderEpoch,
    /// The offset after the epoch's last record; -1 if it is unknown.
    pub end_offset: Offset,
}

impl EpochEnd {
    /// The result for an unknown epoch.
    pub const UNKNOWN: Self = Self { epoch: -1, end_offset: -1 };

    /// Given that `self` is the end of `epoch` in this log, returns it if a reader whose last epoch is
    /// `epoch` and whose next offset is `offset` has diverged, and must truncate to it.
    pub fn divergence(self, epoch: LeaderEpoch, offset: Offset) -> Option<Self> {
        (self == Self::UNKNOWN || self.epoch < epoch || self.end_offset < offset).then_some(self)
    }
}

/// The leader epochs of a log with their start offsets. Both are strictly increasing.
///
/// Storage persists the same list in `leader-epoch-checkpoint`, and the driver keeps the two in sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochs {
    entries: Vec<(LeaderEpoch, Offset)>,
}

impl LeaderEpochs {
    /// Creates the list from pairs of epoch and start offset. Drops pairs that are out of order. A valid log
    /// has none.
    pub fn new(entries: impl IntoIterator<Item = (LeaderEpoch, Offset)>) -> Self {
        let mut epochs = Self::default();
        for (epoch, start) in entries {
            epochs.assign(epoch, start);
        }
        epochs
    }

    /// Returns all pairs, oldest first.
    pub fn entries(&self) -> &[(LeaderEpoch, Offset)] {
        &self.entries
    }

    /// Returns the newest pair.
    pub fn latest(&self) -> Option<(LeaderEpoch, Offset)> {
        self.entries.last().copied()
    }

    /// Records that `epoch` starts at `start`. Removes epochs that start at or after `start`, because they
    /// had no records. Returns false if `epoch` is not newer than the latest one.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        self.latest().is_none_or(|(latest, _)| latest < epoch) && self.overwrite(epoch, start)
    }

    /// Same as [`assign`](Self::assign), but also removes later epochs. The latest epoch keeps its start if
    /// that is not after `start`. Returns true if the list changed.
    pub fn overwrite(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if epoch < 0 || start < 0 || self.latest().is_some_and(|(it, first)| it == epoch && first <= start) {
            return false;
        }
        while self.latest().is_some_and(|(latest, first)| latest >= epoch || first >= start) {
            self.entries.pop();
        }
        // Most logs have only one epoch, but the first `push` would allocate space for four.
        if self.entries.capacity() == 0 {
            self.entries.reserve_exact(1);
        }
        self.entries.push((epoch, start));
        true
    }

    /// Removes epochs that start at or after `end`, after the log was truncated there.
    pub fn truncate_to(&mut self, end: Offset) {
        self.entries.retain(|(_, start)| *start < end);
    }

    /// Adjusts the list to a new log start. Of the epochs that begin before `start`, only the one that
    /// contains `start` stays.
    pub fn advance_start(&mut self, start: Offset) {
        let covering = self.entries.partition_point(|(_, first)| *first <= start);
        if covering > 0 {
            self.entries.drain(..covering - 1);
            let first = self.entries.first_mut().expect("the covering epoch stays");
            first.1 = first.1.max(start);
            debug_assert!(self.entries.get(1).is_none_or(|next| start < next.1), "the offsets ascend");
        }
    }

    /// Returns the epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|(_, start)| *start <= offset);
        after.checked_sub(1).map(|at| self.entries[at].0)
    }

    /// Returns the OffsetForLeaderEpoch result for a log that ends at `log_end`, as Kafka does: the largest
    /// epoch that is not later than `epoch`, and its end offset. Returns [`EpochEnd::UNKNOWN`] if `epoch` is
    /// newer than the latest one.
    pub fn end_of(&self, epoch: LeaderEpoch, log_end: Offset) -> EpochEnd {
        let Some((latest, _)) = self.latest() else { return EpochEnd::UNKNOWN };
        if epoch < 0 || epoch > latest {
            return EpochEnd::UNKNOWN;
        }
        if epoch == latest {
            return EpochEnd { epoch, end_offset: log_end };
        }
        let after = self.entries.partition_point(|(known, _)| *known <= epoch);
        let end_offset = self.entries[after].1;
        match after.checked_sub(1) {
            Some(at) => EpochEnd { epoch: self.entries[at].0, end_offset },
            // The epoch is older than the whole log, so it ended before the first entry.
            None => EpochEnd { epoch, end_offset },
        }
    }

    /// Checks the history of a reader that last saw `epoch` and wants `offset` next. Returns the point to
    /// which the reader must truncate if its log diverges (KIP-595).
    pub fn divergence(&self, epoch: LeaderEpoch, offset: Offset, log_end: Offset) -> Option<EpochEnd> {
        self.end_of(epoch, log_end).divergence(epoch, offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs() -> LeaderEpochs {
        LeaderEpochs::new([(2, 0), (4, 10), (7, 30)])
    }

    #[test]
    fn returns_the_same_epoch_ends_as_kafka() {
        let end = |epoch| {
            let end = epochs().end_of(epoch, 42);
            (end.epoch, end.end_offset)
        };
        assert_eq!(end(-1), (-1, -1));
        assert_eq!(end(1), (1, 0));
        assert_eq!(end(2), (2, 10));
        assert_eq!(end(3), (2, 10));
        assert_eq!(end(4), (4, 30));
        assert_eq!(end(6), (4, 30));
        assert_eq!(end(7), (7, 42));
        assert_eq!(end(8), (-1, -1));
        assert_eq!(LeaderEpochs::default().end_of(0, 0), EpochEnd::UNKNOWN);
    }

    #[test]
    fn returns_the_truncation_point_of_diverging_logs() {
        assert_eq!(epochs().divergence(4, 30, 42), None);
        assert_eq!(epochs().divergence(4, 31, 42), Some(EpochEnd { epoch: 4, end_offset: 30 }));
        assert_eq!(epochs().divergence(5, 12, 42), Some(EpochEnd { epoch: 4, end_offset: 30 }));
        assert_eq!(epochs().divergence(7, 42, 42), None);
        assert_eq!(epochs().divergence(9, 1, 42), Some(EpochEnd::UNKNOWN));
    }

    #[test]
    fn removes_contradicting_entries_when_overwritten() {
        let mut epochs = epochs();
        assert!(!epochs.overwrite(7, 35));
        assert!(!epochs.overwrite(-1, 35));
        assert!(epochs.overwrite(5, 35));
        assert_eq!(epochs.entries(), [(2, 0), (4, 10), (5, 35)]);
        assert!(epochs.overwrite(6, 10));
        assert_eq!(epochs.entries(), [(2, 0), (6, 10)]);
    }

    #[test]
    fn follows_truncation_and_log_start() {
        let mut cut = epochs();
        cut.truncate_to(30);
        assert_eq!(cut.entries(), [(2, 0), (4, 10)]);
        assert!(!cut.assign(4, 20), "accepted a known epoch");
        assert!(cut.assign(9, 10), "did not replace the epoch without records");
        assert_eq!(cut.entries(), [(2, 0), (9, 10)]);
        let mut moved = epochs();
        moved.advance_start(12);
        assert_eq!(moved.entries(), [(4, 12), (7, 30)]);
        assert_eq!(moved.epoch_of(11), None);
        assert_eq!(moved.epoch_of(29), Some(4));
        assert_eq!(moved.epoch_of(1000), Some(7));
    }
}
