//! The keys of open records, for groups that keep the order of each key.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_types::Offset;

/// The hashes of the keys of open records. Two keys with one hash only wait for each other.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    /// The keys of all open records before this offset are known.
    pub(super) known_end: Offset,
    by_offset: BTreeMap<Offset, u64>,
    by_key: BTreeSet<(u64, Offset)>,
}

impl Keys {
    /// Adds a record after all known ones. Returns true if it must wait for an earlier one.
    pub(super) fn add(&mut self, offset: Offset, hash: u64) -> bool {
        // A batch may repeat an offset, if another broker has written it without checks.
        if self.by_offset.contains_key(&offset) {
            return false;
        }
        self.by_offset.insert(offset, hash);
        self.by_key.insert((hash, offset));
        self.first(hash) != Some(offset)
    }

    /// Removes finished records. Returns the records that are now the first of their keys.
    pub(super) fn remove(&mut self, offsets: Range<Offset>) -> Vec<Offset> {
        let removed: Vec<(Offset, u64)> = self.by_offset.extract_if(offsets, |_, _| true).collect();
        for &(offset, hash) in &removed {
            self.by_key.remove(&(hash, offset));
        }
        removed.into_iter().filter_map(|(_, hash)| self.first(hash)).collect()
    }

    fn first(&self, hash: u64) -> Option<Offset> {
        self.by_key.range((hash, Offset::MIN)..=(hash, Offset::MAX)).next().map(|(_, offset)| *offset)
    }
}
