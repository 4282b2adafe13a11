//! The cleaner's map from each key to its last offset: an open-addressing hash table that grows with the
//! number of keys.

use std::hash::{BuildHasher, Hasher, RandomState};

use ottla_types::Offset;

/// Size of a slot in bytes. Kafka needs 24.
const SLOT: usize = 16;
/// Factor by which the table grows. While it is rehashed, both the old and the new table are in memory.
const GROWTH: usize = 4;
/// Minimum number of slots of the first table, unless the largest table has fewer.
const FIRST_SLOTS: usize = 1 << 10;
/// Maximum load factor of a table that can still grow.
const GROWING_LOAD: f64 = 0.8;

/// Hashes keys for an [`OffsetMap`].
#[derive(Clone, Debug)]
pub struct KeyHasher(RandomState);

/// Hash of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHash(u64, u64);

impl KeyHasher {
    /// Returns the hash of a key.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        let mut hasher = self.0.build_hasher();
        hasher.write(key);
        let first = hasher.finish();
        // The inner state of the hasher has more bits than one result, so the second result is independent.
        hasher.write_u8(1);
        KeyHash(first, hasher.finish())
    }
}

impl KeyHash {
    /// Returns the 96 bits that a slot stores.
    fn stored(self) -> u128 {
        u128::from(self.0) << 32 | u128::from(self.1 as u32)
    }
}

/// Returns the slot at which probing for a stored hash starts, in a table of `slots` slots.
fn first_slot(stored: u128, slots: usize) -> usize {
    (((stored >> 32) * slots as u128) >> 64) as usize
}

/// Maps keys to offsets. Stores a 96-bit hash of each key instead of the key.
///
/// If two keys had the same hash, a record would be lost. For ten million keys the probability of that is
/// below 10^-14. The hash has a random seed, so clients cannot choose keys that collide.
#[derive(Debug)]
pub struct OffsetMap {
    /// The lowest 32 bits of a slot hold the offset relative to `base`, plus 1, and the other bits hold the
    /// hash. A free slot is 0.
    slots: Vec<u128>,
    hasher: KeyHasher,
    /// Offset of the first record.
    base: Offset,
    len: usize,
    /// Number of keys that fit into the current table.
    max_len: usize,
    /// Number of slots of the largest table.
    max_slots: usize,
    load: f64,
    latest: Offset,
}

impl OffsetMap {
    /// Creates a map for offsets starting at `first`. The map grows to at most `max_bytes` bytes, and no
    /// larger than `records` records need. `load` is the maximum load factor
    /// (`log.cleaner.io.buffer.load.factor`).
    pub fn new(seed: RandomState, first: Offset, records: u64, max_bytes: usize, load: f64) -> Self {
        let load = load.clamp(0.01, 0.99);
        let needed = ((records as f64 / load) as usize).saturating_add(2);
        let max_slots = (max_bytes / SLOT).clamp(2, needed.max(2));
        let mut map = Self {
            slots: Vec::new(),
            hasher: KeyHasher(seed),
            base: first,
            len: 0,
            max_len: 0,
            max_slots,
            load,
            latest: first - 1,
        };
        map.grow();
        map
    }

    /// Rehashes the keys into the next larger table. Each size is the maximum size divided by a power of
    /// `GROWTH`.
    fn grow(&mut self) {
        let mut slots = self.max_slots;
        while slots / GROWTH > self.slots.len().max(FIRST_SLOTS) {
            slots /= GROWTH;
        }
        let load = if slots < self.max_slots { self.load.min(GROWING_LOAD) } else { self.load };
        self.max_len = ((slots as f64 * load) as usize).clamp(1, slots - 1);
        let old = std::mem::replace(&mut self.slots, vec![0; slots]);
        for slot in old.into_iter().filter(|slot| *slot != 0) {
            let index = self.find_slot(slot >> 32);
            self.slots[index] = slot;
        }
    }

    /// Returns the slot that contains a stored hash, or else the free slot where it belongs.
    #[inline]
    fn find_slot(&self, stored: u128) -> usize {
        let mut index = first_slot(stored, self.slots.len());
        while self.slots[index] != 0 && self.slots[index] >> 32 != stored {
            index = if index + 1 == self.slots.len() { 0 } else { index + 1 };
        }
        index
    }

    /// Returns the size of the table in bytes.
    pub fn bytes(&self) -> usize {
        self.slots.len() * SLOT
    }

    /// Returns the hasher for the keys of this map.
    pub fn hasher(&self) -> KeyHasher {
        self.hasher.clone()
    }

    /// Touches the slots of several keys, so that the CPU loads them from memory in parallel and later
    /// lookups do not each stall on a cache miss.
    pub fn prefetch(&self, keys: impl Iterator<Item = KeyHash>) {
        let read = |all, key: KeyHash| all | self.slots[first_slot(key.stored(), self.slots.len())];
        std::hint::black_box(keys.fold(0, read));
    }

