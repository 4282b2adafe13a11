//! Stores the state of every record in a share partition's in-flight window, which reaches from the first
//! open record to the last one that was admitted for delivery. A record is *open* until it is finished
//! (acknowledged or archived) and the share coordinator has persisted that.
//!
//! With Ottla's retry backoff and per-key ordering, any number of records can finish or wait behind one slow
//! record, so the window can be far longer than in Kafka. Two measures keep operations cheap (ADR 0063):
//!
//! - Consecutive records with an equal [`Entry`] are stored as one range, so no operation's cost depends on
//!   the length of a range.
//! - The ranges are divided between two maps. A record is *inactive* if its state is persisted and it is
//!   finished, backing off, or blocked by an earlier record with its key. All others are *active*, and
//!   fetches, acknowledgements and state writes iterate only over those.
//!
//! Entries are changed through `Records::replace`, which moves them between the maps and maintains the
//! counts.

use std::{collections::BTreeSet, ops::Range};

use ottla_types::{Millis, Offset};
use rangemap::RangeMap;

use super::{
    DeliveryStats,
    entry::{Entry, State, WriteStatus},
};

/// Maximum number of ranges for which debug builds verify the counts by recounting.
const MAX_CHECKED: usize = 16;

/// All offsets.
pub(super) const ALL: Range<Offset> = Offset::MIN..Offset::MAX;

/// Record counts, as documented in [`DeliveryStats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RecordCounts {
    open: i64,
    delivered: i64,
    /// Records that members hold.
    held: i64,
    archiving: i64,
    waiting: i64,
    blocked: i64,
}

impl RecordCounts {
    /// Adds `records` records with this entry to the counts. The number may be negative.
    fn add(&mut self, entry: &Entry, records: i64) {
        if !entry.is_open() {
            return;
        }
        self.open += records;
        self.delivered += if entry.delivery_count > 0 { records } else { 0 };
        self.held += if entry.lock().is_some() { records } else { 0 };
        match entry.state {
            State::Archiving(_) => self.archiving += records,
            State::Waiting(_) if entry.is_inactive() => self.waiting += records,
            State::Available if entry.is_inactive() => self.blocked += records,
            _ => {}
        }
    }
}

type Entries = RangeMap<Offset, Entry>;

/// One entry for each offset in `start..end`, in one of two maps.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    /// Active records. Each fetch may iterate over all of them.
    active: Entries,
    /// Inactive records, which are finished or wait for a retry or for their key. There can be many more of
    /// these.
    inactive: Entries,
    /// The deadline of each backoff in `inactive`, with the start and end of its offset range.
    waits: BTreeSet<(Millis, Offset, Offset)>,
    /// A range that contains all unpersisted changes. It saves state writes from scanning all active records,
    /// which can be many when a lot of retries are due.
    unstored: Range<Offset>,
    start: Offset,
    end: Offset,
    counts: RecordCounts,
}

