//! Merges duplicate entries in a request.

use std::{collections::HashMap, hash::Hash};

/// Returns one item for each key, in the order of first appearance. `merge` adds a repeat to the first item.
pub(crate) fn merge_repeats<T, K: Eq + Hash>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
    merge: impl Fn(&mut T, T),
) -> Vec<T> {
    let items = items.into_iter();
    let mut positions = HashMap::with_capacity(items.size_hint().0);
    let mut kept = Vec::with_capacity(items.size_hint().0);
    for item in items {
        let position = *positions.entry(key(&item)).or_insert(kept.len());
        match kept.get_mut(position) {
            Some(first) => merge(first, item),
            None => kept.push(item),
        }
    }
    kept
}

/// Returns each item once, in the order of first appearance.
pub(crate) fn distinct<T: Clone + Eq + Hash>(items: &[T]) -> Vec<T> {
    merge_repeats(items.iter().cloned(), T::clone, |_, _| {})
}