    /// Records that `key` has a record at `offset`. Returns false if the map is full, or if `offset` is
    /// more than 2^32 beyond the first one.
    ///
    /// Offsets normally increase, but those within a mirrored batch are not validated. A lower offset is
    /// either refused, or makes the cleaner keep more records.
    pub fn put(&mut self, key: KeyHash, offset: Offset) -> bool {
        if self.len == 0 {
            self.base = offset;
        }
        let Ok(relative) = u32::try_from(offset - self.base + 1) else { return false };
        if self.len == self.max_len && self.slots.len() < self.max_slots {
            self.grow();
        }
        let hash = key.stored();
        let index = self.find_slot(hash);
        if self.slots[index] == 0 {
            if self.len == self.max_len {
                return false;
            }
            self.len += 1;
        }
        self.slots[index] = hash << 32 | u128::from(relative);
        self.latest = self.latest.max(offset);
        true
    }

    /// Returns the last offset of `key`, if it has a record in the map's range.
    pub fn get(&self, key: KeyHash) -> Option<Offset> {
        let slot = self.slots[self.find_slot(key.stored())];
        (slot != 0).then(|| self.base + i64::from(slot as u32) - 1)
    }

    /// Returns the last offset that the map covers. Records after it must be retained.
    pub fn latest(&self) -> Offset {
        self.latest
    }

    /// Extends the covered range to `offset`. All records up to that offset must have been added.
    pub fn cover(&mut self, offset: Offset) {
        self.latest = self.latest.max(offset);
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if the map has no keys.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl OffsetMap {
        fn note(&mut self, key: &[u8], offset: Offset) -> bool {
            self.put(self.hasher.hash(key), offset)
        }

        fn find(&self, key: &[u8]) -> Option<Offset> {
            self.get(self.hasher.hash(key))
        }
    }

    #[test]
    fn returns_last_offset_of_each_key() {
        let mut map = OffsetMap::new(RandomState::new(), 1000, 5000, 1 << 20, 0.9);
        assert_eq!((map.latest(), map.is_empty()), (999, true));
        for offset in 1000..6000i64 {
            assert!(map.note(&(offset % 700).to_be_bytes(), offset));
        }
        assert_eq!((map.len(), map.latest()), (700, 5999));
        for key in 0..700i64 {
            let last = (1000..6000).rev().find(|offset| offset % 700 == key);
            assert_eq!(map.find(&key.to_be_bytes()), last);
        }
        assert_eq!(map.find(b"other"), None);
    }

    #[test]
    fn grows_with_its_keys_and_not_with_records() {
        let mut map = OffsetMap::new(RandomState::new(), 0, u64::MAX, 128 << 20, 0.9);
        for offset in 0..200_000i64 {
            assert!(map.note(&(offset % 100_000).to_be_bytes(), offset));
        }
        assert_eq!((map.len(), map.bytes()), (100_000, 2 << 20));
        for key in 0..100_000i64 {
            assert_eq!(map.find(&key.to_be_bytes()), Some(100_000 + key));
        }
    }

    #[test]
    fn grows_up_to_its_limit() {
        let mut map = OffsetMap::new(RandomState::new(), 0, u64::MAX, 30_001 * SLOT, 0.9);
        let stored = (0..i64::MAX).take_while(|n| map.note(&n.to_be_bytes(), *n)).count();
        assert_eq!((stored, map.bytes()), (27_000, 30_001 * SLOT));
    }

    #[test]
    fn refuses_new_keys_when_full() {
        let mut map = OffsetMap::new(RandomState::new(), 0, u64::MAX, 100 * SLOT, 0.9);
        let stored = (0..200i64).take_while(|n| map.note(&n.to_be_bytes(), *n)).count();
        assert_eq!((stored, map.len(), map.latest()), (90, 90, 89));
        assert!(map.note(&5i64.to_be_bytes(), 300), "a known key needs no slot");
        assert!(!map.note(&6i64.to_be_bytes(), 1 << 33), "the offset is out of range");
        assert_eq!(map.find(&100i64.to_be_bytes()), None);
    }

    #[test]
    fn accepts_first_record_after_a_large_gap() {
        let mut map = OffsetMap::new(RandomState::new(), 0, 10, 1000, 0.9);
        assert!(map.note(b"a", 1 << 40));
        assert_eq!((map.find(b"a"), map.latest()), (Some(1 << 40), 1 << 40));
    }

    #[test]
    fn needs_no_more_memory_than_records() {
        let map = OffsetMap::new(RandomState::new(), 0, 10, 128 << 20, 0.9);
        assert!(map.slots.len() < 20);
        assert_eq!(OffsetMap::new(RandomState::new(), 0, 0, 0, 0.9).find(b""), None);
    }

    #[test]
    fn survives_falling_offsets() {
        let mut map = OffsetMap::new(RandomState::new(), 0, 10, 1000, 0.9);
        assert!(map.note(b"a", 12) && map.note(b"b", 11));
        assert!(!map.note(b"c", 10));
        assert_eq!(map.find(b"b"), Some(11));
        assert!(map.note(b"a", 14) && map.note(b"a", 13));
        assert_eq!((map.find(b"a"), map.latest()), (Some(13), 14));
    }
}