impl Records {
    pub(super) fn new(start: Offset) -> Self {
        Self { start, end: start, ..Self::default() }
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn stats(&self) -> DeliveryStats {
        let RecordCounts { open, delivered, archiving, waiting, blocked, .. } = self.counts;
        let ranges = self.active.len() + self.inactive.len();
        DeliveryStats {
            start: self.start,
            end: self.end,
            open,
            delivered,
            archiving,
            waiting,
            blocked,
            ranges,
        }
    }

    /// Returns the number of records that members hold.
    pub(super) fn held(&self) -> i64 {
        self.counts.held
    }

    /// Returns the active entries in order.
    pub(super) fn active(&self) -> impl Iterator<Item = (&Range<Offset>, &Entry)> {
        self.active.iter()
    }

    /// Returns the active entries within `offsets` in order, with their ranges clipped to it.
    pub(super) fn active_within(
        &self,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, &Entry)> {
        entries_within(&self.active, offsets)
    }

    /// Returns the first offset from `from` on whose entry passes a test.
    pub(super) fn first_matching(&self, from: Offset, test: fn(&Entry) -> bool) -> Option<Offset> {
        let first = |map| entries_within(map, from..self.end).find(|(_, entry)| test(entry));
        [&self.active, &self.inactive].into_iter().filter_map(first).map(|(offsets, _)| offsets.start).min()
    }

    /// Returns the entry of an offset, with its whole range.
    pub(super) fn entry_at(&self, offset: Offset) -> Option<(&Range<Offset>, &Entry)> {
        self.active.get_key_value(&offset).or_else(|| self.inactive.get_key_value(&offset))
    }

    /// Returns the range of durably finished records that contains this offset.
    pub(super) fn finished_at(&self, offset: Offset) -> Option<&Range<Offset>> {
        self.inactive.get_key_value(&offset).filter(|(_, entry)| !entry.is_open()).map(|(offsets, _)| offsets)
    }

    /// Adds records that were never delivered.
    pub(super) fn extend_to(&mut self, end: Offset) {
        if end > self.end {
            self.active.insert(self.end..end, Entry::stored(State::Available, 0));
            self.counts.open += end - self.end;
            self.end = end;
        }
    }

    /// Replaces the entries for which `change` returns a new one. Returns their ranges, in any order.
    pub(super) fn update(
        &mut self,
        offsets: Range<Offset>,
        change: impl FnMut(&Entry) -> Option<Entry>,
    ) -> Vec<Range<Offset>> {
        self.replace(offsets.clone(), offsets, change)
    }

    /// Like [`update`](Self::update), but only for active entries.
    pub(super) fn update_active(
        &mut self,
        offsets: Range<Offset>,
        change: impl FnMut(&Entry) -> Option<Entry>,
    ) -> Vec<Range<Offset>> {
        // The empty range selects nothing from the inactive map.
        self.replace(offsets, 0..0, change)
    }

    /// Applies `change` to the given offset range of each map, moves entries that become active or inactive
    /// to the other map, and keeps `counts`, `waits` and `unstored` up to date.
    fn replace(
        &mut self,
        active: Range<Offset>,
        inactive: Range<Offset>,
        mut change: impl FnMut(&Entry) -> Option<Entry>,
    ) -> Vec<Range<Offset>> {
        let mut changes = Vec::new();
        for (range, old) in
            entries_within(&self.active, active).chain(entries_within(&self.inactive, inactive))
        {
            let Some(new) = change(old) else { continue };
            self.counts.add(old, -length(&range));
            self.counts.add(&new, length(&range));
            changes.push((range, old.is_inactive(), new));
        }
        let ranges = changes.iter().map(|(range, ..)| range.clone()).collect();
        for (range, was_inactive, new) in changes {
            let is_inactive = new.is_inactive();
            if is_inactive != was_inactive {
                self.entries_mut(was_inactive).remove(range.clone());
            }
            if is_inactive && let State::Waiting(until) = new.state {
                self.waits.insert((until, range.start, range.end));
            }
            if new.write_status != WriteStatus::Stored {
                self.unstored = covering_range(self.unstored(), range.clone());
            }
            self.entries_mut(is_inactive).insert(range, new);
        }
        ranges
    }

    fn entries_mut(&mut self, is_inactive: bool) -> &mut Entries {
        if is_inactive { &mut self.inactive } else { &mut self.active }
    }

    /// Returns a range that contains all unpersisted changes.
    pub(super) fn unstored(&self) -> Range<Offset> {
        self.unstored.clone()
    }

    /// Moves all entries with the persistence status `from` to the status `write_status`.
    pub(super) fn set_write_status(&mut self, from: WriteStatus, write_status: WriteStatus) {
        self.update_active(self.unstored(), |it| {
            (it.write_status == from).then(|| Entry { write_status, ..it.clone() })
        });
        // Shrink `unstored` to the changes that are still not persisted.
        let left = self
            .active_within(self.unstored())
            .filter(|(_, entry)| entry.write_status != WriteStatus::Stored);
        self.unstored = left.map(|(offsets, _)| offsets).fold(0..0, covering_range);
    }

    /// Returns the earliest backoff deadline of an inactive record.
    pub(super) fn first_wait(&self) -> Option<Millis> {
        self.waits.first().map(|(until, ..)| *until)
    }

    /// Makes the records whose backoff has ended available.
    pub(super) fn end_waits(&mut self, now: Millis) {
        let wake = |entry: &Entry| {
            matches!(entry.state, State::Waiting(until) if until <= now)
                .then(|| entry.with_state(State::Available))
        };
        // A backoff that is not persisted yet is still in the active map, and has no entry in `waits`.
        self.update_active(ALL, wake);
        while self.first_wait().is_some_and(|until| until <= now)
            && let Some((_, start, end)) = self.waits.pop_first()
        {
            self.update(start..end, wake);
        }
    }

    /// Moves the start to the first open record.
    pub(super) fn drop_finished(&mut self) {
        if let Some(first) = self.finished_at(self.start).cloned() {
            self.start = first.end;
            self.inactive.remove(first);
        }
        debug_assert!(
            self.stats().ranges > MAX_CHECKED || self.has_consistent_counts(),
            "wrong counts: {self:?}"
        );
    }

    /// True if each offset has one entry, and the counts agree with the entries.
    fn has_consistent_counts(&self) -> bool {
        let mut counts = RecordCounts::default();
        let mut all = 0;
        for (offsets, entry) in self.active.iter().chain(self.inactive.iter()) {
            counts.add(entry, length(offsets));
            all += length(offsets);
        }
        all == self.end - self.start && counts == self.counts
    }
}

/// Returns the entries within `offsets`, with their ranges clipped to it.
fn entries_within(map: &Entries, offsets: Range<Offset>) -> impl Iterator<Item = (Range<Offset>, &Entry)> {
    let Range { start, end } = offsets;
    let found = (start < end).then(|| map.overlapping(start..end)).into_iter().flatten();
    found.map(move |(range, entry)| (range.start.max(start)..range.end.min(end), entry))
}

/// Returns the smallest range that contains both ranges. Only the first may be empty.
fn covering_range(one: Range<Offset>, other: Range<Offset>) -> Range<Offset> {
    if one.is_empty() { other } else { one.start.min(other.start)..one.end.max(other.end) }
}

/// Returns the number of offsets in a range.
pub(super) fn length(offsets: &Range<Offset>) -> i64 {
    offsets.end - offsets.start
}
