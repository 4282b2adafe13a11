//! Timers as data: an ordered map with one deadline per key.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
};

use ottla_types::Millis;

/// One deadline per key. Every operation takes logarithmic time.
#[derive(Clone, Debug)]
pub struct TimerQueue<K> {
    /// The keys by their deadlines. A serial number keeps equal deadlines in their original order.
    by_deadline: BTreeMap<(Millis, u64), K>,
    by_key: HashMap<K, (Millis, u64)>,
    next_id: u64,
}

impl<K> Default for TimerQueue<K> {
    fn default() -> Self {
        Self { by_deadline: BTreeMap::new(), by_key: HashMap::new(), next_id: 0 }
    }
}

impl<K: Hash + Eq + Clone> TimerQueue<K> {
    /// Sets or moves the deadline of `key`.
    pub fn set(&mut self, key: K, at: Millis) {
        self.next_id += 1;
        if let Some(old) = self.by_key.insert(key.clone(), (at, self.next_id)) {
            self.by_deadline.remove(&old);
        }
        self.by_deadline.insert((at, self.next_id), key);
        debug_assert_eq!(self.by_deadline.len(), self.by_key.len(), "each key has one timer");
    }

    /// Removes the deadline of `key`.
    pub fn cancel(&mut self, key: &K) {
        if let Some(old) = self.by_key.remove(key) {
            self.by_deadline.remove(&old);
        }
    }

    /// Returns the deadline of `key`, if it has one.
    pub fn get(&self, key: &K) -> Option<Millis> {
        self.by_key.get(key).map(|(at, _)| *at)
    }

    /// Returns the earliest deadline.
    pub fn deadline(&self) -> Option<Millis> {
        self.by_deadline.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes and returns the earliest key whose deadline has come.
    pub fn pop_due(&mut self, now: Millis) -> Option<K> {
        let key = self.by_deadline.first_entry().filter(|first| first.key().0 <= now)?.remove();
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_old_deadlines_of_moved_and_cancelled_timers() {
        let mut timers = TimerQueue::default();
        timers.set("a", Millis(10));
        timers.set("b", Millis(20));
        timers.set("a", Millis(30));
        timers.set("c", Millis(5));
        timers.cancel(&"c");
        assert_eq!(timers.deadline(), Some(Millis(20)));
        assert_eq!(timers.pop_due(Millis(19)), None);
        assert_eq!(timers.pop_due(Millis(30)), Some("b"));
        assert_eq!(timers.pop_due(Millis(30)), Some("a"));
        assert_eq!(timers.deadline(), None);
    }

    #[test]
    fn stays_small_when_one_key_moves_often() {
        let mut timers = TimerQueue::default();
        for i in 0..10_000 {
            timers.set("session", Millis(i));
            timers.set("other", Millis(0));
        }
        assert_eq!(timers.by_deadline.len(), 2);
    }
}
