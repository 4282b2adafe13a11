//! Detects that the leader's in-memory share partition may be stale and must be reloaded.
//!
//! The partition's leader reads the state from the share coordinator once, and afterwards works on its own
//! copy. That copy can become stale in two ways:
//!
//! - Another broker was the leader in the meantime, and has delivered records. On each metadata change, the
//!   driver calls [`SharePartition::continue_in`], which recognizes this by a skipped leader epoch.
//! - An administrator has reset or deleted the persisted state, of which the leader is not told. The driver
//!   therefore periodically calls [`SharePartition::confirmed`], requests a summary of the state from the
//!   share coordinator, and passes both results to [`SharePartition::is_replaced`].

use ottla_share_state::{StateSummary, errors::is_retriable};
use ottla_types::{ErrorCode, LeaderEpoch, Offset};

use super::SharePartition;

/// What the share coordinator had confirmed at the time when a check of the persisted state began.
#[derive(Clone, Copy, Debug)]
pub struct ConfirmedState {
    start: Offset,
    /// True if the persisted state had acknowledged or archived records beyond its start offset.
    has_finished: bool,
}

impl SharePartition {
    /// Records that this broker is the leader in `epoch`. Returns false if another broker may have been the
    /// leader since the last call or the load, in which case the state must be reloaded.
    #[must_use]
    pub fn continue_in(&mut self, epoch: LeaderEpoch) -> bool {
        let continues = epoch - self.latest_epoch <= 1;
        if continues {
            self.latest_epoch = self.latest_epoch.max(epoch);
        }
        continues
    }

    /// Returns the baseline for [`is_replaced`](Self::is_replaced). Call this before requesting the state
    /// summary.
    #[must_use]
    pub fn confirmed(&self) -> ConfirmedState {
        ConfirmedState { start: self.stored_start, has_finished: self.has_stored_finished }
    }

    /// True if the share coordinator's response shows that the persisted state was replaced or deleted: the
    /// error is not retriable, the state epoch differs, or the start offset cannot come from this leader's
    /// writes. Those writes may continue during the check, so any start offset from the one in `before` to
    /// the last one sent is plausible.
    ///
    /// A group that was deleted and recreated may have the same state epoch and start offset as before. It is
    /// recognized because the finished records beyond that start offset have disappeared.
    #[must_use]
    pub fn is_replaced(&self, before: ConfirmedState, summary: Result<StateSummary, ErrorCode>) -> bool {
        let stored = match summary {
            Ok(stored) => stored,
            Err(code) => return !is_retriable(code),
        };
        let is_emptied = before.has_finished && stored.start == before.start && stored.finished == 0;
        is_emptied
            || stored.state_epoch != self.state_epoch
            || !(before.start..=self.sent_start).contains(&stored.start)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_share_state::{RecordState, StateBatch, StoredState};

    use super::*;

    const SUMMARY: StateSummary = StateSummary { state_epoch: 3, leader_epoch: 5, start: 10, finished: 1 };

    /// Returns a share partition that starts at offset 10, and has finished offset 20.
    fn loaded() -> SharePartition {
        let batches =
            vec![StateBatch { offsets: 20..21, state: RecordState::Acknowledged, delivery_count: 1 }];
        SharePartition::load(&StoredState { state_epoch: 3, start: 10, batches }, 0, 5, Arc::default())
    }

    #[test]
    fn continues_only_when_no_epoch_was_skipped() {
        let mut core = loaded();
        assert_eq!(
            [5, 6, 5, 7, 9, 9].map(|epoch| core.continue_in(epoch)),
            [true, true, true, true, false, false]
        );
    }

    #[test]
    fn is_replaced_when_epoch_differs_or_error_lasts() {
        let core = loaded();
        let is_replaced = |summary| core.is_replaced(core.confirmed(), summary);
        assert!(!is_replaced(Ok(SUMMARY)));
        assert!(is_replaced(Ok(StateSummary { state_epoch: 4, ..SUMMARY })));
        assert!(!is_replaced(Err(ErrorCode::NOT_COORDINATOR)));
        assert!(is_replaced(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)));
    }

    #[test]
    fn accepts_a_start_when_a_failed_write_may_have_set_it() {
        let mut core = loaded();
        let before = core.confirmed();
        core.follow_log_start(12);
        core.take_write();
        core.on_write_finished(false);
        let is_replaced = |start| core.is_replaced(before, Ok(StateSummary { start, ..SUMMARY }));
        assert_eq!([9, 10, 12, 13].map(is_replaced), [true, false, false, true]);
    }

    #[test]
    fn is_replaced_when_finished_records_are_gone() {
        let mut core = loaded();
        core.follow_log_start(12);
        core.take_write();
        core.on_write_finished(true);
        let summary = |finished| Ok(StateSummary { start: 12, finished, ..SUMMARY });
        assert_eq!([0, 1].map(|count| core.is_replaced(core.confirmed(), summary(count))), [true, false]);
    }
}
