//! Maps that count how often each key is in use.

use std::collections::BTreeMap;

/// Increments the count of `key` if `is_added` is true, and decrements it otherwise. A count of 0 is removed.
pub(crate) fn adjust_count<K: Ord + Clone>(counts: &mut BTreeMap<K, usize>, key: &K, is_added: bool) {
    let count = counts.entry(key.clone()).or_default();
    *count = if is_added { *count + 1 } else { count.saturating_sub(1) };
    if *count == 0 {
        counts.remove(key);
    }
}
