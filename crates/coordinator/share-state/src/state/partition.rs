//! The state of one share partition (one partition as one share group sees it) in the share coordinator's
//! memory.
//!
//! The state consists of a start offset, before which all records are finished, and of *batches*, which are
//! the ranges of later offsets with their delivery state and count. It is built from two kinds of records in
//! `__share_group_state`: a snapshot replaces the whole state, and an update is merged into it.
//!
//! The state also keeps a `history`: the most recent leader epochs of the consumed partition's log at the
//! last write. Comparing it with the history of a later leader reveals whether that log has lost records
//! since.

use std::borrow::Cow;

use ottla_types::{LeaderEpoch, Millis, Offset};

use super::{Snapshot, Update, batches::Batches};
use crate::{LeaderEpochHistory, UNKNOWN_START};

/// The newest snapshot of a share partition, with all later updates.
#[derive(Clone, Debug, Default)]
pub(super) struct SharePartitionState {
    pub(super) snapshot_epoch: i32,
    pub(super) state_epoch: i32,
    /// The leader epoch of the last read. As in Kafka, a new state begins with 0.
    pub(super) leader_epoch: LeaderEpoch,
    /// The highest leader epoch seen, including in states that were since replaced. Lower epochs are fenced.
    pub(super) fence: LeaderEpoch,
    pub(super) start: Offset,
    /// See [`StateWrite::finished`](crate::StateWrite::finished).
    pub(super) finished: i32,
    pub(super) batches: Batches,
    pub(super) history: LeaderEpochHistory,
    /// See [`Snapshot::created`].
    pub(super) created: Millis,
    /// See [`Snapshot::is_used`].
    pub(super) is_used: bool,
    /// Number of updates after the newest snapshot.
    pub(super) updates: u32,
    /// The offset of the first record in the log that this state needs.
    pub(super) needed_from: Offset,
}

impl SharePartitionState {
    /// Returns the empty state to which an update at `offset` is applied if no snapshot precedes it.
    pub(super) fn starting_at(offset: Offset) -> Self {
        Self { start: UNKNOWN_START, needed_from: offset, ..Self::default() }
    }

    /// Applies the snapshot at `offset`.
    pub(super) fn replace(&mut self, snapshot: &Snapshot, offset: Offset) {
        let Update { snapshot_epoch, leader_epoch, start, finished, ref batches, ref history } =
            snapshot.content;
        *self = Self {
            snapshot_epoch,
            state_epoch: snapshot.state_epoch,
            leader_epoch,
            fence: self.fence.max(leader_epoch),
            start,
            finished,
            batches: Batches::from_overlapping(batches, start),
            history: history.clone(),
            created: snapshot.created,
            is_used: snapshot.is_used,
            updates: 0,
            needed_from: offset,
        };
    }

    /// Applies an update record.
    pub(super) fn update(&mut self, update: &Update) {
        if update.leader_epoch != -1 {
            self.leader_epoch = update.leader_epoch;
            self.fence = self.fence.max(update.leader_epoch);
        }
        if update.start != UNKNOWN_START {
            self.start = update.start;
        }
        self.finished = update.finished;
        self.history.clone_from(&update.history);
        self.is_used = true;
        self.batches.merge(&Batches::from_overlapping(&update.batches, self.start), self.start);
        self.updates = self.updates.saturating_add(1);
    }

    /// Returns the offset after the last record that the state covers.
    pub(super) fn end(&self) -> Offset {
        self.batches.end().unwrap_or(self.start)
    }

    /// Returns the state without the offsets that the partition's log has lost and may reuse for new records.
    /// `history` has the leader epochs of the current leader's log.
    pub(super) fn truncated_to_log(&self, history: &LeaderEpochHistory) -> Cow<'_, Self> {
        let Some(divergence) =
            self.history.divergence_offset(history).filter(|divergence| *divergence < self.end())
        else {
            return Cow::Borrowed(self);
        };
        // An update cannot remove anything from a state, so force the next record to be a snapshot.
        let mut truncated = Self { start: self.start.min(divergence), updates: u32::MAX, ..self.clone() };
        truncated.finished = i32::try_from(truncated.batches.truncate(divergence)).unwrap_or(i32::MAX);
        Cow::Owned(truncated)
    }

    /// Returns an update that changes nothing.
    pub(super) fn empty_update(&self) -> Update {
        let Self { snapshot_epoch, leader_epoch, start, finished, .. } = *self;
        Update {
            snapshot_epoch,
            leader_epoch,
            start,
            finished,
            batches: Vec::new(),
            history: self.history.clone(),
        }
    }

    /// Returns the next snapshot: this state after a leader's `update`.
    pub(super) fn snapshot(&self, update: Update, wall: Millis) -> Snapshot {
        let mut batches = self.batches.clone();
        batches.merge(&Batches::from_overlapping(&update.batches, update.start), update.start);
        let snapshot_epoch = self.snapshot_epoch.wrapping_add(1);
        let content = Update { snapshot_epoch, batches: batches.to_vec(), ..update };
        Snapshot { state_epoch: self.state_epoch, created: wall, written: wall, is_used: true, content }
    }
}
