//! Tracks the exact bytes (the *encodings*) of each key that has a value in `_schemas`, so that a deletion
//! can write the right tombstones. `State::apply` reports every record here.
//!
//! Registry implementations encode the same key differently, for example with its JSON members in another
//! order, and log compaction compares keys byte by byte. A deletion therefore needs a tombstone for each
//! encoding. Otherwise the value would reappear once compaction has removed the tombstone. If another
//! registry has deleted only some encodings of a key, the key is remembered until Ottla has written the
//! missing tombstones.
//!
//! Nearly all keys belong to a schema version and have only the encoding that Ottla writes (`Key::bytes`). To
//! save memory, these have no entry here: their encoding is *implicit* in the fact that the state holds the
//! version. It must be made explicit when the version leaves the state, because the record is still in the
//! log.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Record, key::Key};

/// Estimated memory overhead of one encoding, excluding the key's name and bytes.
const ENCODING_BYTES: usize = 400;

/// The encodings of each key, except the implicit ones.
#[derive(Debug, Default)]
pub(super) struct KeyEncodings {
    by_key: BTreeMap<Key, BTreeSet<Box<[u8]>>>,
    /// Keys that were deleted, but still have a value in the log under some encoding.
    needs_tombstones: BTreeSet<Key>,
    bytes: usize,
}

impl KeyEncodings {
    /// Stores the implicit encoding of a version explicitly, before that version is replaced or removed.
    pub(super) fn make_explicit(&mut self, key: &Key) {
        if !self.by_key.contains_key(key) {
            self.insert(key.clone(), &key.bytes());
        }
    }

    /// Tracks a record that has a value. `has_version` is true if the state holds it as a version, in which
    /// case its encoding may stay implicit.
    pub(super) fn add(&mut self, key: Key, bytes: &[u8], has_version: bool) {
        self.needs_tombstones.remove(&key);
        let is_alone = self.by_key.get(&key).is_none_or(|all| all.len() == 1 && all.contains(bytes));
        if has_version && is_alone && bytes == key.bytes() {
            self.forget(&key, bytes);
        } else {
            self.insert(key, bytes);
        }
    }

    /// Tracks a tombstone.
    pub(super) fn remove(&mut self, key: Key, bytes: &[u8]) {
        self.forget(&key, bytes);
        self.mark_deleted(key);
    }

    /// Marks a key as deleted, so that its remaining encodings get tombstones.
    pub(super) fn mark_deleted(&mut self, key: Key) {
        if self.by_key.contains_key(&key) {
            self.needs_tombstones.insert(key);
        } else {
            self.needs_tombstones.remove(&key);
        }
    }

    /// Returns a tombstone for each encoding of a key. `has_version` tells whether the key may have an
    /// implicit one.
    pub(super) fn tombstones(&self, key: &Key, has_version: bool) -> Vec<Record> {
        match self.by_key.get(key) {
            Some(all) => all.iter().map(|bytes| tombstone(bytes)).collect(),
            None if has_version => vec![tombstone(&key.bytes())],
            None => Vec::new(),
        }
    }

    /// Returns the tombstones that other registries have left out.
    pub(super) fn missing_tombstones(&self) -> impl Iterator<Item = Record> {
        let encodings = self.needs_tombstones.iter().filter_map(|key| self.by_key.get(key));
        encodings.flatten().map(|bytes| tombstone(bytes))
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn insert(&mut self, key: Key, bytes: &[u8]) {
        let size = ENCODING_BYTES + key.name.len() + bytes.len();
        if self.by_key.entry(key).or_default().insert(bytes.into()) {
            self.bytes += size;
        }
    }

    fn forget(&mut self, key: &Key, bytes: &[u8]) {
        let Some(all) = self.by_key.get_mut(key) else { return };
        if all.remove(bytes) {
            self.bytes -= ENCODING_BYTES + key.name.len() + bytes.len();
        }
        if all.is_empty() {
            self.by_key.remove(key);
        }
    }
}

fn tombstone(key: &[u8]) -> Record {
    Record { key: key.into(), value: None }
}
