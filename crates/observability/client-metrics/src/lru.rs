//! A map of clients in LRU order, so that the least recently active one can be evicted.

use std::collections::{BTreeMap, HashMap};

use uuid::Uuid;

/// Values by client.
pub(crate) struct LruMap<T> {
    by_id: HashMap<Uuid, (u64, T)>,
    order: BTreeMap<u64, Uuid>,
    next: u64,
}

impl<T> Default for LruMap<T> {
    fn default() -> Self {
        Self { by_id: HashMap::new(), order: BTreeMap::new(), next: 0 }
    }
}

impl<T> LruMap<T> {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn contains(&self, id: Uuid) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Returns the value of a client without changing the order.
    pub(crate) fn get_mut(&mut self, id: Uuid) -> Option<&mut T> {
        self.by_id.get_mut(&id).map(|(_, value)| value)
    }

    /// Removes a client and returns its value.
    pub(crate) fn remove(&mut self, id: Uuid) -> Option<T> {
        let (sequence, value) = self.by_id.remove(&id)?;
        self.order.remove(&sequence);
        Some(value)
    }

    /// Adds a client as the most recently active one. The client must not be present yet.
    pub(crate) fn insert(&mut self, id: Uuid, value: T) -> &mut T {
        let sequence = self.next;
        self.next += 1;
        self.order.insert(sequence, id);
        &mut self.by_id.entry(id).insert_entry((sequence, value)).into_mut().1
    }

    /// Removes the least recently active client.
    pub(crate) fn remove_oldest(&mut self) -> Option<T> {
        let (_, id) = self.order.pop_first()?;
        self.by_id.remove(&id).map(|(_, value)| value)
    }

    /// Removes the clients for which `keep` returns false.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        let order = &mut self.order;
        self.by_id.retain(|_, (sequence, value)| keep(value) || order.remove(sequence).is_none());
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.by_id.values().map(|(_, value)| value)
    }
}
