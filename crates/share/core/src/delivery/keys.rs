//! Tracks the keys of open (not yet durably finished) records for groups with per-key ordering, where only
//! the first open record of each key may be delivered.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Range,
};

use ottla_types::Offset;

/// Consecutive records with the same key. A long run needs no more memory than a single record.
#[derive(Clone, Copy, Debug)]
struct Run {
    end: Offset,
    hash: u64,
}

/// The key hashes of open records. A hash collision is harmless, because it only makes two keys wait for each
/// other.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    /// The keys of all open records before this offset are known.
    pub(super) known_end: Offset,
    by_start: BTreeMap<Offset, Run>,
    /// The starts of the runs of each key.
    by_key: BTreeMap<u64, KeyRuns>,
}

/// The runs of one key. Most keys have only one, which needs no allocation.
#[derive(Clone, Debug)]
struct KeyRuns {
    first: Offset,
    later: BTreeSet<Offset>,
    /// Number of records in all runs.
    records: i64,
}

impl Keys {
    pub(super) fn runs(&self) -> usize {
        self.by_start.len()
    }

    /// Adds a record after all known ones. Returns true if it must wait for an earlier one.
    pub(super) fn add(&mut self, offset: Offset, hash: u64) -> bool {
        let last = self.by_start.values_mut().next_back();
        // A batch may contain an offset twice if another broker wrote it without validation.
        if last.as_ref().is_some_and(|last| offset < last.end) {
            return false;
        }
        let new = KeyRuns { first: offset, later: BTreeSet::new(), records: 0 };
        let key_runs = self.by_key.entry(hash).or_insert(new);
        key_runs.records += 1;
        let must_wait = key_runs.first != offset;
        match last {
            Some(last) if last.end == offset && last.hash == hash => last.end += 1,
            _ => {
                self.by_start.insert(offset, Run { end: offset + 1, hash });
                key_runs.later.extend(must_wait.then_some(offset));
            }
        }
        must_wait
    }

    /// Removes finished records. Returns the records that have become the first of their keys.
    pub(super) fn remove(&mut self, offsets: Range<Offset>) -> Vec<Offset> {
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        let mut unblocked = Vec::new();
        for (start, run) in self.by_start.extract_if(offsets, |_, _| true) {
            let Entry::Occupied(mut key) = self.by_key.entry(run.hash) else { continue };
            let key_runs = key.get_mut();
            key_runs.records -= run.end - start;
            if key_runs.first != start {
                key_runs.later.remove(&start);
            } else if let Some(next) = key_runs.later.pop_first() {
                key_runs.first = next;
                unblocked.push(next);
            } else {
                key.remove();
            }
        }
        unblocked
    }

    /// For each key that has blocked records, returns the offset of the blocking record and the number of
    /// records that wait for it.
    pub(super) fn blocking_records(&self) -> impl Iterator<Item = (Offset, i64)> {
        self.by_key.values().filter(|key| key.records > 1).map(|key| (key.first, key.records - 1))
    }

    /// Makes sure that no run has records on both sides of an offset.
    fn split_at(&mut self, offset: Offset) {
        let before = self.by_start.range_mut(..offset).next_back();
        let Some((_, run)) = before.filter(|(_, run)| run.end > offset) else { return };
        let rest = *run;
        run.end = offset;
        self.by_start.insert(offset, rest);
        if let Some(key_runs) = self.by_key.get_mut(&rest.hash) {
            key_runs.later.insert(offset);
        }
    }
}
