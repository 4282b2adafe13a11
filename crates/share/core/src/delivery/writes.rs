//! Prepares the two kinds of writes of a share partition, and applies their results. The driver
//! (`ottla-share-manager`) performs the I/O in between.
//!
//! A *state write* (WriteShareGroupState) persists the outcomes of deliveries at the share coordinator:
//!
//! 1. An acknowledgement or an expired lock marks the entries of its records as `Changed`.
//! 2. [`SharePartition::take_write`] collects all such entries, and marks them as `Writing`.
//! 3. [`SharePartition::on_write_finished`] marks them as `Stored`, or after a failure as `Changed` again.
//!
//! A record stays *open*, and keeps its place in the in-flight window, until it is finished (acknowledged or
//! archived) and step 3 has confirmed that.
//!
//! A *dead letter* is written for a record in the state `Archiving`. [`SharePartition::dead_letters`] lists
//! the record once that state is persisted, and after the write to the dead-letter topic,
//! [`SharePartition::archive`] finishes it, which leads to another state write.

use std::ops::Range;

use ottla_share_state::{LeaderEpochHistory, RecordState, StateBatch, StateWrite};
use ottla_types::Offset;

use super::{
    DeliveryStats, MAX_ACTIVE_RECORDS, SharePartition,
    entry::{Entry, State, WriteStatus},
    records::length,
};

/// Maximum number of dead letters that are written together.
const MAX_DEAD_LETTERS: i64 = 500;

/// The reason for a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A consumer has rejected the record.
    Rejected,
    /// The record has reached `share.delivery.count.limit`.
    LimitReached,
}

/// Consecutive records that need dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// Number of deliveries of each record.
    pub delivery_count: i16,
    /// The reason.
    pub cause: DeadLetterCause,
}

impl SharePartition {
    /// True if some changes are neither persisted nor part of the write in flight.
    #[must_use]
    pub fn needs_write(&self) -> bool {
        self.has_changes || self.records.start() > self.start_in_flight.unwrap_or(self.stored_start)
    }

    /// Returns all changes since the last write, or `None` if there are none or if the last write has not
    /// been completed with [`on_write_finished`](Self::on_write_finished). Because only one write is in
    /// flight, acknowledgements are batched under load.
    pub fn take_write(&mut self) -> Option<StateWrite> {
        if self.start_in_flight.is_some() || !self.needs_write() {
            return None;
        }
        let DeliveryStats { end, open, .. } = self.stats();
        let is_unfinished = |entry: &Entry| !matches!(entry.state, State::Finished(_));
        let start = self.records.first_matching(self.records.start(), is_unfinished).unwrap_or(end);
        let mut batches = Vec::new();
        // Count the finished records beyond the new start offset. This line counts the persisted ones, and
        // the loop adds the others, which still count as open.
        let mut finished = end - start - open;
        for (offsets, entry) in self.records.active_within(self.records.unstored()) {
            finished += if is_unfinished(entry) { 0 } else { length(&offsets) };
            if entry.write_status == WriteStatus::Changed && offsets.start >= start {
                push_or_merge(&mut batches, self.batch_of(offsets, entry));
            }
        }
        self.records.set_write_status(WriteStatus::Changed, WriteStatus::Writing);
        self.has_changes = false;
        self.start_in_flight = Some(start);
        debug_assert!(start >= self.sent_start, "a finished record never opens again");
        self.sent_start = start;
        self.has_sent_finished = finished > 0;
        let finished = i32::try_from(finished).unwrap_or(i32::MAX);
        Some(StateWrite {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start,
            finished,
            batches,
            history: LeaderEpochHistory::default(),
        })
    }

    /// Completes the write from [`take_write`](Self::take_write). If it failed, its changes are included in
    /// the next one.
    pub fn on_write_finished(&mut self, is_stored: bool) {
        let Some(start) = self.start_in_flight.take() else { return };
        if !is_stored {
            self.records.set_write_status(WriteStatus::Writing, WriteStatus::Changed);
            self.has_changes = true;
            return;
        }
        self.stored_start = start;
        self.has_stored_finished = self.has_sent_finished;
        let finished = self.records.update_active(self.records.unstored(), |entry| {
            (entry.write_status == WriteStatus::Writing && matches!(entry.state, State::Finished(_)))
                .then_some(Entry::FINISHED)
        });
        self.records.set_write_status(WriteStatus::Writing, WriteStatus::Stored);
        self.after_finishing(&finished);
    }

    /// Returns the first records that need dead letters. They stay open until [`archive`](Self::archive) is
    /// called. A group without a dead-letter topic archives them immediately.
    #[must_use]
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        let mut letters = Vec::new();
        let mut remaining = MAX_DEAD_LETTERS.min(self.records.stats().archiving);
        for (offsets, entry) in self.records.active() {
            if remaining == 0 {
                break;
            }
            if let (State::Archiving(cause), WriteStatus::Stored) = (&entry.state, entry.write_status) {
                let offsets = offsets.start..offsets.start + length(offsets).min(remaining);
                remaining -= length(&offsets);
                letters.push(DeadLetter { offsets, delivery_count: entry.delivery_count, cause: *cause });
            }
        }
        letters
    }

    /// Finishes the records of `letters` before `end`, whose dead letters are durable. Returns their number.
    pub fn archive(&mut self, letters: &[DeadLetter], end: Offset) -> i64 {
        let archive = |entry: &Entry| {
            matches!(entry.state, State::Archiving(_))
                .then(|| entry.changed(State::Finished(RecordState::Archived)))
        };
        letters
            .iter()
            .map(|letter| self.change_entries(letter.offsets.start..letter.offsets.end.min(end), archive))
            .sum()
    }

    fn batch_of(&self, offsets: Range<Offset>, entry: &Entry) -> StateBatch {
        // If the window can be long, merge the finished ranges to keep the persisted state small. The window
        // can still be long after the settings that allowed this have been turned off.
        let may_be_long = self.settings.has_unbounded_span()
            || self.records.end() - self.records.start() > MAX_ACTIVE_RECORDS;
        let state = match entry.state {
            State::Finished(_) if may_be_long => return self.finished_batch(offsets),
            State::Finished(state) => state,
            State::Archiving(_) => RecordState::Archiving,
            State::Available | State::Waiting(_) | State::Held(_) => RecordState::Available,
        };
        StateBatch { offsets, state, delivery_count: entry.delivery_count }
    }

    /// Returns a state batch that also overwrites the persisted batches of the adjacent finished records. Any
    /// number of records may finish behind a slow one, and keeping their individual outcomes would let the
    /// persisted state grow without bound.
    fn finished_batch(&self, offsets: Range<Offset>) -> StateBatch {
        let finished_at = |offset| self.records.finished_at(offset);
        let start = finished_at(offsets.start - 1).map_or(offsets.start, |before| before.start);
        let end = finished_at(offsets.end).map_or(offsets.end, |after| after.end);
        StateBatch { offsets: start..end, state: RecordState::Archived, delivery_count: i16::MAX }
    }
}

/// Appends a batch, or merges it into the last one if they touch and have the same state and delivery count.
fn push_or_merge(batches: &mut Vec<StateBatch>, batch: StateBatch) {
    match batches.last_mut() {
        Some(last)
            if last.offsets.end >= batch.offsets.start
                && (last.state, last.delivery_count) == (batch.state, batch.delivery_count) =>
        {
            last.offsets.end = batch.offsets.end;
        }
        _ => batches.push(batch),
    }
}
