//! A sorted list of remote segments in their compact form, [`Entry`].

use std::collections::VecDeque;

use ottla_types::Offset;

use super::entry::{Entry, Key};

/// Maximum number of entries in one allocation. When a block is full, an insertion splits it, and an append
/// starts a new block.
const BLOCK: usize = 64;

/// Entries sorted by end offset and id, stored in small blocks.
///
/// Most entries are added at the back and removed from the front. With that pattern, the nodes of a B-tree
/// would be half empty, and a single growing array would fragment the heap, because each reallocation frees a
/// region that is too small for any later one.
#[derive(Clone, Debug, Default, Eq)]
pub(super) struct Entries {
    /// No block is empty.
    blocks: VecDeque<Vec<Entry>>,
    pub(super) count: usize,
    /// Sum of the segments' sizes.
    pub(super) bytes: u64,
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Entries {
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.blocks.iter().flatten()
    }

    /// Returns the block and the position of the first entry for which `is_before` is false.
    fn seek(&self, is_before: impl Fn(&Entry) -> bool) -> (usize, usize) {
        let number = self.blocks.partition_point(|block| block.last().is_some_and(&is_before));
        (number, self.blocks.get(number).map_or(0, |block| block.partition_point(is_before)))
    }

    pub(super) fn get(&self, key: Key) -> Option<&Entry> {
        let (number, position) = self.seek(|entry| entry.key() < key);
        self.blocks.get(number)?.get(position).filter(|entry| entry.key() == key)
    }

    pub(super) fn ending_after(&self, offset: Offset) -> impl DoubleEndedIterator<Item = &Entry> {
        let (number, position) = self.seek(|entry| entry.offsets.end <= offset);
        let mut blocks = self.blocks.range(number..);
        let first = blocks.next().map_or(&[][..], |block| &block[position..]);
        first.iter().chain(blocks.flatten())
    }

    pub(super) fn insert(&mut self, entry: Entry) {
        self.count += 1;
        self.bytes += u64::from(entry.size);
        if self.iter().next_back().is_none_or(|last| last.key() < entry.key()) {
            return self.push(entry);
        }
        let (number, position) = self.seek(|other| other.key() < entry.key());
        let block = &mut self.blocks[number];
        block.insert(position, entry);
        debug_assert!(block.is_sorted_by_key(Entry::key), "the entries stay sorted");
        if block.len() > BLOCK {
            let later = block.split_off(BLOCK / 2);
            block.shrink_to_fit();
            self.blocks.insert(number + 1, later);
        }
    }

    fn push(&mut self, entry: Entry) {
        match self.blocks.back_mut() {
            Some(block) if block.len() < BLOCK => block.push(entry),
            _ => self.blocks.push_back(vec![entry]),
        }
    }

    pub(super) fn remove(&mut self, key: Key) -> Option<Entry> {
        let (number, position) = self.seek(|entry| entry.key() < key);
        let block = self.blocks.get_mut(number).filter(|block| block[position].key() == key)?;
        let entry = block.remove(position);
        if block.is_empty() {
            self.blocks.remove(number);
        }
        self.count -= 1;
        self.bytes -= u64::from(entry.size);
        Some(entry)
    }

    /// Returns the allocated bytes of the blocks.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        self.blocks.iter().map(|block| block.capacity() * size_of::<Entry>()).sum()
    }
}
