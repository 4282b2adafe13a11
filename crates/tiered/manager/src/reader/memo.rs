//! A bounded map of small intermediate results, which only save work and may be dropped at any time.

use std::{collections::HashMap, hash::Hash};

use ottla_types::Millis;

/// Maximum number of entries in one memo. Beyond it, a new entry replaces an arbitrary one.
const MAX_ENTRIES: usize = 50_000;

/// Values with the time of their last use.
pub(super) struct Memo<K, V>(HashMap<K, (V, Millis)>);

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Copy + Eq + Hash, V> Memo<K, V> {
    pub(super) fn get(&mut self, key: K, now: Millis) -> Option<&V> {
        let (value, used) = self.0.get_mut(&key)?;
        *used = now;
        Some(value)
    }

    pub(super) fn insert(&mut self, key: K, value: V, now: Millis) {
        if self.0.len() >= MAX_ENTRIES
            && let Some(other) = self.0.keys().next().copied()
        {
            self.0.remove(&other);
        }
        self.0.insert(key, (value, now));
    }

    pub(super) fn remove(&mut self, key: K) {
        self.0.remove(&key);
    }

    /// Drops the entries that have not been used for `idle_ms`.
    pub(super) fn expire(&mut self, now: Millis, idle_ms: i64) {
        self.0.retain(|_, (_, used)| now.since(*used) < idle_ms);
        self.0.shrink_to(2 * self.0.len());
    }
}
