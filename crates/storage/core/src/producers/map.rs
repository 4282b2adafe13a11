//! A compact map from producer id to producer state, stored as sorted blocks of [packed]
//! entries.
//!
//! A hash map of unpacked states would need ten times as much memory, and would have to copy all of it when
//! it grows.

use std::{collections::BTreeMap, fmt, ops::Range};

use ottla_types::ProducerId;

use super::{
    ProducerState,
    packed::{self, DeltaBase, Packed},
};

/// Size in bytes at which a block counts as full, so that an id beyond its last one starts a new block. A
/// block that reaches twice this size is split.
const FULL: usize = 384;
/// Blocks grow in steps of this many bytes.
const STEP: usize = 32;
/// Memory overhead of a block in addition to its entries, in bytes.
const BLOCK_OVERHEAD: usize = 144;

/// Entries in the order of their ids. Never empty.
#[derive(Clone)]
struct Block {
    base: DeltaBase,
    last: ProducerId,
    bytes: Vec<u8>,
}

impl Block {
    /// Packs sorted entries. `None` if there are none.
    fn from_entries(entries: &[(ProducerId, ProducerState)]) -> Option<Self> {
        debug_assert!(entries.is_sorted_by(|a, b| a.0 < b.0), "the ids of a block ascend");
        let (first, state) = entries.first()?;
        let mut block = Self { base: DeltaBase::of(*first, state), last: *first, bytes: Vec::new() };
        for (id, state) in entries {
            block.write(block.bytes.len()..block.bytes.len(), *id, state);
        }
        Some(block)
    }

    /// Returns the byte range of an entry. If the id is missing, returns an empty range at its insertion
    /// point.
    fn find(&self, id: ProducerId) -> Range<usize> {
        let len = self.bytes.len();
        let mut rest = if id > self.last { &[][..] } else { &self.bytes[..] };
        loop {
            let start = len - rest.len();
            match packed::take_entry(&mut rest, self.base) {
                Some((found, _)) if found < id => {}
                Some((found, _)) if found == id => return start..len - rest.len(),
                _ => return start..start,
            }
        }
    }

    /// Returns the entries in a range of the bytes.
    fn read(&self, byte_range: Range<usize>) -> impl Iterator<Item = (ProducerId, ProducerState)> {
        let mut rest = &self.bytes[byte_range];
        std::iter::from_fn(move || {
            let (id, body) = packed::take_entry(&mut rest, self.base)?;
            Some((id, packed::unpack(body, self.base).expect("this block has packed the entry")))
        })
    }

    fn entries(&self) -> impl Iterator<Item = (ProducerId, ProducerState)> {
        self.read(0..self.bytes.len())
    }

    /// Replaces a range of the bytes by an entry.
    fn write(&mut self, byte_range: Range<usize>, id: ProducerId, state: &ProducerState) {
        let packed = Packed::new(self.base, id, state);
        let entry = packed.as_slice();
        let before = self.bytes.len();
        let after = before - byte_range.len() + entry.len();
        if after > before {
            self.bytes.reserve_exact(after.next_multiple_of(STEP) - before);
            self.bytes.resize(after, 0);
        }
        let end = byte_range.start + entry.len();
        self.bytes.copy_within(byte_range.end..before, end);
        self.bytes[byte_range.start..end].copy_from_slice(entry);
        self.bytes.truncate(after);
        self.last = self.last.max(id);
    }

    /// Returns the size of the entries, rounded up to a multiple of `STEP`, so that most updates of an entry
    /// do not change it.
    fn size(&self) -> usize {
        self.bytes.len().next_multiple_of(STEP)
    }
}

/// The producers of a partition.
#[derive(Clone, Default)]
pub(super) struct ProducerMap {
    /// The key of a block is at most its first id, and greater than all ids in earlier blocks.
    blocks: BTreeMap<ProducerId, Block>,
    len: usize,
    /// Sum of [`Block::size`].
    size: usize,
}

impl ProducerMap {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the size of the packed entries in bytes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Returns the memory of this map in bytes.
    pub(super) fn memory(&self) -> usize {
        self.size + self.blocks.len() * BLOCK_OVERHEAD
    }

    pub(super) fn get(&self, id: ProducerId) -> Option<ProducerState> {
        let (_, block) = self.blocks.range(..=id).next_back()?;
        block.read(block.find(id)).next().map(|(_, state)| state)
    }

    pub(super) fn contains(&self, id: ProducerId) -> bool {
        self.blocks.range(..=id).next_back().is_some_and(|(_, block)| !block.find(id).is_empty())
    }

