//! Measures the usage of each pool of the memory budget.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

/// Returns the number of bytes that one owner currently uses.
type Measure = Arc<dyn Fn() -> usize + Send + Sync>;

/// Callbacks that query each owner of memory for its usage when the metrics are scraped.
#[derive(Default)]
pub struct MemoryUse(Mutex<Vec<(&'static str, Measure)>>);

impl MemoryUse {
    /// Registers an owner with the memory pool named `pool`. Only a weak reference to the owner is kept.
    /// `bytes` must not block on disk I/O.
    pub fn add<T: Send + Sync + 'static>(&self, pool: &'static str, owner: &Arc<T>, bytes: fn(&T) -> usize) {
        let owner = Arc::downgrade(owner);
        let measure = Arc::new(move || owner.upgrade().map_or(0, |owner| bytes(&owner)));
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((pool, measure));
    }

    /// Returns the total bytes used by the owners of a memory pool, or `None` if the pool has no owner.
    #[must_use]
    pub fn of(&self, pool: &str) -> Option<usize> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        all.iter()
            .filter(|(name, _)| *name == pool)
            .map(|(_, measure)| measure())
            .reduce(usize::saturating_add)
    }
}

impl fmt::Debug for MemoryUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryUse")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_up_the_living_owners_of_a_pool() {
        let memory = MemoryUse::default();
        let first = Arc::new(vec![0_u8; 3]);
        let second = Arc::new(vec![0_u8; 4]);
        memory.add("a", &first, Vec::len);
        memory.add("a", &second, Vec::len);
        assert_eq!((memory.of("a"), memory.of("b")), (Some(7), None));
        drop(second);
        assert_eq!(memory.of("a"), Some(3));
    }
}
