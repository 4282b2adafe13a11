//! Sorts that compile quickly, for code outside of the data path.
//!
//! The standard library's sort is monomorphized for each closure, which generates about 6 kB of code each
//! time. The same happens for each iterator that is collected into a `BTreeMap`, because `collect` sorts the
//! items. The functions here share a single copy of the sort, or avoid it.

use std::cmp::Ordering;

/// Stable sorts that share one compiled copy of the algorithm.
pub trait SharedSort<T> {
    /// Sorts as `sort_by` does.
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Sorts as `sort_by_key` does.
    fn shared_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.shared_sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        for (a, b) in sorting_swaps(self.len(), &|a, b| compare(&self[a], &self[b])) {
            self.swap(a, b);
        }
    }
}

/// Returns the swaps that sort `len` elements. `compare` gets the indexes of two elements.
fn sorting_swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| compare(*a, *b));
    let mut swaps = Vec::new();
    for start in 0..len {
        // Each swap puts one element of a permutation cycle into its final position, which is then marked by
        // being its own source.
        let mut at = start;
        while sources[at] != start {
            let source = std::mem::replace(&mut sources[at], at);
            swaps.push((at, source));
            at = source;
        }
        sources[at] = at;
    }
    swaps
}

/// Fills B-trees without a sort.
pub trait CollectTree: Iterator + Sized {
    /// Returns the same collection as `collect`, but inserts the items one by one.
    fn collect_tree<C: Default + Extend<Self::Item> + IntoIterator<Item = Self::Item>>(self) -> C {
        let mut tree = C::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_as_the_standard_library_when_keys_repeat() {
        for digits in 0..5_u32.pow(5) {
            let mut ours: Vec<_> = (0..5).map(|at| (digits / 5_u32.pow(at) % 5, at)).collect();
            let mut expected = ours.clone();
            expected.sort_by_key(|pair| pair.0);
            ours.shared_sort_by_key(|pair| pair.0);
            assert_eq!(ours, expected);
        }
    }
}