    /// Returns all producers, sorted by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ProducerId, ProducerState)> {
        self.blocks.values().flat_map(Block::entries)
    }

    /// Adds or replaces a producer. Returns true if it is new.
    pub(super) fn insert(&mut self, id: ProducerId, state: &ProducerState) -> bool {
        // An id below all others belongs to the first block, so lower that block's key.
        if let Some(first) = self.blocks.first_entry().filter(|first| *first.key() > id) {
            let block = first.remove();
            self.blocks.insert(id, block);
        }
        let found = self.blocks.range_mut(..=id).next_back();
        // Start a new block if there is none, or if the id lies beyond the end of a full one.
        let Some((&key, block)) = found.filter(|(_, block)| id <= block.last || block.bytes.len() < FULL)
        else {
            self.add_block(&[(id, state.clone())]);
            return true;
        };
        let byte_range = block.find(id);
        let is_new = byte_range.is_empty();
        self.len += usize::from(is_new);
        self.size -= block.size();
        block.write(byte_range, id, state);
        self.size += block.size();
        // Split a block that has grown too large. `add_block` counts its entries again.
        if block.bytes.len() >= 2 * FULL {
            let entries: Vec<_> = block.entries().collect();
            self.len -= entries.len();
            self.size -= block.size();
            self.blocks.remove(&key);
            let (low, high) = entries.split_at(entries.len() / 2);
            self.add_block(low);
            self.add_block(high);
        }
        is_new
    }

    /// Removes the producers for which `is_gone` is true, and returns their number.
    pub(super) fn remove_if(&mut self, is_gone: &dyn Fn(&ProducerState) -> bool) -> usize {
        let before = std::mem::take(self);
        for (key, block) in before.blocks {
            let mut entries: Vec<_> = block.entries().collect();
            let count = entries.len();
            entries.retain(|(_, state)| !is_gone(state));
            if entries.len() == count {
                self.len += count;
                self.size += block.size();
                self.blocks.insert(key, block);
            } else {
                // The remaining entries are merged into the previous block, unless that is full.
                for (id, state) in &entries {
                    self.insert(*id, state);
                }
            }
        }
        before.len - self.len
    }

    fn add_block(&mut self, entries: &[(ProducerId, ProducerState)]) {
        if let Some(block) = Block::from_entries(entries) {
            let key = entries[0].0;
            debug_assert!(
                self.blocks.range(..=key).next_back().is_none_or(|(_, earlier)| earlier.last < key),
                "a key is above all ids of earlier blocks"
            );
            self.len += entries.len();
            self.size += block.size();
            self.blocks.insert(key, block);
        }
    }
}

impl PartialEq for ProducerMap {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for ProducerMap {}

impl fmt::Debug for ProducerMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::Millis;
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::producers::entry::SentBatch;

    fn number() -> impl Strategy<Value = i64> {
        prop_oneof![4 => -2..60_i64, 1 => any::<i64>(), 1 => Just(i64::MIN), 1 => Just(i64::MAX)]
    }

    fn state() -> impl Strategy<Value = ProducerState> {
        (vec(number(), 4), vec(vec(number(), 5), 0..=5)).prop_map(|(own, batches)| {
            let mut state = ProducerState::new(own[0] as i16);
            state.coordinator_epoch = own[1] as i32;
            state.last_append = Millis(own[2]);
            state.transaction_start = (own[3] % 2 == 0).then_some(own[3]);
            for numbers in batches {
                state.remember(SentBatch {
                    first_sequence: numbers[0] as i32,
                    last_sequence: numbers[1] as i32,
                    last_offset: numbers[2],
                    offset_delta: numbers[3] as i32,
                    timestamp: Millis(numbers[4]),
                });
            }
            state
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn acts_like_a_map_of_whole_states(steps in vec((number(), state(), 0..30), 1..150)) {
            let mut map = ProducerMap::default();
            let mut model = BTreeMap::new();
            for (id, state, dice) in steps {
                prop_assert_eq!(map.get(id), model.get(&id).cloned());
                prop_assert_eq!(map.insert(id, &state), model.insert(id, state).is_none());
                if dice == 0 {
                    map.remove_if(&|state| state.epoch() % 3 == 0);
                    model.retain(|_, state| state.epoch() % 3 != 0);
                }
            }
            prop_assert_eq!(map.len(), model.len());
            prop_assert_eq!(map.size(), map.blocks.values().map(Block::size).sum::<usize>());
            prop_assert!(map.iter().eq(model));
        }
    }

    #[test]
    fn needs_20_bytes_for_a_producer_with_one_batch() {
        let mut map = ProducerMap::default();
        for number in 0..5000 {
            let mut state = ProducerState::new(0);
            state.last_append = Millis(1_800_000_000_000 + 1000 * number);
            let timestamp = state.last_append.plus(-5);
            state.remember(SentBatch { last_offset: 7_000_000 + number, timestamp, ..SentBatch::default() });
            map.insert(3_000_000 + 50 * number, &state);
        }
        assert!(map.memory() <= 20 * map.len(), "{} bytes", map.memory());
    }
}
