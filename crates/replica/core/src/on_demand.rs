//! Lazy allocation of state that most partitions do not have.
//!
//! A broker can have 100,000 partitions, but few of them have idempotent producers or transactions, so that
//! state is allocated only when it first changes.

use std::sync::LazyLock;

use ottla_storage_core::ProducerTable;
use ottla_types::Millis;

use crate::Verifications;

/// A value that takes memory only after its first change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OnDemand<T>(Option<Box<T>>);

/// A type with a shared value that stands for "no state".
pub(crate) trait Blank: Default + 'static {
    fn blank() -> &'static Self;
}

impl Blank for ProducerTable {
    fn blank() -> &'static Self {
        static BLANK: LazyLock<ProducerTable> = LazyLock::new(ProducerTable::default);
        &BLANK
    }
}

impl Blank for Verifications {
    fn blank() -> &'static Self {
        static BLANK: LazyLock<Verifications> = LazyLock::new(Verifications::default);
        &BLANK
    }
}

impl<T: Blank> OnDemand<T> {
    pub(crate) fn get(&self) -> &T {
        self.0.as_deref().unwrap_or_else(|| T::blank())
    }

    /// Returns mutable access to the value. `None` if it is not allocated.
    pub(crate) fn get_mut(&mut self) -> Option<&mut T> {
        self.0.as_deref_mut()
    }

    /// Returns mutable access to the value, and allocates it if necessary.
    pub(crate) fn get_or_allocate(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl OnDemand<ProducerTable> {
    /// Removes expired producers; see [`ProducerTable::expire`]. Gives the memory back if no state is left.
    pub(crate) fn expire(&mut self, now: Millis, expiration_ms: i64) {
        if let Some(producers) = self.get_mut() {
            producers.expire(now, expiration_ms);
            if producers.is_blank() {
                self.0 = None;
            }
        }
    }
}

impl From<ProducerTable> for OnDemand<ProducerTable> {
    fn from(table: ProducerTable) -> Self {
        Self((!table.is_blank()).then(|| Box::new(table)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_memory_after_the_first_change() {
        let mut producers = OnDemand::from(ProducerTable::default());
        assert!(producers.get().is_empty() && producers.get_mut().is_none());
        producers.get_or_allocate();
        assert!(producers.get_mut().is_some());
        producers.expire(Millis(0), 1);
        assert!(producers.get_mut().is_none(), "no state is left");
    }
}
