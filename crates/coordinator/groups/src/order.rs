//! Sorts and collects with little machine code, because this crate took long to compile.
//!
//! Each call of a standard sort compiles to several kilobytes. So does a `collect` into a B-tree, which sorts
//! first. Large sets of partitions or names still use `collect`: it is faster, and fills the tree's nodes.

use std::cmp::Ordering;

/// Sorts the items. Equal items keep their order.
pub(crate) fn sort_by<T>(items: &mut Vec<T>, compare: impl Fn(&T, &T) -> Ordering) {
    let order = sorted_indexes(items.len(), &|a, b| compare(&items[a], &items[b]));
    let mut unsorted: Vec<_> = items.drain(..).map(Some).collect();
    items.extend(order.into_iter().filter_map(|index| unsorted[index].take()));
}

/// Sorts the items by a key. Equal items keep their order.
pub(crate) fn sort_by_key<T, K: Ord>(items: &mut Vec<T>, key: impl Fn(&T) -> K) {
    sort_by(items, |a, b| key(a).cmp(&key(b)));
}

fn sorted_indexes(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..len).collect();
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

pub(crate) trait IntoTree: Iterator + Sized {
    /// Returns the same B-tree as `collect`, but inserts the items one by one.
    fn into_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> IntoTree for I {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    proptest::proptest! {
        #[test]
        fn agrees_with_std_when_keys_repeat(items: Vec<(u8, u16)>) {
            let tree: BTreeMap<u8, u16> = items.iter().copied().into_tree();
            assert_eq!(tree, BTreeMap::from_iter(items.clone()));
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);
            let mut sorted = items;
            sort_by_key(&mut sorted, |item| item.0);
            assert_eq!(sorted, expected);
        }
    }
}
