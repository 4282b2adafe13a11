//! The state of each record from the start offset on, as ranges. No cost depends on a range's length.

use std::{ops::Range, sync::Arc};

use ottla_types::{Millis, Offset};
use rangemap::RangeMap;

use super::{Cause, Numbers};
use crate::RecordState;

/// Maximum number of ranges with which debug builds count the records again.
const MAX_CHECKED: usize = 16;

/// The state of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    /// The record becomes available at this time.
    Waiting(Millis),
    Held(Lock),
    Archiving(Cause),
    Finished(RecordState),
}

/// The lock of a member on a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) member: Arc<str>,
    pub(super) since: Millis,
    pub(super) until: Millis,
}

/// The progress of a record's last change to the share coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Storage {
    Changed,
    Writing,
    Stored,
}

/// Everything that is known about a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) state: State,
    /// Number of deliveries.
    pub(super) count: i16,
    pub(super) storage: Storage,
    /// True while an earlier record of the same key is open.
    pub(super) is_blocked: bool,
}

impl Entry {
    /// A record that is finished for good. All such records are equal, so that their ranges merge.
    pub(super) const FINISHED: Self = Self::stored(State::Finished(RecordState::Archived), 0);

    pub(super) const fn stored(state: State, count: i16) -> Self {
        Self { state, count, storage: Storage::Stored, is_blocked: false }
    }

    /// Returns the entry in a new state that must be stored.
    pub(super) fn changed(&self, state: State) -> Self {
        Self { state, count: self.count, storage: Storage::Changed, is_blocked: self.is_blocked }
    }

    /// Returns the entry in a new state that only this leader knows.
    pub(super) fn with(&self, state: State) -> Self {
        Self { state, count: self.count, storage: self.storage, is_blocked: self.is_blocked }
    }

    pub(super) fn blocked(&self, is_blocked: bool) -> Self {
        Self { is_blocked, ..self.clone() }
    }

    /// True until the record is finished, and that is stored.
    pub(super) fn is_open(&self) -> bool {
        *self != Self::FINISHED
    }

    pub(super) fn is_deliverable(&self) -> bool {
        self.state == State::Available && self.storage == Storage::Stored && !self.is_blocked
    }

    pub(super) fn lock(&self) -> Option<&Lock> {
        if let State::Held(lock) = &self.state { Some(lock) } else { None }
    }
}

/// One entry for each offset in `start..end`.
#[derive(Clone, Debug)]
pub(super) struct Records {
    map: RangeMap<Offset, Entry>,
    start: Offset,
    end: Offset,
    open: i64,
    archiving: i64,
}

impl Records {
    pub(super) fn new(start: Offset) -> Self {
        Self { map: RangeMap::new(), start, end: start, open: 0, archiving: 0 }
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// Counts the open records whose first delivery has failed.
    pub(super) fn retries(&self) -> i64 {
        let has_failed = |entry: &Entry| match entry.state {
            State::Available | State::Waiting(_) => entry.count > 0,
            State::Held(_) => entry.count > 1,
            State::Archiving(_) | State::Finished(_) => false,
        };
        self.iter().filter(|(_, entry)| has_failed(entry)).map(|(offsets, _)| length(offsets)).sum()
    }

    pub(super) fn numbers(&self) -> Numbers {
        let Self { start, end, open, archiving, .. } = *self;
        Numbers { start, end, open, archiving, ranges: self.map.len() }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Range<Offset>, &Entry)> {
        self.map.iter()
    }

    /// Returns the entries of these offsets, with their ranges cut to fit.
    pub(super) fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = (Range<Offset>, &Entry)> {
        let Range { start, end } = offsets;
        let found = (start < end).then(|| self.map.overlapping(start..end)).into_iter().flatten();
        found.map(move |(range, entry)| (range.start.max(start)..range.end.min(end), entry))
    }

    /// Returns the entry of an offset, with its whole range.
    pub(super) fn at(&self, offset: Offset) -> Option<(&Range<Offset>, &Entry)> {
        self.map.get_key_value(&offset)
    }

    /// Adds records that were never delivered.
    pub(super) fn extend_to(&mut self, end: Offset) {
        if end > self.end {
            self.map.insert(self.end..end, Entry::stored(State::Available, 0));
            self.open += end - self.end;
            self.end = end;
        }
    }

    /// Replaces the entries for which `change` returns a new one. Returns their ranges.
    pub(super) fn update(
        &mut self,
        offsets: Range<Offset>,
        mut change: impl FnMut(&Entry) -> Option<Entry>,
    ) -> Vec<Range<Offset>> {
        let is_archiving = |entry: &Entry| i64::from(matches!(entry.state, State::Archiving(_)));
        let mut open = self.open;
        let mut archiving = self.archiving;
        let mut changes = Vec::new();
        for (range, old) in self.within(offsets) {
            let Some(new) = change(old) else { continue };
            open += length(&range) * (i64::from(new.is_open()) - i64::from(old.is_open()));
            archiving += length(&range) * (is_archiving(&new) - is_archiving(old));
            changes.push((range, new));
        }
        self.open = open;
        self.archiving = archiving;
        let ranges = changes.iter().map(|(range, _)| range.clone()).collect();
        self.map.extend(changes);
        ranges
    }

    pub(super) fn update_all(&mut self, change: impl FnMut(&Entry) -> Option<Entry>) -> Vec<Range<Offset>> {
        self.update(self.start..self.end, change)
    }

    /// Moves the start to the first open record.
    pub(super) fn drop_finished(&mut self) {
        if let Some((first, _)) = self.map.first_range_value().filter(|(_, entry)| !entry.is_open()) {
            self.start = first.end;
            self.map.remove(first.clone());
        }
        debug_assert!(self.map.len() > MAX_CHECKED || self.is_counted(), "the counts are wrong: {self:?}");
    }

    /// True if each offset has an entry, and the counts agree with the entries.
    fn is_counted(&self) -> bool {
        let count = |counts: fn(&Entry) -> bool| -> i64 {
            self.iter().filter(|(_, entry)| counts(entry)).map(|(offsets, _)| length(offsets)).sum()
        };
        count(|_| true) == self.end - self.start
            && count(Entry::is_open) == self.open
            && count(|entry| matches!(entry.state, State::Archiving(_))) == self.archiving
    }
}

/// Returns the number of offsets in a range.
pub(super) fn length(offsets: &Range<Offset>) -> i64 {
    offsets.end - offsets.start
}
